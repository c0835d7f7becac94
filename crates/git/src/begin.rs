//! The first commit of a branch that does not exist yet.

use std::{collections::BTreeMap, time::Duration};

use model::CommitId;

use super::{
    commit::{Message, Person},
    error::{Error, Result},
    mirror::Mirror,
    publish::BuildStep,
    remote::without_password,
    status::{changed, check_path, commit},
};

impl Mirror {
    /// Whether the remote has no branches at all. If so, the tracked branch can be created without
    /// confirmation; if other branches exist, the missing branch may be a typo.
    pub fn is_unborn(&self, within: Duration) -> Result<bool> {
        Ok(self.heads(within)?.is_empty())
    }

    /// Creates the tracked branch with these files in a repository without branches. Returns the
    /// tip and whether it is new. If the repository already has other branches, nothing is written,
    /// and a missing tracked branch is [`Error::Missing`].
    pub fn begin(
        &self,
        files: &BTreeMap<String, Option<Vec<u8>>>,
        message: &Message,
        author: &Person,
        committer: &Person,
        within: Duration,
    ) -> Result<(CommitId, bool)> {
        files.keys().try_for_each(|path| check_path(path))?;
        let (author, committer) = (author.signature()?, committer.signature()?);
        let (branch, heads) = (self.desired_branch()?, self.heads(within)?);
        let pushed = self.publish(&format!("refs/heads/{branch}"), within, |repo, tip| {
            if let Some(tip) = tip {
                return Ok(BuildStep::Already(tip));
            }
            if !heads.is_empty() {
                let (url, there) = (without_password(&self.remote.url), heads.to_string());
                let reference = self.remote.reference.to_string();
                return Err(Error::Missing { url, reference, there });
            }
            let tree = changed(repo, None, files)?;
            commit(repo, None, tree, message, &author, &committer, self.key.as_ref())
                .map(BuildStep::Commit)
        })?;
        Ok((pushed.commit, pushed.attempts > 0))
    }
}
