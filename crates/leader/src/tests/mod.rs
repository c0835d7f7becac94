//! Each part of the leader's work, polled at specific times.
#![allow(clippy::unwrap_used, reason = "a test ends there")]

mod admit;
mod drive;
mod notify;
mod push_limit;
mod session;
mod units;

use std::time::Duration;

use model::{CommitFailure, CommitId, CommitName, Timestamp};
use serde_json::json;
use state::{Command, Op, OutboxItem};
use testutil::{Cluster, FIRST, SECOND, START, key};

use super::*;

fn at(seconds: i64) -> Timestamp {
    Timestamp(START + seconds * 1000)
}

fn first() -> CommitId {
    CommitId::parse(FIRST).unwrap()
}

fn name(work: Option<PublishWork>) -> &'static str {
    match work {
        None => "nothing",
        Some(PublishWork::Notify(_)) => "notify",
        Some(PublishWork::PushStatus(_, StatusScope::Changes)) => "show",
        Some(PublishWork::PushStatus(_, StatusScope::All)) => "show all",
        Some(PublishWork::Note(..)) => "note",
    }
}

/// A cluster that has applied its first commit, whose note is due.
fn noted() -> Cluster {
    let mut cluster = Cluster::web();
    cluster.run(Command::Enqueue(OutboxItem::Note(CommitName::new("main", &first()))));
    cluster
}

#[test]
fn status_branch_is_pushed_immediately_and_before_git_notes() {
    let mut cluster = noted();
    let mut publisher = Publisher::new(Vec::new());
    let mut next = |cluster: &Cluster, seconds| {
        let work = publisher.next(cluster.state.view(), at(seconds));
        if work.is_some() {
            publisher.ended(true, at(seconds));
        }
        name(work)
    };
    assert_eq!([next(&cluster, 0), next(&cluster, 0)], ["show", "nothing"]);
    // The burst is over. The caller has recorded nothing, so the branch is written again.
    assert_eq!([1, 1, 1].map(|seconds| next(&cluster, seconds)), ["show", "note", "nothing"]);
    let revision = cluster.state.view().revision();
    cluster.run(Command::Exported(revision));
    cluster.node("n2");
    assert_eq!([2, 2].map(|seconds| next(&cluster, seconds)), ["nothing", "nothing"]);
    assert_eq!(next(&cluster, 3), "show");
}

/// A rebuilt cluster gets its nodes and addresses from the branch, so the branch must be whole.
#[test]
fn status_branch_that_lost_commits_is_rewritten_in_full() {
    let mut cluster = noted();
    let mut publisher = Publisher::new(Vec::new());
    assert_eq!(name(publisher.next(cluster.state.view(), at(0))), "show");
    publisher.ended(true, at(0));
    let revision = cluster.state.view().revision();
    cluster.run(Command::Exported(revision));
    cluster.node("n2");
    let view = cluster.state.view();
    assert_eq!(name(publisher.next(view, at(3))), "nothing");
    let Some(PublishWork::PushStatus(shown, scope)) = publisher.next(view, at(4)) else { panic!() };
    let changes = status_commit(&shown, 1, scope).unwrap();
    assert!(changes.continues && !changes.whole);
    publisher.lost();
    let Some(PublishWork::PushStatus(shown, scope)) = publisher.next(view, at(4)) else { panic!() };
    let all = status_commit(&shown, 1, scope).unwrap();
    assert!(all.whole && all.files.len() > changes.files.len());
    publisher.ended(true, at(4));
    assert_eq!(name(publisher.next(view, at(4))), "note");
}

#[test]
fn failed_status_push_is_retried_after_a_backoff() {
    let cluster = noted();
    let view = cluster.state.view();
    let mut publisher = Publisher::new(Vec::new());
    assert_eq!(name(publisher.next(view, at(0))), "show");
    publisher.ended(false, at(0));
    assert_eq!(name(publisher.next(view, at(1))), "nothing");
    assert_eq!(publisher.wake_at(view, at(1)), Some(at(2)));
    assert_eq!(name(publisher.next(view, at(2))), "show");
}

