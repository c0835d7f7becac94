//! Each branch gets a note with the changes that its merge would make.

use std::{fs, process::Command};

use super::world::{World, git, kubectls};

/// Pushes a branch with one more file than `main`; returns the branch's tip.
fn branch(world: &World, name: &str, file: &str, text: &str) -> String {
    let work = world.work();
    git(&work, &["checkout", "--quiet", "-B", name, "main"]);
    fs::write(work.join(file), text).unwrap();
    git(&work, &["add", "."]);
    git(&work, &["commit", "--quiet", "--message", name]);
    git(&work, &["push", "--quiet", "--force", "../repo.git", name]);
    let tip = git(&work, &["rev-parse", "HEAD"]);
    git(&work, &["checkout", "--quiet", "main"]);
    tip
}

/// The plan note on a commit, once the note exists and contains `words`.
fn note(world: &World, commit: &str, words: &str) -> String {
    let repository = world.work().join("../repo.git");
    let show = || {
        let args = ["notes", "--ref=mainstay-plan", "show", commit];
        let shown = Command::new("git").args(args).current_dir(&repository).output().unwrap();
        String::from_utf8_lossy(&shown.stdout).into_owned()
    };
    world.until(words, || show().contains(words));
    show()
}

fn notes(world: &World) -> String {
    world.git(&["rev-parse", "refs/notes/mainstay-plan"]).trim().to_owned()
}

/// A plan must not reveal a secret, undo newer commits on the main branch, or be rewritten without
/// a change.
#[test]
fn every_branch_gets_a_git_note_with_its_plan() {
    let name = "every_branch_gets_a_git_note_with_its_plan";
    if kubectls(name).is_empty() {
        return;
    }
    let world = World::up_with(1, "");
    let canary = "Y2FuYXJ5LTQ3MTE=";
    let secret = format!(
        "apiVersion: v1\nkind: Secret\nmetadata: {{name: s, namespace: free}}\ndata: {{k: {canary}}}\n"
    );
    let good = branch(&world, "good", "good.yaml", &secret);
    let bad = branch(
        &world,
        "bad",
        "bad.yaml",
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: b, namespace: free}\nwrong: {}\n",
    );
    let text = note(&world, &good, "Would be accepted");
    assert!(text.contains("+ Secret free/s (good.yaml:1)"), "{text}");
    assert!(!text.contains(canary), "{text}");
    let text = note(&world, &bad, "Would be rejected: 1 problem");
    assert!(text.contains("bad.yaml:4: wrong"), "{text}");

    // The main branch moves on: the plan is made against its new tip, and does not undo the new
    // commit.
    world.pushes(
        "more.yaml",
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: more, namespace: free}\n",
    );
    let head = git(&world.work(), &["rev-parse", "HEAD"]);
    let text = note(&world, &good, &format!("Base: {head}"));
    assert!(!text.contains("more"), "{text}");
    note(&world, &bad, &format!("Base: {head}"));
    // Without a change no note is written. Another branch gets one more note, in one more commit.
    let before = notes(&world);
    let other = branch(
        &world,
        "other",
        "cluster.yaml",
        &fs::read_to_string(world.work().join("cluster.yaml")).unwrap().replace("a: b", "a: c"),
    );
    let text = note(&world, &other, "data.a: \"b\" → \"c\"");
    assert!(text.contains("~ ConfigMap free/owned (cluster.yaml:"), "{text}");
    let range = format!("{before}..refs/notes/mainstay-plan");
    assert_eq!(world.git(&["rev-list", "--count", &range]).trim(), "1");

    // `mainstay plan` prints the same; the plan of a merged branch is empty.
    let ask = |args: &[&str]| {
        let output = world.asks(args);
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        (text, output.status.code())
    };
    let (text, code) = ask(&["plan", "--merged", "good"]);
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("`mainstay seal --in-place good.yaml`"), "{text}");
    assert!(text.ends_with("\n+ Secret free/s (good.yaml:1)\n"), "{text}");
    let (text, code) = ask(&["plan", "good"]);
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("- ConfigMap free/more"), "by itself it takes that back: {text}");
    assert_eq!(ask(&["plan", "bad"]).1, Some(1));
    assert_eq!(ask(&["plan", "--merged", "main"]).0, "nothing would change\n");
}
