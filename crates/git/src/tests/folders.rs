//! The directories of a commit, with IDs that change with their content.

use std::fs;

use super::{World, is_yaml};

/// A directory's ID must change exactly when its content does, and symbolic links must not be
/// followed.
#[test]
fn directories_are_listed_with_their_tree_ids() {
    let world = World::new();
    fs::create_dir_all(world.work().join("apps")).unwrap();
    std::os::unix::fs::symlink("/etc", world.work().join("apps/link.yaml")).unwrap();
    let files = [("apps/a/x.yaml", "1"), ("apps/b/deep/y.yaml", "1"), ("apps/beside.yaml", "1")];
    let first = world.commit(&files, "first");
    let second = world.commit(&[("apps/b/deep/y.yaml", "2")], "second");
    let reader = world.reader();
    assert!(reader.listing(&first, "nowhere", &is_yaml).unwrap().is_none());
    let before = reader.listing(&first, "apps", &is_yaml).unwrap().unwrap();
    let after = reader.listing(&second, "apps/", &is_yaml).unwrap().unwrap();
    assert_eq!(before.folders.keys().collect::<Vec<_>>(), ["a", "b"]);
    assert_eq!(before.files, ["apps/beside.yaml"]);
    assert_eq!(before.problems[0].file, "apps/link.yaml");
    assert_eq!(before.folders["a"], after.folders["a"]);
    assert_ne!(before.folders["b"], after.folders["b"]);
    assert_eq!(reader.folder(&second, "apps/b").unwrap(), Some(after.folders["b"]));
    let files = reader.files_in(after.folders["b"], "apps/b", &|_| true).unwrap();
    assert_eq!(files[0].path, "apps/b/deep/y.yaml");
}
