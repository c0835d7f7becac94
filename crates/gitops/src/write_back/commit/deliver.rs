//! Pushes a commit created by the leader to the branch and applies it to State, as [`Writer`]
//! decides.

use std::time::Duration;

use apiserver::CommitFailure;
use delivery::{freeze, unpushed};
use git::Delivery;
use kinds::UnpushedCommit;
use leader::{PushEnd, Verdict, WriteKind, WriteWork, Writer};
use model::CommitId;
use state::View;
use tokio::time::{Instant, timeout_at};

use super::{of_git, unavailable};
use crate::{
    apply::Webhooks,
    clock,
    error::{Error, retry_if_head_moved},
    source::SourceSync,
    validate::candidate::ReadPurpose,
};

/// Timeout in seconds for a push, from connecting to the last byte.
const PUSH_SECONDS_MAX: u64 = 30;

/// The same for an operational write, which is then applied without the remote.
const OPERATION_SECONDS_MAX: u64 = 10;

/// Seconds that this server's View may take to show an entry that its own log has applied.
const SHOWN_SECONDS_MAX: u64 = 10;

/// A commit in the mirror.
#[derive(Clone, Debug)]
pub(crate) struct LocalCommit {
    pub(crate) id: CommitId,
    /// Its record while it is unpushed.
    pub(crate) entry: UnpushedCommit,
}

/// The timeout for one remote operation of a write.
pub(super) fn remote_timeout(kind: WriteKind) -> Duration {
    Duration::from_secs(if kind.is_urgent() { OPERATION_SECONDS_MAX } else { PUSH_SECONDS_MAX })
}

impl SourceSync {
    /// Calls `make` to store a commit on a parent, and makes it the head. `make` returns `None` if
    /// the files need no change; without a parent, it creates the branch itself, or fails with
    /// [`CommitFailure::Exists`]. The caller holds the commit lock.
    pub(crate) async fn deliver<F>(
        &self,
        kind: WriteKind,
        mut make: impl FnMut(View, Option<CommitId>) -> F,
    ) -> Result<CommitId, CommitFailure>
    where
        F: Future<Output = Result<Option<LocalCommit>, CommitFailure>>,
    {
        let mut writer = Writer::new(&self.name, self.tip().await?, kind);
        let (mut views, mut shown_by) = (self.store.views(), Instant::now());
        loop {
            let view = views.borrow_and_update().clone();
            match writer.next(&view)? {
                WriteWork::Fetch => match self.sync_if_exists(remote_timeout(kind)).await {
                    Ok(tip) => writer.fetched(tip),
                    Err(failure) => writer.failed(failure)?,
                },
                WriteWork::Push(parent) => {
                    let end = match (make(view.clone(), parent.clone()).await, parent) {
                        (Err(CommitFailure::Exists), None) => Ok(PushEnd::Moved),
                        (Err(failure), _) => return Err(failure),
                        (Ok(None), _) => Ok(PushEnd::Nothing),
                        (Ok(Some(first)), None) => Ok(PushEnd::Done(first.id)),
                        (Ok(Some(commit)), Some(parent)) => {
                            self.push(&view, &parent, commit, kind).await
                        }
                    };
                    match end {
                        Ok(end) => writer.pushed(end),
                        Err(failure) => writer.failed(failure)?,
                    }
                }
                WriteWork::Apply(parent) => match make(view.clone(), Some(parent.clone())).await? {
                    Some(commit) => writer.pushed(self.apply(&parent, commit).await?),
                    None => writer.pushed(PushEnd::Nothing),
                },
                WriteWork::Admit(commit) => {
                    retry_if_head_moved(|| self.apply_commit(&commit))
                        .await
                        .map_err(unavailable)?;
                    shown_by = Instant::now() + Duration::from_secs(SHOWN_SECONDS_MAX);
                }
                WriteWork::Wait(late) => {
                    let changed = timeout_at(shown_by, views.changed()).await;
                    changed.ok().and_then(Result::ok).ok_or(late)?;
                }
                WriteWork::Answer(commit) => return Ok(commit),
            }
        }
    }

