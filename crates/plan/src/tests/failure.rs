use expect_test::{Expect, expect};
use kinds::{Commit, CommitFailure, GitSource, RevertState};
use model::{CommitId, CommitName, Object};
use serde_json::json;
use state::{Command, Expect as Assumed, MAIN_SOURCE, Op, OutboxItem, Part};

use super::{
    guest::{self, URL, done, map, saying, take, web},
    world::{World, deployment},
};
use crate::{
    Rollback,
    delivery::{
        failure::{RevertResult, is_own_revert, revert, settle, way_back},
        intake,
    },
    rollback,
};

fn id(digit: char) -> CommitId {
    CommitId::parse(&digit.to_string().repeat(40)).unwrap()
}

fn named(digit: char) -> CommitName {
    CommitName::new(MAIN_SOURCE, &id(digit))
}

/// The commit `a` runs, and the rollout of `b` does not finish.
fn world() -> World {
    let mut world = World::new();
    world.node("a", "8", "8Gi");
    world.commit('a', vec![deployment("web", 1, "web:1", json!({}))], None);
    world.roll();
    world.commit('b', vec![deployment("web", 1, "web:2", json!({}))], Some(60));
    world.settle();
    world
}

fn put(world: &mut World, source: &GitSource) {
    let object = Object::of(source).unwrap();
    let put = |part| Op::Put { object: object.clone(), expect: Assumed::Any, part };
    world.apply(vec![Command::Write(vec![put(Part::Main), put(Part::Status)])]);
}

fn failure(world: &World) -> Option<&CommitFailure> {
    world.view().get::<Commit>("", id('b').as_str())?.status.failure.as_ref()
}

fn reverts(world: &World) -> usize {
    world.view().outbox().filter(|(_, item)| matches!(item, OutboxItem::Revert(_))).count()
}

fn check(settled: RevertResult, expect: &Expect) {
    let mut world = world();
    world.live(61);
    world.settle();
    let commands = settle(world.view(), &named('b'), settled).unwrap();
    world.apply(commands);
    let message = &world.view().get::<Commit>("", id('b').as_str()).unwrap().status.message;
    let (_, end) = message.split_once("; the cluster").unwrap();
    expect.assert_eq(end);
    assert_eq!(revert(world.view(), &named('b')), None, "nothing is left to push");
}

