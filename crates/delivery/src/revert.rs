//! Builds the files of a commit that undoes earlier changes on top of the applied commit.
//!
//! The changes are first undone file by file, as `git revert` does. Where later commits changed the
//! same lines, they are undone object by object, and the later commits keep the fields that they
//! set. Then the unsafe changes are taken out again ([`Review`]).

use std::collections::{BTreeMap, BTreeSet};

use model::{CommitId, FileChanges, FileSource, Key, Object, Problem, Seal};
use render::{
    Manifests,
    edit::{Delta, Edit},
};
use serde_json::Value;
use state::View;

use crate::{
    deletion, repository,
    repository::{Repository, RepositoryError, changed_objects},
    revert_safety::{Correction, Limits, Review},
};

/// Maximum number of correction rounds. Each round keeps the dependencies of the previous round's
/// objects, and such chains are short: a workload, its ConfigMap, their Namespace.
const ROUNDS_MAX: usize = 8;

/// Maximum number of objects that are edited one by one; each edit renders the changed files again.
const EDITS_MAX: usize = 200;

/// One change to undo.
#[derive(Clone, Debug)]
pub(crate) struct Undo {
    /// The commit before the change.
    pub(crate) before: CommitId,
    /// The commit after the change.
    pub(crate) after: CommitId,
    /// The objects to which the undo is limited, if it is.
    pub(crate) only: Option<BTreeSet<Key>>,
}

/// The files of a rollback.
#[derive(Clone, Debug)]
pub(crate) struct RevertFiles {
    /// A scratch commit with the files.
    pub(crate) files: CommitId,
    /// The objects that differ from those of the parent.
    pub(crate) changed: BTreeSet<Key>,
    /// The changes that are not undone, with the reasons.
    pub(crate) left_out: Vec<Problem>,
    /// The objects that are removed from Git and stay in the cluster.
    pub(crate) retained: BTreeSet<Key>,
    /// Whether a changed file lies outside the directory of the source.
    pub(crate) leaves_directory: bool,
}

/// The reason why no rollback was built.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RevertError {
    /// There is no safe rollback; the text says why.
    #[error("{0}")]
    Impossible(String),
    /// The repository could not be read or written.
    #[error(transparent)]
    Repository(#[from] RepositoryError),
}

/// Builds one rollback.
pub(crate) struct RevertBuilder<'a> {
    pub(crate) repository: &'a mut dyn Repository,
    pub(crate) view: &'a View,
    pub(crate) source: &'a str,
    /// The commit on which the rollback is built.
    pub(crate) parent: &'a CommitId,
    /// The directory whose files the rollback should be limited to.
    pub(crate) directory: &'a str,
    pub(crate) limits: Limits,
}

/// The files so far.
struct Draft {
    files: CommitId,
    left_out: BTreeMap<Key, String>,
    edits: usize,
}

