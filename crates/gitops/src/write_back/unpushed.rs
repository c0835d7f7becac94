//! Applies commits before they are on the branch, pushes them, and rebases them when the branch
//! moves (docs/adr/0075-unpushed-commits.md). [`delivery::unpushed`] decides; leader only.

use std::time::Duration;

use delivery::{
    admit::Candidate,
    freeze, unpushed,
    unpushed::{PendingPush, Rebase},
};
use git::Delivery;
use kinds::{CommitHold, DroppedCommit, Freeze, UnpushedCommits};
use leader::Verdict;
use model::{CommitId, Key, Problem};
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
    /// The tip must be evaluated alone.
    TipAlone(Unrebased),
}

/// What follows for a tip from unpushed commits that do not run on top of it.
#[derive(Default)]
pub(crate) struct Unrebased {
    /// The commits that are dropped if the tip is accepted.
    dropped: Vec<DroppedCommit>,
    /// The freeze that blocks the rebased commits. The tip alone would lack an unpushed freeze.
    held: Option<CommitHold>,
    /// The input that the rebased commits lack. It must not cost them their place.
    awaited: Option<Problem>,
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

    /// Rebases the unpushed commits on a new tip and runs the result, if it is valid after
    /// `coordinate`. The caller holds the commit lock.
    pub(crate) async fn rebase(
        &self,
        tip: &CommitId,
        coordinate: impl FnOnce(&View, &mut Candidate),
    ) -> Result<RebaseOutcome, Error> {
        let view = self.store.view();
        let mut rest = Unrebased {
            dropped: unpushed::all_dropped(&view, &self.name, tip),
            ..Unrebased::default()
        };
        if unpushed::of(&view, &self.name).is_none_or(|pending| pending.base == tip.as_str()) {
            return Ok(RebaseOutcome::TipAlone(rest));
        }
        let _unrecorded = self.unrecorded_commits.read().await;
        let onto = tip.clone();
        let rebase = self.in_repository(&view, move |repository| {
            if !repository.has_unpushed()? {
                return Ok(None);
            }
            match repository.render(&onto)?.waits() {
                Some(problem) => Err(Error::Base(problem.clone())),
                None => Ok(Some(repository.for_source(|source| unpushed::rebase(source, &onto))?)),
            }
        });
        let result = match rebase.await? {
            Ok(Some(rebase)) => self.admit_rebased(&view, tip, rebase, coordinate, &mut rest).await,
            other => other.map(|_| false),
        };
        match result {
            Ok(true) => return Ok(RebaseOutcome::Running),
            Ok(false) => {}
            Err(Error::Base(problem) | Error::Webhook(problem)) => rest.awaited = Some(problem),
            Err(error) => return Err(error),
        }
        Ok(RebaseOutcome::TipAlone(rest))
    }

    /// Returns whether the rebased commits are applied.
    async fn admit_rebased(
        &self,
        view: &View,
        tip: &CommitId,
        rebase: Rebase,
        coordinate: impl FnOnce(&View, &mut Candidate),
        rest: &mut Unrebased,
    ) -> Result<bool, Error> {
        let Some((newest, commits)) = rebase.commits else {
            rest.dropped = rebase.dropped;
            return Ok(false);
        };
        let purpose = ReadPurpose::Rebased(tip.clone());
        let mut candidate = self.build_candidate(&newest, view, clock::now(), purpose).await?;
        coordinate(view, &mut candidate);
        if candidate.held.is_some() || !self.validate(view, &candidate).is_empty() {
            (rest.held, rest.awaited) = (candidate.held, candidate.awaited);
            return Ok(false);
        }
        candidate.dropped = rebase.dropped;
        Ok(self.admit_unpushed(view, candidate, commits, Webhooks::Required).await?
            == Verdict::Admitted)
    }

    /// Gives the candidate of a tip what its rebase has left.
    pub(crate) async fn apply_unrebased(
        &self,
        view: &View,
        Unrebased { dropped, held, awaited }: Unrebased,
        candidate: &mut Candidate,
    ) -> Result<(), Error> {
        candidate.dropped = dropped;
        candidate.held = held.or(candidate.held.take());
        awaited.into_iter().for_each(|problem| candidate.wait_for(problem));
        let may_lose_freeze = candidate.held.is_none()
            && !candidate.dropped.is_empty()
            && candidate.deletes.iter().any(Key::is::<Freeze>);
        if let Some(base) = unpushed::base(view, &self.name).filter(|_| may_lose_freeze) {
            let tip = candidate.commit.clone();
            let read = self.in_repository(view, move |repository| {
                let trailers = repository.mirror.reader()?.commit(&tip)?.trailers;
                Ok::<_, Error>((repository.render(&base)?, trailers))
            });
            let (pushed, trailers) = read.await??;
            candidate.held = freeze::unpushed_hold(view, candidate, pushed.manifests(), &trailers);
        }
        Ok(())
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
                self.pushes.succeeded();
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
        let branch = self.propose_unpushed(push).await?;
        tracing::warn!(event = "push rejected", source, commit = %push.commit, %error, ?branch);
        let why = match &branch {
            Some(branch) => format!("{error}; {}", self.how_to_merge(branch)),
            None => error.to_string(),
        };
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
