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
    let status = run(&team.world, "status").1;
    assert!(status.contains("team/moved") && status.contains("is not deleted yet"), "{status}");
    let refusal = team
        .world
        .kubectl(0, "kubectl", &["label", "cm", "moved", "-n", "team", "a=b"])
        .unwrap_err();
    assert!(refusal.contains("is in the latest commit of unit team-to"), "{refusal}");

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

const CLAIM: &str = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data, namespace: team}, \
                     spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}\n";

fn claim(team: &Team) -> String {
    let fields = r"jsonpath={.metadata.uid} {.metadata.annotations.mainstay\.io/source}";
    team.get(0, &["pvc", "data", "-n", "team", "-o", fields])
}

/// Two healthy units, of which `from` also has a PVC.
fn start_with_claim() -> Option<Team> {
    let team = start()?;
    team.writes("apps/from/map.yaml", &map("from", "team", "one"));
    team.writes("apps/from/claim.yaml", CLAIM);
    team.writes("apps/to/map.yaml", &map("to", "team", "one"));
    team.pushes_all("two units");
    team.world.pushes("team.yaml", &team.by_unit(", deadlineSeconds: 3"));
    team.waits_for("team", "2 of 2 units are ready");
    Some(team)
}

fn is_healthy(team: &Team, commit: &str) {
    let (is_ok, text) = run(&team.world, &format!("wait {commit} --source team --timeout 100s"));
    assert!(is_ok, "{text}");
}

#[test]
fn claim_moves_between_units_and_with_its_directory_without_approval() {
    let Some(team) = start_with_claim() else { return };
    let uid = claim(&team).split(' ').next().unwrap().to_owned();

    // The receiver cannot be rendered at first.
    let base = team.world.work().join("../base");
    team.writes("apps/from/claim.yaml", "");
    team.writes("apps/to/claim.yaml", CLAIM);
    team.writes(
        "apps/to/kustomization.yaml",
        &format!("resources: [map.yaml, claim.yaml, 'file://{}//web?ref=main']\n", base.display()),
    );
    team.pushes_all("the claim moves");
    team.waits_for("team-from", "unit team-to is not rendered");
    team.writes("apps/to/kustomization.yaml", "");
    is_healthy(&team, &team.pushes_all("no base"));
    team.waits_for("team", "2 of 2 units are ready");
    assert_eq!(claim(&team), format!("{uid} team-to:apps/to/claim.yaml:1"));

    git(&team.world.work().join("../team"), &["mv", "apps/to", "apps/renamed"]);
    team.pushes_all("the directory is renamed");
    team.world.until("the new unit has the claim", || {
        claim(&team) == format!("{uid} team-renamed:apps/renamed/claim.yaml:1")
    });
    team.world.until("the source is healthy", || run(&team.world, "sync --source team").0);
    assert_eq!(team.value("to"), "one");
}

#[test]
fn units_swap_objects_in_one_commit() {
    let Some(team) = start_with_claim() else { return };
    let (claim_uid, map_uid) =
        (claim(&team).split(' ').next().unwrap().to_owned(), uid(&team, "to"));

    team.writes("apps/from/claim.yaml", &map("to", "team", "two"));
    team.writes("apps/to/map.yaml", CLAIM);
    is_healthy(&team, &team.pushes_all("the units swap"));

    assert_eq!(claim(&team), format!("{claim_uid} team-to:apps/to/map.yaml:1"));
    assert_eq!(uid(&team, "to"), map_uid);
    assert_eq!(origin(&team, "to"), "team-from:apps/from/claim.yaml:1");
}

#[test]
fn unit_gives_an_object_to_its_dependency() {
    let Some(team) = start_with_claim() else { return };
    let uid = claim(&team).split(' ').next().unwrap().to_owned();

    team.writes("apps/from/.mainstay.yaml", "dependsOn: [to]\n");
    team.writes("apps/from/map.yaml", &map("from", "team", "two"));
    team.writes("apps/from/claim.yaml", "");
    team.writes("apps/to/claim.yaml", CLAIM);
    team.pushes_all("the claim moves to the dependency");

    team.is("from", "two");
    assert_eq!(claim(&team), format!("{uid} team-to:apps/to/claim.yaml:1"));
}

