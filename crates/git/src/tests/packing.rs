//! Many objects at once are written as one pack, and many small writes do not fill the mirror.

use std::{fs, path::Path};

use super::{
    super::{Error, Mirror, Pushed, Result, STATUS_BRANCH, StatusCommit},
    WITHIN, World, git, is_yaml, limits, message, person,
    server::HttpServer,
};

/// A first status commit of a large cluster: many files, names that Git sorts in its own order, an
/// empty file, and one that cannot be compressed.
fn many() -> StatusCommit {
    let noise = (0..300_000_u32).map(|n| (n.wrapping_mul(n) >> 7) as u8 ^ (n >> 3) as u8).collect();
    let odd = ["a.b", "a-b", "a/b", "a0", "b/a/c", "b/a.c", "README.md"];
    let text = |n: usize| Some(format!("name: object-{n}\nstate: Complete\n").into_bytes());
    let mut changes: std::collections::BTreeMap<String, Option<Vec<u8>>> =
        (0..200).map(|n| (format!("objects/shop/ConfigMap-{n}.yaml"), text(n))).collect();
    changes.extend(odd.iter().enumerate().map(|(n, path)| ((*path).to_owned(), text(n))));
    changes.extend([("empty".to_owned(), Some(Vec::new())), ("noise".to_owned(), Some(noise))]);
    StatusCommit { whole: true, changes, message: message("all"), ..StatusCommit::default() }
}

fn write(mirror: &Mirror, status: &StatusCommit) -> Result<Pushed> {
    mirror.write_status(STATUS_BRANCH, status, &person(), WITHIN)
}

/// The id of the tree that git itself makes from the files.
fn by_git(world: &World, status: &StatusCommit) -> String {
    let dir = world.dir.path().join("by-git");
    git(world.dir.path(), &["init", "-q", "by-git"]);
    for (path, content) in &status.changes {
        fs::create_dir_all(dir.join(path).parent().unwrap()).unwrap();
        fs::write(dir.join(path), content.as_ref().unwrap()).unwrap();
    }
    git(&dir, &["add", "-A"]);
    git(&dir, &["write-tree"])
}

/// The number of packs and of loose objects in a repository.
fn stored(dir: &Path) -> (usize, usize) {
    let text = git(dir, &["count-objects", "-v"]);
    let number = |name: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        line.trim_start_matches(": ").parse().unwrap()
    };
    (number("packs"), number("count"))
}

/// The tree must equal the one that git builds, no object may be corrupt or missing, and the number
/// of files must not grow.
#[test]
fn many_files_are_written_as_one_pack_with_the_same_tree_as_git() {
    let world = World::new();
    world.commit(&[("a.yaml", "a: 1\n")], "first");
    let mirror = world.mirror("mirror");
    let before = stored(&world.origin());
    let mut status = many();
    write(&mirror, &status).unwrap();
    let tree = || git(&world.origin(), &["rev-parse", "mainstay/status^{tree}"]);
    assert_eq!(tree(), by_git(&world, &status));
    let (packs, loose) = stored(&world.origin());
    assert_eq!((packs, loose), (before.0 + 1, before.1), "one pack with the commit");
    let own = world.dir.path().join("mirror");
    assert_eq!(stored(&own), (1, 1));

    // Writing the same content again creates no commit or pack; one more file creates no pack.
    assert_eq!(write(&mirror, &status).unwrap().attempts, 0);
    status.changes.insert("b/new".to_owned(), Some(b"new".to_vec()));
    let one = [("b/new".to_owned(), Some(b"new".to_vec()))].into();
    write(&mirror, &StatusCommit { whole: false, changes: one, ..status.clone() }).unwrap();
    assert_eq!(tree(), by_git(&world, &status));
    assert_eq!((stored(&own).0, stored(&world.origin()).0), (1, before.0 + 1));
    // A new mirror sees the same state.
    let other = world.mirror("other");
    assert_eq!(write(&other, &status).unwrap().attempts, 0);
    for dir in [world.origin(), own, world.dir.path().join("other")] {
        assert_eq!(git(&dir, &["fsck", "--strict", "--full", "--no-dangling"]), "");
    }
    assert!(mirror.tidy_above(0, 0, &[]).unwrap());
    assert_eq!(tree(), by_git(&world, &status));
}

#[test]
fn many_files_arrive_over_http() {
    let world = World::new();
    world.commit(&[("a.yaml", "a: 1\n")], "first");
    let server = HttpServer::start(&world.root(), None);
    let mirror = world.mirror_of("mirror", &server.url("origin.git"));
    write(&mirror, &many()).unwrap();
    let tree = git(&world.origin(), &["rev-parse", "mainstay/status^{tree}"]);
    assert_eq!(tree, by_git(&world, &many()));
    assert_eq!(git(&world.origin(), &["fsck", "--strict", "--full"]), "");
}

