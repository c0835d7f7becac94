//! Follows the units of one source. They share one mirror and one fetch, and each syncs in a task
//! of its own.
//!
//! This module turns a fetched tip into the set of units. `tasks` runs what [`UnitScheduler`] finds
//! due, and `plan` previews a commit for all units that it changes.

mod plan;
mod scan;
mod tasks;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use delivery::{
    siblings, trailers, units,
    units::{Tip, TipOutcome},
    unpushed::PendingPush,
};
use kinds::{GitSource, GitSourceSpec};
use leader::{SyncCause, UnitScheduler};
use model::{CommitId, Problem};
use state::{Refusal, View};
use tokio::{sync::watch, task::spawn_blocking};

use self::scan::{TipFiles, TipScan, UnitContent, replaced_by_links, scan_tip};
use crate::{
    clock,
    error::{Error, done},
    source::SourceSync,
    verify::{SharedSignature, verify_commit},
    write_back::unpushed::AfterPush,
};

/// Maximum number of attempts to create and remove units while their status is being written.
const PLAN_ATTEMPTS_MAX: u32 = 10;

/// The time for which `mainstay sync` waits for the units.
const SYNC_WAIT_MAX: Duration = Duration::from_secs(30);

/// How long `mainstay sync` then waits for the status of the source.
const RECORD_WAIT_MAX: Duration = Duration::from_secs(2);

/// Syncs a source unit by unit.
pub(crate) struct UnitSync {
    /// The sync handle of the source itself. Its commit lock covers a fetch and the set of units,
    /// and never the rendering of one.
    top: Arc<SourceSync>,
    /// The signature of the last trusted commit.
    unit_signature: SharedSignature,
    shared: Mutex<UnitState>,
    /// Signals each change of the scheduler.
    progress: watch::Sender<()>,
    /// Orders the writes whose pushes have collided.
    pub(crate) push_turn: tokio::sync::Mutex<()>,
}

/// What the leader knows from earlier fetches. All of it can be computed again.
struct UnitState {
    units: BTreeMap<String, Arc<Unit>>,
    scheduler: UnitScheduler,
    /// The tip that the units sync.
    scan: Option<Arc<TipScan>>,
    /// The newest tip, and when its fetch began.
    fetched: Option<(CommitId, Instant)>,
}

struct Unit {
    sync: Arc<SourceSync>,
    /// The commit at which the unit was last synced, and its content in that commit.
    synced: Mutex<Option<(CommitId, UnitContent)>>,
}

/// The result of a fetch.
pub(crate) struct FetchedTip {
    pub(crate) id: CommitId,
    /// Whether the units sync it: it is trusted, and does not wait for other sources.
    pub(crate) is_accepted: bool,
}

impl UnitSync {
    /// A sync handle for the units of the source of `top`.
    pub(crate) fn new(top: SourceSync) -> Self {
        let scheduler = UnitScheduler::new(&top.name);
        Self {
            top: Arc::new(top),
            unit_signature: SharedSignature::default(),
            shared: Mutex::new(UnitState {
                units: BTreeMap::new(),
                scheduler,
                scan: None,
                fetched: None,
            }),
            progress: watch::Sender::default(),
            push_turn: tokio::sync::Mutex::default(),
        }
    }

    /// The sync handle of the source itself.
    pub(crate) fn top(&self) -> &Arc<SourceSync> {
        &self.top
    }

