//! What rollbacks and rebases need from a Git repository, and the three-way merge that both use.

use std::collections::BTreeSet;

use model::{CommitId, FileChanges, FileSource, Key};
use render::{Manifests, edit::Edit};
use state::View;

use crate::intake;

/// An error of the local copy of a repository. A later attempt may succeed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct RepositoryError(pub String);

/// The metadata of a Git commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GitCommit {
    /// The id of the commit.
    pub id: CommitId,
    /// The first parent.
    pub parent: Option<CommitId>,
    /// The first line of the message.
    pub subject: String,
    /// The trailers of the message.
    pub trailers: Vec<(String, String)>,
}

/// The local copy of a source's repository. No method uses the network or moves a branch.
pub trait Repository {
    /// Reads a commit.
    fn commit(&mut self, id: &CommitId) -> Result<GitCommit, RepositoryError>;

    /// Whether `later` is `earlier` or descends from it.
    fn contains(&mut self, later: &CommitId, earlier: &CommitId) -> Result<bool, RepositoryError>;

    /// The paths of the files that differ between two commits.
    fn changed_files(
        &mut self,
        from: &CommitId,
        to: &CommitId,
    ) -> Result<BTreeSet<String>, RepositoryError>;

    /// Merges the changes that `ours` and `theirs` made to a file of `base`; `None` on a conflict.
    fn merge_file(
        &mut self,
        path: &str,
        base: &CommitId,
        ours: &CommitId,
        theirs: &CommitId,
    ) -> Result<Option<Vec<u8>>, RepositoryError>;

    /// Stores the files of `parent` with these changes as a scratch commit, which only serves to
    /// identify them.
    fn scratch(
        &mut self,
        parent: &CommitId,
        changes: &FileChanges,
    ) -> Result<CommitId, RepositoryError>;

    /// Stores a commit on `parent` with the files of `files`, and the author and message of
    /// `original`.
    fn recommit(
        &mut self,
        original: &CommitId,
        parent: &CommitId,
        files: &CommitId,
    ) -> Result<CommitId, RepositoryError>;

    /// Renders the source's objects in a commit.
    fn manifests(&mut self, commit: &CommitId) -> Result<Manifests, RepositoryError>;

    /// The file changes that make this edit to one object of a commit; `None` if there are none
    /// with exactly that effect.
    fn edit(
        &mut self,
        commit: &CommitId,
        key: &Key,
        edit: &Edit,
    ) -> Result<Option<FileChanges>, RepositoryError>;
}

/// The result of [`merge`].
#[derive(Debug)]
pub(crate) struct Merge {
    /// The merged files.
    pub(crate) files: CommitId,
    /// The files that could not be merged, and are unchanged.
    pub(crate) conflicts: Vec<String>,
    /// Whether a changed file lies outside the directory, and is unchanged.
    pub(crate) has_skipped: bool,
}

/// Whether a path is in a directory of the repository; the empty directory is the root.
pub(crate) fn is_below(path: &str, directory: &str) -> bool {
    let parts = |path| str::split(path, '/').filter(|part| !matches!(*part, "" | "."));
    let mut path = parts(path);
    parts(directory).all(|part| path.next() == Some(part))
}

/// Applies the changes between `from` and `to` below `directory` to the files of `onto`.
pub(crate) fn merge(
    repository: &mut dyn Repository,
    from: &CommitId,
    to: &CommitId,
    onto: &CommitId,
    directory: &str,
) -> Result<Merge, RepositoryError> {
    let touched = repository.changed_files(from, onto)?;
    let missing = repository.changed_files(to, onto)?;
    let (mut changes, mut conflicts, mut has_skipped) = (FileChanges::new(), Vec::new(), false);
    for path in repository.changed_files(from, to)?.intersection(&missing) {
        if !is_below(path, directory) {
            has_skipped = true;
        } else if !touched.contains(path) {
            changes.insert(path.clone(), FileSource::Commit(to.clone()));
        } else if let Some(content) = repository.merge_file(path, from, onto, to)? {
            changes.insert(path.clone(), FileSource::Content(content));
        } else {
            conflicts.push(path.clone());
        }
    }
    Ok(Merge { files: repository.scratch(onto, &changes)?, conflicts, has_skipped })
}

/// The objects of a source in a commit, including those of custom kinds.
pub(crate) fn objects(
    repository: &mut dyn Repository,
    view: &View,
    source: &str,
    commit: &CommitId,
) -> Result<Manifests, RepositoryError> {
    let manifests = repository.manifests(commit)?;
    Ok(manifests.with_custom(&intake::kinds(view, source, &manifests), &mut BTreeSet::new()))
}

/// Whether an object differs between two commits.
pub(crate) fn differs(one: &Manifests, other: &Manifests, key: &Key) -> bool {
    let digest = |manifests: &Manifests| manifests.object(key).map(|found| found.digest);
    digest(one) != digest(other)
}

/// The objects that differ between two commits.
pub(crate) fn changed_objects(one: &Manifests, other: &Manifests) -> BTreeSet<Key> {
    let added = other.keys().filter(|key| !one.contains(key));
    one.keys().filter(|key| differs(one, other, key)).chain(added).cloned().collect()
}
