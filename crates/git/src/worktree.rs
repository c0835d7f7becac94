//! A user's local repository. Its files and commits can be sent to a cluster before they are
//! pushed.
//!
//! New objects are kept in memory: the index and the objects of the repository do not change.

use std::path::Path;

use git2::{ErrorCode, IndexAddOption, Oid, Repository, RepositoryInitOptions};
use model::CommitId;
use tempfile::TempDir;

use super::{
    commit::Person,
    error::{Error, Result},
    mirror::{Reader, commit_id, find_commit},
    receive::pack,
};

/// A higher priority than the backends of the disk (loose objects have 1, packs 2), so that nothing
/// is written to disk.
const MEMORY_PRIORITY: i32 = 1000;

/// The message of a commit that holds the working tree.
const MESSAGE: &str = "Working tree\n";

/// A user's working tree.
pub struct Worktree {
    repo: Repository,
    /// Contains Git's files for a directory that is not in a repository.
    _beside: Option<TempDir>,
}

impl Worktree {
    /// Finds the repository that contains a directory; `None` if there is none.
    pub fn discover(dir: &Path) -> Result<Option<Self>> {
        match Repository::discover(dir) {
            Ok(repo) => Self::of(repo, None).map(Some),
            Err(cause) if cause.code() == ErrorCode::NotFound => Ok(None),
            Err(cause) => Err(cause.into()),
        }
    }

    /// Opens a directory that is not in a repository, as the working tree of a repository without
    /// commits.
    pub fn without_repository(dir: &Path) -> Result<Self> {
        let beside = tempfile::tempdir().map_err(|cause| Error::disk(dir, &cause))?;
        let mut options = RepositoryInitOptions::new();
        options.bare(true).external_template(false);
        let repo = Repository::init_opts(beside.path(), &options)?;
        let full = dir.canonicalize().map_err(|cause| Error::disk(dir, &cause))?;
        repo.set_workdir(&full, false)?;
        Self::of(repo, Some(beside))
    }

    fn of(repo: Repository, beside: Option<TempDir>) -> Result<Self> {
        repo.odb()?.add_new_mempack_backend(MEMORY_PRIORITY)?;
        Ok(Self { repo, _beside: beside })
    }

    /// The directory of the working tree; `None` for a bare repository.
    pub fn files(&self) -> Option<&Path> {
        self.repo.workdir()
    }

    /// Whether the repository has a commit.
    pub fn has(&self, commit: &CommitId) -> bool {
        find_commit(&self.repo, commit).is_ok()
    }

    /// Finds a commit by a user-supplied ID, branch, tag or other revision.
    pub fn revision(&self, text: &str) -> Option<CommitId> {
        let object = self.repo.revparse_single(text).ok()?;
        Some(commit_id(object.peel_to_commit().ok()?.id()))
    }

    /// Creates a commit of the working tree on top of the checked-out commit, with all files that
    /// `git add --all` would stage. Returns the checked-out commit if no file differs.
    pub fn draft(&self, who: &Person) -> Result<CommitId> {
        let tree = self.tree()?;
        let head = match self.repo.head() {
            Ok(head) => Some(head.peel_to_commit()?),
            Err(cause) if cause.code() == ErrorCode::UnbornBranch => None,
            Err(cause) => return Err(cause.into()),
        };
        if let Some(head) = head.as_ref().filter(|head| head.tree_id() == tree) {
            return Ok(commit_id(head.id()));
        }
        let (who, tree) = (who.signature()?, self.repo.find_tree(tree)?);
        let parents: Vec<_> = head.iter().collect();
        Ok(commit_id(self.repo.commit(None, &who, &who, MESSAGE, &tree, &parents)?))
    }

    fn tree(&self) -> Result<Oid> {
        let unusable = |reason: &str| Error::Argument {
            what: self.repo.path().display().to_string(),
            reason: reason.to_owned(),
        };
        if self.repo.is_bare() {
            return Err(unusable("it has no working tree; specify a revision"));
        }
        let mut index = self.repo.index()?;
        if index.has_conflicts() {
            return Err(unusable("its working tree has conflicts; resolve them first"));
        }
        index.add_all(["*"], IndexAddOption::DEFAULT, None)?;
        Ok(index.write_tree()?)
    }

    /// Reads the commits of the repository, including those of [`draft`](Self::draft).
    pub fn reader(&self) -> Result<Reader> {
        Ok(Reader::over(Repository::from_odb(self.repo.odb()?)?, self.repo.path()))
    }

    /// Whether Git ignores a directory of the working tree.
    pub fn ignores(&self, path: &str) -> bool {
        !path.is_empty() && self.repo.is_path_ignored(path).unwrap_or(false)
    }

    /// Packs all objects reachable from `new` but not from `old`.
    pub fn pack(&self, old: Option<&CommitId>, new: &CommitId) -> Result<Vec<u8>> {
        pack(&self.repo, old, new)
    }
}
