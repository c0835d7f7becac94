//! Repeats changes on top of another commit, for a revert or a rebase: completely or not at all.
//!
//! The files are merged as Git does it. After a textual conflict, the result must have exactly the
//! objects that a field-by-field merge gives, in which the other commit keeps the fields that it
//! set. Plain manifests are edited to get there; the files of a kustomization never are.

use std::collections::{BTreeMap, BTreeSet};

use model::{CommitId, FileChanges, FileSource, Key, Object, Seal};
use render::{
    Manifests,
    edit::{Delta, Edit},
};
use serde_json::Value;

use crate::repository::{FileMerge, RepositoryError, RepositoryView, changed_objects, is_below};

/// Maximum number of objects that are edited one by one; each edit renders its file again.
const EDITS_MAX: usize = 200;

/// The difference between two commits. From a commit to its parent, it is a revert.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    pub(crate) from: CommitId,
    pub(crate) to: CommitId,
}

/// What to repeat, and where.
#[derive(Debug)]
pub(crate) struct Replay<'a> {
    /// The changes, in order.
    pub(crate) changes: &'a [Change],
    /// The commit on which they are repeated.
    pub(crate) onto: &'a CommitId,
    /// The directory whose files change. Others change only if objects depend on them.
    pub(crate) directory: &'a str,
    /// The only namespaces whose objects change; all if empty.
    pub(crate) namespaces: &'a [String],
}

/// The result of a replay.
#[derive(Clone, Debug)]
pub(crate) struct Replayed {
    /// A scratch commit with the files.
    pub(crate) files: CommitId,
    /// The objects that the changes had changed in their original place.
    pub(crate) touched: BTreeSet<Key>,
    /// Whether a conflict was resolved by keeping a field as the other commit has set it.
    pub(crate) is_overridden: bool,
    /// The files that keep some of their lines because of a conflict, and define no objects.
    pub(crate) unmerged: BTreeSet<String>,
}

/// The reason why changes were not repeated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ReplayError {
    /// The changes of this object conflict with those of the other commit.
    Conflict(Key),
    Repository(RepositoryError),
}

impl From<RepositoryError> for ReplayError {
    fn from(error: RepositoryError) -> Self {
        Self::Repository(error)
    }
}

/// The objects that a field-by-field merge gives.
#[derive(Debug, Default)]
struct Targets {
    /// Each object that the changes touch; `None` if it does not exist afterwards.
    values: BTreeMap<Key, Option<Value>>,
    /// The objects that a kustomization renders in some version.
    kustomized: BTreeSet<Key>,
    /// The files of the objects in `values`, and the directories of their kustomizations.
    paths: BTreeSet<String>,
    is_overridden: bool,
}

/// Merged files.
#[derive(Debug)]
struct Draft {
    files: CommitId,
    /// The files that Git would not have merged.
    conflicts: BTreeSet<String>,
    /// Those of them that lack a part of the changes.
    incomplete: BTreeSet<String>,
    /// Whether the changes include files outside the directory.
    has_skipped: bool,
}

