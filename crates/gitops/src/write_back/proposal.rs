//! Pushes a commit to a branch of its own when the synced branch is protected, so that someone can
//! merge it.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use apiserver::CommitFailure;
use delivery::unpushed::PendingPush;
use model::CommitId;
use report::git_host::WebAddress;
use tokio::task::spawn_blocking;

use crate::{error::Error, source::SourceSync};

/// The prefix of the branches with writes that were not applied.
pub(crate) const WRITE_BRANCHES: &str = "mainstay/write/";

/// Timeout for one push.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Maximum number of new branches for the writes to one source within [`BRANCH_WINDOW`], so that a
/// script cannot fill the repository with them.
const BRANCHES_MAX: usize = 60;
const BRANCH_WINDOW: Duration = Duration::from_secs(3600);

/// The time for which a source counts as read-only after its repository rejected every push.
const READ_ONLY_FOR: Duration = Duration::from_secs(60);

/// What this server knows about the recent pushes of a source or unit.
#[derive(Default)]
pub(crate) struct PushHistory(Mutex<Pushes>);

#[derive(Default)]
struct Pushes {
    succeeded_at: Option<Instant>,
    denied_at: Option<Instant>,
    /// The recent branches of writes.
    branches: BTreeMap<String, Instant>,
}

impl PushHistory {
    fn lock(&self) -> MutexGuard<'_, Pushes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that applied commits have reached the synced branch.
    pub(crate) fn succeeded(&self) {
        self.lock().succeeded_at = Some(Instant::now());
    }

    /// Whether a fetch that began at this time may lack commits that are applied and pushed.
    pub(crate) fn has_succeeded_since(&self, time: Instant) -> bool {
        self.lock().succeeded_at >= Some(time)
    }

    /// Whether the repository has just accepted a write on no branch.
    pub(crate) fn is_read_only(&self) -> bool {
        self.lock().denied_at.is_some_and(|at| at.elapsed() < READ_ONLY_FOR)
    }

    /// Whether the limit allows this branch.
    fn may_create(&self, branch: &str) -> bool {
        let branches = &mut self.lock().branches;
        branches.retain(|_, at| at.elapsed() < BRANCH_WINDOW);
        let is_allowed = branches.len() < BRANCHES_MAX || branches.contains_key(branch);
        branches.extend(is_allowed.then(|| (branch.to_owned(), Instant::now())));
        is_allowed
    }
}

impl SourceSync {
    /// Pushes a write that the synced branch has rejected to a branch of its own. Returns the
    /// failure for the writer: the cluster has not changed.
    pub(crate) async fn propose_write(
        &self,
        commit: &CommitId,
        rejection: &git::Error,
    ) -> CommitFailure {
        CommitFailure::Forbidden(self.propose(commit, rejection).await)
    }

    /// As [`propose_write`](Self::propose_write), but returns only the message.
    pub(crate) async fn propose(&self, commit: &CommitId, rejection: &git::Error) -> String {
        if !matches!(rejection, git::Error::Rejected { .. }) {
            self.pushes.lock().denied_at = Some(Instant::now());
            return rejection.to_string();
        }
        let more = match self.push_write_branch(commit).await {
            Ok(Some(branch)) => {
                format!("; the change is not applied: {}", self.how_to_merge(&branch))
            }
            Ok(None) => {
                format!("; {BRANCHES_MAX} writes got a branch in the last hour, which is the limit")
            }
            Err(Error::Git(error)) if error.is_rejection() => {
                self.pushes.lock().denied_at = Some(Instant::now());
                String::new()
            }
            Err(error) => format!("; cannot push the change to another branch: {error}"),
        };
        format!("{rejection}{more}")
    }

    /// The branch is named after the files, so a repeated write finds its branch again.
    async fn push_write_branch(&self, commit: &CommitId) -> Result<Option<String>, Error> {
        let (mirror, id) = (self.mirror.clone(), commit.clone());
        let files = spawn_blocking(move || mirror.reader()?.folder(&id, "")).await??;
        let branch = format!(
            "{WRITE_BRANCHES}{:.12}",
            files.map_or(commit.to_string(), |id| id.to_string())
        );
        if !self.pushes.may_create(&branch) {
            return Ok(None);
        }
        let (mirror, id) = (self.mirror.clone(), commit.clone());
        Ok(Some(
            spawn_blocking(move || mirror.propose(&branch, &id, TIMEOUT).map(|()| branch))
                .await??,
        ))
    }

    /// Pushes applied commits that the synced branch has rejected, and returns their branch; `None`
    /// if the repository rejects that too.
    pub(crate) async fn propose_unpushed(
        &self,
        push: &PendingPush,
    ) -> Result<Option<String>, Error> {
        let (mirror, PendingPush { commit, mut proposal, has_revert, .. }) =
            (self.mirror.clone(), push.clone());
        let propose = move || {
            if !has_revert {
                // Each rebase replaces the commits, and the pull request follows.
                match mirror.reset_branch(&proposal, &commit, TIMEOUT) {
                    Ok(true) => return Ok(proposal),
                    Ok(false) | Err(git::Error::Rejected { .. }) => {
                        proposal += &format!("-{}", commit.short())
                    }
                    Err(error) => return Err(error),
                }
            }
            mirror.propose(&proposal, &commit, TIMEOUT).map(|()| proposal)
        };
        match spawn_blocking(propose).await? {
            Err(error) if error.is_rejection() => Ok(None),
            result => Ok(Some(result?)),
        }
    }

    /// What a user has to do with a proposed branch.
    pub(crate) fn how_to_merge(&self, branch: &str) -> String {
        let page = WebAddress::of(&self.mirror.remote().url).zip(self.mirror.desired_branch().ok());
        match page {
            Some((page, base)) => {
                format!(
                    "merge the branch {branch} with a pull request: {}",
                    page.pull_request(&base, branch)
                )
            }
            None => format!("merge the branch {branch}"),
        }
    }
}
