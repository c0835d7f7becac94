//! Commits that are created in the mirror and pushed later, and approvals.

use std::{fs, os::unix::fs::symlink};

use model::{CommitId, FileChanges, FileSource};

use super::{
    super::{Auth, Delivery, Error, Mirror, Person, Reference, Remote},
    WITHIN, World, git, message, person,
    server::HttpServer,
};

fn ann() -> Person {
    Person { name: "Ann".into(), email: "ann@example.org".into(), ..person() }
}

/// Stores a commit by Ann that writes one file.
pub(super) fn write(mirror: &Mirror, parent: &CommitId, path: &str, text: &str) -> CommitId {
    let changes = [(path.to_owned(), FileSource::Content(text.into()))].into();
    let files = mirror.scratch(parent, &changes).unwrap();
    mirror.commit(parent, &files, &message("change"), &ann(), &person()).unwrap()
}

fn tip(world: &World) -> String {
    git(&world.origin(), &["rev-parse", "main"])
}

#[test]
fn commits_are_pushed_once_and_only_on_their_base() {
    let world = World::new();
    let server = HttpServer::start(&world.root(), None);
    for (name, url) in [("file", world.url()), ("http", server.url("origin.git"))] {
        let base = world.commit(&[("a.yaml", "a: 1\n")], "base");
        let mirror = world.mirror_of(name, &url);
        mirror.fetch(WITHIN).unwrap();
        let first = write(&mirror, &base, "a.yaml", "a: 2\n");
        let second = write(&mirror, &first, "a.yaml", "a: 3\n");
        assert_eq!(tip(&world), base.as_str(), "storing a commit pushes nothing");
        for commit in [&first, &second, &first] {
            assert!(matches!(mirror.deliver(&base, commit, WITHIN), Ok(Delivery::Done)));
        }
        let facts = git(&world.origin(), &["log", "-1", "--format=%H %P %an %cn", "main"]);
        assert_eq!(facts, format!("{second} {first} Ann mainstay"));

        let third = write(&mirror, &second, "a.yaml", "a: 4\n");
        // A user removes the commits with a force push: the next commit must not restore them.
        world.push();
        assert!(matches!(mirror.deliver(&second, &third, WITHIN), Ok(Delivery::Moved)));
        assert_eq!(tip(&world), base.as_str());
    }
}

#[test]
fn another_mirror_pushes_the_same_commit_from_its_pack() {
    let world = World::new();
    let base = world.commit(&[("apps/a.yaml", "a: 1\n"), ("b.yaml", "b: 1\n")], "base");
    let [leader, follower] = ["leader", "follower"].map(|name| world.mirror(name));
    leader.fetch(WITHIN).unwrap();
    follower.fetch(WITHIN).unwrap();
    let commit = write(&leader, &base, "apps/a.yaml", "a: 2\n");
    follower.take_pack(&leader.pack_since(&base, &commit).unwrap()).unwrap();
    assert!(matches!(follower.deliver(&base, &commit, WITHIN), Ok(Delivery::Done)));
    assert_eq!(tip(&world), commit.as_str());
    git(&world.origin(), &["fsck", "--strict"]);
}

#[test]
fn restored_files_keep_their_modes_and_may_replace_directories() {
    let world = World::new();
    world.commit(&[("run", "#!/bin/sh\n"), ("place", "a file\n")], "files");
    git(&world.work(), &["update-index", "--chmod=+x", "run"]);
    git(&world.work(), &["checkout", "-q", "--", "run"]);
    symlink("run", world.work().join("link")).unwrap();
    let good = world.commit(&[], "good");
    ["run", "link", "place"].iter().for_each(|f| fs::remove_file(world.work().join(f)).unwrap());
    let bad = world.commit(&[("place/inside", "x\n"), ("new.yaml", "n: 1\n")], "bad");
    let mirror = world.mirror("mirror");
    mirror.fetch(WITHIN).unwrap();
    let paths = mirror.reader().unwrap().changed_paths(&bad, &good).unwrap();
    assert_eq!(Vec::from_iter(&paths), ["link", "new.yaml", "place", "place/inside", "run"]);
    let changes: FileChanges =
        paths.into_iter().map(|p| (p, FileSource::Commit(good.clone()))).collect();
    let files = mirror.scratch(&bad, &changes).unwrap();
    let tree = |id: &CommitId| mirror.reader().unwrap().find(id).unwrap().tree_id();
    assert_eq!(tree(&files), tree(&good));
}