impl Replay<'_> {
    /// Repeats the changes.
    pub(crate) fn run(&self, repository: &mut RepositoryView<'_>) -> Result<Replayed, ReplayError> {
        let current = repository.objects(self.onto)?;
        let targets = self.targets(repository, &current)?;
        let mut draft = self.merge(repository, &current, self.directory)?;
        if draft.has_skipped {
            let wrong = targets.missed_by(&current, &repository.objects(&draft.files)?);
            if wrong.iter().any(|key| targets.kustomized.contains(key)) {
                // The objects come from files outside the directory, such as a kustomize base.
                draft = self.merge(repository, &current, "")?;
            }
        }
        if !draft.conflicts.is_empty() || !self.namespaces.is_empty() {
            self.drop_unwanted_files(repository, &targets, &mut draft)?;
            draft.files = edit_objects(repository, &current, &targets, draft.files)?;
        }
        draft.incomplete.retain(|path| !targets.paths.contains(path));
        Ok(Replayed {
            files: draft.files,
            touched: targets.values.into_keys().collect(),
            is_overridden: targets.is_overridden && !draft.conflicts.is_empty(),
            unmerged: draft.incomplete,
        })
    }

    fn is_in_scope(&self, key: &Key) -> bool {
        self.namespaces.is_empty() || self.namespaces.iter().any(|name| *name == key.namespace)
    }

    fn targets(
        &self,
        repository: &mut RepositoryView<'_>,
        current: &Manifests,
    ) -> Result<Targets, RepositoryError> {
        let mut targets = Targets::default();
        for Change { from, to } in self.changes {
            let (from, to) = (repository.objects(from)?, repository.objects(to)?);
            for key in changed_objects(&from, &to).into_iter().filter(|key| self.is_in_scope(key)) {
                for found in [&from, &to, current].into_iter().filter_map(|all| all.object(&key)) {
                    targets.paths.insert(found.file);
                    if let Some(kustomization) = found.made_by {
                        let (directory, _) = kustomization.rsplit_once('/').unwrap_or_default();
                        targets.paths.insert(directory.to_owned());
                        targets.kustomized.insert(key.clone());
                    }
                }
                let now = targets.values.remove(&key).unwrap_or_else(|| value(current, &key));
                let (target, is_overridden) =
                    merge_fields(now, value(&from, &key), value(&to, &key));
                targets.is_overridden |= is_overridden;
                targets.values.insert(key, target);
            }
        }
        Ok(targets)
    }

    /// Merges the changes of the files below a directory.
    fn merge(
        &self,
        repository: &mut RepositoryView<'_>,
        current: &Manifests,
        directory: &str,
    ) -> Result<Draft, RepositoryError> {
        let (conflicts, incomplete) = (BTreeSet::new(), BTreeSet::new());
        let mut draft =
            Draft { files: self.onto.clone(), conflicts, incomplete, has_skipped: false };
        let is_plain_manifest =
            |path: &str| current.file(path).is_some_and(|file| !file.built && !file.foreign);
        for Change { from, to } in self.changes {
            let touched = repository.git.changed_files(from, &draft.files)?;
            let missing = repository.git.changed_files(to, &draft.files)?;
            let mut changes = FileChanges::new();
            for path in repository.git.changed_files(from, to)?.intersection(&missing) {
                let source = if !is_below(path, directory) {
                    draft.has_skipped = true;
                    None
                } else if touched.contains(path) {
                    let merge = repository.git.merge_file(path, from, &draft.files, to)?;
                    draft.accept(path, merge, is_plain_manifest(path)).map(FileSource::Content)
                } else {
                    Some(FileSource::Commit(to.clone()))
                };
                changes.extend(source.map(|source| (path.clone(), source)));
            }
            draft.files = repository.git.scratch(&draft.files, &changes)?;
        }
        Ok(draft)
    }

    /// Restores the files that a merge has made invalid, and those of other namespaces.
    fn drop_unwanted_files(
        &self,
        repository: &mut RepositoryView<'_>,
        targets: &Targets,
        draft: &mut Draft,
    ) -> Result<(), RepositoryError> {
        let planned = repository.objects(&draft.files)?;
        let is_broken = |path: &str| {
            draft.conflicts.contains(path)
                && planned.file(path).is_some_and(|file| !file.problems.is_empty())
        };
        let is_foreign = |path: &str| {
            !self.namespaces.is_empty() && !targets.paths.iter().any(|own| is_below(path, own))
        };
        let changed = repository.git.changed_files(self.onto, &draft.files)?.into_iter();
        let unwanted = changed.filter(|path| is_broken(path) || is_foreign(path));
        let changes = unwanted.map(|path| (path, FileSource::Commit(self.onto.clone()))).collect();
        draft.files = repository.git.scratch(&draft.files, &changes)?;
        Ok(())
    }
}

