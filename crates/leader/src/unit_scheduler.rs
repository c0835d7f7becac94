//! When each unit of a source syncs. Units run concurrently, and each has its own retries, so one
//! that waits, is slow or fails delays no other.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use delivery::{
    admit::{Candidate, is_news},
    deferred_deletion, freeze, rebuild,
    siblings::{self, PendingUnit, Siblings},
    source_policy, units,
    units::{Tip, TipOutcome},
    waiting,
};
use kinds::GitSource;
use model::{CommitId, Key, ObjectError, Problem, ProblemReason, Timestamp};
use state::{Command, View};

use crate::{
    pause::Pause,
    poll::{REASON_EVERY, poll_after},
    units::SyncNeed,
};

/// Maximum number of syncs that have just started, so that a large tip leaves CPU for the Raft log.
const STARTING_MAX: usize = 4;

/// The time after which a sync counts as slow, and no longer keeps others from starting.
const SLOW_AFTER: Duration = Duration::from_millis(500);

/// Maximum number of syncs of new files, however slow. Each has a thread.
const RUNNING_MAX: usize = 64;

/// Maximum number of retries at once. They have their own limit, so that they delay no change.
const RETRIES_MAX: usize = 16;

/// The time for which a unit waits for its siblings before that is recorded. Most such waits end
/// within milliseconds, and each record is a note and a notification.
const UNRECORDED_WAIT_MAX: Duration = Duration::from_secs(5);

/// Why a unit syncs. A later variant includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SyncCause {
    /// Its commit waits or has failed to sync, and may succeed now.
    Retry,
    /// Something outside its directory may have changed the result.
    Recheck,
    /// Its files may have changed.
    Change,
    /// Its unpushed commits must be rebased, even if its files are the same.
    Rebase,
}

impl SyncCause {
    /// What a sync has to do, given the need that the unit has when the sync starts.
    pub fn raise(self, need: SyncNeed) -> SyncNeed {
        match (self, need) {
            (Self::Rebase, _) => SyncNeed::Yes,
            (_, SyncNeed::No) if self != Self::Change => SyncNeed::Maybe,
            _ => need,
        }
    }
}

/// The next work for the units of a source.
#[derive(Clone, Debug)]
pub enum UnitWork {
    /// Start to sync the tip for this unit. Report its candidate with [`UnitScheduler::rendered`],
    /// and its end with [`UnitScheduler::finished`].
    Sync(String, SyncCause),
    /// Propose this command. If that fails, call [`UnitScheduler::proposal_failed`].
    Propose(Command),
}

/// How the sync of a unit ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnitOutcome {
    /// A commit was applied.
    Applied,
    /// State has the result, and no commit was applied.
    Recorded,
    /// The unit waits for a sibling, and nothing was recorded.
    Postponed,
    /// An error prevented a result.
    Failed,
}

/// What the leader knows about a unit besides State.
#[derive(Clone, Debug, Default)]
struct UnitProgress {
    queued: Option<SyncCause>,
    /// The cause of the running sync, and the time until it counts as slow.
    running: Option<(SyncCause, Pause)>,
    /// The revision of State when the last sync started.
    revision: Option<model::Revision>,
    /// The first revision that has the result of the last sync that counts for its siblings.
    recorded_in: Option<model::Revision>,
    /// The cause of the last sync, if that failed.
    failed: Option<SyncCause>,
    is_postponed: bool,
    /// Whether the commit of a sibling could solve its problems.
    awaits_sibling: bool,
    /// When its files last changed.
    changed_at: Option<Timestamp>,
    declared: Option<Arc<BTreeSet<Key>>>,
    /// The syncs since its files changed, and the pause before the next one.
    attempts: u32,
    pause: Option<Pause>,
}

impl UnitProgress {
    fn queue(&mut self, cause: SyncCause) {
        self.queued = self.queued.max(self.failed.take()).max(Some(cause));
        self.is_postponed = false;
    }

    fn is_syncing(&self) -> bool {
        self.queued.max(self.running.map(|(cause, _)| cause)) > Some(SyncCause::Retry)
    }

