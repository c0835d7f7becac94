use expect_test::{Expect, expect};
use k8s_openapi::api::{
    apps::v1::Deployment,
    core::v1::{
        ContainerState, ContainerStateTerminated, ContainerStateWaiting, ContainerStatus, Pod,
        PodStatus,
    },
};
use kinds::{Commit, CommitTally};
use model::Object;
use serde_json::json;
use state::{Command, Expect as Assumed, Op, OutboxItem, Part};

use super::world::{World, deployment};

fn world() -> World {
    let mut world = World::new();
    world.node("a", "8", "8Gi");
    world.node("b", "8", "8Gi");
    world
}

fn name(digit: char) -> String {
    digit.to_string().repeat(40)
}

/// Checks every commit with its status, and the number of notes that wait to be written.
fn check(world: &World, expect: &Expect) {
    let mut text = String::new();
    for (object, commit) in world.all::<Commit>() {
        let status = &commit.status;
        let short = &object.key().name[..1];
        text += &format!("{short} {:?} {}: {}\n", status.state, status.reason, status.message);
        for problem in &status.problems {
            text += &format!("  {problem}\n");
        }
    }
    let notes = world.view().outbox().filter(|(_, i)| matches!(i, OutboxItem::Note(_))).count();
    // The expected text leaves out generated names.
    let words: Vec<String> = text.split(' ').map(generic).collect();
    expect.assert_eq(&format!("{}{notes} notes\n", words.join(" ")));
}

/// `web-bcdfghjklm-xyz12:` as `web-#:`.
fn generic(word: &str) -> String {
    match word.split_once("web-") {
        Some((before, after)) => {
            let rest = after.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '-');
            format!("{before}web-#{rest}")
        }
        None => word.to_owned(),
    }
}

