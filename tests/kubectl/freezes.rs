//! Starting a freeze, being blocked by it, and ending it.

use std::{fs, process::Command};

use super::world::{World, git, kubectls};

fn mainstay(world: &World, args: &[&str]) -> (String, Option<i32>) {
    let output = world.asks(args);
    let text = [output.stdout, output.stderr].concat();
    (String::from_utf8_lossy(&text).into_owned(), output.status.code())
}

fn map(name: &str) -> String {
    format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}, namespace: free}}\n")
}

/// A freeze must block changes by push and kubectl, be removable while a commit is blocked by it,
/// and expire on time.
#[test]
fn freeze_blocks_changes_until_thawed_or_expired() {
    let name = "freeze_blocks_changes_until_thawed_or_expired";
    if kubectls(name).is_empty() {
        return;
    }
    let world = World::up(1);
    let there =
        |name: &str| world.kubectl(0, "kubectl", &["get", "cm", name, "-n", "free"]).is_ok();
    let (output, code) = mainstay(&world, &["freeze", "--for", "2h", "--reason", "the audit"]);
    assert_eq!(code, Some(0), "{output}");
    let log = world.git(&["log", "-1", "--format=%an%n%B", "main"]);
    assert!(log.starts_with("kubernetes-admin\nCreate Freeze freeze"), "{log}");
    assert!(log.contains("Via: mainstay freeze"), "{log}");

    let wrote = world.kubectl(0, "kubectl", &["label", "cm", "owned", "-n", "free", "x=y"]);
    let refused = wrote.unwrap_err();
    assert!(refused.contains("blocked by freeze \"freeze\" until"), "{refused}");
    assert!(refused.contains("the audit"), "{refused}");
    world.pushes("one.yaml", &map("one"));
    let held = git(&world.work(), &["rev-parse", "HEAD"]);
    world.until("it is held", || mainstay(&world, &["status"]).0.contains("Held"));
    let (status, _) = mainstay(&world, &["status"]);
    assert!(status.starts_with(&held[..7]) && status.contains("the audit"), "{status}");
    assert!(mainstay(&world, &["history"]).0.contains("Held"));
    assert!(!there("one"));
    let (waited, code) = mainstay(&world, &["wait", "--commit", &held, "--timeout", "1s"]);
    assert!(code == Some(1) && waited.contains("is held (Frozen)"), "{waited}");
    world.until("the note says so", || {
        let args = ["notes", "--ref=mainstay", "show", &held];
        let repository = world.work().join("../repo.git");
        let shown = Command::new("git").args(args).current_dir(repository).output().unwrap();
        String::from_utf8_lossy(&shown.stdout)
            .starts_with("Held (Frozen): blocked by freeze \"freeze\"")
    });

    // The commit that ends the freeze is made on top of the held commit: both are admitted.
    let (output, code) = mainstay(&world, &["thaw"]);
    assert_eq!(code, Some(0), "{output}");
    world.until("what waited is admitted", || there("one"));
    let (output, code) = mainstay(&world, &["thaw"]);
    assert!(code == Some(2) && output.contains("freeze freeze not found"), "{output}");

    // A freeze of one namespace, which ends when its time is over, without a command.
    git(&world.work(), &["pull", "--quiet", "--rebase", "../repo.git", "main"]);
    let args = ["freeze", "--for", "4s", "--reason", "short", "--namespace", "free"];
    let (output, code) = mainstay(&world, &args);
    assert_eq!(code, Some(0), "{output}");
    let elsewhere = map("elsewhere").replace("namespace: free", "namespace: closed");
    world.pushes("elsewhere.yaml", &elsewhere);
    world.until("another namespace goes on", || {
        world.kubectl(0, "kubectl", &["get", "cm", "elsewhere", "-n", "closed"]).is_ok()
    });
    world.pushes("two.yaml", &map("two"));
    world.until("the end comes by itself", || there("two"));
    let history = mainstay(&world, &["history"]).0;
    assert!(!history.contains("Held"), "{history}");
    assert!(fs::read_dir(world.work()).unwrap().count() > 3);
}

/// A freeze blocks the commits of a team's source, and `--source` shows only that source's state. A
/// commit must not be applied during the freeze or stay blocked after it.
#[test]
fn cluster_freeze_blocks_commits_of_a_team_source() {
    if kubectls("cluster_freeze_blocks_commits_of_a_team_source").is_empty() {
        return;
    }
    let world = World::up(1);
    let team = world.work().join("../team");
    let pushes = |name: &str| {
        fs::write(team.join(format!("{name}.yaml")), map(name)).unwrap();
        git(&team, &["add", "--all"]);
        git(&team, &["commit", "--quiet", "--message", name]);
        git(&team, &["push", "--quiet", "../team.git", "HEAD:main"]);
        git(&team, &["rev-parse", "HEAD"])
    };
    git(&world.work(), &["init", "--quiet", "--bare", "--initial-branch=main", "../team.git"]);
    git(&world.work(), &["init", "--quiet", "--initial-branch=main", "../team"]);
    let first = pushes("one");
    let url = fs::canonicalize(world.work().join("../team.git")).unwrap();
    let source = format!(
        "apiVersion: mainstay.io/v1\nkind: GitSource\nmetadata: {{name: team}}\n\
         spec: {{url: \"file://{}\", intervalSeconds: 3600}}\n",
        url.display()
    );
    world.pushes("team.yaml", &source);
    let waits = |commit: &str, seconds: &str| {
        mainstay(&world, &["wait", "--source", "team", "--commit", commit, "--timeout", seconds])
    };
    world.until("the team runs", || waits(&first, "30s").1 == Some(0));
    let (output, code) = mainstay(&world, &["history", "--source", "nobody"]);
    assert!(code == Some(2) && output.contains("source nobody not found"), "{output}");

    let args = ["freeze", "--for", "2h", "--reason", "the audit", "--source", "team"];
    let (output, code) = mainstay(&world, &args);
    assert_eq!(code, Some(0), "{output}");
    let held = pushes("two");
    let history = || mainstay(&world, &["history", "--source", "team"]).0;
    world.until("it is held", || history().contains("Held"));
    assert!(history().contains(&held[..7]), "{}", history());
    assert!(!mainstay(&world, &["history"]).0.contains(&held[..7]));
    let (waited, code) = waits(&held, "1s");
    assert!(code == Some(1) && waited.contains("is held (Frozen)"), "{waited}");
    let (status, _) = mainstay(&world, &["status"]);
    assert!(
        status.contains("team: Frozen: blocked by freeze") && status.contains("the audit"),
        "{status}"
    );
    let there = || world.kubectl(0, "kubectl", &["get", "cm", "two", "-n", "free"]).is_ok();
    assert!(!there());
    // The main source keeps syncing: the freeze applies only to the team's source.
    world.pushes("three.yaml", &map("three"));
    let args = ["get", "cm", "three", "-n", "free"];
    world.until("main goes on", || world.kubectl(0, "kubectl", &args).is_ok());
    assert!(!there());

    // The end of the freeze admits the commit; the next regular fetch would be in an hour.
    let (output, code) = mainstay(&world, &["thaw"]);
    assert_eq!(code, Some(0), "{output}");
    assert_eq!(waits(&held, "30s").1, Some(0), "{}", history());
    assert!(there() && !history().contains("Held"), "{}", history());
}