    /// Whether a View lacks the result of the unit. A sibling decides with the View that it took
    /// before it rendered, and the unit may have ended a sync since.
    fn is_syncing_in(&self, view: &View) -> bool {
        self.is_syncing() || self.recorded_in > Some(view.revision())
    }
}

/// The trusted tip that the units sync.
#[derive(Clone, Debug)]
struct CurrentTip {
    id: CommitId,
    seen_at: Timestamp,
    /// The directories of its units.
    folders: BTreeSet<String>,
    /// Its problems outside the units; `None` once the source has a later tip that is not trusted.
    problems: Option<Vec<Problem>>,
}

/// Decides when the units of a source sync its tip, and when their deletions are carried out.
#[derive(Clone, Debug)]
pub struct UnitScheduler {
    source: String,
    tip: Option<CurrentTip>,
    /// Whether units are being created and removed for a new tip.
    is_paused: bool,
    units: BTreeMap<String, UnitProgress>,
    /// The pause after a failed proposal.
    pause: Option<Pause>,
}

impl UnitScheduler {
    /// For the source with this name. Nothing is due before [`set_tip`](Self::set_tip).
    pub fn new(source: &str) -> Self {
        Self {
            source: source.to_owned(),
            tip: None,
            is_paused: false,
            units: BTreeMap::new(),
            pause: None,
        }
    }

    /// Stops new work until [`set_tip`](Self::set_tip). It must precede the commands of
    /// [`units::plan`]: a removed unit would be deleted before its successor is known.
    pub fn pause(&mut self) {
        self.is_paused = true;
    }

    /// The units that are syncing new files. State does not show their result yet.
    pub fn running(&self) -> BTreeSet<String> {
        let running = self
            .units
            .iter()
            .filter(|(_, unit)| unit.running.is_some_and(|(cause, _)| cause > SyncCause::Retry));
        running.map(|(name, _)| name.clone()).collect()
    }

    /// Makes the units sync a tip: those that it [`concerns`](crate::concerns), and those that were
    /// [`running`](Self::running) when that was computed. `problems` are those of its plan.
    pub fn set_tip(
        &mut self,
        view: &View,
        tip: &Tip,
        seen_at: Timestamp,
        problems: Vec<Problem>,
        concerned: Vec<(String, SyncNeed)>,
        running: BTreeSet<String>,
    ) {
        let is_first = self.tip.is_none();
        let is_new = self.tip.as_ref().is_none_or(|known| known.id != tip.commit);
        let folders = tip.units().into_iter().map(str::to_owned).collect();
        self.tip =
            Some(CurrentTip { id: tip.commit.clone(), seen_at, folders, problems: Some(problems) });
        self.is_paused = false;
        self.units.retain(|name, unit| unit.running.is_some() || self::unit(view, name).is_some());
        if !is_new {
            return;
        }
        for (name, need) in concerned {
            let unit = self.units.entry(name).or_default();
            if need == SyncNeed::Yes {
                (unit.declared, unit.changed_at, unit.attempts) = (None, Some(seen_at), 0);
            }
            unit.queue(if need == SyncNeed::Yes { SyncCause::Change } else { SyncCause::Recheck });
        }
        for name in running {
            self.units.entry(name).or_default().queue(SyncCause::Change);
        }
        // A new leader does not know what the rejected and held commits declare.
        for (object, unit) in units::of(view, &self.source).filter(|_| is_first) {
            let name = object.key().name.as_str();
            if siblings::unapplied_since(view, name, unit).is_some() {
                self.units.entry(name.to_owned()).or_default().queue(SyncCause::Recheck);
            }
        }
    }

    /// Notes that the source has a later tip, which its units must not sync.
    pub fn tip_refused(&mut self) {
        self.tip.iter_mut().for_each(|tip| tip.problems = None);
    }

    /// Makes a unit sync as soon as possible.
    pub fn request(&mut self, unit: &str, cause: SyncCause) {
        self.units.entry(unit.to_owned()).or_default().queue(cause);
    }

    /// Whether a unit has yet to evaluate the tip.
    pub fn is_pending(&self, unit: &str) -> bool {
        self.is_paused
            || self.units.get(unit).is_some_and(|one| one.is_syncing() || one.is_postponed)
    }