#[test]
fn a_rollout_that_fails_goes_back_and_is_taken_back_once() {
    let mut world = world();
    world.live(59);
    world.settle();
    assert_eq!((way_back(world.view(), MAIN_SOURCE), reverts(&world)), (None, 0));
    world.live(2);
    world.settle();
    assert_eq!(way_back(world.view(), MAIN_SOURCE), Some((id('b'), id('a'))));
    assert_eq!(reverts(&world), 1);
    let due = revert(world.view(), &named('b')).unwrap();
    let message = due.message(Some((&id('b'), "web: two")));
    let lines = message.lines().filter(|line| !line.contains("web-"));
    expect![[r#"
        Revert "web: two"

        This reverts commit bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb.

        Its rollout failed (DeadlineExceeded): Deployment default/web: 1 pod of an earlier version is still there
        The cluster went back to aaaaaaa at once.

        - web.yaml:3: Deployment default/web: 1 pod of an earlier version is still there

        Mainstay-Reverts: bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb
    "#]]
    .assert_eq(&(lines.collect::<Vec<_>>().join("\n") + "\n"));
    // The failure is final, even when the workload becomes healthy later.
    world.roll();
    assert!(failure(&world).is_some());
    assert_eq!(reverts(&world), 1);
}

#[test]
fn how_a_revert_ended_is_said() {
    let settled = |state, commit, why: &str| RevertResult { state, commit, why: why.to_owned() };
    check(
        settled(RevertState::Pushed, Some(id('c')), ""),
        &expect![" went back to aaaaaaa; ccccccc takes it back"],
    );
    check(
        settled(RevertState::Overtaken, Some(id('c')), ""),
        &expect![" went back to aaaaaaa; ccccccc took its place at the source"],
    );
    check(
        settled(RevertState::Proposed, Some(id('c')), "protected"),
        &expect![
            " went back to aaaaaaa; no revert was pushed (protected): it is proposed on the branch mainstay/revert/bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb"
        ],
    );
    check(
        settled(RevertState::Held, None, "read only"),
        &expect![" went back to aaaaaaa; no revert was pushed (read only): take it back"],
    );
}

#[test]
fn the_source_says_what_a_failure_leads_to() {
    for (policy, held) in [("hold", true), ("ignore", false)] {
        let mut world = world();
        let mut source = GitSource::named(MAIN_SOURCE);
        source.spec.url = "file:///srv/repo.git".to_owned();
        source.spec.on_failure = serde_json::from_value(json!(policy)).unwrap();
        put(&mut world, &source);
        world.live(61);
        world.settle();
        assert_eq!(reverts(&world), 0, "{policy} pushes nothing");
        assert_eq!(way_back(world.view(), MAIN_SOURCE).is_some(), held, "{policy}");
        if held {
            // `a` runs while the source still has `b`: a rollback removes `b`, not `a`.
            world.commit('a', vec![deployment("web", 1, "web:1", json!({}))], None);
            source.status.observed_commit = Some(id('b').to_string());
            put(&mut world, &source);
            assert_eq!(rollback(world.view()), Some(Rollback::Restore(id('a'))));
        }
    }
}

#[test]
fn the_first_commit_stays_as_there_is_nothing_to_go_back_to() {
    let mut world = World::new();
    world.commit('b', vec![deployment("web", 1, "web:2", json!({}))], Some(60));
    world.settle();
    world.live(61);
    world.settle();
    assert_eq!(
        (way_back(world.view(), MAIN_SOURCE), failure(&world), reverts(&world)),
        (None, None, 0)
    );
}

/// Must not happen: the branch is locked because the cluster refuses its own revert, or an approval
/// has to be given again because the cluster went back in between.
#[test]
fn what_was_deleted_before_a_failure_needs_no_second_approval() {
    let mut world = guest::world(json!({ "url": URL, "deadlineSeconds": 60 }));
    world.node("n", "8", "8Gi");
    let text = |n: u8| format!("{}---\n", guest::MAP.replace("name: m", &format!("name: m{n}")));
    let maps: String = (0..12).map(text).collect();
    let (old, new) = (web("web:1"), web("web:2"));
    let run = |world: &mut World, digit: char, files: &[(&str, &str)], yes: &[(&str, &str)]| {
        let next = saying(world, "team", digit, files, yes);
        assert_eq!(guest::problems(&next), "");
        take(world, &next);
        world.settle();
    };
    run(&mut world, 'b', &[("web.yaml", &old), ("m.yaml", &maps)], &[]);
    world.roll();
    run(&mut world, 'c', &[("web.yaml", &new)], &[("Prune-Approved", "yes")]);
    world.live(61);
    world.settle();
    let (bad, good) = way_back(world.view(), "team").unwrap();
    assert_eq!((&bad, &good), (&id('c'), &id('b')));
    let again = saying(&world, "team", 'b', &[("web.yaml", &old), ("m.yaml", &maps)], &[]);
    let commands = intake::go_back(world.view(), &again, &bad).unwrap();
    done(&mut world, commands);
    assert!(world.view().object(&map("m1")).is_some(), "it is back with the good commit");

    // A commit without those objects needs no second approval for them, but one for further
    // deletions.
    let mended = [("web.yaml", old.as_str())];
    assert_eq!(guest::problems(&saying(&world, "team", 'd', &mended, &[])), "");
    // The cluster's own revert needs no approval; a trailer that names another commit has no
    // effect.
    let own = [("Mainstay-Reverts", format!("team.{}", id('c')))];
    let own = own.each_ref().map(|(name, bad)| (*name, bad.as_str()));
    let other = [("Mainstay-Reverts", format!("team.{}", id('b')))];
    let other = other.each_ref().map(|(name, bad)| (*name, bad.as_str()));
    let is_own = |trailers: &[(&str, &str)]| {
        let trailers: Vec<(String, String)> =
            trailers.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        is_own_revert(world.view(), &id('d'), &trailers)
    };
    assert_eq!((is_own(&own), is_own(&other), is_own(&[])), (true, false, false));

    // Once another commit with these objects runs, their deletion needs an approval again.
    run(&mut world, 'e', &[("web.yaml", &old), ("m.yaml", &maps), ("n.yaml", &text(99))], &[]);
    let why = guest::problems(&saying(&world, "team", 'f', &mended, &[]));
    assert!(why.contains("deletes 13 of 14 objects"), "{why}");
}