/// A cluster whose applied commit is unpushed, with these additional fields.
fn with_unpushed(commit: &serde_json::Value, is_rejected: bool) -> Cluster {
    let mut cluster = Cluster::web();
    let unpushed = json!({ "base": SECOND, "commits": [commit], "rejected": is_rejected });
    cluster.commit_status(FIRST, json!({ "state": "Healthy", "unpushed": unpushed }));
    cluster
}

#[test]
fn unpushed_commits_are_pushed_at_once_and_again_after_a_pause() {
    let mut pusher = Pusher::new("main");
    assert_eq!(pusher.wake_at(Cluster::web().state.view(), at(0)), None);
    let cluster = with_unpushed(&json!({ "id": FIRST }), false);
    let view = cluster.state.view();
    let (name, push) = pusher.next(view, at(0)).unwrap();
    assert_eq!((push.base.as_str(), &push.commit), (SECOND, &first()));
    pusher.tried(&name, &push, at(0));
    assert_eq!((pusher.next(view, at(1)), pusher.wake_at(view, at(1))), (None, Some(at(2))));
    assert_eq!(Pusher::new("team").next(view, at(0)), None);
    let held = with_unpushed(&json!({ "id": FIRST, "held": "onFailure is hold" }), false);
    let rejected = with_unpushed(&json!({ "id": FIRST }), true);
    for cluster in [held, rejected] {
        assert_eq!(Pusher::new("main").wake_at(cluster.state.view(), at(0)), None);
    }
}

#[test]
fn only_an_operation_is_applied_while_the_remote_is_down() {
    let cluster = Cluster::web();
    let after = |kind, failure: CommitFailure| {
        let mut writer = Writer::new(model::MAIN_SOURCE, Some(first()), kind);
        assert_eq!(writer.next(cluster.state.view()), Ok(WriteWork::Push(Some(first()))));
        writer.failed(failure).and_then(|()| writer.next(cluster.state.view()))
    };
    let (down, protected) = (CommitFailure::not_now("down"), CommitFailure::Forbidden("no".into()));
    assert_eq!(after(WriteKind::Operation, down.clone()), Ok(WriteWork::Apply(first())));
    assert_eq!(after(WriteKind::Change, down.clone()), Err(down));
    assert_eq!(after(WriteKind::Operation, protected.clone()), Ok(WriteWork::Apply(first())));
    assert_eq!(after(WriteKind::Freeze, protected.clone()), Ok(WriteWork::Apply(first())));
    assert_eq!(after(WriteKind::Change, protected.clone()), Err(protected));
}

#[test]
fn source_is_polled_periodically_and_after_a_hint() {
    let cluster = Cluster::web();
    let view = cluster.state.view();
    let mut poller = SourcePoller::new("main");
    let looks = |poller: &mut SourcePoller, seconds| {
        let looks = poller.next(view, at(seconds)) == Some(PollWork::Fetch);
        if looks {
            poller.fetched(true, at(seconds), |_| Duration::from_secs(30));
        }
        looks
    };
    assert_eq!([0, 0, 29].map(|seconds| looks(&mut poller, seconds)), [true, false, false]);
    assert_eq!(poller.wake_at(view, at(29)), at(30));
    assert_eq!([30, 31].map(|seconds| looks(&mut poller, seconds)), [true, false]);
    poller.hint();
    assert_eq!([31, 31].map(|seconds| looks(&mut poller, seconds)), [true, false]);
}

