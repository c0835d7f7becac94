use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use delivery::{
    admit,
    candidate::{Candidate, Facts},
    deferred_deletion,
    siblings::{self, PendingUnit, Siblings},
    source_order, units,
    units::{SourceDirectory, Tip, TipOutcome, UnitPlan},
};
use expect_test::{Expect, expect};
use kinds::{CommitSpec, GitSource, GitSourceSpec};
use model::{CommitId, GroupKind, Key, Problem};
use render::Manifests;
use serde_json::{Value, json};
use state::{Command, Outcome};

use super::world::World;

const URL: &str = "https://example.org/team.git";

fn id(digit: char) -> CommitId {
    CommitId::parse(&digit.to_string().repeat(40)).unwrap()
}

fn source(spec: Value) -> Value {
    json!({ "apiVersion": "mainstay.io/v1", "kind": "GitSource", "metadata": { "name": "team" },
            "spec": spec })
}

fn namespace(name: &str) -> Value {
    json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name } })
}

/// A cluster whose main source has one `GitSource` with `atomic: unit`.
fn world(more: Value) -> World {
    let mut spec = json!({ "url": URL, "path": "apps", "atomic": "unit" });
    spec.as_object_mut().unwrap().extend(more.as_object().cloned().unwrap());
    let mut world = World::new();
    world.commit('a', vec![source(spec), namespace("team")], None);
    world
}

/// A directory with a manifest, or with a kustomization that uses the directory `base`.
fn folder(path: &str, base: Option<&str>, is_built: bool) -> Arc<SourceDirectory> {
    Arc::new(SourceDirectory {
        is_used: true,
        settings: delivery::unit_settings::UnitSettings::default(),
        built: is_built.then(|| format!("apps/{path}")).into_iter().collect(),
        names: base.map(|base| format!("apps/{base}")).into_iter().collect(),
    })
}

fn tip(digit: char, folders: &[&str]) -> Tip {
    let folders = folders.iter().map(|name| ((*name).to_owned(), folder(name, None, false)));
    Tip {
        commit: id(digit),
        folders: folders.collect(),
        beside: Vec::new(),
        trailers: Vec::new(),
        problems: Vec::new(),
    }
}

fn text(problems: &[Problem]) -> String {
    problems.iter().map(|problem| format!("{problem}\n")).collect()
}

/// Applies the changes that a tip makes to the units; returns the problems of the tip.
fn look(world: &mut World, tip: &Tip) -> String {
    let UnitPlan { commands, problems, .. } =
        units::plan(world.view(), "team", tip, world.now, world.now).unwrap();
    commands.into_iter().for_each(|command| world.done(vec![command]));
    finish(world, &Siblings::default());
    let lines = text(&problems);
    let ended =
        units::ended(world.view(), "team", &tip.commit, world.now, TipOutcome::Seen(problems))
            .unwrap();
    ended.into_iter().for_each(|command| world.done(vec![command]));
    lines
}

/// Carries out the deletions that the pending units allow.
fn finish(world: &mut World, siblings: &Siblings) {
    let next = |view: &state::View| {
        delivery::unit_removal::next(view, "team", siblings)
            .unwrap()
            .or(deferred_deletion::next(view, "team", siblings))
    };
    while let Some(command) = next(world.view()) {
        world.done(vec![command]);
    }
}

/// One pending unit, which declares these ConfigMaps or is not rendered.
fn pending(unit: &str, declared: Option<&[&str]>) -> Siblings {
    let declared = declared.map(|names| Arc::new(names.iter().map(|name| key(name)).collect()));
    let pending = PendingUnit { is_syncing: declared.is_none(), seen_at: None, declared };
    Siblings([(unit.to_owned(), pending)].into())
}

fn names(world: &World) -> Vec<String> {
    units::of(world.view(), "team").map(|(unit, _)| unit.key().name.to_string()).collect()
}

fn spec_of(world: &World, name: &str) -> GitSourceSpec {
    world.view().get::<GitSource>("", name).unwrap().spec.clone()
}