impl Draft {
    /// Records how a file was merged; returns its new content, if it gets one.
    fn accept(&mut self, path: &str, merge: FileMerge, can_be_edited: bool) -> Option<Vec<u8>> {
        let (content, is_complete) = match merge {
            FileMerge::Clean(content) => return Some(content),
            FileMerge::Adjacent(content) => (Some(content), true),
            FileMerge::Partial(content) => (can_be_edited.then_some(content), false),
            FileMerge::Conflict => (None, false),
        };
        self.conflicts.insert(path.to_owned());
        self.incomplete.extend((!is_complete).then(|| path.to_owned()));
        content
    }
}

impl Targets {
    /// What an object must be afterwards: all that the changes do not touch stay as they are.
    fn of(&self, current: &Manifests, key: &Key) -> Option<Value> {
        self.values.get(key).cloned().unwrap_or_else(|| value(current, key))
    }

    /// The objects that are not as they must be in `planned`.
    fn missed_by(&self, current: &Manifests, planned: &Manifests) -> Vec<Key> {
        let mut keys = changed_objects(current, planned);
        keys.extend(self.values.keys().cloned());
        keys.into_iter().filter(|key| value(planned, key) != self.of(current, key)).collect()
    }
}

/// Edits the plain manifests in `files` until all objects are as they must be.
fn edit_objects(
    repository: &mut RepositoryView<'_>,
    current: &Manifests,
    targets: &Targets,
    mut files: CommitId,
) -> Result<CommitId, ReplayError> {
    let planned = repository.objects(&files)?;
    let mut wrong = targets.missed_by(current, &planned);
    let is_kustomized = |key: &&Key| {
        let mut versions = [current, &planned].into_iter().filter_map(|all| all.object(key));
        targets.kustomized.contains(*key) || versions.any(|found| found.made_by.is_some())
    };
    // A workload says more to a user than the hashed name of its ConfigMap.
    let kustomized = wrong.iter().filter(is_kustomized).min_by_key(|key| !kinds::is_workload(key));
    if let Some(key) = kustomized.or(wrong.get(EDITS_MAX)) {
        return Err(ReplayError::Conflict(key.clone()));
    }
    // Contents are deleted before their Namespace, and created after it.
    render::apply_order(&mut wrong);
    let (deleted, written): (Vec<Key>, Vec<Key>) =
        wrong.into_iter().partition(|key| targets.of(current, key).is_none());
    // Encrypted values are only valid in the file for which they were encrypted.
    let is_sealed = |value: &Value| value["metadata"]["annotations"].get(Seal::NAME).is_some();
    for key in written.into_iter().chain(deleted.into_iter().rev()) {
        let edit = match (value(&planned, &key), targets.of(current, &key)) {
            (_, Some(target)) if is_sealed(&target) => return Err(ReplayError::Conflict(key)),
            (_, None) => Edit::Delete,
            (None, Some(target)) => Edit::Create(kinds::as_manifest(target)),
            (Some(now), Some(target)) => Edit::Change(Delta::between(&now, &target)),
        };
        let changes = repository.git.edit(&files, &key, &edit)?;
        files = repository.git.scratch(&files, &changes.ok_or(ReplayError::Conflict(key))?)?;
    }
    Ok(files)
}

fn value(manifests: &Manifests, key: &Key) -> Option<Value> {
    manifests.object(key).map(|found| Object::value(&found.object))
}

/// An object with the change from `from` to `to`, and whether a part of that change is left out
/// because `now` has another value there.
fn merge_fields(
    now: Option<Value>,
    from: Option<Value>,
    to: Option<Value>,
) -> (Option<Value>, bool) {
    let is_changed = now != from && now != to;
    match (now, from, to) {
        (_, _, None) => (None, is_changed),
        (now, None, Some(to)) => (now.or(Some(to)), is_changed),
        (None, Some(_), Some(_)) => (None, true),
        (Some(mut value), Some(from), Some(to)) => {
            let mut is_overridden = false;
            for part in Delta::between(&from, &to).parts() {
                if part.conflicts(Some(&from), Some(&value)).is_empty() {
                    value = part.apply(Some(&value)).unwrap_or_default();
                } else {
                    is_overridden = true;
                }
            }
            (Some(value), is_overridden)
        }
    }
}
