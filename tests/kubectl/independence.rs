//! Sources and units fail alone, and objects move between them without being deleted.

use super::{
    applications::{WIDGET, WIDGET_CRD, run},
    sources::{Team, map, stuck},
    world::{World, git, kubectls, repository},
};

fn start() -> Option<Team> {
    kubectls(&testutil::test_name()).first()?;
    Some(Team::of(World::up_from(1, "", |dir| {
        repository(dir, &[]);
        ", intervalSeconds: 1".to_owned()
    })))
}

fn uid(team: &Team, name: &str) -> String {
    team.get(0, &["cm", name, "-n", "team", "-o", "jsonpath={.metadata.uid}"])
}

fn origin(team: &Team, name: &str) -> String {
    team.get(
        0,
        &["cm", name, "-n", "team", "-o", r"jsonpath={.metadata.annotations.mainstay\.io/source}"],
    )
}

#[test]
fn waiting_unit_delays_only_its_dependents() {
    let Some(team) = start() else { return };
    team.writes("apps/base/widget.yaml", WIDGET);
    team.writes("apps/above/.mainstay.yaml", "dependsOn: [base]\n");
    team.writes("apps/above/map.yaml", &map("above", "team", "one"));
    team.writes("apps/free/map.yaml", &map("free", "team", "one"));
    team.writes("apps/wrong/.mainstay.yaml", "dependsOn: [nothing]\n");
    team.writes("apps/wrong/map.yaml", &map("wrong", "team", "one"));
    team.pushes_all("four units");
    team.world.pushes("team.yaml", &team.by_unit(""));

    team.is("free", "one");
    team.waits_for("team-base", "waiting for a CustomResourceDefinition");
    team.waits_for("team-above", "team-base");
    team.waits_for("team-wrong", "apps/wrong/.mainstay.yaml:1");
    team.writes("apps/free/map.yaml", &map("free", "team", "two"));
    team.pushes_all("one changes");
    team.is("free", "two");
    assert_eq!(team.value("above"), "");

    team.world.pushes("crd.yaml", WIDGET_CRD);
    team.is("above", "one");
}

#[test]
fn object_that_moves_to_a_waiting_unit_is_kept() {
    let Some(team) = start() else { return };
    team.writes("apps/from/map.yaml", &map("from", "team", "one"));
    team.writes("apps/from/moved.yaml", &map("moved", "team", "one"));
    team.writes("apps/from/removed.yaml", &map("removed", "team", "one"));
    team.writes("apps/to/map.yaml", &map("to", "team", "one"));
    team.pushes_all("two units");
    team.world.pushes("team.yaml", &team.by_unit(""));
    team.waits_for("team", "2 of 2 units are ready");
    let before = uid(&team, "moved");

    team.writes("apps/from/map.yaml", &map("from", "team", "two"));
    team.writes("apps/from/moved.yaml", "");
    team.writes("apps/from/removed.yaml", "");
    team.writes("apps/to/moved.yaml", &map("moved", "team", "two"));
    team.writes("apps/to/widget.yaml", WIDGET);
    team.pushes_all("one moves");
    team.is("from", "two");
    team.waits_for("team-to", "waiting for a CustomResourceDefinition");
    assert_eq!(team.value("moved"), "one");

    team.world.pushes("crd.yaml", WIDGET_CRD);
    team.is("moved", "two");
    team.is("removed", "");
    assert_eq!(uid(&team, "moved"), before);
    assert_eq!(origin(&team, "moved"), "team-to:apps/to/moved.yaml:1");
}

#[test]
fn owner_hands_an_object_over_to_another_source() {
    let Some(team) = start() else { return };
    team.pushes("own.yaml", &map("own", "team", "one"));
    team.world.pushes("team.yaml", &team.source(""));
    team.world.pushes("shared.yaml", &map("shared", "team", "main"));
    team.is("shared", "main");
    let before = uid(&team, "shared");

    team.pushes("shared.yaml", &map("shared", "team", "team"));
    team.waits_for("team", "mainstay.io/hand-over-to: team");
    let offered = map("shared", "team, annotations: {mainstay.io/hand-over-to: team}", "main");
    team.world.pushes("shared.yaml", &offered);
    team.is("shared", "team");

    team.world.pushes("shared.yaml", &map("other", "team", "main"));
    team.is("other", "main");
    assert_eq!(
        (uid(&team, "shared"), origin(&team, "shared")),
        (before, "team:shared.yaml:1".to_owned())
    );
}

#[test]
fn commit_is_not_degraded_by_a_workload_that_it_left_alone() {
    let Some(team) = start() else { return };
    team.pushes("own.yaml", &map("own", "team", "one"));
    team.world.pushes("team.yaml", &team.source(", deadlineSeconds: 3, onFailure: ignore"));
    team.is("own", "one");
    let failed = team.pushes("web.yaml", stuck("team").trim_start_matches("---\n"));
    assert!(!run(&team.world, &format!("wait {failed} --source team")).0);

    let later = team.pushes("own.yaml", &map("own", "team", "two"));

    let (is_ok, text) = run(&team.world, &format!("wait {later} --source team --timeout 30s"));
    assert!(is_ok, "{text}");
    let main = git(&team.world.work(), &["rev-parse", "HEAD"]);
    assert!(run(&team.world, &format!("wait {main}")).0);
    // The source itself is not healthy.
    let (is_ok, text) = run(&team.world, "sync --source team");
    assert!(!is_ok && text.contains("is Degraded") && text.contains("team/web"), "{text}");
}