#[test]
fn deletion_in_a_unit_is_approved_after_other_units_have_pushed() {
    let Some(team) = start_with_claim() else { return };
    team.writes("apps/from/claim.yaml", "");
    team.pushes_all("the claim goes");
    team.waits_for("team-from", "the commit deletes PersistentVolumeClaim team/data");
    team.writes("apps/to/map.yaml", &map("to", "team", "two"));
    let other = team.pushes_all("another unit changes");
    is_healthy(&team, &other);
    let (is_ok, text) = run(&team.world, &format!("wait {other} --source team-from"));
    assert!(!is_ok && text.contains("the commit deletes"), "{text}");

    let (is_ok, text) = run(&team.world, "approve --source team-from --reason unused");

    assert!(is_ok, "{text}");
    team.world.until("the claim is deleted", || claim(&team).is_empty());
}

#[test]
fn workload_that_moved_is_not_deleted_by_the_rollback_of_its_new_unit() {
    let Some(team) = start_with_claim() else { return };
    let web = stuck("team").trim_start_matches("---\n").to_owned();
    team.writes(
        "apps/from/web.yaml",
        &web.replace("spec: {selector", "spec: {replicas: 0, selector"),
    );
    is_healthy(&team, &team.pushes_all("a workload"));

    team.writes("apps/from/web.yaml", "");
    team.writes(
        "apps/to/web.yaml",
        &web.replace("none", "bad").replace("spec: {selector", "spec: {replicas: 1, selector"),
    );
    team.pushes_all("it moves and fails");

    team.world.until("the rollback is blocked", || {
        run(&team.world, "status").1.contains("existed before the commit adopted it")
    });
    assert_eq!(team.get(0, &["deploy", "-n", "team", "-o", "name"]).trim(), "deployment.apps/web");
}

#[test]
fn object_is_kept_if_it_was_added_to_an_unrendered_unit_in_an_earlier_commit() {
    let Some(team) = start_with_claim() else { return };
    team.writes("apps/from/moved.yaml", &map("moved", "team", "one"));
    is_healthy(&team, &team.pushes_all("an object"));
    let before = uid(&team, "moved");
    let missing = team.world.work().join("../base");
    team.writes("apps/to/moved.yaml", &map("moved", "team", "two"));
    team.writes(
        "apps/to/kustomization.yaml",
        &format!("resources: [moved.yaml, 'file://{}//web?ref=main']\n", missing.display()),
    );
    team.pushes_all("it is copied");
    team.waits_for("team-to", "kustomization.yaml:1");

    team.writes("apps/from/moved.yaml", "");
    is_healthy(&team, &team.pushes_all("the original is removed"));
    team.writes("apps/to/kustomization.yaml", "");
    team.pushes_all("no base");

    team.is("moved", "two");
    assert_eq!(uid(&team, "moved"), before);
}

#[test]
fn scaling_a_workload_that_left_git_to_the_default_takes_effect() {
    let Some(team) = start() else { return };
    let kept = stuck("default").replace(
        "default}",
        "default, annotations: {argocd.argoproj.io/sync-options: Prune=false}}",
    );
    team.world.pushes("web.yaml", &kept.replace("spec: {selector", "spec: {replicas: 2, selector"));
    let replicas =
        || team.get(0, &["deploy", "web", "-n", "default", "-o", "jsonpath={.spec.replicas}"]);
    team.world.until("it exists", || replicas() == "2");
    team.world.pushes("web.yaml", &map("other", "default", "one"));
    team.world
        .until("it has left Git", || !team.get(0, &["cm", "other", "-n", "default"]).is_empty());

    team.world
        .kubectl(0, "kubectl", &["scale", "deploy", "web", "-n", "default", "--replicas=1"])
        .unwrap();

    assert_eq!(replicas(), "1");
}