fn ready(world: &World, name: &str) -> String {
    let source = world.view().get::<GitSource>("", name).unwrap();
    let ready = source.status.conditions.iter().find(|c| c.type_ == "Ready");
    ready.map(|c| format!("{} {}: {}", c.status, c.reason, c.message)).unwrap_or_default()
}

fn candidate(world: &World, unit: &str, digit: char, files: &[(&str, String)]) -> Candidate {
    let mut manifests = Manifests::default();
    for (path, text) in files {
        let found = render::render_file(path, text.as_bytes());
        manifests.put(found.into(), &mut BTreeSet::new());
    }
    let facts = Facts {
        per_commit: Default::default(),
        commit: id(digit),
        spec: CommitSpec { source: unit.to_owned(), ..CommitSpec::default() },
        trailers: Vec::new(),
        seen_at: world.now,
    };
    admit::candidate(world.view(), &spec_of(world, unit), facts, &manifests, None, Vec::new())
}

fn take(world: &mut World, candidate: &Candidate) {
    assert_eq!(text(&candidate.problems), "");
    for command in admit::admit(world.view(), candidate, world.now).unwrap() {
        world.done(vec![command]);
    }
}

fn refuse(world: &mut World, candidate: &Candidate) {
    let problems = candidate.problems.clone();
    let commands = admit::refuse(world.view(), candidate, problems, world.now).unwrap();
    commands.into_iter().for_each(|command| world.done(vec![command]));
}

fn map(name: &str) -> String {
    format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}, namespace: team}}\n---\n")
}

fn key(name: &str) -> Key {
    Key::new(GroupKind::new("", "ConfigMap"), "team", name)
}

fn holder(world: &World, name: &str) -> Option<String> {
    world.view().origin(&key(name)).map(|origin| origin.source.to_string())
}

/// Creates units with this many objects each.
fn filled(world: &mut World, digit: char, units: &[(&str, usize)]) {
    let folders: Vec<&str> = units.iter().map(|(name, _)| *name).collect();
    assert_eq!(look(world, &tip(digit, &folders)), "");
    for (name, count) in units {
        let maps: String = (0..*count).map(|i| map(&format!("{name}-{i}"))).collect();
        let files = [("maps.yaml", maps)];
        let found = candidate(world, &format!("team-{name}"), digit, &files);
        take(world, &found);
    }
    world.settle();
}

#[test]
fn directories_with_manifests_are_units_except_kustomize_bases() {
    let check = |folders: &[(&str, Option<&str>, bool)], units: &[&str]| {
        let all =
            folders.iter().map(|(n, base, built)| ((*n).to_owned(), folder(n, *base, *built)));
        let tip = Tip { folders: all.collect(), ..tip('b', &[]) };
        assert_eq!(tip.units().into_iter().collect::<Vec<_>>(), units);
    };
    check(&[("a", None, false), ("b", None, true)], &["a", "b"]);
    check(&[("base", None, true), ("x", Some("base"), true)], &["x"]);
    // A base that uses another base.
    check(&[("b", None, true), ("m", Some("b"), true), ("x", Some("m"), true)], &["x"]);
    // Two directories that use each other are both units, so that the error is reported.
    check(&[("a", Some("b"), true), ("b", Some("a"), true)], &["a", "b"]);
    // A directory without a kustomization is its own unit, even when another one uses one of its
    // files.
    check(&[("a", None, false), ("x", Some("a"), true)], &["a", "x"]);
    let empty = BTreeMap::from([("docs".to_owned(), Arc::new(SourceDirectory::default()))]);
    assert!(Tip { folders: empty, ..tip('b', &[]) }.units().is_empty());
}

