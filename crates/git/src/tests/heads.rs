//! Repositories whose default branch is not `main`.

use std::collections::BTreeMap;

use super::{World, git, message, person};
use crate::{Auth, Error, Mirror, Reference, Remote, own_branch};

const WITHIN: std::time::Duration = super::WITHIN;

impl World {
    fn remote(&self, reference: Reference) -> Remote {
        Remote::new(self.url(), reference, Auth::None).unwrap()
    }

    /// A repository with the branches `trunk`, to which `HEAD` points, and `dev`.
    fn of_trunk() -> Self {
        let world = Self::new();
        world.commit(&[("a.yaml", "a")], "first");
        let origin = world.origin();
        git(&origin, &["branch", "dev", "main"]);
        git(&origin, &["branch", "-m", "main", "trunk"]);
        git(&origin, &["symbolic-ref", "HEAD", "refs/heads/trunk"]);
        world
    }
}

/// A new branch `main` must not be created next to the existing default branch.
#[test]
fn default_branch_from_remote_head_is_fetched_and_pushed_to() {
    let world = World::of_trunk();
    let own = world.remote(Reference::Own);
    assert_eq!(own_branch(&own, WITHIN).unwrap(), "trunk");
    let mirror = Mirror::open(world.dir.path().join("own"), own.clone()).unwrap();
    assert_eq!(mirror.followed(), None, "nobody was asked yet");
    let tip = mirror.fetch(WITHIN).unwrap().tip;
    assert_eq!(mirror.followed().as_deref(), Some("refs/heads/trunk"));
    let commit = super::local_commits::write(&mirror, &tip, "b.yaml", "b");
    mirror.deliver(&tip, &commit, WITHIN).unwrap();
    let branches = git(&world.origin(), &["for-each-ref", "--format=%(refname:short)"]);
    assert_eq!(branches, "dev\ntrunk");
    assert_eq!(git(&world.origin(), &["rev-list", "--count", "trunk"]), "2");
    // The mirror follows `HEAD` when it points to another branch.
    git(&world.origin(), &["symbolic-ref", "HEAD", "refs/heads/dev"]);
    assert_eq!(mirror.fetch(WITHIN).unwrap().tip, tip);
    assert_eq!(mirror.followed().as_deref(), Some("refs/heads/dev"));
}

#[test]
fn initial_commit_is_created_only_in_an_empty_repository() {
    let files = BTreeMap::from([("a.yaml".to_owned(), Some(b"a".to_vec()))]);
    let begin = |world: &World| {
        let mirror = world.mirror("begin");
        mirror.begin(&files, &message("begin"), &person(), &person(), WITHIN)
    };
    let world = World::of_trunk();
    let missing = begin(&world).unwrap_err();
    assert!(matches!(missing, Error::Missing { .. }), "{missing:?}");
    assert!(missing.to_string().contains("available branches: dev and trunk"), "{missing}");
    assert!(!git(&world.origin(), &["for-each-ref"]).contains("main"));
    let error = world.mirror("fetch").fetch(WITHIN).unwrap_err().to_string();
    assert!(error.contains("branch main does not exist") && error.contains("trunk"), "{error}");

    let empty = World::new();
    assert_eq!(own_branch(&empty.remote(Reference::Own), WITHIN).unwrap(), "main");
    assert!(begin(&empty).unwrap().1, "it was made");
    assert!(!begin(&empty).unwrap().1, "it was there");
}