/// A branch must not refer to missing objects after a crash or on a full disk.
#[test]
fn incomplete_pack_is_never_referenced_by_a_branch() {
    let world = World::new();
    world.commit(&[("a.yaml", "a: 1\n")], "first");
    let mirror = world.mirror("mirror");
    let own = world.dir.path().join("mirror/objects/pack");
    let theirs = world.origin().join("objects/pack");
    let no_branch = || git(&world.origin(), &["for-each-ref", "refs/heads/mainstay"]).is_empty();
    // No pack can be written, first in the mirror, then in the remote.
    for dir in [&own, &theirs] {
        let aside = dir.with_extension("aside");
        fs::rename(dir, &aside).unwrap();
        fs::write(dir, "no folder").unwrap();
        let error = write(&mirror, &many()).unwrap_err();
        assert!(matches!(error, Error::Disk { .. }), "{error:?}");
        assert!(no_branch());
        fs::remove_file(dir).unwrap();
        fs::rename(&aside, dir).unwrap();
        assert_eq!(git(&world.origin(), &["fsck", "--strict", "--full"]), "");
        // The partial file that a crash leaves is not read as a pack.
        fs::write(dir.join("pack_git2_torn"), b"PACK\0\0\0\x02\0\0\0\x07").unwrap();
    }
    write(&mirror, &many()).unwrap();
    assert!(!no_branch());
    assert_eq!(git(&world.origin(), &["fsck", "--strict", "--full"]), "");
}

#[test]
fn mirror_is_repacked_above_its_thresholds_without_losing_objects() {
    let world = World::new();
    let tip = world.commit(&[("a.yaml", "a: 1\n")], "first");
    let mirror = world.mirror("mirror");
    mirror.fetch(WITHIN).unwrap();
    let early = mirror.reader().unwrap();
    for n in 0..5 {
        let changes = [(format!("{n}"), Some(vec![n]))].into();
        let status =
            StatusCommit { changes, message: message("status"), ..StatusCommit::default() };
        mirror.write_status(STATUS_BRANCH, &status, &person(), WITHIN).unwrap();
    }
    assert!(!mirror.tidy(&[]).unwrap(), "15 loose objects are nothing");
    assert!(mirror.tidy_above(10, 50, &[]).unwrap());
    let objects = world.dir.path().join("mirror/objects");
    assert_eq!(count(&objects), 2, "one pack and its index");
    assert!(!mirror.tidy_above(10, 50, &[]).unwrap());
    assert!(mirror.tidy_above(0, 0, &[]).unwrap(), "packing what is packed already keeps it");

    for reader in [early, mirror.reader().unwrap()] {
        let files = reader.files(&tip, "", &is_yaml, &limits()).unwrap().files;
        assert_eq!(reader.read(files[0].blob).unwrap(), b"a: 1\n");
        let status = mirror.known_tip(STATUS_BRANCH).unwrap().unwrap();
        assert_eq!(reader.history(None, &status).unwrap().len(), 5);
    }
    assert!(!mirror.fetch(WITHIN).unwrap().repaired);
}

/// The applied commit must not be lost when its branch is rewritten.
#[test]
fn gc_keeps_unreachable_commits_that_are_still_in_use() {
    let world = World::new();
    let lost = world.commit(&[("a.yaml", "a: 1\n")], "first");
    let mirror = world.mirror("mirror");
    mirror.fetch(WITHIN).unwrap();
    git(&world.work(), &["checkout", "-q", "--orphan", "rewritten"]);
    world.commit(&[("a.yaml", "a: 2\n")], "rewritten");
    mirror.fetch(WITHIN).unwrap();
    let there = || mirror.reader().unwrap().files(&lost, "", &is_yaml, &limits()).is_ok();
    let unknown = model::CommitId::parse(&"0123456789".repeat(4)).unwrap();
    assert!(mirror.tidy_above(0, 0, &[lost.clone(), unknown]).unwrap());
    assert!(there());
    assert!(mirror.tidy_above(0, 0, &[]).unwrap());
    assert!(!there(), "nobody asked for it");
}

/// The number of files with objects.
fn count(objects: &Path) -> usize {
    let folders = fs::read_dir(objects).unwrap().map(|entry| entry.unwrap().path());
    folders
        .filter(|path| !path.ends_with("info"))
        .map(|dir| fs::read_dir(dir).unwrap().count())
        .sum()
}
