//! The order in which notifications are sent.

use kinds::{CommitState, NoticeKind};
use model::{CommitId, CommitName};
use serde_json::json;
use state::{Command, Notice, OutboxItem};
use testutil::{Cluster, FIRST, SECOND};

use super::at;
use crate::{NotificationTask, Notifier};

fn enqueue(cluster: &mut Cluster, id: &str, state: CommitState) {
    let commit = CommitName::new("main", &CommitId::parse(id).unwrap());
    let (to, reason, message) = ("host".to_owned(), String::new(), String::new());
    let notice = Notice { to, commit, note: 0, state, reason, message, at: at(0) };
    cluster.run(Command::Enqueue(OutboxItem::Notice(notice)));
}

/// The states that a receiver gets within an hour if it fails for the first commit.
fn delivered(cluster: &mut Cluster, kind: NoticeKind) -> Vec<CommitState> {
    let (mut notifier, mut states, mut attempts) = (Notifier::new("host", kind), Vec::new(), 0);
    for second in 0..3600 {
        while let Some(NotificationTask::Send(id, notice)) =
            notifier.next(cluster.state.view(), at(second))
        {
            let is_done = notice.commit.id.as_str() != FIRST;
            if is_done {
                states.push(notice.state);
                cluster.run(Command::Done(id));
            }
            notifier.ended(&notice.commit, is_done, at(second));
            attempts += 1;
        }
    }
    assert!(attempts < 30, "{attempts} attempts");
    states
}

#[test]
fn failing_commit_status_blocks_no_other_commit_but_a_chat_keeps_its_order() {
    let later = [CommitState::Progressing, CommitState::Healthy];
    for (kind, expected) in [(NoticeKind::Bitbucket, &later[..]), (NoticeKind::Slack, &[])] {
        let mut cluster = Cluster::web();
        enqueue(&mut cluster, FIRST, CommitState::Superseded);
        later.iter().for_each(|state| enqueue(&mut cluster, SECOND, *state));
        assert_eq!(delivered(&mut cluster, kind), expected, "{kind:?}");
    }
}

#[test]
fn status_of_an_unpushed_commit_waits_for_the_push() {
    let mut cluster = Cluster::web();
    let unpushed = json!({ "base": SECOND, "commits": [{ "id": FIRST, "subject": "Scale" }] });
    cluster.commit_status(FIRST, json!({ "state": "Healthy", "unpushed": unpushed }));
    enqueue(&mut cluster, FIRST, CommitState::Healthy);
    let is_due = |cluster: &Cluster, kind| {
        Notifier::new("host", kind).next(cluster.state.view(), at(1)).is_some()
    };
    assert!(!is_due(&cluster, NoticeKind::Gitea) && is_due(&cluster, NoticeKind::Webhook));
    cluster.commit_status(FIRST, json!({ "state": "Healthy" }));
    assert!(is_due(&cluster, NoticeKind::Gitea));
}
