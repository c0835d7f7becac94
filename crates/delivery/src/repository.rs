//! What this crate needs from a Git repository.

use std::collections::BTreeSet;

use model::{CommitId, FileChanges, Key};
use render::{Manifests, edit::Edit};
use state::View;

use crate::admit;

/// An error of the local copy of a repository. A later attempt may succeed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct RepositoryError(pub String);

/// The metadata of a Git commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GitCommit {
    /// The id of the commit.
    pub id: CommitId,
    /// The parents, in order.
    pub parents: Vec<CommitId>,
    /// The first line of the message.
    pub subject: String,
    /// The whole message.
    pub message: String,
    /// The trailers of the message.
    pub trailers: Vec<(String, String)>,
}

/// A file with the changes of two sides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FileMerge {
    /// Git merges the changes.
    Clean(Vec<u8>),
    /// The sides changed adjacent lines, which Git reports as a conflict.
    Adjacent(Vec<u8>),
    /// The sides changed the same lines; there, the file has our version.
    Partial(Vec<u8>),
    /// The file is encrypted, or missing from one of the commits.
    Conflict,
}

/// The local copy of a source's repository. No method uses the network or moves a branch.
pub trait Repository {
    /// Reads a commit.
    fn commit(&mut self, id: &CommitId) -> Result<GitCommit, RepositoryError>;

    /// Whether `later` is `earlier` or descends from it.
    fn contains(&mut self, later: &CommitId, earlier: &CommitId) -> Result<bool, RepositoryError>;

    /// The newest `limit` commits of `base..tip`, each before its parents; `None` if the repository
    /// does not have `base`.
    fn commits_between(
        &mut self,
        base: &CommitId,
        tip: &CommitId,
        limit: usize,
    ) -> Result<Option<Vec<GitCommit>>, RepositoryError>;

    /// The paths of the files that differ between two commits.
    fn changed_files(
        &mut self,
        from: &CommitId,
        to: &CommitId,
    ) -> Result<BTreeSet<String>, RepositoryError>;

    /// Merges the changes that `ours` and `theirs` made to a file of `base`.
    fn merge_file(
        &mut self,
        path: &str,
        base: &CommitId,
        ours: &CommitId,
        theirs: &CommitId,
    ) -> Result<FileMerge, RepositoryError>;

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
    /// with exactly that effect, or if the time for edits is used up.
    fn edit(
        &mut self,
        commit: &CommitId,
        key: &Key,
        edit: &Edit,
    ) -> Result<Option<FileChanges>, RepositoryError>;
}

/// A repository as one source sees it.
pub struct RepositoryView<'a> {
    /// The repository.
    pub git: &'a mut dyn Repository,
    /// The state of the cluster, which defines the custom kinds.
    pub view: &'a View,
    /// The name of the source.
    pub source: &'a str,
}

impl<'a> RepositoryView<'a> {
    /// The objects of the source in a commit, including those of custom kinds.
    pub(crate) fn objects(&mut self, commit: &CommitId) -> Result<Manifests, RepositoryError> {
        let manifests = self.git.manifests(commit)?;
        let kinds = admit::kinds(self.view, self.source, &manifests);
        Ok(manifests.with_custom(&kinds, &mut BTreeSet::new()))
    }

    /// The objects before and after a commit that is not a merge.
    pub(crate) fn objects_around(
        &mut self,
        commit: &GitCommit,
    ) -> Result<(Manifests, Manifests), RepositoryError> {
        let before = commit.parents.first().map(|parent| self.objects(parent)).transpose()?;
        Ok((before.unwrap_or_default(), self.objects(&commit.id)?))
    }

    /// The directory that the source syncs; empty for the whole repository.
    pub(crate) fn directory(&self) -> &'a str {
        self.view.get::<kinds::GitSource>("", self.source).map_or("", |source| &source.spec.path)
    }
}

/// Whether a path is in a directory of the repository; the empty directory is the root.
pub(crate) fn is_below(path: &str, directory: &str) -> bool {
    let parts = |path| str::split(path, '/').filter(|part| !matches!(*part, "" | "."));
    let mut path = parts(path);
    parts(directory).all(|part| path.next() == Some(part))
}

/// The objects that differ between two commits.
pub(crate) fn changed_objects(one: &Manifests, other: &Manifests) -> BTreeSet<Key> {
    let digest = |manifests: &Manifests, key| manifests.object(key).map(|found| found.digest);
    let added = other.keys().filter(|key| !one.contains(key));
    one.keys().filter(|key| digest(one, key) != digest(other, key)).chain(added).cloned().collect()
}