    /// Whether the last sync of a unit ended with an error.
    pub fn has_failed(&self, unit: &str) -> bool {
        self.units.get(unit).is_some_and(|one| one.failed.is_some())
    }

    /// The next task, if one is due. The View must reflect the result of the previous proposal.
    pub fn next(&mut self, view: &View, now: Timestamp) -> Result<Option<UnitWork>, ObjectError> {
        if self.is_paused || self.tip.is_none() {
            return Ok(None);
        }
        if let Some(work) = self.start(view, now) {
            return Ok(Some(work));
        }
        // The rest looks at every unit, which would slow down a large tip.
        if self
            .units
            .values()
            .any(|unit| unit.running.is_none() && unit.queued > Some(SyncCause::Retry))
        {
            return Ok(None);
        }
        let siblings = self.siblings(view);
        for (name, at) in self.retries(view, &siblings, now) {
            if at <= now {
                let unit = self.units.entry(name).or_default();
                unit.queue(if unit.is_postponed { SyncCause::Recheck } else { SyncCause::Retry });
                // Two postponed units that start together would wait for each other again.
                if unit.is_syncing() {
                    break;
                }
            }
        }
        if let Some(work) = self.start(view, now) {
            return Ok(Some(work));
        }
        if self.pause.is_some_and(|pause| !pause.is_over(now)) {
            return Ok(None);
        }
        Ok(self.command(view, &siblings)?.map(UnitWork::Propose))
    }

    /// When to request the next task if neither State changes nor a sync ends first.
    pub fn wake_at(&self, view: &View, now: Timestamp) -> Option<Timestamp> {
        self.tip.as_ref().filter(|_| !self.is_paused)?;
        let is_queued =
            |unit: &UnitProgress| unit.running.is_none() && unit.queued > Some(SyncCause::Retry);
        let times = if self.units.values().any(is_queued) {
            Vec::from_iter(self.units.values().filter_map(|unit| Some(unit.running?.1.end(now))))
        } else {
            let retries =
                self.retries(view, &self.siblings(view), now).into_iter().map(|(_, at)| at);
            retries.chain(self.pause.map(|pause| pause.end(now))).collect()
        };
        times.into_iter().filter(|at| *at > now).min()
    }

    /// The units whose latest files are not applied.
    pub fn siblings(&self, view: &View) -> Siblings {
        let unapplied = units::of(view, &self.source).filter_map(|(object, one)| {
            let name = object.key().name.as_str();
            Some((name, siblings::unapplied_since(view, name, one)?))
        });
        let unapplied = BTreeMap::from_iter(unapplied);
        let pending = self.units.iter().filter_map(|(name, progress)| {
            let recorded = unapplied.get(name.as_str()).copied();
            let is_syncing = progress.is_syncing_in(view);
            let is_unrecorded = progress.is_postponed || progress.failed.is_some();
            let seen_at =
                recorded.max(progress.changed_at.filter(|_| is_unrecorded).map(|at| at.0));
            let pending = PendingUnit { is_syncing, seen_at, declared: progress.declared.clone() };
            (is_syncing || is_unrecorded || recorded.is_some()).then(|| (name.clone(), pending))
        });
        // The directory of such a unit was removed, and it has no files that are not rendered.
        let removed = units::of(view, &self.source)
            .filter(|(_, one)| self.tip.is_some() && !is_in(self.tip.as_ref(), one));
        let empty = PendingUnit { declared: Some(Arc::default()), ..PendingUnit::default() };
        Siblings(
            pending
                .chain(removed.map(|(object, _)| (object.key().name.to_string(), empty.clone())))
                .collect(),
        )
    }

