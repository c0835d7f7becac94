//! The limit of status pushes, with a caller that sleeps until the publisher wants to be woken.

use std::num::NonZero;

use delivery::notices::NotificationReceiver;
use kinds::NoticeKind;
use model::CommitName;
use serde_json::json;
use state::{Command, OutboxItem};
use testutil::{Cluster, FIRST, START};

use super::{at, first, name};
use crate::{PublishPolicy, PublishWork, Publisher};

struct World {
    cluster: Cluster,
    publisher: Publisher,
    /// The second of each work, with its name.
    log: Vec<(i64, &'static str)>,
    is_remote_up: bool,
}

impl World {
    fn new(has_branch: bool, pushes_per_minute: usize) -> Self {
        let policy =
            PublishPolicy { has_branch, pushes_per_minute: NonZero::new(pushes_per_minute) };
        let chat = NotificationReceiver {
            name: "chat".to_owned(),
            kind: NoticeKind::Slack,
            sources: Vec::new(),
        };
        let publisher = Publisher::new(vec![chat]).with_policy(policy);
        Self { cluster: Cluster::web(), publisher, log: Vec::new(), is_remote_up: true }
    }

    /// Does the work that is due between two seconds.
    fn run(&mut self, from: i64, until: i64) {
        let mut now = at(from);
        while now < at(until) {
            let view = self.cluster.state.view().clone();
            let Some(work) = self.publisher.next(&view, now) else {
                let Some(wake_at) = self.publisher.wake_at(&view, now) else { return };
                assert!(wake_at > now, "the caller would spin");
                now = wake_at;
                continue;
            };
            self.log.push(((now.0 - START) / 1000, name(Some(work.clone()))));
            let commands = match work {
                PublishWork::Notify(commands) => Some(commands),
                _ if !self.is_remote_up => None,
                PublishWork::PushStatus(view, _) => Some(vec![Command::Exported(view.revision())]),
                PublishWork::Note(_, commands) => Some(commands),
            };
            self.publisher.ended(commands.is_some(), now);
            for command in commands.into_iter().flatten() {
                self.cluster.run(command);
            }
        }
    }

    /// Changes the cluster in every second of a span of time.
    fn churn(&mut self, from: i64, until: i64) {
        for second in from..until {
            self.cluster.node(&format!("node-{second}"));
            self.run(second, second + 1);
        }
    }

    fn note(&mut self, state: &str) {
        self.cluster.commit_status(FIRST, json!({ "state": state }));
        self.cluster.run(Command::Enqueue(OutboxItem::Note(CommitName::new("main", &first()))));
    }

    fn seconds_of(&self, names: &[&str]) -> Vec<i64> {
        self.log.iter().filter(|(_, name)| names.contains(name)).map(|(at, _)| *at).collect()
    }
}

#[test]
fn pushes_stay_within_the_per_minute_limit_and_all_complete() {
    for limit in [2, 3, 6, 10] {
        let mut world = World::new(true, limit);
        for (round, state) in (0..24).zip(["Progressing", "Healthy", "Refused"].iter().cycle()) {
            world.is_remote_up = !(8..12).contains(&round);
            world.note(state);
            world.churn(round * 7, round * 7 + 7);
        }
        world.run(168, 400);
        let pushes = world.seconds_of(&["show", "note"]);
        assert!(pushes.len() > limit, "{pushes:?}");
        assert!(pushes.windows(limit + 1).all(|all| all[limit] - all[0] >= 60), "{pushes:?}");
        assert!(world.publisher.is_idle());
        assert_eq!(world.cluster.state.view().due_notes().count(), 0);
    }
}

#[test]
fn progress_updates_reserve_two_pushes_for_the_final_result() {
    let mut world = World::new(true, 6);
    world.churn(0, 40);
    assert_eq!(world.seconds_of(&["show"]).len(), 4);
    world.log.clear();
    world.note("Healthy");
    world.run(40, 41);
    assert_eq!(world.log, [(40, "notify"), (40, "show"), (40, "note")]);
}

#[test]
fn notifications_do_not_wait_for_a_push_and_are_sent_once() {
    let mut world = World::new(true, 2);
    world.run(0, 10);
    world.log.clear();
    world.note("Healthy");
    world.run(10, 100);
    assert_eq!(world.seconds_of(&["notify"]), [11]);
    assert_eq!(world.seconds_of(&["note"]), [60]);
}

/// The exported revision stays, so that a branch that is turned on again gets all changes.
#[test]
fn without_the_branch_only_notes_are_pushed() {
    let mut world = World::new(false, 6);
    world.churn(0, 30);
    world.run(30, 40);
    world.note("Healthy");
    world.run(40, 100);
    assert_eq!(world.log, [(41, "notify"), (41, "note")]);
    assert_eq!(world.cluster.state.view().exported().0, 0);
}

#[test]
fn the_publisher_is_healthy_again_once_everything_is_pushed() {
    let mut world = World::new(true, 0);
    world.is_remote_up = false;
    world.run(0, 10);
    assert!(!world.publisher.is_healthy());
    world.is_remote_up = true;
    world.run(10, 100);
    assert!(world.publisher.is_healthy());
}