impl RevertBuilder<'_> {
    /// Undoes these changes, which are in the order from newest to oldest.
    pub(crate) fn build(mut self, undos: &[Undo]) -> Result<RevertFiles, RevertError> {
        let running = self.objects(self.parent)?;
        let mut draft = self.undo(undos, &running)?;
        let planned = self.correct(&mut draft, &running)?;
        let changed = changed_objects(&running, &planned);
        let removed: Vec<Key> = changed.iter().filter(|k| !planned.contains(k)).cloned().collect();
        let paths = self.repository.changed_files(self.parent, &draft.files)?;
        let problem = |(key, message): (Key, String)| {
            let (file, line) = running.object(&key).map(|o| (o.file, o.line)).unwrap_or_default();
            Problem { file, line, message, ..Problem::default() }
        };
        Ok(RevertFiles {
            files: draft.files,
            changed,
            left_out: draft.left_out.into_iter().map(problem).collect(),
            retained: deletion::retained(self.view, &removed),
            leaves_directory: paths.iter().any(|path| !repository::is_below(path, self.directory)),
        })
    }

    fn objects(&mut self, commit: &CommitId) -> Result<Manifests, RepositoryError> {
        repository::objects(self.repository, self.view, self.source, commit)
    }

    fn undo(&mut self, undos: &[Undo], running: &Manifests) -> Result<Draft, RepositoryError> {
        let targets = self.targets(undos, running)?;
        let (mut files, mut is_exact, has_skipped) = self.merge(undos, self.directory)?;
        let mut missing = self.missing(&files, &targets)?;
        if has_skipped && is_exact && !missing.is_empty() {
            // The objects come from files outside the directory, such as a kustomize base.
            (files, is_exact, _) = self.merge(undos, "")?;
            missing = self.missing(&files, &targets)?;
        }
        let mut draft = Draft { files, left_out: BTreeMap::new(), edits: 0 };
        if is_exact {
            return Ok(draft);
        }
        // Contents are deleted before their Namespace, and created after it.
        render::apply_order(&mut missing);
        let (mut deleted, written): (Vec<Key>, Vec<Key>) =
            missing.into_iter().partition(|key| targets[key].is_none());
        deleted.reverse();
        for key in written.into_iter().chain(deleted) {
            if !self.edit(&mut draft, &key, targets[&key].as_ref())? {
                let reason = format!("cannot edit {key}: revert its change manually");
                draft.left_out.insert(key, reason);
            }
        }
        Ok(draft)
    }

    /// Undoes the changes to the files below a directory. Returns the files, whether that undid
    /// every change there, and whether there are changes elsewhere.
    fn merge(
        &mut self,
        undos: &[Undo],
        directory: &str,
    ) -> Result<(CommitId, bool, bool), RepositoryError> {
        let (mut files, mut has_skipped) = (self.parent.clone(), false);
        let mut is_exact = undos.iter().all(|undo| undo.only.is_none());
        for Undo { before, after, .. } in undos.iter().filter(|undo| undo.only.is_none()) {
            let merge = repository::merge(self.repository, after, before, &files, directory)?;
            is_exact &= merge.conflicts.is_empty();
            has_skipped |= merge.has_skipped;
            files = merge.files;
        }
        Ok((files, is_exact, has_skipped))
    }

    /// Every object that the changes touched, as it is without them; `None` if it does not exist.
    fn targets(
        &mut self,
        undos: &[Undo],
        running: &Manifests,
    ) -> Result<BTreeMap<Key, Option<Value>>, RepositoryError> {
        let mut targets = BTreeMap::new();
        for undo in undos {
            let (before, after) = (self.objects(&undo.before)?, self.objects(&undo.after)?);
            let mut keys = changed_objects(&before, &after);
            keys.retain(|key| undo.only.as_ref().is_none_or(|only| only.contains(key)));
            for key in keys {
                let now = targets.remove(&key).unwrap_or_else(|| value(running, &key));
                let target = without_change(now, value(&before, &key), value(&after, &key));
                targets.insert(key, target);
            }
        }
        Ok(targets)
    }

    /// The objects in `files` that differ from their targets.
    fn missing(
        &mut self,
        files: &CommitId,
        targets: &BTreeMap<Key, Option<Value>>,
    ) -> Result<Vec<Key>, RepositoryError> {
        let planned = self.objects(files)?;
        let missing = targets.iter().filter(|(key, target)| value(&planned, key) != **target);
        Ok(missing.map(|(key, _)| key.clone()).collect())
    }

    /// Removes the unsafe changes from the draft; returns its objects.
    fn correct(
        &mut self,
        draft: &mut Draft,
        running: &Manifests,
    ) -> Result<Manifests, RevertError> {
        let limits = self.limits.clone();
        let mut review = Review::new(self.view, &limits, running);
        let mut reason = String::new();
        for _ in 0..ROUNDS_MAX {
            let planned = self.objects(&draft.files)?;
            let corrections = review.corrections(&planned);
            let Some(first) = corrections.values().next() else { return Ok(planned) };
            reason.clone_from(&first.reason);
            let whole = whole_files(running, &planned, &corrections);
            self.restore(draft, whole.iter().cloned())?;
            for (key, Correction { value, reason }) in corrections {
                let files = files_of(running, &planned, &key);
                if !files.is_subset(&whole) && !self.edit(draft, &key, value.as_ref())? {
                    self.restore(draft, files)?;
                }
                draft.left_out.insert(key, reason);
            }
        }
        Err(RevertError::Impossible(format!("cannot exclude a change from the revert: {reason}")))
    }

    /// Leaves these files as the parent has them.
    fn restore(
        &mut self,
        draft: &mut Draft,
        paths: impl IntoIterator<Item = String>,
    ) -> Result<(), RepositoryError> {
        let unchanged = |path| (path, FileSource::Commit(self.parent.clone()));
        let changes: FileChanges = paths.into_iter().map(unchanged).collect();
        draft.files = self.repository.scratch(&draft.files, &changes)?;
        Ok(())
    }

    /// Edits the files so that an object has this value; returns whether that is possible.
    fn edit(
        &mut self,
        draft: &mut Draft,
        key: &Key,
        target: Option<&Value>,
    ) -> Result<bool, RepositoryError> {
        if draft.edits >= EDITS_MAX {
            return Ok(false);
        }
        draft.edits += 1;
        let now = value(&self.objects(&draft.files)?, key);
        // Encrypted values are only valid in the file for which they were encrypted.
        let is_sealed = |value: &Value| value["metadata"]["annotations"].get(Seal::NAME).is_some();
        let edit = match (now, target) {
            (now, target) if now.as_ref() == target => return Ok(true),
            (_, Some(target)) if is_sealed(target) => return Ok(false),
            (_, None) => Edit::Delete,
            (None, Some(target)) => Edit::Create(kinds::as_manifest(target.clone())),
            (Some(now), Some(target)) => Edit::Change(Delta::between(&now, target)),
        };
        let Some(changes) = self.repository.edit(&draft.files, key, &edit)? else {
            return Ok(false);
        };
        draft.files = self.repository.scratch(&draft.files, &changes)?;
        Ok(true)
    }
}

