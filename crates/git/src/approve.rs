//! Approves the latest commit of the tracked branch.

use std::time::Duration;

use model::CommitId;

use super::{
    commit::{Message, Person},
    error::{Error, Result},
    mirror::find_commit,
    mirror::{Mirror, commit_id},
    publish::{BuildStep, Pushed},
    status::commit,
};

impl Mirror {
    /// Pushes an empty commit on top of `newest` whose trailers approve it. If the branch is at a
    /// different commit, nothing is pushed, because the user approved only this one.
    pub fn approve(
        &self,
        newest: &CommitId,
        message: &Message,
        author: &Person,
        committer: &Person,
        within: Duration,
    ) -> Result<Pushed> {
        let branch = self.desired_branch()?;
        let (author, committer) = (author.signature()?, committer.signature()?);
        self.publish(&format!("refs/heads/{branch}"), within, |repo, tip| {
            let Some(tip) = tip.filter(|tip| commit_id(*tip) == *newest) else {
                let reason = format!("is not the latest commit of {}", self.remote.reference);
                return Err(Error::Argument { what: format!("commit {newest}"), reason });
            };
            let tree = repo.find_commit(tip)?.tree_id();
            commit(repo, Some(tip), tree, message, &author, &committer, self.key.as_ref())
                .map(BuildStep::Commit)
        })
    }

    /// Pushes the same commit to a new branch, from which someone can merge it. An existing branch
    /// is left unchanged.
    pub fn propose_approval(
        &self,
        branch: &str,
        newest: &CommitId,
        message: &Message,
        people: [&Person; 2],
        within: Duration,
    ) -> Result<()> {
        let (author, committer) = (people[0].signature()?, people[1].signature()?);
        let pushed = self.publish(&format!("refs/heads/{branch}"), within, |repo, tip| {
            if let Some(there) = tip {
                return Ok(BuildStep::Already(there));
            }
            let parent = find_commit(repo, newest)?;
            commit(
                repo,
                Some(parent.id()),
                parent.tree_id(),
                message,
                &author,
                &committer,
                self.key.as_ref(),
            )
            .map(BuildStep::Commit)
        });
        pushed.map(drop)
    }
}