    /// Notes what a unit has rendered, and [coordinates](siblings::coordinate) its candidate with
    /// its siblings. Returns whether the sync must end as [`UnitOutcome::Postponed`].
    pub fn rendered(
        &mut self,
        view: &View,
        candidate: &mut Candidate,
        settings: Option<Problem>,
        now: Timestamp,
    ) -> bool {
        let name = candidate.spec.source.clone();
        let unit = self.units.entry(name.clone()).or_default();
        if unit.queued < Some(SyncCause::Change) {
            unit.declared = siblings::declared(candidate);
        }
        let needs_siblings = !candidate.problems.is_empty()
            || !candidate.deletes.is_empty()
            || self::unit(view, &name).is_some_and(|one| !one.spec.depends_on.is_empty());
        let siblings = if needs_siblings { self.siblings(view) } else { Siblings::default() };
        siblings::coordinate(view, candidate, settings, &siblings);
        candidate.dropped.extend(delivery::unit_removal::dropped_commits(view, candidate));
        let unit = self.units.entry(name.clone()).or_default();
        unit.awaits_sibling = candidate.problems.first().is_some_and(siblings::may_solve);
        let is_recent =
            unit.changed_at.is_some_and(|at| !Pause::new(at, UNRECORDED_WAIT_MAX).is_over(now));
        unit.awaits_sibling && is_recent && siblings.syncing(&name).is_some()
    }

    /// Records the end of a unit's sync. The View must reflect its result.
    pub fn finished(&mut self, view: &View, name: &str, outcome: UnitOutcome, now: Timestamp) {
        let unit = self.units.entry(name.to_owned()).or_default();
        let cause = unit.running.take().map(|(cause, _)| cause);
        unit.pause = Some(Pause::new(now, poll_after(REASON_EVERY, unit.attempts, 0.0)));
        unit.attempts += 1;
        if cause > Some(SyncCause::Retry) || outcome == UnitOutcome::Applied {
            unit.recorded_in = Some(view.revision());
        }
        match outcome {
            UnitOutcome::Applied => {
                (unit.declared, unit.awaits_sibling) = (None, false);
                // Dependencies are ready only later, which `retry_at` notices.
                let waiting = self.units.values_mut().filter(|other| other.awaits_sibling);
                waiting.for_each(|other| {
                    other.queue(if other.is_postponed {
                        SyncCause::Recheck
                    } else {
                        SyncCause::Retry
                    });
                });
            }
            UnitOutcome::Recorded => {}
            UnitOutcome::Postponed if unit.queued.is_some() => unit.queue(SyncCause::Recheck),
            UnitOutcome::Postponed => unit.is_postponed = true,
            UnitOutcome::Failed => unit.failed = cause,
        }
    }

    /// Records that the last [`UnitWork::Propose`] failed.
    pub fn proposal_failed(&mut self, now: Timestamp) {
        self.pause = Some(Pause::new(now, SLOW_AFTER));
    }

    /// Starts a queued unit if there is room: changes first, and the latest change first.
    fn start(&mut self, view: &View, now: Timestamp) -> Option<UnitWork> {
        let running = Vec::from_iter(self.units.values().filter_map(|unit| unit.running));
        let (retries, others): (Vec<_>, Vec<_>) =
            running.into_iter().partition(|(cause, _)| *cause == SyncCause::Retry);
        let starting = |least: SyncCause| {
            others.iter().filter(|(cause, slow)| *cause >= least && !slow.is_over(now)).count()
        };
        let has_room = |cause: SyncCause| match cause {
            SyncCause::Retry => retries.len() < RETRIES_MAX,
            // Each push checks the stuck units again, which must not compete with its changes.
            SyncCause::Recheck if starting(SyncCause::Change) > 0 => false,
            cause => {
                others.len() < RUNNING_MAX && starting(cause.min(SyncCause::Change)) < STARTING_MAX
            }
        };
        loop {
            let queued = self.units.iter_mut().filter(|(_, unit)| unit.running.is_none());
            let queued = queued.filter(|(_, unit)| unit.queued.is_some_and(has_room));
            let (name, progress) =
                queued.min_by_key(|(_, unit)| Reverse((unit.queued, unit.changed_at)))?;
            let cause = progress.queued.take()?;
            if unit(view, name).is_some_and(|one| is_in(self.tip.as_ref(), one)) {
                progress.running = Some((cause, Pause::new(now, SLOW_AFTER)));
                progress.revision = Some(view.revision());
                return Some(UnitWork::Sync(name.clone(), cause));
            }
        }
    }

