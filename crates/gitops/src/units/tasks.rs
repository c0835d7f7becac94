//! Runs the sync of each unit in a task of its own, as [`UnitScheduler`] decides.

use std::sync::Arc;

use delivery::{admit::is_news, units, unpushed};
use futures_util::{StreamExt, stream::FuturesUnordered};
use kinds::GitSource;
use leader::{SyncCause, SyncNeed, UnitOutcome, UnitScheduler, UnitWork, Verdict};
use state::{Command, Refusal, View};
use tokio_util::sync::CancellationToken;

use super::{
    Unit, UnitSync,
    scan::{TipFiles, TipScan},
};
use crate::{
    apply::Webhooks,
    clock,
    error::{Error, retry_if_head_moved},
    validate::candidate::ReadPurpose,
    write_back::unpushed::RebaseOutcome,
};

impl UnitSync {
    /// Syncs the units whenever this server leads, until `stop`. Running syncs are completed.
    pub(crate) async fn run(self: &Arc<Self>, stop: &CancellationToken) {
        let store = &self.top.store;
        let (mut views, mut roles, mut progress) =
            (store.views(), store.roles(), self.progress.subscribe());
        let mut running = FuturesUnordered::new();
        let mut term = roles.borrow().term;
        while !stop.is_cancelled() {
            let view = views.borrow_and_update().clone();
            progress.mark_unchanged();
            let mut wake_at = None;
            // Another leader may have synced a later tip meanwhile.
            if std::mem::replace(&mut term, roles.borrow_and_update().term) != term {
                self.schedule(UnitScheduler::pause);
                while let Some(ended) = running.next().await {
                    resume_panic(ended);
                }
                self.forget_tip().await;
            } else if store.is_leader() {
                match self.next(&view) {
                    Some(UnitWork::Sync(name, cause)) => {
                        running.push(tokio::spawn(self.clone().sync_and_report(name, cause)));
                        continue;
                    }
                    Some(UnitWork::Propose(command)) => {
                        self.propose(command).await;
                        continue;
                    }
                    None => wake_at = self.lock().scheduler.wake_at(&view, clock::now()),
                }
            }
            tokio::select! {
                () = stop.cancelled() => break,
                changed = views.changed() => if changed.is_err() { break },
                changed = roles.changed() => if changed.is_err() { break },
                _ = progress.changed() => {}
                Some(ended) = running.next() => resume_panic(ended),
                () = clock::wait_until(wake_at) => {}
            }
        }
        while let Some(ended) = running.next().await {
            resume_panic(ended);
        }
    }

    async fn forget_tip(&self) {
        let _lock = self.top.commit_lock.lock().await;
        let mut shared = self.lock();
        (shared.scan, shared.fetched) = (None, None);
        shared.scheduler = UnitScheduler::new(&self.top.name);
        self.top.nudge().notify_one();
    }

    fn next(&self, view: &View) -> Option<UnitWork> {
        let next = self.lock().scheduler.next(view, clock::now());
        next.inspect_err(
            |error| tracing::error!(event = "units not scheduled", source = self.top.name, %error),
        )
        .ok()?
    }

    async fn propose(&self, command: Command) {
        let Err(error) = self.top.propose_each(vec![command]).await else { return };
        self.lock().scheduler.proposal_failed(clock::now());
        if !matches!(error, Error::Refused(Refusal::Conflict { .. })) {
            tracing::warn!(
                event = "units not updated", source = self.top.name, %error,
                "cannot record the state of the source's units; will retry"
            );
        }
    }

    async fn sync_and_report(self: Arc<Self>, name: String, cause: SyncCause) {
        let view = self.view();
        let (mut outcome, was_adopting) = (
            UnitOutcome::Recorded,
            cause == SyncCause::Retry && delivery::moves::is_adopting(&view, &name),
        );
        if let Some(source) = view.get::<GitSource>("", &name) {
            let unit = self.handle(&name, &source.spec);
            let result = retry_if_head_moved(|| self.sync_unit(&unit, cause)).await;
            if let Err(error) = &result {
                tracing::warn!(
                    event = "unit not judged", source = name, %error,
                    "cannot validate and apply the commit for this unit; will retry"
                );
            }
            // Only a unit that has failed has the condition `SourceReady`.
            let had_failed = source.status.conditions.iter().any(|one| one.type_ == "SourceReady");
            if (had_failed || result.is_err())
                && let Err(error) = unit.sync.write_status(None, result.as_ref().map(drop)).await
            {
                tracing::warn!(event = "source status not written", source = name, %error);
            }
            outcome = result.unwrap_or(UnitOutcome::Failed);
        }
        let view = self.view();
        self.schedule(|scheduler| scheduler.finished(&view, &name, outcome, clock::now()));
        // The removal of a directory needs no approval if its objects have moved here.
        if !was_adopting && delivery::moves::is_adopting(&view, &name) {
            self.top.nudge().notify_one();
        }
    }