#[test]
fn units_inherit_the_spec_of_their_source() {
    let mut world =
        world(json!({ "namespaces": ["team"], "deadlineSeconds": 60, "dependsOn": [] }));
    assert_eq!(look(&mut world, &tip('b', &["a", "b"])), "");
    assert_eq!(names(&world), ["team-a", "team-b"]);
    let expected = json!({
        "url": URL, "path": "apps/a", "namespaces": ["team"], "deadlineSeconds": 60,
        "reference": {}, "prune": {},
    });
    assert_eq!(serde_json::to_value(spec_of(&world, "team-a")).unwrap(), expected);
    // The same directories again produce no commands.
    assert!(
        units::plan(world.view(), "team", &tip('b', &["a", "b"]), world.now, world.now)
            .unwrap()
            .commands
            .is_empty()
    );
    // Units follow a change of their source without a fetch.
    world.edit::<GitSource>("team", |source| source["spec"]["suspend"] = true.into());
    world.settle();
    assert!(spec_of(&world, "team-a").suspend);
    // With `atomic` unset the source has no units, and may take over their objects.
    world.edit::<GitSource>("team", |source| source["spec"]["suspend"] = false.into());
    world.settle();
    let first = candidate(&world, "team-a", 'b', &[("a.yaml", map("m"))]);
    take(&mut world, &first);
    world.edit::<GitSource>("team", |source| {
        source["spec"].as_object_mut().unwrap().remove("atomic");
    });
    let whole = candidate(&world, "team", 'c', &[("a.yaml", map("m"))]);
    assert_eq!(text(&whole.problems), "", "before the unit is gone");
    world.settle();
    assert_eq!((names(&world), holder(&world, "m")), (vec![], None));
    assert!(world.view().object(&key("m")).is_some());
    assert!(world.view().head_of("team-a").is_none());
    take(&mut world, &whole);
    // With `atomic: unit` again, the source itself has no objects.
    world.edit::<GitSource>("team", |source| source["spec"]["atomic"] = "unit".into());
    world.settle();
    assert_eq!((holder(&world, "m"), world.view().head_of("team")), (None, None));
    assert!(world.view().object(&key("m")).is_some());
}

