//! Runs the steps for one source in order: fetch, verify, render, validate, apply.

use std::{sync::PoisonError, time::Duration};

use controllers::{recall::PreviousCluster, survivors::Patience};
use delivery::{
    admit::Candidate, rebuild, source_order, source_policy, trailers, unpushed, waiting,
};
use kinds::{CommitState, GitSource};
use leader::{Tip, Verdict};
use model::{CommitId, Timestamp};
use state::View;

use crate::{
    apply::Webhooks,
    clock,
    error::{Error, retry_if_head_moved},
    render::{
        cache::RenderedCommit, charts::unusable_credentials, context::RenderContext,
        sealed::unopened,
    },
    source::SourceSync,
    status::recall::recalled,
    validate::candidate::{CandidateInput, ReadPurpose, compare},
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

    /// As [`sync`](Self::sync), and evaluates the latest commit again if it was rejected.
    pub(crate) async fn sync_again(&self) -> Result<CommitId, Error> {
        let refused = |tip: &CommitId| {
            let view = self.store.view();
            let source = view.get::<GitSource>("", &self.name);
            view.commit_of(&self.name, tip).is_some_and(|c| c.status.state == CommitState::Refused)
                || source.is_some_and(|s| s.status.refused_commit.as_deref() == Some(tip.as_str()))
        };
        let _lock = self.commit_lock.lock().await;
        let tip = self.fetch().await?.tip;
        let view = self.store.view();
        if refused(&tip)
            && source_policy::is_current(&view, &self.name, &self.spec)
            && source_order::waits_for(&view, &self.name, &tip).is_none()
        {
            retry_if_head_moved(|| self.apply_commit(&tip)).await?;
        } else {
            self.sync_tip(&tip).await?;
        }
        Ok(tip)
    }

    /// Tries the latest commit again without a fetch, if it waits for an input.
    pub(crate) async fn retry_waiting(&self) -> Result<(), Error> {
        let _lock = self.commit_lock.lock().await;
        match waiting::latest(&self.store.view(), &self.name) {
            Some((tip, _)) => self.sync_tip(&tip).await,
            None => Ok(()),
        }
    }

    /// Fetches, and applies the latest commit, unless it is already the head or was rejected. The
    /// caller holds the commit lock.
    pub(crate) async fn sync_locked(&self, within: Duration) -> Result<CommitId, Error> {
        let fetched = self.fetch_within(within).await?;
        self.sync_fetched(fetched).await
    }

    async fn sync_fetched(&self, fetched: git::Fetched) -> Result<CommitId, Error> {
        tracing::debug!(event = "fetched", source = self.name, commit = %fetched.tip, relation = ?fetched.relation);
        self.sync_tip(&fetched.tip).await?;
        Ok(fetched.tip)
    }

    async fn sync_tip(&self, tip: &CommitId) -> Result<(), Error> {
        retry_if_head_moved(|| self.try_sync_tip(tip)).await
    }

    async fn try_sync_tip(&self, tip: &CommitId) -> Result<(), Error> {
        self.confirm_pushed(tip).await?;
        let (view, source) = (self.store.view(), &self.name);
        match leader::tip(&view, source, &self.spec, tip, clock::now()) {
            Tip::Known => {}
            Tip::Waits(why) => tracing::info!(
                event = "commit waits",
                source,
                why,
                "the sync of the latest commit is postponed"
            ),
            Tip::New => {
                tracing::info!(event = "commit seen", source, commit = %tip);
                self.apply_commit(tip).await?;
            }
        }
        Ok(())
    }

    /// Renders a commit and makes it the head, with the unpushed commits on top, or records why it
    /// is rejected. The caller holds the commit lock.
    pub(crate) async fn apply_commit(&self, tip: &CommitId) -> Result<(), Error> {
        let seen_at = clock::now();
        self.confirm_pushed(tip).await?;
        let RebaseOutcome::TipAlone(rest) = self.rebase(tip, |_, _| {}).await? else {
            return Ok(());
        };
        let before = self.recall_previous_cluster().await?;
        let view = self.store.view();
        let mut candidate = self.build_candidate(tip, &view, seen_at, ReadPurpose::Tip).await?;
        self.apply_unrebased(&view, rest, &mut candidate).await?;
        if let Some((before, config)) = before.as_ref().zip(view.config()) {
            before.give(&mut candidate.wanted, config);
            candidate.previously_healthy = before.healthy_heads();
        }
        let candidate = self.continue_previous(&view, candidate).await?;
        let patience = Patience::new(clock::now(), self.return_seconds);
        let first = before.unwrap_or_default().await_nodes(&self.store.view(), patience);
        self.apply_candidate(&view, candidate, first, Webhooks::Awaited).await?;
        if self.apply_fallback(tip, seen_at).await? {
            // The status of the source must show its latest commit again.
            Box::pin(self.apply_commit(tip)).await?;
        }
        Ok(())
    }

    /// Applies the [commit of the previous cluster](rebuild::fallback) if `tip` was not applied;
    /// returns whether it did.
    pub(crate) async fn apply_fallback(
        &self,
        tip: &CommitId,
        seen_at: Timestamp,
    ) -> Result<bool, Error> {
        let view = self.store.view();
        let previous = rebuild::fallback(&view, &self.name, clock::now());
        let Some(previous) = previous else { return Ok(false) };
        // The status branch must not select a commit of another branch.
        if !self.contains(tip.clone(), previous.clone()).await {
            return Ok(false);
        }
        // In the history, it comes before the tip.
        let known =
            view.commit_of(&self.name, tip).and_then(|commit| commit.status.timings.seen_at);
        let seen_at = Timestamp(known.unwrap_or(seen_at.0) - 1);
        let candidate = self.build_candidate(&previous, &view, seen_at, ReadPurpose::Tip).await?;
        if !candidate.problems.is_empty() || candidate.held.is_some() {
            return Ok(false);
        }
        let candidate = self.continue_previous(&view, candidate).await?;
        match self.apply_candidate(&view, candidate, Vec::new(), Webhooks::Required).await {
            Err(Error::Webhook(_)) => Ok(false),
            verdict => Ok(verdict? == Verdict::Admitted),
        }
    }

    /// Before the cluster's first commit: reads what a previous cluster has left on the status
    /// branch, and restores its Helm releases, its canaries and what its operators generated.
    async fn recall_previous_cluster(&self) -> Result<Option<PreviousCluster>, Error> {
        if !self.is_main() || self.store.view().head().is_some() {
            return Ok(None);
        }
        let mirror = self.mirror.clone();
        let (before, records) = tokio::task::spawn_blocking(move || recalled(&mirror)).await??;
        let (services, nodes) = before.counts();
        tracing::info!(
            event = "cluster recalled",
            services,
            nodes,
            "read the service and node records of the previous cluster from Git"
        );
        self.restore_releases(records).await?;
        if self.has_recovery_record {
            self.restore_recovery_record().await?;
        }
        Ok(Some(before))
    }

    /// Makes the first commit of a source continue where the previous cluster was.
    pub(crate) async fn continue_previous(
        &self,
        view: &View,
        mut candidate: Candidate,
    ) -> Result<Candidate, Error> {
        if !rebuild::may_continue(view, &candidate) {
            return Ok(candidate);
        }
        self.in_repository(view, move |repository| {
            repository.for_source(|source| rebuild::continue_previous(source, &mut candidate));
            candidate
                .problems
                .extend(unopened(&candidate.canary.resumed, &repository.context.keyring));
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
        let verification = self.verify(purpose.tip(commit), view, seen_at, &purpose).await?;
        let is_trusted = verification.problems.is_empty() && !purpose.is_preview();
        let context = self.render_context(view);
        let context = if is_trusted { context } else { context.for_preview() };
        let rendered = self.render(commit, &context, &purpose).await?;
        self.compare(rendered, verification, context, seen_at, purpose).await
    }

    /// Step 2: checks the signatures and the ancestry.
    async fn verify(
        &self,
        tip: &CommitId,
        view: &View,
        now: Timestamp,
        purpose: &ReadPurpose,
    ) -> Result<Verification, Error> {
        if matches!(purpose, ReadPurpose::Again | ReadPurpose::Own | ReadPurpose::Unsigned) {
            return Ok(Verification::default());
        }
        if let Some(checked) = &self.unit_signature {
            let signature = checked.lock().unwrap_or_else(PoisonError::into_inner).clone();
            return Ok(Verification { signature, ..Verification::default() });
        }
        let (keys, base, tip) = (self.keys.clone(), unpushed::base(view, &self.name), tip.clone());
        let verify = move |repository: &mut SourceRepository| {
            let (reader, spec) = (repository.mirror.reader()?, &repository.context.spec);
            verify_commit(&reader, &keys, base.as_ref(), spec, &tip, now)
        };
        self.in_repository(view, verify).await?
    }

    /// Step 3: turns the files into objects. A repository that is down is an error, unless the
    /// commit can be recorded as waiting for it.
    async fn render(
        &self,
        commit: &CommitId,
        context: &RenderContext,
        purpose: &ReadPurpose,
    ) -> Result<RenderedCommit, Error> {
        let is_head = context.view.head_of(&self.name).is_some_and(|head| head.commit == *commit);
        let may_wait = *purpose == ReadPurpose::Tip && !is_head;
        let commit = commit.clone();
        let rendered = self.in_context(context.clone(), move |r| r.render(&commit)).await??;
        match rendered.waits() {
            Some(problem)
                if !may_wait && !purpose.is_preview() && *purpose != ReadPurpose::Again =>
            {
                Err(Error::Base(problem.clone()))
            }
            _ => Ok(rendered),
        }
    }

    /// Step 4: finds the changes and the problems. Unless this is a preview, the next commit is
    /// rendered as a difference from this one.
    async fn compare(
        &self,
        rendered: RenderedCommit,
        verification: Verification,
        context: RenderContext,
        seen_at: Timestamp,
        purpose: ReadPurpose,
    ) -> Result<Candidate, Error> {
        let cache = self.render_cache.clone();
        let work = move |repository: &mut SourceRepository| {
            let tip = purpose.tip(rendered.commit());
            let trailers = Some(repository.for_source(|source| trailers::combine(source, tip))?);
            let input = CandidateInput { rendered: &rendered, verification, trailers, seen_at };
            let RenderContext { view, source, spec, keyring, .. } = &repository.context;
            let mut candidate =
                compare(&repository.mirror.reader()?, view, source, spec, input, &purpose)?;
            candidate.problems.extend(unopened(&candidate.wanted, keyring));
            candidate.problems.extend(unusable_credentials(&candidate.wanted, keyring));
            if !purpose.is_preview() {
                *cache.lock().unwrap_or_else(PoisonError::into_inner) = Some(rendered);
            }
            Ok(candidate)
        };
        self.in_context(context, work).await?
    }
}