#[test]
fn successive_commits_become_healthy() {
    let mut world = world();
    world.commit('a', vec![deployment("web", 2, "web:1", json!({}))], None);
    world.settle();
    check(
        &world,
        &expect![[r#"
            a Progressing Progressing: 0 of 1 workloads are ready; Deployment default/web: 0 of 2 pods are available
            1 notes
        "#]],
    );
    world.roll();
    check(
        &world,
        &expect![[r#"
            a Healthy Healthy: 1 workload is ready
            1 notes
        "#]],
    );
    let timings = world.view().get::<Commit>("", &name('a')).unwrap().status.timings.clone();
    assert_eq!(timings.healthy_at, Some(world.now.0));
    world.commit('b', vec![deployment("web", 2, "web:2", json!({}))], None);
    world.roll();
    world.commit('c', Vec::new(), None);
    world.roll();
    check(
        &world,
        &expect![[r#"
            a Healthy Healthy: 1 workload is ready
            b Healthy Healthy: 1 workload is ready
            c Healthy Healthy: 0 workloads are ready
            3 notes
        "#]],
    );
    assert!(world.all::<Deployment>().is_empty());
}

/// A stage must not be recorded with the first pod, or recorded again when a pod is replaced later.
#[test]
fn commit_timings_record_when_the_last_pod_is_scheduled_and_running() {
    let mut world = World::new();
    let stages = |world: &World| {
        let timings = &world.get_commit('a').status.timings;
        let admitted = timings.admitted_at.unwrap();
        let at = [timings.scheduled_at, timings.running_at, timings.healthy_at];
        at.map(|at| at.map(|at| (at - admitted) / 1000))
    };
    world.node("a", "1", "8Gi");
    let half = json!({ "template": {
        "metadata": { "labels": { "app": "web" } },
        "spec": { "containers": [
            { "name": "c", "image": "c", "resources": { "requests": { "cpu": "600m" } } },
        ] },
    } });
    let old = deployment("old", 0, "old:1", json!({}));
    world.commit('a', vec![deployment("web", 2, "c", half), old], None);
    world.settle();
    assert_eq!(stages(&world), [None; 3], "one of two has a node");
    world.live(2);
    world.node("b", "1", "8Gi");
    world.settle();
    assert_eq!(stages(&world), [Some(2), None, None]);
    let pods: Vec<_> = world.bound().into_iter().map(|(key, _)| key).collect();
    world.live(2);
    world.report(&pods[0], true);
    world.settle();
    assert_eq!(stages(&world), [Some(2), None, None], "one of two runs");
    world.live(2);
    world.report(&pods[1], false);
    world.settle();
    assert_eq!(stages(&world), [Some(2), Some(6), None]);
    world.live(2);
    world.report(&pods[1], true);
    world.settle();
    assert_eq!(stages(&world), [Some(2), Some(6), Some(8)]);
    world.delete::<Pod>("default", &pods[0].name);
    world.live(2);
    world.roll();
    assert_eq!(stages(&world), [Some(2), Some(6), Some(8)]);
}

#[test]
fn commit_without_pods_is_healthy_immediately() {
    let mut world = world();
    world.commit('a', vec![deployment("web", 0, "web:1", json!({}))], None);
    world.settle();
    let timings = &world.get_commit('a').status.timings;
    let at = Some(world.now.0);
    assert_eq!((timings.scheduled_at, timings.running_at, timings.healthy_at), (at, at, at));
}

#[test]
fn a_later_commit_supersedes_an_unfinished_one() {
    let mut world = world();
    world.commit('a', vec![deployment("web", 2, "web:1", json!({}))], None);
    world.settle();
    world.commit('b', vec![deployment("web", 1, "web:2", json!({}))], None);
    world.roll();
    check(
        &world,
        &expect![[r#"
            a Superseded Superseded: superseded by bbbbbbb
            b Healthy Healthy: 1 workload is ready
            2 notes
        "#]],
    );
}

/// With a crashing container, the commit reports file, line and exit code after its deadline, and
/// recovers.
#[test]
fn failed_commit_reports_file_line_and_exit_code() {
    let mut world = world();
    world.commit('a', vec![deployment("web", 1, "web:1", json!({}))], Some(60));
    world.settle();
    let waiting = ContainerStateWaiting {
        reason: Some("CrashLoopBackOff".to_owned()),
        message: Some("back-off 10s restarting failed container".to_owned()),
    };
    let ended = ContainerStateTerminated { exit_code: 3, ..ContainerStateTerminated::default() };
    let status = PodStatus {
        phase: Some("Running".to_owned()),
        container_statuses: Some(vec![ContainerStatus {
            name: "c".to_owned(),
            state: Some(ContainerState { waiting: Some(waiting), ..ContainerState::default() }),
            last_state: Some(ContainerState {
                terminated: Some(ended),
                ..ContainerState::default()
            }),
            ..ContainerStatus::default()
        }]),
        ..PodStatus::default()
    };
    let pod = world.bound()[0].0.clone();
    world.observe(&pod, status, false);
    world.settle();
    world.live(59);
    world.settle();
    let state = |world: &World| world.view().get::<Commit>("", &name('a')).unwrap().status.state;
    assert_eq!(state(&world), kinds::CommitState::Progressing);
    world.live(1);
    world.settle();
    check(
        &world,
        &expect![[r#"
            a Degraded DeadlineExceeded: Deployment default/web: 0 of 1 pods are available; pod web-#: container c: Restarting: exit code 3
              web.yaml:3: Deployment default/web: 0 of 1 pods are available; pod web-#: container c: Restarting: exit code 3
            1 notes
        "#]],
    );
    world.report(&pod, true);
    world.roll();
    check(
        &world,
        &expect![[r#"
            a Healthy Healthy: 1 workload is ready
            1 notes
        "#]],
    );
}

#[test]
fn a_stuck_deployment_fails_its_commit_before_the_deadline() {
    let mut world = world();
    let stuck = deployment(
        "web",
        1,
        "web:1",
        json!({ "progressDeadlineSeconds": 30,
        "template": { "metadata": { "labels": { "app": "web" } }, "spec": { "containers": [{
            "name": "c", "image": "c", "resources": { "requests": { "cpu": "100" } } }] } } }),
    );
    world.commit('a', vec![stuck], None);
    world.settle();
    world.live(31);
    world.settle();
    check(
        &world,
        &expect![[r#"
            a Degraded ProgressDeadlineExceeded: Deployment default/web: 0 of 1 pods are available; pod web-#: 0/2 nodes are available: 2 Insufficient cpu.; ReplicaSet "web-#" has timed out progressing.
              web.yaml:3: Deployment default/web: 0 of 1 pods are available; pod web-#: 0/2 nodes are available: 2 Insufficient cpu.; ReplicaSet "web-#" has timed out progressing.
            1 notes
        "#]],
    );
    // The revert of the only commit: an empty tree is healthy.
    world.commit('b', Vec::new(), None);
    world.roll();
    assert_eq!(world.all::<Commit>()[1].1.status.state, kinds::CommitState::Healthy);
}

/// A workload that was healthy may be unavailable for a moment; after that its commit degrades,
/// with a note in Git.
#[test]
fn healthy_commit_degrades_when_its_pods_stay_unready() {
    let mut world = world();
    world.commit('a', vec![deployment("web", 1, "web:1", json!({}))], None);
    world.roll();
    let pod = world.bound()[0].0.clone();
    world.report(&pod, false);
    world.settle();
    let state = |world: &World| world.view().get::<Commit>("", &name('a')).unwrap().status.state;
    assert_eq!(state(&world), kinds::CommitState::Healthy);
    world.live(31);
    world.settle();
    assert_eq!(state(&world), kinds::CommitState::Degraded);
    world.report(&pod, true);
    world.settle();
    assert_eq!(state(&world), kinds::CommitState::Healthy);
}

/// State keeps a bounded number of commits, always including the head. Totals must not decrease as
/// commits are pruned.
#[test]
fn old_commits_are_pruned_but_the_head_and_totals_are_kept() {
    let mut world = world();
    world.commit('a', Vec::new(), None);
    world.settle();
    let counted = |world: &World| {
        let mut tally = CommitTally::default();
        world.all::<Commit>().iter().for_each(|(_, commit)| tally.add(&commit.status));
        tally.refused
    };
    let refused = |n: usize| {
        let mut commit = Commit::named(&format!("{n:040x}"));
        commit.status.state = kinds::CommitState::Refused;
        let object = Object::of(&commit).unwrap();
        let put = |part| Op::Put { object: object.clone(), expect: Assumed::Any, part };
        Command::Write(vec![put(Part::Main), put(Part::Status)])
    };
    for n in 0..505 {
        world.apply(vec![refused(n)]);
    }
    assert_eq!(counted(&world), 505);
    for more in [505, 506] {
        world.put(deployment(&format!("web-{more}"), 0, "web:1", json!({})));
        world.settle();
        assert_eq!(world.all::<Commit>().len(), 500);
        assert_eq!(counted(&world), more as u64);
        world.apply(vec![refused(more)]);
    }
    assert!(world.view().get::<Commit>("", &name('a')).is_some());
    assert!(world.view().get::<Commit>("", &format!("{:040x}", 504)).is_some());
}
