//! The Git server rejects a push that the cluster would reject: git prints the reason to the
//! author.

use std::{fs, path::Path, process::Command};

use mainstay::git::embedded::{HookResult, guard};

use super::{
    git_server::HttpServer,
    world::{World, git, kubectls},
};

/// Installs the hook by which the first server checks each push, as `mainstay dev` does.
fn guarded(world: &World, more: &str) {
    let dir = world.servers[0].kubeconfig();
    let program = env!("CARGO_BIN_EXE_mainstay");
    let command = format!("{program} receive --dir {}{more}", dir.parent().unwrap().display());
    let repository = world.work().join("../repo.git");
    assert_eq!(guard(&repository, Some(&command)).unwrap(), HookResult::Done);
}

/// Commits a file and pushes it to `to`; returns git's output, and whether the push was accepted. A
/// rejected commit is removed again.
fn push(work: &Path, to: &str, file: &str, text: &str) -> (String, bool) {
    fs::write(work.join(file), text).unwrap();
    git(work, &["add", "."]);
    git(work, &["commit", "--quiet", "--message", file]);
    send(work, to, "HEAD:main")
}

fn send(work: &Path, to: &str, what: &str) -> (String, bool) {
    let output = Command::new("git").args(["push", to, what]).current_dir(work).output().unwrap();
    let taken = output.status.success();
    if !taken {
        git(work, &["reset", "--quiet", "--hard", "HEAD~1"]);
    }
    (String::from_utf8_lossy(&output.stderr).into_owned(), taken)
}

fn map(name: &str) -> String {
    format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}, namespace: free}}\n")
}

/// Guards against invalid commits on the branch, secret values in git's output, pushes rejected
/// because the cluster is down, and the hook rejecting mainstay's own commits.
#[test]
fn pre_receive_hook_rejects_invalid_pushes_with_file_and_line() {
    let name = "pre_receive_hook_rejects_invalid_pushes_with_file_and_line";
    if kubectls(name).is_empty() {
        return;
    }
    let world = World::up(1);
    guarded(&world, "");
    let work = world.work();
    let http = HttpServer::start(work.parent().unwrap(), None);
    git(&work, &["-C", "../repo.git", "config", "http.receivepack", "true"]);
    let urls = ["../repo.git".to_owned(), http.url("repo.git")];
    for (at, url) in urls.iter().enumerate() {
        let before = world.git(&["rev-parse", "main"]);
        let bad = format!("{}wrong: {{}}\n", map("bad"));
        let (output, taken) = push(&work, url, "bad.yaml", &bad);
        assert!(!taken, "{output}");
        assert!(output.contains("remote: mainstay: bad.yaml:4: wrong"), "{output}");
        assert!(output.contains("the cluster would reject this commit: 1 problem"), "{output}");
        assert_eq!(world.git(&["rev-parse", "main"]), before);
        let secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: s, namespace: free}\n\
                      data: {k: Y2FuYXJ5}\n";
        let file = format!("good{at}.yaml");
        let (output, taken) = push(&work, url, &file, &map(&format!("good{at}")));
        assert!(taken, "{output}");
        let line = format!("remote: mainstay: + ConfigMap free/good{at} (good{at}.yaml:1)");
        assert!(output.contains(&line), "{output}");
        let (output, taken) = push(&work, url, &format!("s{at}.yaml"), secret);
        // The second push has the same Secret again, and a duplicate is rejected.
        assert_eq!(taken, at == 0, "{output}");
        assert!(!output.contains("Y2FuYXJ5"), "{output}");
    }
    // A commit that the repository has already, on another branch, is checked as well.
    git(&work, &["checkout", "--quiet", "-b", "side"]);
    fs::write(work.join("side.yaml"), "kind: Nonsense\n").unwrap();
    git(&work, &["add", "."]);
    git(&work, &["commit", "--quiet", "--message", "side"]);
    assert!(send(&work, "../repo.git", "side").1, "another branch is nobody's business");
    let (output, taken) = send(&work, "../repo.git", "side:main");
    assert!(!taken && output.contains("side.yaml:1"), "{output}");
    git(&work, &["checkout", "--quiet", "main"]);

    // The hook lets commits of mainstay pass: they were checked before.
    let wrote = world.kubectl(0, "kubectl", &["label", "cm", "owned", "-n", "free", "x=y"]);
    assert!(wrote.is_ok(), "{wrote:?}");
    git(&work, &["pull", "--quiet", "--rebase", "../repo.git", "main"]);

    guarded(&world, " --warn");
    let bad = format!("{}wrong: {{}}\n", map("bad"));
    let (output, taken) = push(&work, "../repo.git", "bad.yaml", &bad);
    assert!(taken && output.contains("bad.yaml:4: wrong"), "{output}");
    guarded(&world, "");
    git(&work, &["rm", "--quiet", "bad.yaml"]);
    let (output, taken) = push(&work, "../repo.git", "mended.yaml", &map("mended"));
    assert!(taken, "{output}");

    world.kill(0);
    let (output, taken) = push(&work, "../repo.git", "away.yaml", &bad);
    assert!(taken, "{output}");
    assert!(output.contains("remote: mainstay: cannot reach the cluster"), "{output}");
}