#[test]
fn approval_of_a_commit_does_not_delete_the_claim_that_it_moves() {
    let Some(team) = start_with_claim() else { return };
    let uid = claim(&team).split(' ').next().unwrap().to_owned();
    git(&team.world.work().join("../team"), &["mv", "apps/from", "apps/renamed"]);
    team.writes("apps/renamed/widget.yaml", WIDGET);
    team.pushes_all("renamed\n\nPrune-Approved: yes");
    team.waits_for("team-renamed", "waiting for a CustomResourceDefinition");

    team.writes("apps/renamed/claim.yaml", "");
    team.writes("apps/renamed/widget.yaml", "");
    is_healthy(&team, &team.pushes_all("the claim is dropped"));

    team.world
        .until("the old unit is gone", || team.get(0, &["gitsource", "team-from"]).is_empty());
    assert!(claim(&team).starts_with(&uid));
}

#[test]
fn rebuilt_cluster_runs_the_last_applied_commits_of_stuck_units() {
    let Some(team) = start() else { return };
    for unit in ["waiting", "rejected", "above"] {
        team.writes(&format!("apps/{unit}/map.yaml"), &map(unit, "team", "one"));
    }
    team.writes("apps/above/.mainstay.yaml", "dependsOn: [waiting]\n");
    let applied = team.pushes_all("three units");
    team.world.pushes("team.yaml", &team.by_unit(""));
    team.waits_for("team", "3 of 3 units are ready");
    team.writes("apps/waiting/widget.yaml", WIDGET);
    team.writes("apps/rejected/map.yaml", "kind: Nonsense\n");
    let stuck = team.pushes_all("two are stuck");
    let repository = team.world.work().join("../repo.git");
    team.world.until("the status branch has the commits", || {
        let mut search = std::process::Command::new("git");
        search.args([
            "grep",
            "-l",
            "state: Healthy",
            "mainstay/status",
            "--",
            &format!("*{applied}*"),
        ]);
        String::from_utf8(search.current_dir(&repository).output().unwrap().stdout)
            .unwrap()
            .lines()
            .count()
            == 3
    });

    let rebuilt = Team {
        world: World::up_from(1, "", |dir| {
            git(dir, &["clone", "--quiet", "--mirror", repository.to_str().unwrap(), "repo.git"]);
            git(dir, &["clone", "--quiet", "--branch=main", "repo.git", "work"]);
            ", intervalSeconds: 1".to_owned()
        }),
    };

    ["waiting", "rejected", "above"].iter().for_each(|unit| rebuilt.is(unit, "one"));
    rebuilt.waits_for("team-waiting", "waiting for a CustomResourceDefinition");
    rebuilt.waits_for("team-rejected", "was rejected");
    assert!(!run(&rebuilt.world, &format!("wait {stuck} --source team-rejected")).0);
}

#[test]
fn unpushed_commit_of_a_renamed_directory_is_reported_as_dropped() {
    let Some(team) = start_with_claim() else { return };
    let web = stuck("team").replace("spec: {selector", "spec: {replicas: 1, selector");
    team.writes("apps/to/web.yaml", &web);
    team.pushes_all("a workload\n\nOn-Failure: ignore");
    team.world.until("it exists", || !team.get(0, &["deploy", "web", "-n", "team"]).is_empty());
    let (repository, away) =
        (team.world.work().join("../team.git"), team.world.work().join("../away.git"));
    std::fs::rename(&repository, &away).unwrap();
    team.world
        .kubectl(0, "kubectl", &["scale", "deploy", "web", "-n", "team", "--replicas=0"])
        .unwrap();

    let checkout = team.world.work().join("../team");
    git(&checkout, &["mv", "apps/to", "apps/renamed"]);
    git(&checkout, &["commit", "--quiet", "--message", "renamed"]);
    git(&checkout, &["push", "--quiet", "../away.git", "HEAD:main"]);
    std::fs::rename(&away, &repository).unwrap();

    team.world.until("the status says so", || run(&team.world, "status").1.contains("was dropped"));
}
