//! Fetches a new tip of a local repository object by object.
//!
//! libgit2 would build a pack, and to choose its objects it reads every tree of the last fetched
//! tip: with a hundred directories that takes twenty milliseconds for one changed file. For a small
//! update it is faster to copy the difference. Unusual cases (no earlier tip, a large update, an
//! unreadable object) are left to libgit2, which also reports errors.

use std::{collections::BTreeSet, path::Path};

use git2::{ErrorClass, ErrorCode, ObjectType, Odb, OdbLookupFlags, Oid, Repository, Tree};

/// Maximum number of objects copied one by one; above it, a pack is faster and leaves fewer files.
const OBJECTS_MAX: usize = 1000;

/// Mode of a submodule's entry: the commit of the submodule is not in this repository.
const SUBMODULE: i32 = 0o160_000;

/// Fetches the target of `full_name` from the repository at `path`. Returns `None` if the target is
/// not a small update from a commit in `to`. An object is written after all objects that it points
/// to, so `to` is always consistent.
pub(super) fn bring(path: &Path, to: &Repository, full_name: &str, bytes_max: u64) -> Option<Oid> {
    let from = Repository::open(path).ok()?;
    let tip = from.refname_to_id(full_name).ok()?;
    let step = Step::new(&from, to, bytes_max).ok()?;
    step.take(tip).ok().map(|()| tip)
}

struct Step<'r> {
    from: &'r Repository,
    source: Odb<'r>,
    target: Odb<'r>,
    bytes_left: u64,
    objects: Vec<Oid>,
}

impl<'r> Step<'r> {
    fn new(from: &'r Repository, to: &'r Repository, bytes_max: u64) -> Result<Self, git2::Error> {
        let (source, target) = (from.odb()?, to.odb()?);
        Ok(Self { from, source, target, bytes_left: bytes_max, objects: Vec::new() })
    }

    fn take(mut self, tip: Oid) -> Result<(), git2::Error> {
        let (mut seen, mut waiting) = (BTreeSet::new(), vec![(tip, false)]);
        // Parents come before their children, so that the tree of each commit is copied as the
        // difference to the parent's tree, and is complete when it is written.
        while let Some((id, parents_noted)) = waiting.pop() {
            if parents_noted {
                self.commit(id)?;
            } else if !self.has(id) && seen.insert(id) {
                let parents: Vec<Oid> = self.from.find_commit(id)?.parent_ids().collect();
                if parents.is_empty() || seen.len() > OBJECTS_MAX {
                    return Err(not_small("the history is new"));
                }
                waiting.push((id, true));
                waiting.extend(parents.into_iter().map(|parent| (parent, false)));
            }
        }
        let objects = std::mem::take(&mut self.objects);
        objects.into_iter().try_for_each(|id| self.copy(id))
    }

    fn has(&self, id: Oid) -> bool {
        self.target.exists_ext(id, OdbLookupFlags::NO_REFRESH)
    }

    /// Adds a commit to the list, after the new objects of its tree.
    fn commit(&mut self, id: Oid) -> Result<(), git2::Error> {
        let commit = self.from.find_commit(id)?;
        let before = commit.parent_id(0).and_then(|parent| self.from.find_commit(parent));
        let before = before.and_then(|parent| parent.tree());
        self.tree(commit.tree()?, before.ok().as_ref())?;
        self.note(id)
    }

    fn tree(&mut self, tree: Tree<'r>, before: Option<&Tree<'r>>) -> Result<(), git2::Error> {
        if before.is_some_and(|b| b.id() == tree.id()) || self.has(tree.id()) {
            return Ok(());
        }
        for entry in &tree {
            let old = before.and_then(|tree| tree.get_name_bytes(entry.name_bytes()));
            let same = old.as_ref().is_some_and(|old| old.id() == entry.id());
            if same || entry.filemode() == SUBMODULE || self.has(entry.id()) {
                continue;
            }
            match entry.kind() {
                Some(ObjectType::Tree) => {
                    let old = old.and_then(|old| self.from.find_tree(old.id()).ok());
                    self.tree(self.from.find_tree(entry.id())?, old.as_ref())?;
                }
                _ => self.note(entry.id())?,
            }
        }
        self.note(tree.id())
    }

    fn note(&mut self, id: Oid) -> Result<(), git2::Error> {
        let (bytes, _) = self.source.read_header(id)?;
        let left = self.bytes_left.checked_sub(bytes as u64);
        self.bytes_left = left.ok_or_else(|| not_small("the update is too large"))?;
        self.objects.push(id);
        let small = self.objects.len() <= OBJECTS_MAX;
        if small { Ok(()) } else { Err(not_small("too many new objects")) }
    }

    fn copy(&self, id: Oid) -> Result<(), git2::Error> {
        let object = self.source.read(id)?;
        self.target.write(object.kind(), object.data()).map(drop)
    }
}

fn not_small(words: &str) -> git2::Error {
    git2::Error::new(ErrorCode::GenericError, ErrorClass::Odb, words)
}
