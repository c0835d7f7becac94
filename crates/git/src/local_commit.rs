//! Commits that are created in the mirror first and pushed later, so that the cluster can validate
//! them, and apply them while the remote is down.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::PoisonError,
    time::{Duration, Instant},
};

use git2::{ErrorCode, Index, IndexEntry, IndexTime, MergeFileInput, Oid, Repository};
use model::{CommitId, FileChanges, FileSource, Timestamp};

use super::{
    commit::{Message, Person},
    error::{Error, Result},
    mirror::{Mirror, Reader, commit_id, find_commit},
    publish::{BuildStep, holds},
    receive::pack,
    status::{changed, check_path, commit},
};

/// The outcome of [`Mirror::deliver`].
#[derive(Debug)]
pub enum Delivery {
    /// The branch contains the commit.
    Done,
    /// The branch has other new commits; nothing was pushed.
    Moved,
    /// The push was sent, and the connection failed before the remote confirmed it.
    Unconfirmed(Error),
}

impl Mirror {
    /// Stores the files of `parent` with these changes, as an unsigned commit that only identifies
    /// them. No ref points to it.
    pub fn scratch(&self, parent: &CommitId, changes: &FileChanges) -> Result<CommitId> {
        if changes.is_empty() {
            return Ok(parent.clone());
        }
        let _shared = self.swap.read().unwrap_or_else(PoisonError::into_inner);
        let repo = self.repository()?;
        let parent = find_commit(&repo, parent)?.id();
        let tree = tree_with(&repo, parent, changes)?;
        let nobody = Person { name: "scratch".into(), email: "scratch".into(), at: Timestamp(0) };
        let nobody = nobody.signature()?;
        let message = Message { subject: "Scratch".into(), ..Message::default() };
        commit(&repo, Some(parent), tree, &message, &nobody, &nobody, None).map(commit_id)
    }

    /// Stores a commit on `parent` with the files of the commit `files`, signed if the mirror has a
    /// key. No ref points to it.
    pub fn commit(
        &self,
        parent: &CommitId,
        files: &CommitId,
        message: &Message,
        author: &Person,
        committer: &Person,
    ) -> Result<CommitId> {
        let _shared = self.swap.read().unwrap_or_else(PoisonError::into_inner);
        let repo = self.repository()?;
        let (parent, tree) =
            (find_commit(&repo, parent)?.id(), find_commit(&repo, files)?.tree_id());
        let (author, committer) = (author.signature()?, committer.signature()?);
        commit(&repo, Some(parent), tree, message, &author, &committer, self.key.as_ref())
            .map(commit_id)
    }

    /// Packs the commits from `base` to `newest`, for [`take_pack`](Self::take_pack) of a mirror
    /// that has `base`.
    pub fn pack_since(&self, base: &CommitId, newest: &CommitId) -> Result<Vec<u8>> {
        let _shared = self.swap.read().unwrap_or_else(PoisonError::into_inner);
        pack(&self.repository()?, Some(base), newest)
    }

    /// Fast-forwards the tracked branch to `newest`, provided that it is at `base` or between the
    /// two. On error, nothing was pushed.
    pub fn deliver(
        &self,
        base: &CommitId,
        newest: &CommitId,
        within: Duration,
    ) -> Result<Delivery> {
        let reference = format!("refs/heads/{}", self.desired_branch()?);
        let (mut is_sent, mut has_moved) = (false, false);
        let start = Instant::now();
        match self.push_forward(&reference, base, newest, within, &mut is_sent) {
            Ok(true) => return Ok(Delivery::Done),
            Ok(false) => {}
            Err(error) if is_sent && !error.is_rejection() => {
                return Ok(Delivery::Unconfirmed(error));
            }
            Err(error) => return Err(error),
        }
        let within = within.saturating_sub(start.elapsed());
        let pushed = self.publish(&reference, within, |repo, tip| {
            let tip = tip.ok_or_else(|| self.missing_branch())?;
            let (base, newest) = (find_commit(repo, base)?.id(), find_commit(repo, newest)?.id());
            let is_there = holds(repo, tip, newest);
            is_sent = !is_there && holds(repo, newest, tip) && holds(repo, tip, base);
            has_moved = !is_there && !is_sent;
            Ok(if is_sent { BuildStep::Commit(newest) } else { BuildStep::Already(tip) })
        });
        match pushed {
            Ok(_) if has_moved => Ok(Delivery::Moved),
            Ok(_) => Ok(Delivery::Done),
            Err(Error::Moved { .. }) => Ok(Delivery::Moved),
            Err(error) if is_sent && !error.is_rejection() => Ok(Delivery::Unconfirmed(error)),
            Err(error) => Err(error),
        }
    }

