use delivery::{admit, candidate::Candidate, freeze, source_order};
use expect_test::expect;
use kinds::CommitState;
use model::{CommitName, Timestamp};
use serde_json::json;
use state::MAIN_SOURCE;

use super::{
    guest::{
        MAP, URL, candidate, done, failed, goes_back, id, map, named, problems, ready, saying,
        take, web, world,
    },
    world::World,
};

/// The other manifests of the main source: a GitSource and namespaces.
const SOURCES: &str = "apiVersion: mainstay.io/v1\nkind: GitSource\nmetadata: {name: team}\n\
                       spec: {url: https://example.org/team.git}\n---\n\
                       apiVersion: v1\nkind: Namespace\nmetadata: {name: team}\n---\n\
                       apiVersion: v1\nkind: Namespace\nmetadata: {name: other}\n";

fn frozen(until: Timestamp, more: &str) -> String {
    format!(
        "apiVersion: mainstay.io/v1\nkind: Freeze\nmetadata: {{name: audit}}\n\
         spec: {{until: '{until}', reason: the audit{more}}}\n"
    )
}

/// Applies a commit of the main source with this freeze, or without one when the text is empty.
fn main_says(world: &mut World, digit: char, freeze: &str) {
    let files = [("s.yaml", SOURCES), ("f.yaml", freeze)];
    let trailers = [("Prune-Approved", "yes")];
    let candidate = saying(world, MAIN_SOURCE, digit, &files, &trailers);
    take(world, &candidate);
    world.settle();
}

/// A cluster that has applied the team's commit `b`, at the start of a one-hour freeze.
fn in_a_freeze(more: &str) -> World {
    let mut world = world(json!({ "url": URL }));
    let first = candidate(&world, "team", 'b', &[("a.yaml", MAP)]);
    take(&mut world, &first);
    let until = world.now.plus_seconds(3600);
    main_says(&mut world, 'e', &frozen(until, more));
    world
}

fn changed() -> String {
    MAP.to_owned() + "data: {a: b}\n"
}

fn next(world: &World) -> Candidate {
    candidate(world, "team", 'c', &[("a.yaml", &changed())])
}

fn waits(world: &mut World) {
    let commands = freeze::record_hold(world.view(), &next(world)).unwrap().unwrap();
    done(world, commands);
    world.settle();
    assert_eq!(world.full_pass(), Vec::<String>::new());
    assert!(!is_due(world) && !is_news(world));
}

fn is_news(world: &World) -> bool {
    admit::is_news(world.view(), "team", &id('c'), world.now)
}

fn is_due(world: &World) -> bool {
    source_order::is_due(world.view(), "team", world.now)
}

fn state(world: &World, name: &CommitName) -> CommitState {
    world.view().commit(name).unwrap().status.state
}

/// A team's commit must not be applied during a cluster-wide freeze, keep waiting after the freeze
/// has ended, or wait without a reason in its status.
#[test]
fn freeze_in_the_main_source_blocks_other_sources_until_lifted() {
    let mut world = in_a_freeze("");
    waits(&mut world);
    expect!["False Frozen: blocked by freeze \"audit\" until 2023-11-14T23:13:20Z: the audit; to override it, push the change with the trailer Freeze-Override"]
    .assert_eq(&ready(&world));
    assert_eq!(state(&world, &named('c')), CommitState::Held);
    assert_eq!(world.view().head_of("team").unwrap().commit, id('b'));
    assert!(world.view().due_notes().any(|(_, name)| *name == named('c')));
    assert!(!world.view().due_notes().any(|(_, name)| name.is_main() && name.id == id('c')));

    // The freeze is extended: the commit's status has the new time.
    let until = world.now.plus_seconds(7200);
    main_says(&mut world, 'f', &frozen(until, ""));
    assert!(is_due(&world) && is_news(&world));
    waits(&mut world);
    assert!(ready(&world).contains("until 2023-11-15T00:13:20Z"), "{}", ready(&world));
    assert_eq!(freeze::wake_at(world.view(), "team"), Some(until));
    assert_eq!(freeze::wake_at(world.view(), MAIN_SOURCE), None);

    // Once the freeze has ended, the commit is applied.
    main_says(&mut world, '1', "");
    assert!(is_due(&world) && is_news(&world));
    let thawed = next(&world);
    assert_eq!(thawed.held, None);
    take(&mut world, &thawed);
    world.settle();
    assert_eq!(ready(&world), "True Healthy: 0 workloads are ready");
    assert_eq!(state(&world, &named('c')), CommitState::Healthy);
}