    /// Makes the tip the head of a unit, or records why it is not.
    async fn sync_unit(&self, unit: &Arc<Unit>, cause: SyncCause) -> Result<UnitOutcome, Error> {
        let (sync, name) = (&unit.sync, unit.sync.name.as_str());
        let _lock = sync.commit_lock.lock().await;
        let Some(scan) = self.lock().scan.clone() else { return Ok(UnitOutcome::Recorded) };
        // A tip from before the unit's own push would undo it.
        if sync.pushes.has_succeeded_since(scan.fetched_at)
            && !sync.is_applied_in(&scan.tip.commit).await
        {
            self.top.nudge().notify_one();
            return Ok(UnitOutcome::Recorded);
        }
        let (tip, settings) = (&scan.tip.commit, scan.tip.settings_problem(&sync.spec));
        sync.confirm_pushed(tip).await?;
        let need = cause.raise(self.need(unit, &scan).await?);
        let view = self.view();
        let is_base = unpushed::of(&view, name).is_some_and(|all| all.base == tip.as_str());
        if need == SyncNeed::No || is_base && !is_news(&view, name, tip, clock::now()) {
            return Ok(UnitOutcome::Recorded);
        }
        let coordinate = |view: &View, candidate: &mut _| {
            self.schedule(|scheduler| {
                scheduler.rendered(view, candidate, settings.clone(), clock::now())
            })
        };
        let rebased = sync.rebase(tip, |view, candidate| _ = coordinate(view, candidate)).await?;
        let RebaseOutcome::TipAlone(rest) = rebased else { return Ok(UnitOutcome::Applied) };
        let view = self.view();
        let mut candidate =
            sync.build_candidate(tip, &view, scan.seen_at, ReadPurpose::Tip).await?;
        candidate.spec.signed_by.clone_from(&scan.signed_by);
        candidate.is_repeat = need == SyncNeed::Maybe;
        sync.apply_unrebased(&view, rest, &mut candidate).await?;
        if coordinate(&view, &mut candidate) {
            return Ok(UnitOutcome::Postponed);
        }
        if !units::is_known(&view, &candidate, candidate.is_repeat) {
            let candidate = sync.continue_previous(&view, candidate).await?;
            let verdict =
                sync.apply_candidate(&view, candidate, Vec::new(), Webhooks::Awaited).await?;
            if verdict == Verdict::Admitted {
                return Ok(UnitOutcome::Applied);
            }
        }
        if !sync.apply_fallback(tip, scan.seen_at).await? {
            return Ok(UnitOutcome::Recorded);
        }
        self.schedule(|scheduler| scheduler.request(name, SyncCause::Change));
        Ok(UnitOutcome::Applied)
    }

    /// Whether a unit must sync the tip. An earlier sync may have ended since it was scheduled.
    async fn need(&self, unit: &Arc<Unit>, scan: &Arc<TipScan>) -> Result<SyncNeed, Error> {
        let (view, unit, scan) = (self.view(), unit.clone(), scan.clone());
        let compare = move || {
            let name = unit.sync.name.as_str();
            let Some(source) = view.get::<GitSource>("", name) else { return Ok(SyncNeed::No) };
            let units = [(name.to_owned(), unit.clone())].into();
            let mut files =
                TipFiles { reader: unit.sync.mirror.reader()?, scan: scan.clone(), units };
            Ok(leader::sync_need(&view, name, source, &scan.tip, &mut files, clock::now()))
        };
        tokio::task::spawn_blocking(compare).await?
    }
}

/// A bug in the task of a unit ends the sync of its source, which then reports it.
fn resume_panic(ended: Result<(), tokio::task::JoinError>) {
    if let Err(Ok(panic)) = ended.map_err(tokio::task::JoinError::try_into_panic) {
        std::panic::resume_unwind(panic);
    }
}