#[test]
fn files_are_merged_line_by_line() {
    let world = World::new();
    let base = world.commit(&[("a.yaml", "a: 1\nb: 1\nc: 1\n")], "base");
    let mirror = world.mirror("mirror");
    mirror.fetch(WITHIN).unwrap();
    let ours = write(&mirror, &base, "a.yaml", "a: 2\nb: 1\nc: 1\n");
    let merged = |text| {
        let theirs = write(&mirror, &base, "a.yaml", text);
        mirror.reader().unwrap().merge_file("a.yaml", &base, &ours, &theirs).unwrap()
    };
    assert_eq!(merged("a: 1\nb: 1\nc: 3\n"), Some(b"a: 2\nb: 1\nc: 3\n".to_vec()));
    assert_eq!(merged("a: 3\nb: 1\nc: 1\n"), None);
}

#[test]
fn push_requires_an_existing_branch_that_is_not_checked_out() {
    let world = World::new();
    let base = world.commit(&[("a.yaml", "a: 1\n")], "first");
    let error = |mirror: &Mirror| {
        let commit = write(mirror, &base, "a.yaml", "a: 2\n");
        mirror.deliver(&base, &commit, WITHIN).unwrap_err()
    };
    let clone = world.mirror_of("clone", world.work().to_str().unwrap());
    clone.fetch(WITHIN).unwrap();
    assert!(error(&clone).to_string().contains("checked out"));

    git(&world.origin(), &["tag", "v1", base.as_str()]);
    let remote = Remote::new(world.url(), Reference::Tag("v1".into()), Auth::None).unwrap();
    let tag = Mirror::open(world.dir.path().join("tag"), remote).unwrap();
    tag.fetch(WITHIN).unwrap();
    assert!(matches!(error(&tag), Error::Reference { .. }));

    let mirror = world.mirror("mirror");
    mirror.fetch(WITHIN).unwrap();
    git(&world.origin(), &["update-ref", "-d", "refs/heads/main"]);
    assert!(matches!(error(&mirror), Error::Missing { .. }));
    assert_eq!(git(&world.origin(), &["for-each-ref", "refs/heads/main"]), "");
}

#[test]
fn commit_rejected_by_a_protected_branch_is_pushed_to_a_side_branch() {
    let world = World::new();
    let server = HttpServer::start(&world.root(), None);
    let base = world.commit(&[("a.yaml", "a: 1\n")], "base");
    let script = "#!/bin/sh\nwhile read -r old new ref; do\n  [ \"$ref\" != refs/heads/main ] || \
                  { echo 'main is protected' >&2; exit 1; }\ndone\n";
    world.hook("pre-receive", script);
    let mirror = world.mirror_of("http", &server.url("origin.git"));
    mirror.fetch(WITHIN).unwrap();
    let commit = write(&mirror, &base, "a.yaml", "a: 2\n");
    let error = mirror.deliver(&base, &commit, WITHIN).unwrap_err();
    assert!(error.is_rejection() && error.to_string().contains("main is protected"), "{error}");
    mirror.propose("mainstay/revert/x", &commit, WITHIN).unwrap();
    mirror.propose("mainstay/revert/x", &write(&mirror, &base, "b.yaml", "b"), WITHIN).unwrap();
    assert_eq!(tip(&world), base.as_str());
    assert_eq!(git(&world.origin(), &["rev-parse", "mainstay/revert/x"]), commit.as_str());
}

#[test]
fn approval_is_an_empty_commit_allowed_only_on_the_branch_tip() {
    let world = World::new();
    let first = world.commit(&[("a.yaml", "a: 1\n")], "first");
    let second = world.commit(&[("a.yaml", "a: 2\n")], "second");
    let mirror = world.mirror("mirror");
    let error =
        mirror.approve(&first, &message("approved"), &ann(), &person(), WITHIN).unwrap_err();
    assert!(matches!(&error, Error::Argument { .. }), "{error:?}");
    assert_eq!(git(&world.origin(), &["rev-parse", "main"]), second.as_str());
    mirror.approve(&second, &message("approved"), &ann(), &person(), WITHIN).unwrap();
    let facts = git(&world.origin(), &["log", "-1", "--format=%P %an", "main"]);
    assert_eq!(facts, format!("{second} Ann"));
    assert_eq!(git(&world.origin(), &["show", "main:a.yaml"]), "a: 2");
}