/// A trigger in State must neither wait for the next regular poll nor keep the leader busy.
#[test]
fn commit_is_reevaluated_as_soon_as_its_freeze_expires() {
    let mut cluster = Cluster::web();
    let hold = json!({ "freeze": "feast", "untilAt": START + 60_000, "reason": "" });
    cluster.put(&json!({
        "apiVersion": "mainstay.io/v1", "kind": "Freeze", "metadata": { "name": "feast" },
    }));
    cluster.put(&Cluster::record(SECOND, &json!({ "state": "Held", "hold": hold })));
    let judged = json!({ "generation": 2, "revision": u64::MAX, "commit": SECOND });
    cluster.put(&json!({
        "apiVersion": "mainstay.io/v1", "kind": "GitSource", "metadata": { "name": "main" },
        "spec": { "url": "https://git.example.org/shop.git" },
        "status": { "observedCommit": SECOND, "judged": judged },
    }));
    let view = cluster.state.view();
    let mut poller = SourcePoller::new("main");
    assert_eq!(poller.next(view, at(0)), Some(PollWork::Fetch));
    poller.fetched(true, at(0), |_| Duration::from_secs(300));
    assert_eq!((poller.next(view, at(59)), poller.wake_at(view, at(59))), (None, at(60)));
    let mut looks = 0;
    for tenth in 600..700 {
        let now = Timestamp(START + tenth * 100);
        if poller.next(view, now) == Some(PollWork::Resync) {
            looks += 1;
            poller.synced(true, now);
        }
    }
    assert_eq!(looks, 7, "each pause is twice as long as the one before");
}

#[test]
fn a_rollback_that_ends_with_an_error_is_tried_again_after_a_pause() {
    let mut cluster = Cluster::web();
    let good = "0".repeat(40);
    let failure = json!({ "good": good, "problem": "", "content": "", "revert": "Due" });
    cluster.commit_status(FIRST, json!({ "state": "Degraded", "failure": failure }));
    let bad = CommitName::new("main", &first());
    cluster.run(Command::Enqueue(OutboxItem::Revert(bad.clone())));
    let view = cluster.state.view();
    let back = RepairWork::RollBack(bad.clone());
    let back = Some(("main".to_owned(), back));
    let mut repairer = Repairer::new("main");
    assert_eq!(repairer.next(view, at(0)), back);
    repairer.postpone(&bad, at(0));
    assert_eq!((repairer.next(view, at(29)), repairer.wake_at(view, at(29))), (None, Some(at(30))));
    assert_eq!(repairer.next(view, at(30)), back);
}

#[test]
fn deleted_object_is_restored_and_retried_after_ten_seconds() {
    let mut cluster = Cluster::web();
    cluster.put(&json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}}));
    let service = key("Service/shop/web");
    let gone = Op::Delete { key: service.clone(), uid: String::new(), grace_seconds: None };
    cluster.run(Command::Write(vec![gone]));
    let view = cluster.state.view();
    let mut repairer = Repairer::new("main");
    let lost = Some(("main".to_owned(), RepairWork::Restore([service.clone()].into())));
    assert_eq!(repairer.wake_at(view, at(0)), Some(at(0)));
    assert_eq!(repairer.next(view, at(0)), lost);
    assert_eq!((repairer.next(view, at(9)), repairer.wake_at(view, at(9))), (None, Some(at(10))));
    assert_eq!(repairer.next(view, at(10)), lost);
}

#[test]
fn a_write_gives_up_on_a_branch_that_keeps_moving() {
    let cluster = Cluster::web();
    let (mut writer, mut pushes) =
        (Writer::new(model::MAIN_SOURCE, Some(first()), WriteKind::Change), 0);
    let failure = loop {
        match writer.next(cluster.state.view()) {
            Ok(WriteWork::Fetch) => writer.fetched(Some(first())),
            Ok(work) => {
                assert_eq!(work, WriteWork::Push(Some(first())));
                pushes += 1;
                writer.pushed(PushEnd::Moved);
            }
            Err(failure) => break failure,
        }
    };
    assert_eq!(
        (pushes, failure),
        (10, CommitFailure::not_now("the branch keeps being updated by other pushes; try again"))
    );
}
