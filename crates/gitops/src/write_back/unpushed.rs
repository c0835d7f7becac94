//! Applies commits before they are on the branch, pushes them, and rebases them when the branch
//! moves (docs/adr/0075-unpushed-commits.md). [`delivery::unpushed`] decides; leader only.

use std::time::Duration;

use delivery::{admit::Candidate, unpushed, unpushed::PendingPush};
use git::Delivery;
use kinds::{DroppedCommit, UnpushedCommits};
use leader::Verdict;
use model::CommitId;
use state::View;

use crate::{
    apply::Webhooks, clock, error::Error, source::SourceSync, validate::candidate::ReadPurpose,
};

/// Timeout in seconds for one push.
const PUSH_SECONDS_MAX: u64 = 60;

/// What remains to do after an attempt to push.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AfterPush {
    /// Nothing.
    Rest,
    /// To fetch the branch, which has moved.
    Fetch,
    /// To run the tip of the branch instead, because this server is missing the commits.
    Abandon,
}

/// The result of [`SourceSync::rebase`].
pub(crate) enum RebaseOutcome {
    /// The source runs the tip with its unpushed commits on top.
    Running,
    /// The tip must be evaluated alone. If it is accepted, these commits are dropped.
    TipAlone(Vec<DroppedCommit>),
}

impl SourceSync {
    /// Makes the newest of some unpushed commits the head. The caller holds the commit lock.
    pub(crate) async fn admit_unpushed(
        &self,
        view: &View,
        mut candidate: Candidate,
        commits: UnpushedCommits,
        webhooks: Webhooks,
    ) -> Result<Verdict, Error> {
        let (base, newest) = (CommitId::parse(&commits.base), candidate.commit.clone());
        let base = base.ok_or_else(|| git::Error::Unknown { commit: commits.base.clone() })?;
        let pack = self.in_repository(view, move |r| r.mirror.pack_since(&base, &newest)).await??;
        let first = unpushed::store_pack(&candidate.name(), &pack)?;
        candidate.unpushed = Some(commits);
        self.apply_candidate(view, candidate, first, webhooks).await
    }

    /// Records the unpushed commits that `tip` contains: a push succeeded without a response, or a
    /// user merged the proposed branch. The caller holds the commit lock.
    pub(crate) async fn confirm_pushed(&self, tip: &CommitId) -> Result<(), Error> {
        let view = self.store.view();
        if unpushed::of(&view, &self.name).is_none_or(|pending| pending.base == tip.as_str()) {
            return Ok(());
        }
        let (source, tip, known) = (self.name.clone(), tip.clone(), view.clone());
        let newest = self.in_repository(&view, move |repository| {
            if !repository.has_unpushed()? {
                return Ok(None);
            }
            Ok::<_, Error>(unpushed::newest_in(repository, &known, &source, &tip)?)
        });
        match newest.await?? {
            Some(newest) => self.record(|view| unpushed::pushed(view, &self.name, &newest)).await,
            None => Ok(()),
        }
    }

    /// Rebases the unpushed commits on a new tip and runs the result, if it is valid. The caller
    /// holds the commit lock.
    pub(crate) async fn rebase(&self, tip: &CommitId) -> Result<RebaseOutcome, Error> {
        let view = self.store.view();
        let tip_alone = RebaseOutcome::TipAlone(unpushed::all_dropped(&view, &self.name, tip));
        if unpushed::of(&view, &self.name).is_none_or(|pending| pending.base == tip.as_str()) {
            return Ok(tip_alone);
        }
        let onto = tip.clone();
        let rebase = self.in_repository(&view, move |repository| {
            if !repository.has_unpushed()? {
                return Ok(None);
            }
            Ok::<_, Error>(Some(repository.for_source(|source| unpushed::rebase(source, &onto))?))
        });
        let Some(rebase) = rebase.await?? else { return Ok(tip_alone) };
        let Some((newest, commits)) = rebase.commits else {
            return Ok(RebaseOutcome::TipAlone(rebase.dropped));
        };
        let mut candidate = self
            .build_candidate(&newest, &view, clock::now(), ReadPurpose::Rebased(tip.clone()))
            .await?;
        if candidate.held.is_some() || !self.validate(&view, &candidate).is_empty() {
            return Ok(tip_alone);
        }
        candidate.dropped = rebase.dropped;
        let admitted = self.admit_unpushed(&view, candidate, commits, Webhooks::Required);
        Ok(if admitted.await? == Verdict::Admitted { RebaseOutcome::Running } else { tip_alone })
    }

    /// Pushes unpushed commits, and records the outcome.
    pub(crate) async fn push_pending(&self, push: &PendingPush) -> Result<AfterPush, Error> {
        let (source, within) = (self.name.as_str(), Duration::from_secs(PUSH_SECONDS_MAX));
        let PendingPush { base, commit, .. } = push.clone();
        let delivery = self
            .in_repository(&self.store.view(), move |repository| {
                let is_complete = repository.has_unpushed()?;
                is_complete.then(|| repository.mirror.deliver(&base, &commit, within)).transpose()
            })
            .await?;
        let error = match delivery {
            Ok(Some(Delivery::Done)) => {
                tracing::info!(event = "commit pushed", source, commit = %push.commit);
                let _lock = self.commit_lock.lock().await;
                self.record(|view| unpushed::pushed(view, source, &push.commit)).await?;
                return Ok(AfterPush::Rest);
            }
            Ok(Some(Delivery::Moved)) => return Ok(AfterPush::Fetch),
            Ok(None) => return Ok(AfterPush::Abandon),
            Ok(Some(Delivery::Unconfirmed(error))) | Err(error) => error,
        };
        if !error.is_rejection() {
            return Err(error.into());
        }
        let (mirror, proposal) = (self.mirror.clone(), push.clone());
        let propose = move || match proposal.proposal {
            Some(branch) => {
                mirror.propose(&branch, &proposal.commit, within).map(|()| Some(branch))
            }
            None => Ok(None),
        };
        let branch = match tokio::task::spawn_blocking(propose).await? {
            Err(error) if error.is_rejection() => None,
            result => result?,
        };
        tracing::warn!(event = "push rejected", source, commit = %push.commit, %error, ?branch);
        let why = error.to_string();
        self.record(|view| unpushed::rejected(view, source, push, &why, branch.as_deref())).await?;
        Ok(AfterPush::Rest)
    }

    /// Applies the tip of the branch instead of unpushed commits that this server cannot get. A
    /// fetch may have retrieved the missing commits.
    pub(crate) async fn abandon_unpushed(&self, tip: &CommitId) -> Result<(), Error> {
        let _lock = self.commit_lock.lock().await;
        if self.in_repository(&self.store.view(), |repository| repository.has_unpushed()).await?? {
            return Ok(());
        }
        self.apply_commit(tip).await
    }
}