#[test]
fn files_and_directories_that_cannot_be_units_are_reported() {
    let mut world = world(json!({}));
    let other = json!({ "apiVersion": "mainstay.io/v1", "kind": "GitSource",
                        "metadata": { "name": "team-b" }, "spec": { "url": URL } });
    world.commit('b', vec![source(json!(spec_of(&world, "team"))), namespace("team"), other], None);
    let mut found = tip('c', &["a", "b", "No_Name"]);
    found.beside = vec!["apps/loose.yaml".to_owned(), "apps/kustomization.yaml".to_owned()];
    expect![[r#"
        apps/loose.yaml:1: is not read because it is outside the directories in apps, which are the units of source team: move it into one of them
        apps/kustomization.yaml:1: combines the directories in apps, which source team applies as separate units: remove this file, or remove `atomic: unit` from the source
        apps/No_Name: its unit would be named team-No_Name, which is not a valid object name: rename the directory using only lowercase letters, digits, `-` and `.`
        apps/b: its unit would be named team-b, which is already a source defined in Git (team-b.yaml:3): rename one of them
    "#]]
    .assert_eq(&look(&mut world, &found));
    assert_eq!(names(&world), ["team-a"]);
    world.settle();
    let condition = ready(&world, "team");
    assert!(
        condition.starts_with("False Incomplete: 0 of 1 unit is ready; apps/loose.yaml:1"),
        "{condition}"
    );
    // The main source cannot use the name of a unit.
    let text_of = "apiVersion: mainstay.io/v1\nkind: GitSource\nmetadata: {name: team-a}\n\
                   spec: {url: https://example.org/x.git}\n";
    let mut manifests = Manifests::default();
    manifests.put(render::render_file("s.yaml", text_of.as_bytes()).into(), &mut BTreeSet::new());
    let facts = Facts {
        per_commit: Default::default(),
        commit: id('d'),
        spec: CommitSpec { source: "main".to_owned(), ..CommitSpec::default() },
        trailers: vec![("Prune-Approved".to_owned(), "yes".to_owned())],
        seen_at: world.now,
    };
    let spec = GitSourceSpec::default();
    let main = admit::candidate(world.view(), &spec, facts, &manifests, None, Vec::new());
    expect![[r#"
        s.yaml:1: team-a is a unit of source team: use a different name
    "#]]
    .assert_eq(&text(&main.problems));
    // With far too many directories, the existing units keep running.
    let many: Vec<String> = (0..=units::UNITS_MAX).map(|i| format!("f{i}")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).chain(["a"]).collect();
    let problems = look(&mut world, &tip('e', &many));
    assert!(
        problems.starts_with("apps: has 2002 unit directories, more than the limit of 2000"),
        "{problems}"
    );
    assert_eq!(names(&world), ["team-a"]);
}

/// Checks which units remain when directories are deleted, and the problems of the tip.
fn check_prune(more: Value, trailer: Option<&str>, stay: &[&str], left: &[&str], expect: Expect) {
    let mut world = world(more);
    filled(&mut world, 'b', &[("a", 4), ("b", 2), ("c", 1)]);
    let mut next = tip('c', stay);
    next.trailers =
        trailer.map(|value| ("Prune-Approved".to_owned(), value.to_owned())).into_iter().collect();
    let problems = look(&mut world, &next);
    world.settle();
    let held: BTreeSet<String> =
        ["a-0", "b-0", "c-0"].into_iter().filter_map(|name| holder(&world, name)).collect();
    assert_eq!(held.into_iter().collect::<Vec<_>>(), left);
    assert_eq!(names(&world), left);
    expect.assert_eq(&problems);
}

#[test]
fn removing_a_directory_prunes_its_unit_subject_to_the_prune_guard() {
    let all = ["team-a", "team-b", "team-c"];
    check_prune(json!({}), None, &["a", "b"], &all[..2], expect![""]);
    check_prune(
        json!({}),
        None,
        &["c"],
        &all,
        expect![[r#"
            the commit deletes 8 of 10 objects, more than 50%: if that is intended, add the trailer "Prune-Approved: yes" to the commit message, or run `mainstay approve` after the push (the directories of team-a, team-b were removed); what moved to another unit needs no approval once that unit is rendered
        "#]],
    );
    check_prune(json!({}), Some("yes"), &["c"], &all[2..], expect![""]);
    check_prune(
        json!({ "prune": { "sharePercentMax": 90 } }),
        None,
        &["c"],
        &all[2..],
        expect![""],
    );
    check_prune(
        json!({}),
        Some("yes"),
        &[],
        &all,
        expect![[r#"
            the commit contains no objects, but the cluster has 10: a commit without manifests never triggers pruning; check the branch and path, or delete the objects individually (the directories of team-a, team-b, team-c were removed); what moved to another unit needs no approval once that unit is rendered
        "#]],
    );
    // Without pruning the unit is deleted, and its objects stay without a source.
    let mut world = world(json!({ "prune": { "disabled": true } }));
    filled(&mut world, 'b', &[("a", 1), ("b", 1)]);
    assert_eq!(look(&mut world, &tip('c', &["a"])), "");
    assert_eq!((names(&world), holder(&world, "b-0")), (vec!["team-a".to_owned()], None));
    assert!(world.view().object(&key("b-0")).is_some());
    // All units are deleted with their source.
    world.edit::<GitSource>("team", |source| source["spec"]["prune"] = json!({}));
    world.settle();
    world.commit('d', vec![namespace("team")], None);
    world.settle();
    assert!(world.view().get::<GitSource>("", "team-a").is_none());
    assert!(world.view().head_of("team-a").is_none());
}

/// Deleting a directory during a freeze must not delete its objects.
#[test]
fn freeze_of_a_source_blocks_changes_and_deletion_of_its_units() {
    let mut world = world(json!({}));
    filled(&mut world, 'b', &[("a", 1), ("b", 1)]);
    let until = world.now.plus_seconds(60);
    let freeze = json!({
        "apiVersion": "mainstay.io/v1", "kind": "Freeze", "metadata": { "name": "audit" },
        "spec": { "until": until.to_string(), "reason": "an audit", "sources": ["team"] },
    });
    let spec = json!(spec_of(&world, "team"));
    let main = candidate_of_main(&world, &[source(spec), namespace("team"), freeze]);
    take(&mut world, &main);
    let changes = candidate(&world, "team-a", 'c', &[("maps.yaml", map("a-0") + &map("new"))]);
    assert_eq!(changes.held.map(|hold| hold.freeze).as_deref(), Some("audit"));
    let problems = look(&mut world, &tip('c', &["a"]));
    assert!(
        problems.starts_with(
            "team-b: its directory was removed, but deleting the unit is blocked by freeze \"audit\""
        ),
        "{problems}"
    );
    assert_eq!(names(&world), ["team-a", "team-b"]);
    let why = vec![("Freeze-Override".to_owned(), "it is broken".to_owned())];
    assert!(Tip { trailers: why.clone(), ..tip('c', &["a"]) }.requests_revalidation());
    assert_eq!(look(&mut world, &Tip { trailers: why, ..tip('d', &["a"]) }), "");
    assert_eq!(names(&world), ["team-a"]);
}

/// A commit of the main source with these objects.
fn candidate_of_main(world: &World, objects: &[Value]) -> Candidate {
    let files: Vec<String> = objects.iter().map(Value::to_string).collect();
    let mut manifests = Manifests::default();
    for (at, text) in files.iter().enumerate() {
        let found = render::render_file(&format!("f{at}.yaml"), text.as_bytes());
        manifests.put(found.into(), &mut BTreeSet::new());
    }
    let facts = Facts {
        per_commit: Default::default(),
        commit: id('e'),
        spec: CommitSpec { source: "main".to_owned(), ..CommitSpec::default() },
        trailers: Vec::new(),
        seen_at: world.now,
    };
    let spec = GitSourceSpec::default();
    admit::candidate(world.view(), &spec, facts, &manifests, None, Vec::new())
}

/// A sibling that is slow to render must delay nothing but deletions, and must not cause a leak.
#[test]
fn deletions_alone_wait_for_a_sibling_that_is_not_rendered() {
    let mut world = world(json!({}));
    filled(&mut world, 'b', &[("a", 4), ("b", 1)]);
    let exists = |world: &World, name: &str| world.view().object(&key(name)).is_some();
    let unrendered = pending("team-b", None);
    for (commit, last) in [('c', "new"), ('d', "newer")] {
        let files = map("a-2")
            + &map("a-3")
            + &map("new")
            + &if last == "new" { String::new() } else { map(last) };
        let mut gives = candidate(&world, "team-a", commit, &[("maps.yaml", files)]);
        siblings::coordinate(world.view(), &mut gives, None, &unrendered);
        take(&mut world, &gives);
        finish(&mut world, &unrendered);
        assert!(exists(&world, last) && exists(&world, "a-0") && exists(&world, "a-1"));
    }
    finish(&mut world, &pending("team-b", Some(&["a-0"])));
    assert!(exists(&world, "a-0") && !exists(&world, "a-1"));
    // The sibling drops the object before it has ever applied it.
    finish(&mut world, &Siblings::default());
    assert!(!exists(&world, "a-0"));
    assert!(
        world.view().commit_of("team-a", &id('d')).unwrap().status.deferred_deletions.is_empty()
    );
}

/// An object must not be deleted and recreated because its file moved.
#[test]
fn object_moved_between_units_is_not_recreated() {
    let mut world = world(json!({}));
    filled(&mut world, 'b', &[("a", 2), ("b", 1), ("c", 1)]);
    let uid = |world: &World, name: &str| world.view().object(&key(name)).unwrap().uid().to_owned();
    let before = uid(&world, "a-0");
    let both = map("b-0") + &map("a-0");
    let mut early = candidate(&world, "team-b", 'c', &[("maps.yaml", both.clone())]);
    siblings::coordinate(world.view(), &mut early, None, &pending("team-a", None));
    assert_eq!(
        early.awaited.map(|problem| problem.reason()),
        Some(model::ProblemReason::UnitPending)
    );
    let mut gives = candidate(&world, "team-a", 'c', &[("maps.yaml", map("a-1"))]);
    assert_eq!(gives.deletes, [key("a-0")]);
    siblings::coordinate(world.view(), &mut gives, None, &pending("team-b", Some(&["a-0"])));
    assert_eq!(gives.deletes, []);
    take(&mut world, &gives);
    finish(&mut world, &pending("team-b", Some(&["a-0"])));
    assert_eq!(holder(&world, "a-0"), None);
    let wants = candidate(&world, "team-b", 'c', &[("maps.yaml", both)]);
    take(&mut world, &wants);
    assert_eq!(holder(&world, "a-0").as_deref(), Some("team-b"));
    // A renamed directory: the old unit is deleted once the new one has taken over its objects.
    let next = Tip {
        trailers: vec![("Prune-Approved".into(), "yes".into())],
        ..tip('d', &["a", "bb", "c"])
    };
    for command in units::plan(world.view(), "team", &next, world.now, world.now).unwrap().commands
    {
        world.done(vec![command]);
    }
    world.settle();
    finish(&mut world, &pending("team-bb", None));
    assert!(world.view().object(&key("b-0")).is_some(), "it may have moved");
    finish(&mut world, &pending("team-bb", Some(&["a-0"])));
    assert!(world.view().object(&key("b-0")).is_none());
    assert_eq!(holder(&world, "a-0").as_deref(), Some("team-b"));
    let renamed = candidate(&world, "team-bb", 'd', &[("maps.yaml", map("a-0"))]);
    take(&mut world, &renamed);
    finish(&mut world, &Siblings::default());
    world.settle();
    assert_eq!(uid(&world, "a-0"), before);
    assert_eq!(holder(&world, "a-0").as_deref(), Some("team-bb"));
    assert!(world.view().object(&key("b-0")).is_none());
    assert!(world.view().get::<GitSource>("", "team-b").is_none());
}

#[test]
fn a_source_is_ready_when_its_units_are() {
    let mut world = world(json!({}));
    assert_eq!(ready(&world, "team"), "");
    filled(&mut world, 'b', &[("a", 1), ("b", 1)]);
    assert_eq!(ready(&world, "team"), "True Healthy: 2 of 2 units are ready");
    let bad = candidate(&world, "team-a", 'c', &[("bad.yaml", "kind: Nonsense\n".to_owned())]);
    refuse(&mut world, &bad);
    assert_eq!(look(&mut world, &tip('c', &["a", "b"])), "");
    world.settle();
    let condition = ready(&world, "team");
    let words =
        "False UnitsNotReady: 1 of 2 units are ready; team-a: ccccccc was rejected: bad.yaml:1";
    assert!(condition.starts_with(words), "{condition}");
    let status = &world.view().get::<GitSource>("", "team").unwrap().status;
    let tip = id('c').to_string();
    assert_eq!(status.admitted_commit.as_ref(), Some(&tip));
    assert_eq!(status.units.as_ref().map(|u| (u.count, u.ready)), Some((2, 1)));
    // The same rejection at a later tip needs no new record; a different rejection does.
    let again = candidate(&world, "team-a", 'd', &[("bad.yaml", "kind: Nonsense\n".to_owned())]);
    assert!(units::is_known(world.view(), &again, true));
    assert!(!units::is_known(world.view(), &again, false));
    let other = candidate(&world, "team-a", 'd', &[("worse.yaml", "kind: Nonsense\n".to_owned())]);
    assert!(!units::is_known(world.view(), &other, true));
    // A commit without changes needs no new record either.
    let maps = |digit| candidate(&world, "team-b", digit, &[("maps.yaml", map("b-0"))]);
    assert!(units::is_known(world.view(), &maps('d'), true));
    // No unit uses a tip with a missing signature.
    let problem = Problem { message: "is signed by nobody".to_owned(), ..Problem::default() };
    let ended =
        units::ended(world.view(), "team", &id('e'), world.now, TipOutcome::Refused(vec![problem]));
    world.done(ended.unwrap().into_iter().collect());
    world.settle();
    let condition = ready(&world, "team");
    assert!(
        condition.starts_with("False Refused: 1 of 2 units are ready; is signed by nobody"),
        "{condition}"
    );
}

#[test]
fn depends_on_can_name_a_whole_source_or_a_single_unit() {
    let mut world = World::new();
    let by_unit = json!({ "url": URL, "path": "apps", "atomic": "unit" });
    let other = |name: &str, on: &str| {
        json!({ "apiVersion": "mainstay.io/v1", "kind": "GitSource", "metadata": { "name": name },
                "spec": { "url": URL, "path": name, "dependsOn": [on] } })
    };
    let all = vec![source(by_unit), namespace("team"), other("x", "team"), other("y", "team-b")];
    world.commit('a', all, None);
    let waits = |world: &World, name: &str, digit| {
        source_order::waits_for(world.view(), name, &id(digit)).unwrap_or_default()
    };
    assert_eq!(
        waits(&world, "y", 'b'),
        "bbbbbbb is waiting for source team-b, which does not exist"
    );
    filled(&mut world, 'b', &[("a", 1), ("b", 1)]);
    assert_eq!((waits(&world, "x", 'b'), waits(&world, "y", 'b')), (String::new(), String::new()));
    // Sources keep their order for each push, even if the first one's directory did not change.
    assert_eq!(
        waits(&world, "y", 'c'),
        "ccccccc is waiting for source team-b, which has not fetched this commit yet"
    );
    let bad = candidate(&world, "team-a", 'c', &[("bad.yaml", "kind: Nonsense\n".to_owned())]);
    refuse(&mut world, &bad);
    look(&mut world, &tip('c', &["a", "b"]));
    world.settle();
    assert_eq!(waits(&world, "y", 'c'), "");
    let reason = waits(&world, "x", 'c');
    assert!(
        reason.starts_with("ccccccc is waiting for source team, which is not ready: team-a: "),
        "{reason}"
    );
}

/// Two sources must not wait for each other forever because one of them depends on a unit of the
/// other.
#[test]
fn depends_on_naming_a_unit_is_checked_for_missing_sources_and_cycles() {
    let mut world = World::new();
    let check = |world: &World, team: &str, other: &str, expect: Expect| {
        let text_of = |name: &str, more: &str| {
            format!(
                "apiVersion: mainstay.io/v1\nkind: GitSource\nmetadata: {{name: {name}}}\n\
                 spec: {{url: {URL}{more}}}\n"
            )
        };
        let files =
            text_of("team", &format!(", atomic: unit{team}")) + "---\n" + &text_of("x", other);
        let mut manifests = Manifests::default();
        manifests.put(render::render_file("s.yaml", files.as_bytes()).into(), &mut BTreeSet::new());
        let facts = Facts {
            per_commit: Default::default(),
            commit: id('b'),
            spec: CommitSpec { source: "main".to_owned(), ..CommitSpec::default() },
            trailers: Vec::new(),
            seen_at: world.now,
        };
        let spec = GitSourceSpec::default();
        let found = admit::candidate(world.view(), &spec, facts, &manifests, None, Vec::new());
        expect.assert_eq(&text(&found.problems));
    };
    world.settle();
    check(&world, "", ", dependsOn: [team-a]", expect![""]);
    check(
        &world,
        "",
        ", dependsOn: [teams-a]",
        expect![[r#"
            s.yaml:6: spec.dependsOn: x depends on source teams-a, which does not exist: add it
        "#]],
    );
    check(
        &world,
        ", dependsOn: [x]",
        ", dependsOn: [team-a]",
        expect![[r#"
            s.yaml:1: spec.dependsOn: team waits for x waits for team: dependency cycle between sources: remove one `dependsOn`
        "#]],
    );
}

#[test]
fn deleting_a_unit_orphans_its_objects() {
    let mut world = world(json!({}));
    filled(&mut world, 'b', &[("a", 1)]);
    let unit = Key::of::<GitSource>("", "team-a");
    let uid = world.view().object(&unit).unwrap().uid().to_owned();
    let delete = state::Op::Delete { key: unit, uid, grace_seconds: None };
    let outcomes = world.apply(vec![Command::Write(vec![delete])]);
    assert!(matches!(outcomes[..], [Outcome::Done(_)]));
    assert_eq!((holder(&world, "a-0"), world.view().head_of("team-a")), (None, None));
    assert!(world.view().object(&key("a-0")).is_some());
    world.settle();
}
