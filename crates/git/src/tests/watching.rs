//! A push to a local repository is detected immediately.

use std::time::Duration;

use super::{super::watch::Watch, World, git, person};
use crate::{Mirror, Reference, Remote, STATUS_BRANCH, StatusCommit, embedded};

/// Waits for the next change; after a minute the test fails.
async fn next(watch: &mut Watch) -> Option<()> {
    tokio::time::timeout(Duration::from_secs(60), watch.moved()).await.expect("a sign in time")
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_fires_only_for_pushes_to_the_tracked_branch() {
    let world = World::new();
    let mut watch = Watch::start(&world.origin(), Some("refs/heads/main")).unwrap();
    let mut every = Watch::start(&world.origin(), None).unwrap();
    world.commit(&[("a.yaml", "a: 1\n")], "first");
    next(&mut watch).await.unwrap();
    next(&mut every).await.unwrap();

    // A status commit of mainstay must not wake the watch on main; the second watch shows that the
    // commit was written and noticed.
    let mut watch = Watch::start(&world.origin(), Some("refs/heads/main")).unwrap();
    let mirror = world.mirror("mirror");
    let status = StatusCommit::default();
    mirror.write_status(STATUS_BRANCH, &status, &person(), super::WITHIN).unwrap();
    next(&mut every).await.unwrap();
    let quiet = tokio::time::timeout(Duration::from_millis(50), watch.moved()).await;
    assert!(quiet.is_err(), "a push to another branch is not ours");

    // A repacked repository has all branches in one file.
    git(&world.origin(), &["pack-refs", "--all"]);
    next(&mut watch).await.unwrap();
    world.commit(&[("a.yaml", "a: 2\n")], "second");
    next(&mut watch).await.unwrap();
}

#[test]
fn a_watch_is_stale_when_its_repository_is_replaced() {
    let world = World::new();
    let watch = Watch::start(&world.origin(), None).unwrap();
    assert!(!watch.is_stale());
    std::fs::rename(world.origin(), world.dir.path().join("away.git")).unwrap();
    assert!(watch.is_stale());
    embedded::init(&world.origin()).unwrap();
    assert!(watch.is_stale());
}

#[test]
fn mirror_remembers_its_branch_while_the_remote_is_unreachable() {
    let world = World::new();
    world.commit(&[("a.yaml", "a: 1\n")], "first");
    let named = world.mirror("mirror");
    named.fetch(super::WITHIN).unwrap();
    std::fs::rename(world.origin(), world.dir.path().join("away.git")).unwrap();
    let remote = Remote { reference: Reference::Own, ..named.remote().clone() };
    let own = Mirror::open(world.dir.path().join("mirror"), remote).unwrap();
    assert_eq!(own.desired_branch().unwrap(), "main");
}

#[test]
fn a_stale_lock_on_the_configuration_does_not_stop_a_fetch() {
    let world = World::new();
    world.commit(&[("a.yaml", "a: 1\n")], "first");
    let mirror = world.mirror("mirror");
    assert_eq!(mirror.tip().unwrap(), None);
    std::fs::write(world.dir.path().join("mirror/config.lock"), "").unwrap();
    assert_eq!(mirror.fetch(super::WITHIN).unwrap().tip, world.head());
}

#[test]
fn embedded_repository_accepts_pushes_and_init_is_idempotent() {
    let world = World::new();
    world.commit(&[("a.yaml", "a: 1\n")], "first");
    let dir = world.dir.path().join("deep/repo.git");
    embedded::init(&dir).unwrap();
    git(&world.work(), &["push", "-q", dir.to_str().unwrap(), "main"]);
    embedded::init(&dir).unwrap();
    assert_eq!(git(&dir, &["rev-parse", "HEAD"]), world.head().to_string());
    assert_eq!(git(&dir, &["config", "http.receivepack"]), "true");
    assert_eq!(git(&dir, &["fsck", "--strict"]), "");
    assert!(embedded::init(&world.work()).is_err(), "a work tree is not taken over");
}
