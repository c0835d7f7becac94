//! Limits the history of the status branch: the branch restarts from its current files, and its
//! commits are kept on a second branch until the next truncation. Other branches keep no history.

use std::{sync::PoisonError, time::Duration};

use git2::{Oid, Repository};
use model::CommitId;

use super::{
    commit::{Message, Person},
    error::Result,
    exchange::Deadline,
    mirror::{Mirror, target, tracking},
    status::{changed, commit},
};

impl Mirror {
    /// Replaces a branch that is at `tip` by one commit with one file. Returns whether it was
    /// there.
    pub fn overwrite(
        &self,
        branch: &str,
        tip: Option<&CommitId>,
        file: (&str, Vec<u8>),
        message: &Message,
        by: &Person,
        within: Duration,
    ) -> Result<bool> {
        let branch = self.own_branch(branch)?;
        let _shared = self.swap.read().unwrap_or_else(PoisonError::into_inner);
        let (repo, signature) = (self.repository()?, by.signature()?);
        let tree = changed(&repo, None, &[(file.0.to_owned(), Some(file.1))].into())?;
        let root = commit(&repo, None, tree, message, &signature, &signature, self.key.as_ref())?;
        let tip = tip.map(|tip| Oid::from_str(tip.as_str())).transpose()?;
        self.replace(&repo, &branch, tip, root, Deadline::after(within))
    }

    /// Moves one of mainstay's own branches to a commit, by force. Returns whether the remote let
    /// it.
    pub fn reset_branch(&self, branch: &str, id: &CommitId, within: Duration) -> Result<bool> {
        let tip = self.branch(branch, within)?;
        let branch = self.own_branch(branch)?;
        let _shared = self.swap.read().unwrap_or_else(PoisonError::into_inner);
        let tip = tip.map(|tip| Oid::from_str(tip.as_str())).transpose()?;
        let new = Oid::from_str(id.as_str())?;
        Ok(tip == Some(new)
            || self.replace(&self.repository()?, &branch, tip, new, Deadline::after(within))?)
    }

    /// If `branch` has more than `commits_max` commits, moves them to the branch `earlier`, and
    /// leaves one commit with the same files and trailers. Returns whether it did.
    ///
    /// Each push replaces only the tip that was seen, so no other writer's commit is lost. A remote
    /// that rejects force pushes keeps the whole history.
    pub fn shorten(
        &self,
        branch: &str,
        earlier: &str,
        commits_max: usize,
        by: &Person,
        within: Duration,
    ) -> Result<bool> {
        let (branch, earlier) = (self.own_branch(branch)?, self.own_branch(earlier)?);
        let _shared = self.swap.read().unwrap_or_else(PoisonError::into_inner);
        let (repo, deadline) = (self.repository()?, Deadline::after(within));
        let Some(tip) = target(&repo, &tracking(&branch))? else { return Ok(false) };
        if !is_longer(&repo, tip, commits_max)?
            || self.fetch_reference(&repo, &branch, deadline)? != Some(tip)
        {
            return Ok(false);
        }
        let last = repo.find_commit(tip)?;
        let message = Message::from_text(&String::from_utf8_lossy(last.message_bytes()))?;
        let message = Message {
            subject: "Truncate history".into(),
            body: format!("Commits up to {tip} were moved to {earlier}."),
            ..message
        }
        .skipping_ci();
        let (signature, key) = (by.signature()?, self.key.as_ref());
        let root = commit(&repo, None, last.tree_id(), &message, &signature, &signature, key)?;
        let before = self.fetch_reference(&repo, &earlier, deadline)?;
        Ok(self.replace(&repo, &earlier, before, tip, deadline)?
            && self.replace(&repo, &branch, Some(tip), root, deadline)?)
    }
}

/// Whether the first-parent history has more than `commits_max` commits.
fn is_longer(repo: &Repository, tip: Oid, commits_max: usize) -> Result<bool> {
    let mut next = tip;
    for _ in 0..commits_max {
        match repo.find_commit(next)?.parent_ids().next() {
            Some(parent) => next = parent,
            None => return Ok(false),
        }
    }
    Ok(true)
}