#[test]
fn frozen_commit_is_admitted_after_expiry_or_with_an_override() {
    let mut world = in_a_freeze("");
    waits(&mut world);
    let urgent = [("Freeze-Override", "the shop is down")];
    let files = [("a.yaml", MAP), ("b.yaml", "")];
    assert_eq!(saying(&world, "team", 'd', &files, &urgent).held, None);
    // A commit without changes is not blocked, and a commit that was waiting is superseded.
    let same = candidate(&world, "team", 'd', &[("moved.yaml", MAP)]);
    assert_eq!(same.held, None);
    world.now = world.now.plus_seconds(3600);
    assert!(is_due(&world) && is_news(&world));
    assert_eq!(next(&world).held, None);
    take(&mut world, &same);
    assert_eq!(state(&world, &named('c')), CommitState::Superseded);
}

#[test]
fn freeze_applies_only_to_the_listed_sources() {
    let held = |more: &str| {
        let world = in_a_freeze(more);
        let until = world.now.plus_seconds(3600);
        let files = [("s.yaml", SOURCES), ("f.yaml", &frozen(until, more)), ("m.yaml", &other())];
        let of_main = candidate(&world, MAIN_SOURCE, 'f', &files);
        assert_eq!(problems(&of_main), "");
        (of_main.held.is_some(), next(&world).held.is_some())
    };
    assert_eq!(held(""), (true, true));
    assert_eq!(held(", sources: [main]"), (true, false));
    assert_eq!(held(", sources: [team]"), (false, true));
    assert_eq!(held(", sources: [team, main]"), (true, true));
    assert_eq!(held(", namespaces: [other]"), (true, false));
    assert_eq!(held(", sources: [team], namespaces: [other]"), (false, false));
}

fn other() -> String {
    MAP.replace("namespace: team", "namespace: other")
}

/// A team may freeze itself, but no other source; and no freeze may name a missing source.
#[test]
fn secondary_source_can_freeze_only_itself() {
    let mut world = world(json!({ "url": URL }));
    let own = |more: &str| frozen(Timestamp(world.now.0 + 60_000), more);
    let (mine, others) = (own(""), own(", sources: [main]"));
    let refused = candidate(&world, "team", 'b', &[("a.yaml", MAP), ("f.yaml", &others)]);
    expect![[r#"
        f.yaml:1: spec.sources: only source main can freeze other sources: remove main
    "#]]
    .assert_eq(&problems(&refused));
    let files = [("s.yaml", SOURCES), ("f.yaml", &own(", sources: [tema]"))];
    expect![[r#"
        f.yaml:1: spec.sources: source tema does not exist: remove it from the list
    "#]]
    .assert_eq(&problems(&candidate(&world, MAIN_SOURCE, 'e', &files)));
    let first = candidate(&world, "team", 'b', &[("a.yaml", MAP), ("f.yaml", &mine)]);
    take(&mut world, &first);
    let files = [("a.yaml", changed()), ("f.yaml", mine.clone())];
    let files = files.each_ref().map(|(path, text)| (*path, text.as_str()));
    assert!(candidate(&world, "team", 'c', &files).held.is_some());
    assert_eq!(next(&world).held, None, "it takes the freeze away");
    let files = [("s.yaml", SOURCES), ("m.yaml", &other())];
    assert_eq!(candidate(&world, MAIN_SOURCE, 'e', &files).held, None);
}

/// A rollout that fails during a freeze is reverted anyway.
#[test]
fn failed_rollout_is_reverted_during_a_freeze() {
    let mut world = failed(json!({ "url": URL, "deadlineSeconds": 60 }), &[]);
    let until = world.now.plus_seconds(3600);
    main_says(&mut world, 'e', &frozen(until, ""));
    goes_back(&mut world);
    let revert = candidate(&world, "team", 'd', &[("web.yaml", &web("web:1"))]);
    assert_eq!((problems(&revert), &revert.held), (String::new(), &None));
    let other = candidate(&world, "team", 'd', &[("web.yaml", &web("web:3"))]);
    assert!(other.held.is_some());
    assert!(world.view().object(&map("m")).is_none());
}