    fn lock(&self) -> MutexGuard<'_, UnitState> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn view(&self) -> View {
        self.top.store.view()
    }

    /// Changes the scheduler, and wakes those who wait for it.
    fn schedule<T>(&self, change: impl FnOnce(&mut UnitScheduler) -> T) -> T {
        let result = change(&mut self.lock().scheduler);
        self.progress.send_replace(());
        result
    }

    /// A unit with the given spec. Its dependencies do not affect the handle, so that a change of
    /// them keeps its lock.
    fn handle(&self, name: &str, spec: &GitSourceSpec) -> Arc<Unit> {
        let spec = GitSourceSpec { depends_on: Vec::new(), ..spec.clone() };
        let mut shared = self.lock();
        if let Some(unit) = shared.units.get(name).filter(|unit| unit.sync.spec == spec) {
            return unit.clone();
        }
        let sync = Arc::new(self.top.unit(name, spec, self.unit_signature.clone()));
        let unit = Arc::new(Unit { sync, synced: Mutex::default() });
        shared.units.insert(name.to_owned(), unit.clone());
        unit
    }

    /// The sync handle of a unit that exists.
    pub(crate) fn unit(&self, name: &str) -> Option<Arc<SourceSync>> {
        let view = self.view();
        let unit =
            view.get::<GitSource>("", name).filter(|unit| unit.parent() == Some(&self.top.name))?;
        Some(self.handle(name, &unit.spec).sync.clone())
    }

    /// Pushes the unpushed commits of a unit, after a rebase if other directories have changed.
    pub(crate) async fn push(&self, unit: &SourceSync, push: &PendingPush) -> Result<(), Error> {
        let after = unit.push_pending(push).await?;
        if after == AfterPush::Rest {
            return Ok(());
        }
        // The source checks signatures and dependencies for all its units.
        let FetchedTip { id, is_accepted: true } = self.fetch().await? else { return Ok(()) };
        if after == AfterPush::Abandon {
            return unit.abandon_unpushed(&id).await;
        }
        let view = self.view();
        let is_blocked = |source| siblings::unapplied_since(&view, &unit.name, source).is_some();
        if !view.get::<GitSource>("", &unit.name).is_some_and(is_blocked) {
            self.schedule(|scheduler| scheduler.request(&unit.name, SyncCause::Rebase));
            self.wait_for(std::slice::from_ref(&unit.name), SYNC_WAIT_MAX).await;
        }
        Ok(())
    }

    /// Fetches, evaluates the rejected and waiting commits of the source or of one unit again, and
    /// waits a while for the result.
    pub(crate) async fn sync_again(&self, name: &str) -> Result<CommitId, Error> {
        let (tip, view) = (self.fetch().await?.id, self.view());
        let mut names = Vec::new();
        for (object, unit) in units::of(&view, &self.top.name) {
            let own = object.key().name.as_str();
            if name != self.top.name && name != own {
                continue;
            }
            if siblings::unapplied_since(&view, own, unit).is_some() {
                self.schedule(|scheduler| scheduler.request(own, SyncCause::Recheck));
            }
            names.push(own.to_owned());
        }
        if self.wait_for(&names, SYNC_WAIT_MAX).await {
            let is_recorded = |view: &View| {
                let judged = view
                    .get::<GitSource>("", &self.top.name)
                    .and_then(|source| source.status.judged.as_ref());
                name != self.top.name
                    || judged.is_some_and(|judged| judged.commit.as_deref() == Some(tip.as_str()))
            };
            let mut views = self.top.store.views();
            // Otherwise the source is reported as it is: it may be waiting for another one.
            tokio::time::timeout(RECORD_WAIT_MAX, async {
                views.wait_for(is_recorded).await.is_ok()
            })
            .await
            .ok();
        }
        Ok(tip)
    }

    /// Waits until some units have evaluated the tip; returns whether they did so in time and
    /// without an error.
    pub(crate) async fn wait_for(&self, units: &[String], within: Duration) -> bool {
        let mut progress = self.progress.subscribe();
        let any = |is_it: fn(&UnitScheduler, &str) -> bool| {
            let shared = self.lock();
            units.iter().any(|unit| is_it(&shared.scheduler, unit))
        };
        let waiting =
            async { while any(UnitScheduler::is_pending) && progress.changed().await.is_ok() {} };
        tokio::time::timeout(within, waiting).await.is_ok() && !any(UnitScheduler::has_failed)
    }

    /// Fetches from the remote, and hands its tip to the units that it concerns.
    pub(crate) async fn fetch(&self) -> Result<FetchedTip, Error> {
        let _lock = self.top.commit_lock.lock().await;
        let start = Instant::now();
        let id = self.top.fetch().await?.tip;
        self.lock().fetched = Some((id.clone(), start));
        Ok(FetchedTip { is_accepted: self.accept(&id, start).await?, id })
    }

    /// Hands the last tip to the units again, once the source no longer waits for others.
    pub(crate) async fn resync(&self) -> Result<(), Error> {
        let _lock = self.top.commit_lock.lock().await;
        let Some((tip, fetched_at)) = self.lock().fetched.clone() else { return Ok(()) };
        self.accept(&tip, fetched_at).await.map(drop)
    }

    /// Returns whether the units sync the tip. The caller holds the commit lock.
    async fn accept(&self, tip: &CommitId, fetched_at: Instant) -> Result<bool, Error> {
        let (view, name) = (self.view(), self.top.name.as_str());
        let is_current = self.lock().scan.as_ref().is_some_and(|scan| scan.tip.commit == *tip);
        let scan = match leader::tip(&view, name, &self.top.spec, tip, clock::now()) {
            leader::Tip::Known => return Ok(false),
            leader::Tip::Waits(why) if !is_current => {
                tracing::info!(
                    event = "commit waits",
                    source = name,
                    why,
                    "the sync of the latest commit is postponed"
                );
                self.schedule(UnitScheduler::tip_refused);
                return Ok(false);
            }
            _ => self.scan(tip, fetched_at).await?,
        };
        match scan {
            Ok(scan) => self.update_units(Arc::new(scan), is_current).await.map(|()| true),
            Err(problems) => {
                self.schedule(UnitScheduler::tip_refused);
                let refused = units::ended(
                    &self.view(),
                    name,
                    tip,
                    clock::now(),
                    TipOutcome::Refused(problems),
                )?;
                self.top.propose_each(refused.into_iter().collect()).await.map(|()| false)
            }
        }
    }

    /// Creates and removes units for a tip, and schedules those that it concerns.
    async fn update_units(&self, scan: Arc<TipScan>, is_current: bool) -> Result<(), Error> {
        let running = self.schedule(|scheduler| {
            scheduler.pause();
            scheduler.running()
        });
        let problems = self.apply_plan(&scan).await?;
        let (view, name) = (self.view(), self.top.name.clone());
        let handle = |(object, unit): (&model::Object, &GitSource)| {
            (object.key().name.to_string(), self.handle(&object.key().name, &unit.spec))
        };
        let units = BTreeMap::from_iter(units::of(&view, &name).map(handle));
        let concerned = if is_current {
            Vec::new()
        } else {
            let (mirror, view, scan, units) =
                (self.top.mirror.clone(), view.clone(), scan.clone(), units.clone());
            let compare = move || {
                let mut files = TipFiles { reader: mirror.reader()?, scan: scan.clone(), units };
                Ok::<_, Error>(leader::concerns(&view, &name, &scan.tip, &mut files, clock::now()))
            };
            spawn_blocking(compare).await??
        };
        let mut shared = self.lock();
        shared.units.retain(|name, _| units.contains_key(name));
        shared.scheduler.set_tip(&view, &scan.tip, scan.seen_at, problems, concerned, running);
        shared.scan = Some(scan);
        self.progress.send_replace(());
        Ok(())
    }

    /// Proposes the changes to the set of units; returns the problems of the tip outside them.
    async fn apply_plan(&self, scan: &TipScan) -> Result<Vec<Problem>, Error> {
        let mut attempts = 1;
        'plan: loop {
            let planned =
                units::plan(&self.view(), &self.top.name, &scan.tip, scan.seen_at, clock::now())?;
            for command in planned.commands {
                match done(self.top.store.propose(vec![command]).await?) {
                    Err(Error::Refused(Refusal::Conflict { .. }))
                        if attempts < PLAN_ATTEMPTS_MAX =>
                    {
                        attempts += 1;
                        continue 'plan;
                    }
                    result => result?,
                }
            }
            return Ok(planned.problems);
        }
    }

    /// Checks the signature of a tip, and reads the files and directories directly in the path of
    /// the source. The inner error has the reasons why the tip is not trusted.
    async fn scan(
        &self,
        tip: &CommitId,
        fetched_at: Instant,
    ) -> Result<Result<TipScan, Vec<Problem>>, Error> {
        let (top, view, earlier) = (self.top.clone(), self.view(), self.lock().scan.clone());
        // Units may run a tip that not all of them have checked yet.
        let before =
            earlier.as_ref().map(|scan| scan.tip.commit.clone()).or(top.applied_commit(&view));
        let directories =
            Vec::from_iter(units::of(&view, &top.name).map(|(_, unit)| unit.spec.path.clone()));
        let (commit, signature) = (tip.clone(), self.unit_signature.clone());
        let read = move || {
            let reader = top.mirror.reader()?;
            let same = earlier.as_ref().filter(|scan| scan.tip.commit == commit);
            let (signed_by, seen_at) = match same {
                Some(scan) => (scan.signed_by.clone(), scan.seen_at),
                None => {
                    let found = verify_commit(
                        &reader,
                        &top.keys,
                        before.as_ref(),
                        &top.spec,
                        &commit,
                        clock::now(),
                    )?;
                    if !found.problems.is_empty() {
                        return Ok(Err(found.problems));
                    }
                    signature
                        .lock()
                        .unwrap_or_else(PoisonError::into_inner)
                        .clone_from(&found.signature);
                    (found.signature.map(|signature| signature.to_string()), clock::now())
                }
            };
            let rules_text = reader.read_path(&commit, render::IGNORE_FILE)?.unwrap_or_default();
            let known = earlier
                .filter(|scan| scan.rules_text == rules_text)
                .map(|scan| scan.folders.clone());
            let (mut tip, folders, rules) =
                scan_tip(&reader, &top.spec, &commit, &rules_text, known.unwrap_or_default())?;
            tip.problems.extend(replaced_by_links(&reader, &tip, &rules_text, &directories)?);
            Ok::<_, Error>(Ok(TipScan {
                tip,
                signed_by,
                folders,
                rules,
                rules_text,
                seen_at,
                fetched_at,
            }))
        };
        let scan = match spawn_blocking(read).await?? {
            Ok(scan) => scan,
            untrusted => return Ok(untrusted),
        };
        let with_trailers = self.top.in_repository(&view, move |repository| {
            let trailers = repository.for_source(|source| trailers::of_units(source, &scan.tip))?;
            Ok(Ok(TipScan { tip: Tip { trailers, ..scan.tip }, ..scan }))
        });
        with_trailers.await?
    }
}
