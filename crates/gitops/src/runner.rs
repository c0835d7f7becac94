//! The loops of one source, which do the work that [`SourcePoller`], [`Repairer`] and [`Pusher`]
//! find due.

use std::sync::Arc;

use delivery::{unpushed, unpushed::PendingPush, waiting};
use futures_util::{StreamExt, stream::FuturesUnordered};
use kinds::GitSource;
use leader::{PollWork, Pusher, RepairWork, Repairer, SourcePoller};
use model::{CommitId, CommitName};
use state::View;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{error::Error, source::SourceSync, units::UnitSync};
use crate::{clock, fetch::moved, write_back::unpushed::AfterPush};

/// Runs the loops of a source, which is synced as a whole or by unit.
#[derive(Clone)]
pub(crate) enum SourceRunner {
    Whole(Arc<SourceSync>),
    Units(Arc<UnitSync>),
}

impl SourceSync {
    /// Syncs this source as a whole whenever this server leads, until `stop`.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        SourceRunner::Whole(self).run(stop).await;
    }
}

impl SourceRunner {
    pub(crate) fn new(importer: SourceSync) -> Self {
        match importer.spec.is_by_unit() {
            true => Self::Units(Arc::new(UnitSync::new(importer))),
            false => Self::Whole(Arc::new(importer)),
        }
    }

    /// The sync handle of the source itself, with its mirror.
    pub(crate) fn top(&self) -> &Arc<SourceSync> {
        match self {
            Self::Whole(importer) => importer,
            Self::Units(units) => units.top(),
        }
    }

    /// Does what is due for the source whenever this server leads, until `stop`.
    pub(crate) async fn run(&self, stop: CancellationToken) {
        let units = async {
            if let Self::Units(units) = self {
                units.run(&stop).await;
            }
        };
        tokio::join!(self.sync_loop(&stop), units, self.repair_loop(&stop), self.push_loop(&stop));
    }

    /// Fetches now, and evaluates a rejected or waiting commit of the source, or of its unit with
    /// this name, again. A failed fetch is in the status of the source.
    pub(crate) async fn sync_again(&self, name: &str) {
        let result = match self {
            Self::Whole(sync) => sync.sync_again().await,
            Self::Units(units) => units.sync_again(name).await,
        };
        self.top().report_status(result).await;
    }

    async fn sync_loop(&self, stop: &CancellationToken) {
        let top = self.top();
        let (mut views, mut roles) = (top.store.views(), top.store.roles());
        let (mut watch, nudge) = (None, top.nudge());
        let followed = top.mirror.followed();
        top.renew_watch(&mut watch, followed.as_deref());
        let mut poller = SourcePoller::new(&top.name);
        while !stop.is_cancelled() {
            let view = views.borrow_and_update().clone();
            let leads = self.leads();
            let wake_at = if leads {
                if let Some(work) = poller.next(&view, clock::now()) {
                    top.renew_watch(&mut watch, followed.as_deref());
                    self.sync(&mut poller, work).await;
                    continue;
                }
                clock::instant_of(poller.wake_at(&view, clock::now()))
            } else {
                poller = SourcePoller::new(&top.name);
                if !top.spec.suspend {
                    tokio::select! {
                        () = stop.cancelled() => return,
                        changed = roles.changed() => if changed.is_err() { return } else { continue },
                        () = top.prefetch() => {}
                    }
                }
                Instant::now() + top.poll_delay(0)
            };
            // A follower fetches each commit once it is applied: it may be the next leader, and the
            // remote may be down by then.
            let changed = async {
                if leads {
                    return views.changed().await;
                }
                let applied = applied_commits(&view, &top.name);
                views.wait_for(|now| applied_commits(now, &top.name) != applied).await.map(drop)
            };
            tokio::select! {
                () = stop.cancelled() => return,
                changed = changed => if changed.is_err() { return },
                changed = roles.changed() => if changed.is_err() { return },
                () = nudge.notified() => poller.hint(),
                () = moved(&mut watch) => poller.hint(),
                () = tokio::time::sleep_until(wake_at) => {}
            }
        }
    }

    /// The sync handle of the source, or of its unit with this name.
    pub(crate) fn importer(&self, name: &str) -> Option<Arc<SourceSync>> {
        match self {
            Self::Whole(importer) => Some(importer.clone()),
            Self::Units(units) => units.unit(name),
        }
    }

    /// Pushes the commits that are applied but not on the branch yet.
    async fn push_loop(&self, stop: &CancellationToken) {
        let top = self.top();
        let (mut views, mut roles) = (top.store.views(), top.store.roles());
        let (mut pusher, mut running) = (Pusher::new(&top.name), FuturesUnordered::new());
        while !stop.is_cancelled() {
            let view = views.borrow_and_update().clone();
            let mut wake_at = None;
            if !self.leads() {
                pusher = Pusher::new(&top.name);
            } else if let Some((name, push)) = pusher.next(&view, clock::now()) {
                pusher.started(&name);
                running.push(async move {
                    if let Err(error) = self.push_once(&name, &push).await {
                        tracing::warn!(
                            event = "push not recorded", source = name, %error,
                            "cannot record the result of a Git push; will retry"
                        );
                    }
                    (name, push)
                });
                continue;
            } else {
                wake_at = pusher.wake_at(&view, clock::now());
            }
            tokio::select! {
                () = stop.cancelled() => break,
                changed = views.changed() => if changed.is_err() { break },
                changed = roles.changed() => if changed.is_err() { break },
                Some((name, push)) = running.next() => pusher.tried(&name, &push, clock::now()),
                () = clock::wait_until(wake_at) => {}
            }
        }
        running.count().await;
    }