    /// Creates a branch at a commit for users to review and merge. An existing branch is left
    /// unchanged.
    pub fn propose(&self, branch: &str, id: &CommitId, within: Duration) -> Result<()> {
        let step = |repo: &Repository, tip: Option<Oid>| match tip {
            Some(there) => Ok(BuildStep::Already(there)),
            None => Ok(BuildStep::Commit(find_commit(repo, id)?.id())),
        };
        self.publish(&format!("refs/heads/{branch}"), within, step).map(drop)
    }
}

impl Reader {
    /// The paths of all files, links and submodules that differ between two commits.
    pub fn changed_paths(&self, from: &CommitId, to: &CommitId) -> Result<BTreeSet<String>> {
        let (from, to) = (self.find(from)?.tree()?, self.find(to)?.tree()?);
        let diff = self.repo.diff_tree_to_tree(Some(&from), Some(&to), None)?;
        let paths =
            diff.deltas().filter_map(|delta| Some(delta.new_file().path()?.to_str()?.to_owned()));
        Ok(paths.collect())
    }

    /// Merges the changes that `ours` and `theirs` made to a file of `base`, line by line; `None`
    /// on a conflict, or if the file is missing from any of the three.
    pub fn merge_file(
        &self,
        path: &str,
        base: &CommitId,
        ours: &CommitId,
        theirs: &CommitId,
    ) -> Result<Option<Vec<u8>>> {
        let read = |commit| self.read_path(commit, path);
        let (Some(base), Some(ours), Some(theirs)) = (read(base)?, read(ours)?, read(theirs)?)
        else {
            return Ok(None);
        };
        let [base, ours, theirs] = [&base, &ours, &theirs].map(|bytes| {
            let mut input = MergeFileInput::new();
            input.content(bytes);
            input
        });
        let merged = git2::merge_file(&base, &ours, &theirs, None)?;
        Ok(merged.is_automergeable().then(|| merged.content().to_vec()))
    }
}

/// The tree of `parent` with these changes.
fn tree_with(repo: &Repository, parent: Oid, changes: &FileChanges) -> Result<Oid> {
    let (mut contents, mut copies) = (BTreeMap::new(), Vec::new());
    for (path, source) in changes {
        check_path(path)?;
        match source {
            FileSource::Content(bytes) => drop(contents.insert(path.clone(), Some(bytes.clone()))),
            FileSource::Absent => drop(contents.insert(path.clone(), None)),
            FileSource::Commit(id) => copies.push((path, entry(repo, id, path)?)),
        }
    }
    let tree = changed(repo, Some(parent), &contents)?;
    if copies.is_empty() {
        return Ok(tree);
    }
    let mut index = Index::new()?;
    index.read_tree(&repo.find_tree(tree)?)?;
    // A file may take the place of a directory whose files are removed.
    copies.sort_by_key(|(_, entry)| entry.is_some());
    for (path, entry) in copies {
        match entry {
            Some(entry) => index.add(&entry)?,
            None => index.remove_path(Path::new(path))?,
        }
    }
    Ok(index.write_tree_to(repo)?)
}

/// The file at a path in a commit, with its mode; `None` for a directory or a missing path.
fn entry(repo: &Repository, commit: &CommitId, path: &str) -> Result<Option<IndexEntry>> {
    let found = match find_commit(repo, commit)?.tree()?.get_path(Path::new(path)) {
        Ok(found) if found.kind() != Some(git2::ObjectType::Tree) => found,
        Err(cause) if cause.code() != ErrorCode::NotFound => return Err(cause.into()),
        _ => return Ok(None),
    };
    let never = IndexTime::new(0, 0);
    Ok(Some(IndexEntry {
        ctime: never,
        mtime: never,
        dev: 0,
        ino: 0,
        mode: found.filemode().unsigned_abs(),
        uid: 0,
        gid: 0,
        file_size: 0,
        id: found.id(),
        flags: 0,
        flags_extended: 0,
        path: path.as_bytes().to_vec(),
    }))
}
