//! A user's local repository. Its files and commits can be sent to a cluster before they are
//! pushed.
//!
//! New objects are kept in memory: the index and the objects of the repository do not change.

use std::{collections::BTreeSet, path::Path};

use git2::{
    Commit, ErrorCode, Index, IndexAddOption, IndexEntry, Oid, Repository, RepositoryInitOptions,
    Tree,
};
use model::CommitId;
use tempfile::TempDir;

use super::{
    commit::Person,
    error::{Error, Result},
    mirror::{Reader, commit_id, find_commit},
    receive::{PUSH_BYTES_MAX, pack},
    tree::{COMMIT_BYTES_MAX, FILE_BYTES_MAX},
};

/// A higher priority than the backends of the disk (loose objects have 1, packs 2), so that nothing
/// is written to disk.
const MEMORY_PRIORITY: i32 = 1000;

/// The message of a commit that holds the working tree.
const MESSAGE: &str = "Working tree\n";

/// The files of a working tree, without those that Git ignores.
pub struct WorktreeFiles<'a> {
    /// Their paths.
    pub paths: &'a BTreeSet<String>,
    /// Whether the checked-out commit lacks a file.
    pub is_new: &'a dyn Fn(&str) -> bool,
    /// The content of a small file; nothing for any other path.
    pub read: &'a dyn Fn(&str) -> Vec<u8>,
}

/// Selects the files whose changes a draft has.
pub type Selector<'a> = dyn Fn(&WorktreeFiles<'_>) -> BTreeSet<String> + 'a;

/// A user's working tree.
pub struct Worktree {
    repo: Repository,
    /// The size above which a changed file is refused.
    file_bytes_max: u64,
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
        Ok(Self { repo, file_bytes_max: PUSH_BYTES_MAX as u64, _beside: beside })
    }

    /// Makes [`draft`](Self::draft) refuse a changed file above this size.
    #[must_use]
    pub fn with_file_limit(self, file_bytes_max: u64) -> Self {
        Self { file_bytes_max, ..self }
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

    /// Creates a commit of the working tree on top of the checked-out commit, with those
    /// changes that `git add --all` would stage and that `select` returns; other files are not
    /// read. Returns the checked-out commit if there are none.
    pub fn draft(&self, who: &Person, select: &Selector<'_>) -> Result<CommitId> {
        let head = match self.repo.head() {
            Ok(head) => Some(head.peel_to_commit()?),
            Err(cause) if cause.code() == ErrorCode::UnbornBranch => None,
            Err(cause) => return Err(cause.into()),
        };
        let tree = self.tree(head.as_ref().map(Commit::tree).transpose()?.as_ref(), select)?;
        if let Some(head) = head.as_ref().filter(|head| head.tree_id() == tree) {
            return Ok(commit_id(head.id()));
        }
        let (who, tree) = (who.signature()?, self.repo.find_tree(tree)?);
        let parents: Vec<_> = head.iter().collect();
        Ok(commit_id(self.repo.commit(None, &who, &who, MESSAGE, &tree, &parents)?))
    }

    fn tree(&self, head: Option<&Tree<'_>>, select: &Selector<'_>) -> Result<Oid> {
        let unusable = |reason: &str| Error::Argument {
            what: self.repo.path().display().to_string(),
            reason: reason.to_owned(),
        };
        let Some(top) = self.repo.workdir() else {
            return Err(unusable("it has no working tree; specify a revision"));
        };
        let mut index = self.repo.index()?;
        if index.has_conflicts() {
            return Err(unusable("its working tree has conflicts; resolve them first"));
        }
        let mut paths = BTreeSet::from_iter(
            index.iter().map(|one| String::from_utf8_lossy(&one.path).into_owned()),
        );
        let mut changed = Vec::new();
        stage(&mut index, |path| {
            changed.extend((!is_nested_clone(path)).then(|| path.to_owned()));
            false
        })?;
        paths.extend(changed.iter().cloned());
        let selected = select(&WorktreeFiles {
            paths: &paths,
            is_new: &|path| head.is_none_or(|head| head.get_path(Path::new(path)).is_err()),
            read: &|path| small_file(&top.join(path)),
        });
        // Deletions and links have no content, and rendering reports links.
        let is_wanted = |path: &str| {
            selected.contains(path)
                || !is_nested_clone(path) && file_bytes(&top.join(path)).is_none()
        };
        check_sizes(
            top,
            self.file_bytes_max,
            changed.iter().filter(|path| selected.contains(*path)),
        )?;
        stage(&mut index, is_wanted)?;
        self.unstage(&mut index, head, is_wanted)?;
        Ok(index.write_tree()?)
    }

    /// Undoes the changes that the user has staged in other files.
    fn unstage(
        &self,
        index: &mut Index,
        head: Option<&Tree<'_>>,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<()> {
        for delta in self.repo.diff_tree_to_index(head, Some(index), None)?.deltas() {
            let path = delta.new_file().path().filter(|path| !is_wanted(&path.to_string_lossy()));
            let Some((path, staged)) = path.and_then(|at| Some((at, index.get_path(at, 0)?)))
            else {
                continue;
            };
            let old = delta.old_file();
            match old.exists() {
                true => {
                    index.add(&IndexEntry { id: old.id(), mode: old.mode().into(), ..staged })?
                }
                false => index.remove(path, 0)?,
            }
        }
        Ok(())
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
        pack(&self.repo, old, new).map_err(|error| match error {
            Error::Oversized { bytes_max, .. } => Error::Argument {
                what: "changes".to_owned(),
                reason: format!(
                    "they exceed {bytes_max} compressed bytes; push the commits first, or list the large files \
                     that `git status` shows in .gitignore"
                ),
            },
            other => other,
        })
    }
}

/// Stages the changed files that `is_wanted` accepts.
fn stage(index: &mut Index, mut is_wanted: impl FnMut(&str) -> bool) -> Result<()> {
    let mut skips = |path: &Path, _: &[u8]| i32::from(!is_wanted(&path.to_string_lossy()));
    Ok(index.add_all(["*"], IndexAddOption::DEFAULT, Some(&mut skips))?)
}

/// Whether a changed path is another repository, which libgit2 lists as a directory.
fn is_nested_clone(path: &str) -> bool {
    path.ends_with('/')
}

/// The size of a regular file.
fn file_bytes(path: &Path) -> Option<u64> {
    path.symlink_metadata().ok().filter(|found| found.is_file()).map(|found| found.len())
}

fn small_file(path: &Path) -> Vec<u8> {
    let is_small = file_bytes(path).is_some_and(|bytes| bytes <= FILE_BYTES_MAX);
    is_small.then(|| std::fs::read(path).ok()).flatten().unwrap_or_default()
}

/// Refuses files that no cluster would accept, before they are read into memory.
fn check_sizes<'a>(
    top: &Path,
    file_bytes_max: u64,
    paths: impl Iterator<Item = &'a String>,
) -> Result<()> {
    let sizes = Vec::from_iter(paths.filter_map(|path| Some((file_bytes(&top.join(path))?, path))));
    let total: u64 = sizes.iter().map(|(bytes, _)| bytes).sum();
    let Some((bytes, path)) = sizes.into_iter().max() else { return Ok(()) };
    let limits = [(bytes, file_bytes_max), (total, COMMIT_BYTES_MAX)];
    match limits.into_iter().find(|(size, limit)| size > limit) {
        Some((_, bytes_max)) => Err(Error::LargeFile { path: path.clone(), bytes, bytes_max }),
        None => Ok(()),
    }
}