    /// Pushes a commit, together with the unpushed commits below it.
    async fn push(
        &self,
        view: &View,
        parent: &CommitId,
        commit: LocalCommit,
        kind: WriteKind,
    ) -> Result<PushEnd, CommitFailure> {
        if self.spec.verify.is_some() {
            let read =
                self.build_candidate(&commit.id, view, clock::now(), ReadPurpose::Plan).await;
            let problems = read.map_err(unavailable)?.problems;
            if !problems.is_empty() {
                return Err(CommitFailure::Refused(problems));
            }
        }
        let is_on_head = view.head_of(&self.name).is_some_and(|head| head.commit == *parent);
        let base = unpushed::base(view, &self.name).filter(|_| is_on_head);
        let (base, id) = (base.unwrap_or_else(|| parent.clone()), commit.id.clone());
        let delivery =
            self.in_repository(view, move |r| r.mirror.deliver(&base, &id, remote_timeout(kind)));
        let delivery = match delivery.await.map_err(unavailable)? {
            Err(error) if error.is_rejection() && !kind.is_urgent() => {
                return Err(self.propose_write(&commit.id, &error).await);
            }
            result => result.map_err(|error| of_git(&error))?,
        };
        match delivery {
            Delivery::Done => Ok(PushEnd::Done(commit.id)),
            Delivery::Moved => Ok(PushEnd::Moved),
            // An error would imply that nothing happened, but the push may have succeeded.
            Delivery::Unconfirmed(_) if is_on_head => self.apply(parent, commit).await,
            Delivery::Unconfirmed(error) => Err(of_git(&error)),
        }
    }

    /// Makes a commit the head before it is pushed.
    pub(crate) async fn apply(
        &self,
        parent: &CommitId,
        commit: LocalCommit,
    ) -> Result<PushEnd, CommitFailure> {
        self.mirror.desired_branch().map_err(|error| of_git(&error))?;
        let view = self.store.view();
        let commits = unpushed::extended(&view, &self.name, parent, commit.entry);
        let commits = commits.ok_or_else(|| CommitFailure::not_now(unpushed::too_many()))?;
        let read =
            self.build_candidate(&commit.id, &view, clock::now(), ReadPurpose::Changed).await;
        let candidate = read.map_err(unavailable)?;
        if !candidate.problems.is_empty() {
            return Err(CommitFailure::Refused(candidate.problems));
        }
        if let Some(hold) = &candidate.held {
            return Err(CommitFailure::Forbidden(freeze::hold_message(hold)));
        }
        let verdict = self.admit_unpushed(&view, candidate, commits, Webhooks::Required);
        if verdict.await.map_err(unavailable)? == Verdict::Admitted {
            return Ok(PushEnd::Applied(commit.id));
        }
        let record = self.store.view().commit_of(&self.name, &commit.id).cloned();
        Err(CommitFailure::Refused(record.map(|r| r.status.problems).unwrap_or_default()))
    }

    /// Applies the new commits of the branch, if the remote responds quickly. The caller holds the
    /// commit lock.
    pub(crate) async fn catch_up(&self) {
        if !leader::is_unreachable(&self.store.view())
            && let Err(error) = self.sync_locked(remote_timeout(WriteKind::Operation)).await
        {
            tracing::warn!(
                event = "look failed", source = self.name, %error,
                "cannot sync the Git source before a write; using the last known commit"
            );
        }
    }

    /// Fetches from the remote, and returns the tip. `None` when the branch does not exist yet: no
    /// commit of it ever ran, and the repository has no branches.
    async fn sync_if_exists(&self, within: Duration) -> Result<Option<CommitId>, CommitFailure> {
        match self.sync_locked(within).await {
            Ok(_) => self.tip().await,
            Err(Error::Git(missing @ git::Error::Missing { .. }))
                if self.store.view().head().is_none() && self.is_main() =>
            {
                let mirror = self.mirror.clone();
                let unborn = tokio::task::spawn_blocking(move || mirror.is_unborn(within)).await;
                match unborn.map_err(CommitFailure::not_now)? {
                    Ok(true) => Ok(None),
                    Ok(false) => Err(of_git(&missing)),
                    Err(error) => Err(of_git(&error)),
                }
            }
            Err(error) => Err(unavailable(error)),
        }
    }

    pub(super) async fn tip(&self) -> Result<Option<CommitId>, CommitFailure> {
        let mirror = self.mirror.clone();
        let tip = tokio::task::spawn_blocking(move || mirror.tip()).await;
        tip.map_err(CommitFailure::not_now)?.map_err(|e| of_git(&e))
    }
}
