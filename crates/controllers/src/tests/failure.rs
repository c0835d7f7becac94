//! Which rollout fails, and whether it is rolled back.

use delivery::{failure, rollback};
use kinds::{CommitState, RolloutState};
use model::CommitName;
use serde_json::{Value, json};
use state::MAIN_SOURCE;

use super::{
    guest::id,
    world::{World, deployment},
};

fn app(name: &str, image: &str) -> Value {
    deployment(name, 1, image, json!({}))
}

/// Commit `a` is applied, and the rollout of `b` does not finish.
fn world() -> World {
    let mut world = World::new();
    world.node("a", "8", "8Gi");
    world.commit('a', vec![app("web", "web:1")], None);
    world.roll();
    world.commit('b', vec![app("web", "web:2")], Some(60));
    world.settle();
    world
}

fn after(world: &mut World, seconds: i64) {
    world.live(seconds);
    world.settle();
}

/// The first digit of the commit whose rollback is due.
fn due(world: &World) -> Option<char> {
    rollback::due(world.view(), MAIN_SOURCE)?.id.as_str().chars().next()
}

fn rollout(world: &World, digit: char) -> RolloutState {
    world.get_commit(digit).status.rollout.as_ref().unwrap().state
}

#[test]
fn rollout_fails_permanently_at_its_deadline() {
    let mut world = world();
    after(&mut world, 59);
    assert_eq!(due(&world), None);
    after(&mut world, 2);
    assert_eq!(due(&world), Some('b'));
    let failure = world.get_commit('b').status.failure.clone().unwrap();
    assert_eq!((failure.good, failure.commits), (id('a').to_string(), vec![id('b').to_string()]));
    assert_eq!(failure.objects, ["Deployment.apps/default/web"]);
    world.roll();
    assert_eq!((due(&world), world.view().due_reverts().count()), (Some('b'), 1));
}

#[test]
fn a_later_commit_neither_extends_nor_inherits_a_failure() {
    let mut world = world();
    after(&mut world, 30);
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "notes"}});
    world.commit('c', vec![app("web", "web:2"), map], Some(600));
    world.settle();
    assert_eq!(
        (rollout(&world, 'b'), rollout(&world, 'c')),
        (RolloutState::Progressing, RolloutState::Complete)
    );
    after(&mut world, 31);
    assert_eq!(due(&world), Some('b'));
    let later = &world.get_commit('c').status;
    assert_eq!((later.state, later.timings.failed_at), (CommitState::Progressing, None));
}

#[test]
fn failure_blames_all_commits_since_the_workload_was_last_ready() {
    let mut world = world();
    after(&mut world, 50);
    world.commit('c', vec![app("web", "web:3")], Some(60));
    after(&mut world, 50);
    assert_eq!((due(&world), rollout(&world, 'b')), (None, RolloutState::Superseded));
    after(&mut world, 11);
    let failure = world.get_commit('c').status.failure.clone().unwrap();
    assert_eq!(failure.commits, ['b', 'c'].map(|digit| id(digit).to_string()));
    assert_eq!(failure.good, id('a').to_string());
}

#[test]
fn a_workload_without_a_good_version_is_not_rolled_back() {
    let mut world = World::new();
    world.commit('a', vec![app("web", "web:1")], Some(60));
    after(&mut world, 61);
    assert_eq!((due(&world), rollout(&world, 'a')), (None, RolloutState::Failed));
    world.commit('b', vec![app("web", "web:2")], Some(60));
    after(&mut world, 61);
    assert_eq!((due(&world), rollout(&world, 'b')), (None, RolloutState::Failed));
}

#[test]
fn abandoned_rollback_records_a_warning_and_the_commit_can_recover() {
    let mut world = world();
    after(&mut world, 61);
    let commands = failure::abandon(world.view(), &CommitName::new(MAIN_SOURCE, &id('b')), "why");
    world.done(commands);
    world.settle();
    assert_eq!((due(&world), world.view().due_reverts().count()), (None, 0));
    assert_eq!(
        world.get_commit('b').status.warnings[0].message,
        "bbbbbbb was not rolled back: why"
    );
    world.roll();
    assert_eq!(world.get_commit('b').status.state, CommitState::Healthy);
}

#[test]
fn the_default_target_of_a_rollback_is_the_last_successful_rollout() {
    let mut world = world();
    world.live(1);
    world.commit('c', vec![app("web", "web:3")], Some(60));
    world.settle();
    assert_eq!(rollback::default_target(world.view(), MAIN_SOURCE), Ok(id('a')));
    assert!(rollback::default_target(World::new().view(), MAIN_SOURCE).is_err());
}
