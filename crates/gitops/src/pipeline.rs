//! Runs the steps for one source in order: fetch, verify, render, validate, apply.

use std::{sync::PoisonError, time::Duration};

use controllers::{recall::PreviousCluster, survivors::Patience};
use delivery::{intake::Candidate, rebuild, trailers, unpushed};
use leader::Tip;
use model::{CommitId, Timestamp};
use state::View;

use crate::{
    apply::Webhooks,
    clock,
    error::{Error, retry_if_head_moved},
    render::{cache::RenderedCommit, sealed::unopened},
    source::{SourceSync, bases_of},
    status::recall::recalled,
    validate::candidate::{CandidateInput, ReadPurpose, candidate},
    verify::{Verification, verify_commit},
    write_back::{repository::SourceRepository, unpushed::RebaseOutcome},
};

impl SourceSync {
    /// Like [`sync_locked`](Self::sync_locked), but takes the commit lock itself, after the fetch.
    pub(crate) async fn sync(&self) -> Result<CommitId, Error> {
        let base = || unpushed::base(&self.store.view(), &self.name);
        let before = base();
        let fetched = self.fetch().await?;
        let _lock = self.commit_lock.lock().await;
        // A newer commit may have been pushed meanwhile, and the older one must not come back.
        if base() == before {
            return self.sync_fetched(fetched).await;
        }
        self.sync_locked(self.fetch_time).await
    }

    /// Fetches, and applies the latest commit, unless it is already the head or was rejected. The
    /// caller holds the commit lock.
    pub(crate) async fn sync_locked(&self, within: Duration) -> Result<CommitId, Error> {
        let fetched = self.fetch_within(within).await?;
        self.sync_fetched(fetched).await
    }

    async fn sync_fetched(&self, fetched: git::Fetched) -> Result<CommitId, Error> {
        retry_if_head_moved(|| self.try_sync_fetched(&fetched)).await?;
        Ok(fetched.tip)
    }

    async fn try_sync_fetched(&self, fetched: &git::Fetched) -> Result<(), Error> {
        self.confirm_pushed(&fetched.tip).await?;
        let view = self.store.view();
        let (source, relation) = (&self.name, fetched.relation);
        match leader::tip(&view, source, &self.spec, &fetched.tip, clock::now()) {
            Tip::Known => {}
            Tip::Waits(why) => tracing::info!(event = "commit waits", source, why),
            Tip::New => {
                tracing::info!(event = "commit seen", source, commit = %fetched.tip, ?relation);
                self.apply_commit(&fetched.tip).await?;
            }
        }
        Ok(())
    }

    /// Renders a commit and makes it the head, with the unpushed commits on top, or records why it
    /// is rejected. The caller holds the commit lock.
    pub(crate) async fn apply_commit(&self, tip: &CommitId) -> Result<(), Error> {
        let seen_at = clock::now();
        self.confirm_pushed(tip).await?;
        let RebaseOutcome::TipAlone(dropped) = self.rebase(tip).await? else { return Ok(()) };
        let view = self.store.view();
        let mut candidate = self.build_candidate(tip, &view, seen_at, ReadPurpose::Changed).await?;
        candidate.dropped = dropped;
        let mut before = PreviousCluster::default();
        if let (None, Some(config)) = (view.head(), view.config())
            && self.is_main()
        {
            let mirror = self.mirror.clone();
            before = tokio::task::spawn_blocking(move || recalled(&mirror)).await??;
            let (services, nodes) = before.counts();
            tracing::info!(event = "cluster recalled", services, nodes);
            before.give(&mut candidate.wanted, config);
            candidate.previously_healthy = before.healthy_heads();
        }
        let candidate = self.without_finished_hooks(&view, candidate).await?;
        let patience = Patience::new(clock::now(), self.return_seconds);
        let first = before.await_nodes(&self.store.view(), patience);
        self.apply_candidate(&view, candidate, first, Webhooks::Required).await.map(drop)
    }

    /// Skips the hooks that the previous cluster has run for the first commit of a source.
    pub(crate) async fn without_finished_hooks(
        &self,
        view: &View,
        mut candidate: Candidate,
    ) -> Result<Candidate, Error> {
        if !rebuild::may_skip_hooks(view, &candidate) {
            return Ok(candidate);
        }
        self.in_repository(view, move |repository| {
            repository.for_source(|source| rebuild::skip_finished_hooks(source, &mut candidate));
            candidate
        })
        .await
    }

    /// Verifies and renders a commit, and validates it against a View.
    pub(crate) async fn build_candidate(
        &self,
        commit: &CommitId,
        view: &View,
        seen_at: Timestamp,
        purpose: ReadPurpose,
    ) -> Result<Candidate, Error> {
        let tip = if let ReadPurpose::Rebased(tip) = &purpose { tip } else { commit }.clone();
        let (mirror, cache) = (self.mirror.clone(), self.render_cache.clone());
        let (name, spec) = (self.name.clone(), self.current_spec());
        let (commit, keys) = (commit.clone(), self.keys.clone());
        let (keyring, unit_signature) = (self.keyring.clone(), self.unit_signature.clone());
        let read = move |repository: &mut SourceRepository| {
            let view = repository.view.clone();
            let before = cache.lock().unwrap_or_else(PoisonError::into_inner).clone();
            let reader = mirror.reader()?;
            let verification = match (&purpose, unit_signature) {
                (ReadPurpose::Again | ReadPurpose::Own | ReadPurpose::Unsigned, _) => {
                    Verification::default()
                }
                (_, Some(unit_signature)) => Verification {
                    signature: unit_signature
                        .lock()
                        .unwrap_or_else(PoisonError::into_inner)
                        .clone(),
                    ..Verification::default()
                },
                (_, None) => {
                    let base = unpushed::base(&view, &name);
                    verify_commit(&reader, &keys, base.as_ref(), &spec, &tip, seen_at)?
                }
            };
            let (open, bases) = (|| mirror.reader(), bases_of(&mirror, &view, &name));
            let is_cached = !matches!(purpose, ReadPurpose::Plan | ReadPurpose::Unsigned);
            let rendered =
                RenderedCommit::read_from(&open, &commit, &spec.path, before, &keyring, bases)?;
            if let Some(problem) =
                rendered.waits().filter(|_| is_cached && purpose != ReadPurpose::Again)
            {
                return Err(Error::Base(problem.clone()));
            }
            let trailers = Some(repository.for_source(|source| trailers::combine(source, &tip))?);
            let input = CandidateInput { rendered: &rendered, verification, trailers, seen_at };
            let mut candidate = candidate(&reader, &view, &name, &spec, input, &purpose)?;
            candidate.problems.extend(unopened(&candidate.wanted, &keyring));
            if is_cached {
                *cache.lock().unwrap_or_else(PoisonError::into_inner) = Some(rendered);
            }
            Ok(candidate)
        };
        self.in_repository(view, read).await?
    }
}