    /// Tries one push, and records the reason if the commit stays unpushed.
    async fn push_once(&self, name: &str, push: &PendingPush) -> Result<(), Error> {
        let Some(importer) = self.importer(name) else { return Ok(()) };
        let result = match self {
            Self::Whole(_) => push_whole(&importer, push).await,
            Self::Units(units) => units.push(&importer, push).await,
        };
        let why = match result {
            Ok(()) => {
                self.top().nudge().notify_one();
                unpushed::BRANCH_NOT_RUNNING.to_owned()
            }
            Err(error) => {
                tracing::warn!(event = "commit not pushed", source = name, %error);
                error.to_string()
            }
        };
        importer.record(|view| unpushed::postponed(view, name, push, &why)).await
    }

    fn leads(&self) -> bool {
        self.top().store.is_leader() && !self.top().spec.suspend
    }

    async fn sync(&self, poller: &mut SourcePoller, work: PollWork) {
        if let Err(error) = self.top().reseal_releases().await {
            tracing::warn!(
                event = "releases not resealed", source = self.top().name, %error,
                "cannot re-encrypt Helm release records; will retry at the next sync"
            );
        }
        let is_waiting = waiting::latest(&self.top().store.view(), &self.top().name).is_some();
        let retried = match (self, work) {
            (Self::Units(units), PollWork::Resync) => units.resync().await,
            (Self::Whole(sync), PollWork::Resync) if is_waiting => sync.retry_waiting().await,
            _ => return self.fetch(poller).await,
        };
        if let Err(error) = &retried {
            tracing::warn!(
                event = "commit not retried", source = self.top().name, %error,
                "cannot sync the latest commit of the Git source; will retry"
            );
        }
        poller.synced(retried.is_ok(), clock::now());
    }

    async fn fetch(&self, poller: &mut SourcePoller) {
        let result = match self {
            Self::Units(units) => units.fetch().await.map(|tip| tip.id),
            Self::Whole(sync) => sync.sync().await,
        };
        let is_done = self.top().report_status(result).await;
        poller.fetched(is_done, clock::now(), |failures| self.top().poll_delay(failures));
    }

    /// Keeps the source at its applied commit, even while a fetch waits for the remote.
    async fn repair_loop(&self, stop: &CancellationToken) {
        let top = self.top();
        let (mut views, mut roles) = (top.store.views(), top.store.roles());
        let (mut repairer, mut running) = (Repairer::new(&top.name), FuturesUnordered::new());
        while !stop.is_cancelled() {
            let view = views.borrow_and_update().clone();
            let mut wake_at = None;
            if !self.leads() {
                repairer = Repairer::new(&top.name);
            } else if let Some((name, work)) = repairer.next(&view, clock::now()) {
                repairer.started(&name);
                running.push(async move {
                    let Some(sync) = self.importer(&name) else { return (name, None) };
                    (name, repair(&sync, work).await)
                });
                continue;
            } else {
                wake_at = repairer.wake_at(&view, clock::now());
            }
            tokio::select! {
                () = stop.cancelled() => break,
                changed = views.changed() => if changed.is_err() { break },
                changed = roles.changed() => if changed.is_err() { break },
                Some((name, postponed)) = running.next() => {
                    repairer.finished(&name);
                    postponed.iter().for_each(|bad| repairer.postpone(bad, clock::now()));
                }
                () = clock::wait_until(wake_at) => {}
            }
        }
        running.count().await;
    }
}

/// The applied commit of a source, and for a source with units, the latest commit that they saw.
fn applied_commits(view: &View, source: &str) -> (Option<CommitId>, Option<String>) {
    let of_units = view.get::<GitSource>("", source).filter(|source| source.spec.is_by_unit());
    (
        unpushed::base(view, source),
        of_units.and_then(|source| source.status.admitted_commit.clone()),
    )
}

async fn push_whole(importer: &SourceSync, push: &PendingPush) -> Result<(), Error> {
    match importer.push_pending(push).await? {
        AfterPush::Rest => Ok(()),
        AfterPush::Fetch => importer.sync().await.map(drop),
        AfterPush::Abandon => importer.abandon_unpushed(&importer.sync().await?).await,
    }
}

/// Rolls back a failed commit or restores lost objects. Returns the commit whose rollback must be
/// retried.
async fn repair(importer: &SourceSync, work: RepairWork) -> Option<CommitName> {
    match work {
        RepairWork::RollBack(bad) => (!importer.roll_back(&bad).await).then_some(bad),
        RepairWork::Restore(keys) => {
            importer.restore(&keys).await;
            None
        }
    }
}