fn value(manifests: &Manifests, key: &Key) -> Option<Value> {
    manifests.object(key).map(|found| Object::value(&found.object))
}

/// An object without the change from `before` to `after`. Fields that were set again since keep
/// their value.
fn without_change(
    now: Option<Value>,
    before: Option<Value>,
    after: Option<Value>,
) -> Option<Value> {
    let before = before?;
    let Some(after) = after else { return now.or(Some(before)) };
    let mut value = now?;
    for part in Delta::between(&after, &before).parts() {
        if part.conflicts(Some(&after), Some(&value)).is_empty() {
            value = part.apply(Some(&value))?;
        }
    }
    Some(value)
}

/// The files that define an object in either commit, with their kustomizations.
fn files_of(running: &Manifests, planned: &Manifests, key: &Key) -> BTreeSet<String> {
    let found = [running, planned].into_iter().filter_map(|manifests| manifests.object(key));
    found.flat_map(|found| [Some(found.file), found.made_by]).flatten().collect()
}

/// The files in which every changed object has to stay exactly as it is. Restoring such a file
/// keeps its comments.
fn whole_files(
    running: &Manifests,
    planned: &Manifests,
    corrections: &BTreeMap<Key, Correction>,
) -> BTreeSet<String> {
    let (mut kept, mut reverted) = (BTreeSet::new(), BTreeSet::new());
    for key in changed_objects(running, planned) {
        let files = files_of(running, planned, &key);
        let stays = corrections.get(&key).is_some_and(|c| c.value == value(running, &key));
        // A patch in another file may have changed an object of a kustomization.
        let is_plain = running.object(&key).is_none_or(|found| found.made_by.is_none());
        if stays && is_plain { kept.extend(files) } else { reverted.extend(files) }
    }
    &kept - &reverted
}
