//! A user's working tree, read as an in-memory commit.

use std::fs;

use super::{WITHIN, World, git, person};
use crate::{Error, Worktree};

/// Reading must not change the index or the stored objects.
#[test]
fn working_tree_is_read_as_an_in_memory_commit() {
    let world = World::new();
    let first = world.commit(&[("a.yaml", "a: 1\n"), ("gone.yaml", "g: 1\n")], "first");
    let mirror = world.mirror("mirror");
    mirror.fetch(WITHIN).unwrap();
    let work = world.work();
    let write = |path: &str, text: &str| fs::write(work.join(path), text).unwrap();
    let desk = || Worktree::discover(&work).unwrap().unwrap();
    assert_eq!(
        desk().draft(&person(), &|all| all.paths.clone()).unwrap(),
        first,
        "nothing differs"
    );
    write("a.yaml", "a: 2\n");
    write(".gitignore", "ignored.yaml\n");
    write("ignored.yaml", "i: 1\n");
    fs::create_dir(work.join("sub")).unwrap();
    write("sub/new.yaml", "n: 1\n");
    fs::remove_file(work.join("gone.yaml")).unwrap();
    let state = || {
        let objects = git(&work, &["count-objects", "-v"]);
        (git(&work, &["status", "--porcelain"]), objects)
    };
    let before = state();

    let desk = desk();
    let draft = desk.draft(&person(), &|all| all.paths.clone()).unwrap();
    assert!(draft != first && desk.has(&first) && !desk.has(&super::id(&"7".repeat(40))));
    mirror.take_pack(&desk.pack(Some(&first), &draft).unwrap()).unwrap();
    let reader = mirror.reader().unwrap();
    let file = |path: &str| reader.read_path(&draft, path).unwrap().map(String::from_utf8);
    let has = |path: &str, text: &str| file(path) == Some(Ok(text.to_owned()));
    assert!(has("a.yaml", "a: 2\n") && has("sub/new.yaml", "n: 1\n"));
    assert_eq!((file("gone.yaml"), file("ignored.yaml")), (None, None));
    assert_eq!(state(), before, "looking changes nothing");

    // A directory is read on its own, ignoring the enclosing repository.
    let alone = Worktree::without_repository(&work.join("sub")).unwrap();
    let whole = alone.draft(&person(), &|all| all.paths.clone()).unwrap();
    let other = world.mirror("other");
    other.take_pack(&alone.pack(None, &whole).unwrap()).unwrap();
    let read = other.reader().unwrap().read_path(&whole, "new.yaml").unwrap();
    assert_eq!(read, Some(b"n: 1\n".to_vec()));
    assert!(!work.join("sub/.git").exists(), "nothing is left beside the files");

    let bare = Worktree::discover(&world.origin()).unwrap().unwrap();
    let refused = bare.draft(&person(), &|all| all.paths.clone()).unwrap_err();
    assert!(matches!(refused, Error::Argument { .. }), "{refused:?}");
    assert_eq!(bare.revision("main~0"), Some(first));
    assert_eq!(bare.revision("nowhere"), None);
    let nowhere = tempfile::tempdir().unwrap();
    assert!(Worktree::discover(nowhere.path()).unwrap().is_none());
}

#[test]
fn unselected_files_keep_their_committed_content_and_large_ones_are_named() {
    let world = World::new();
    let first = world.commit(&[("a.yaml", "1"), ("edited.txt", "1"), ("staged.txt", "1")], "first");
    let work = world.work();
    for path in ["a.yaml", "edited.txt", "staged.txt", "added.txt", ".env"] {
        fs::write(work.join(path), "2").unwrap();
    }
    git(&work, &["init", "--quiet", "vendor/clone"]);
    git(&work, &["add", "staged.txt", "added.txt"]);
    fs::File::create(work.join("dump.bin")).unwrap().set_len(1 << 40).unwrap();
    let draft = |ending: &str| {
        let tree = Worktree::discover(&work).unwrap().unwrap();
        let draft = tree.draft(&person(), &|all| {
            all.paths.iter().filter(|path| path.ends_with(ending)).cloned().collect()
        });
        draft.map(|commit| (tree, commit))
    };

    let (tree, commit) = draft(".yaml").unwrap();
    let file = |path| tree.reader().unwrap().read_path(&commit, path).unwrap().unwrap_or_default();
    let files = ["a.yaml", "edited.txt", "staged.txt", "added.txt", ".env"].map(file);
    assert_eq!(files, ["2", "1", "1", "", ""].map(str::as_bytes));
    assert_eq!(draft(".none").unwrap().1, first);
    let refusal = draft(".bin").map(drop).unwrap_err().to_string();
    assert!(refusal.contains("dump.bin"), "{refusal}");
}
