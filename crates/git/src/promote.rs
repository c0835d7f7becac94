//! Finds the branch that mainstay may write, and merges other branches into it.

use std::time::Duration;

use model::CommitId;

use super::{
    commit::{Message, Person},
    error::{Error, Result},
    mirror::{Mirror, find_commit},
    publish::{BuildStep, Pushed},
    remote::Reference,
    status::merge,
};

impl Mirror {
    /// The name of the tracked branch; an error if a tag or a commit is tracked.
    pub fn desired_branch(&self) -> Result<String> {
        match &self.remote.reference {
            Reference::Branch(branch) => Ok(branch.clone()),
            Reference::Own => {
                let followed = self.followed().ok_or_else(|| self.missing_branch())?;
                Ok(followed.trim_start_matches("refs/heads/").to_owned())
            }
            reference => {
                let name = reference.to_string();
                let reason = "is not a branch; writing to Git requires a tracked branch".into();
                Err(Error::Reference { name, reason })
            }
        }
    }

    /// The error for a tracked branch that does not exist.
    pub(super) fn missing_branch(&self) -> Error {
        let (url, reference) = (self.remote.url.clone(), self.remote.reference.to_string());
        Error::Missing { url, reference, there: String::new() }
    }

    /// Merges a commit into the tracked branch: fast-forwards if the commit descends from the tip,
    /// otherwise pushes a merge commit. Does nothing if the branch already contains the commit.
    /// Files that both sides changed are an [`Error::Conflict`].
    pub fn promote(
        &self,
        from: &CommitId,
        message: &Message,
        author: &Person,
        committer: &Person,
        within: Duration,
    ) -> Result<Pushed> {
        let branch = self.desired_branch()?;
        let (author, committer) = (author.signature()?, committer.signature()?);
        self.publish(&format!("refs/heads/{branch}"), within, |repo, tip| {
            let theirs = find_commit(repo, from)?;
            let Some(tip) = tip else { return Ok(BuildStep::Commit(theirs.id())) };
            if tip == theirs.id() || repo.graph_descendant_of(tip, theirs.id())? {
                return Ok(BuildStep::Already(tip));
            }
            if repo.graph_descendant_of(theirs.id(), tip)? {
                return Ok(BuildStep::Commit(theirs.id()));
            }
            let ours = repo.find_commit(tip)?;
            let mut index = repo.merge_commits(&ours, &theirs, None)?;
            if index.has_conflicts() {
                let paths = conflicts(&index)?;
                return Err(Error::Conflict { commit: from.clone(), paths });
            }
            let (tree, both) = (index.write_tree_to(repo)?, [tip, theirs.id()]);
            merge(repo, &both, tree, message, &author, &committer, self.key.as_ref())
                .map(BuildStep::Commit)
        })
    }
}

/// The files with conflicting changes of the two sides.
pub(super) fn conflicts(index: &git2::Index) -> Result<Vec<String>> {
    let mut paths = Vec::new();
    for conflict in index.conflicts()? {
        let conflict = conflict?;
        let entry = conflict.our.or(conflict.their).or(conflict.ancestor);
        paths.extend(entry.map(|entry| String::from_utf8_lossy(&entry.path).into_owned()));
    }
    paths.sort();
    paths.dedup();
    Ok(paths)
}