    /// The idle units that must sync again, each with the time.
    fn retries(
        &self,
        view: &View,
        siblings: &Siblings,
        now: Timestamp,
    ) -> Vec<(String, Timestamp)> {
        let all = units::of(view, &self.source);
        let idle = UnitProgress::default();
        let retry = |(object, one): (&model::Object, &GitSource)| {
            let name = object.key().name.as_str();
            let progress = self.units.get(name).unwrap_or(&idle);
            let is_idle = progress.queued.is_none() && progress.running.is_none();
            let at = is_idle.then(|| retry_at(view, name, one, progress, siblings, now))??;
            is_in(self.tip.as_ref(), one).then(|| (name.to_owned(), at))
        };
        all.filter_map(retry).collect()
    }

    /// The next deletion, or else the record that all units have evaluated the tip.
    fn command(&self, view: &View, siblings: &Siblings) -> Result<Option<Command>, ObjectError> {
        let deletion = delivery::unit_removal::next(view, &self.source, siblings)?;
        if let Some(command) =
            deletion.or_else(|| deferred_deletion::next(view, &self.source, siblings))
        {
            return Ok(Some(command));
        }
        let is_open = self.units.values().any(|unit| unit.is_syncing_in(view) || unit.is_postponed);
        match &self.tip {
            Some(CurrentTip { id, seen_at, problems: Some(problems), .. }) if !is_open => {
                units::ended(view, &self.source, id, *seen_at, TipOutcome::Seen(problems.clone()))
            }
            _ => Ok(None),
        }
    }
}

/// A unit that is not being deleted.
fn unit<'a>(view: &'a View, name: &str) -> Option<&'a GitSource> {
    view.object(&Key::of::<GitSource>("", name)).filter(|one| !one.is_terminating())?.view()
}

/// Whether the directory of a unit is in the tip. A unit outlives its directory while the deletion
/// is frozen or lacks approval.
fn is_in(tip: Option<&CurrentTip>, unit: &GitSource) -> bool {
    let folder = unit.spec.path.rsplit('/').next().unwrap_or_default();
    tip.is_some_and(|tip| tip.folders.contains(folder))
}

/// When an idle unit must sync again.
fn retry_at(
    view: &View,
    name: &str,
    unit: &GitSource,
    progress: &UnitProgress,
    siblings: &Siblings,
    now: Timestamp,
) -> Option<Timestamp> {
    let end = |pause: Option<Pause>| Some(pause.map_or(now, |pause| pause.end(now)));
    if progress.is_postponed {
        let recorded_at = progress.changed_at.map(|at| Pause::new(at, UNRECORDED_WAIT_MAX));
        return end(recorded_at.filter(|_| siblings.syncing(name).is_some()));
    }
    if progress.failed.is_none()
        && unit.has_applied_latest()
        && source_policy::is_validated(name, unit)
    {
        return None;
    }
    if let Some((_, status)) = waiting::latest(view, name).filter(|_| progress.failed.is_none()) {
        let delay = waiting::retry_delay(status);
        let shortest = *delay.start()..=*delay.start();
        let delay = match waiting::input(status) {
            ProblemReason::DependencyNotReady if rebuild::fallback(view, name, now).is_some() => {
                delay
            }
            ProblemReason::DependencyNotReady => {
                siblings::unready_dependency(view, name, siblings).is_none().then_some(shortest)?
            }
            // A definition can only arrive with a change of State.
            ProblemReason::DefinitionNotFound if progress.revision == Some(view.revision()) => {
                return None;
            }
            _ => delay,
        };
        return end(progress.pause.map(|pause| pause.within(&delay)));
    }
    let judged =
        unit.status.judged.as_ref().and_then(|one| CommitId::parse(one.commit.as_deref()?));
    let is_due = progress.failed.is_some()
        || !source_policy::is_validated(name, unit)
        || judged.is_some_and(|judged| is_news(view, name, &judged, now));
    if is_due { end(progress.pause) } else { freeze::wake_at(view, name).filter(|at| *at > now) }
}
