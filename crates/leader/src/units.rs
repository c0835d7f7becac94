//! A tip of a source with units: which units it concerns, and the order in which they sync it.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use delivery::{
    admit::is_news,
    source_policy, units,
    units::{Tip, TipOutcome},
};
use kinds::{CommitState, GitSource};
use model::{CommitId, Key, ObjectError, Problem, Timestamp};
use state::{Command, View};

/// The next work for a tip.
#[derive(Clone, Debug)]
pub enum UnitsWork {
    /// Propose this command. A rejection ends the round.
    Propose(Command),
    /// Find the units that the tip [`concerns`], and the objects of other units that they claim
    /// ([`units::claims`]), and record both with [`UnitsRound::set_due`].
    Compare,
    /// Sync the tip for this unit.
    Sync {
        /// The unit.
        unit: DueUnit,
        /// The objects that units take over from others ([`units::hand_over`]).
        taken: Arc<BTreeSet<Key>>,
    },
}

/// A unit that must sync a tip.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DueUnit {
    /// The name of its source.
    pub name: String,
    /// Whether it only may have changed: then the same result as before is not recorded again
    /// ([`units::is_known`]).
    pub is_precaution: bool,
}

/// Applies a tip to the units of a source: creates, syncs and deletes units, and records the
/// result.
#[derive(Clone, Debug)]
pub struct UnitsRound {
    source: String,
    tip: Tip,
    step: Step,
    commands: VecDeque<Command>,
    due: Vec<DueUnit>,
    /// The objects of other units that each unit claims.
    claims: BTreeMap<String, BTreeSet<Key>>,
    taken: Arc<BTreeSet<Key>>,
    problems: Vec<Problem>,
    /// Whether a directory exists again while its unit is being deleted.
    is_back: bool,
    has_failed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Plan { is_last: bool },
    Compare,
    Sync,
    Record { is_refused: bool },
    End,
}

impl UnitsRound {
    /// For a tip of this source.
    pub fn new(source: &str, tip: Tip) -> Self {
        Self {
            source: source.to_owned(),
            tip,
            step: Step::Plan { is_last: false },
            commands: VecDeque::new(),
            due: Vec::new(),
            claims: BTreeMap::new(),
            taken: Arc::default(),
            problems: Vec::new(),
            is_back: false,
            has_failed: false,
        }
    }

    /// For a tip that is not trusted: no unit syncs it.
    pub fn refused(source: &str, tip: Tip, problems: Vec<Problem>) -> Self {
        Self { step: Step::Record { is_refused: true }, problems, ..Self::new(source, tip) }
    }

    /// The next task, if one is left. The View must reflect the result of the previous task.
    pub fn next(&mut self, view: &View, now: Timestamp) -> Result<Option<UnitsWork>, ObjectError> {
        loop {
            if let Some(command) = self.commands.pop_front() {
                return Ok(Some(UnitsWork::Propose(command)));
            }
            match self.step {
                Step::Plan { is_last } => {
                    let planned = units::plan(view, &self.source, &self.tip, now)?;
                    self.commands = planned.commands.into();
                    self.problems = planned.problems;
                    self.is_back = planned.again && !is_last;
                    self.step = Step::Compare;
                }
                Step::Compare => {
                    self.step = Step::Sync;
                    return Ok(Some(UnitsWork::Compare));
                }
                Step::Sync => {
                    if let Some(unit) = self.pick(view) {
                        let taken = self.taken.clone();
                        return Ok(Some(UnitsWork::Sync { unit, taken }));
                    }
                    // A unit that was not synced has not taken over its new objects yet, so they
                    // must not be deleted with the unit that had them.
                    if self.has_failed {
                        self.step = Step::End;
                        continue;
                    }
                    self.commands = units::finish(view, &self.source)?.into();
                    self.step = match self.is_back {
                        true => Step::Plan { is_last: true },
                        false => Step::Record { is_refused: false },
                    };
                }
                Step::Record { is_refused } => {
                    let problems = std::mem::take(&mut self.problems);
                    let ended = match is_refused {
                        true => TipOutcome::Refused(problems),
                        false => TipOutcome::Seen(problems),
                    };
                    let record = units::ended(view, &self.source, &self.tip.commit, now, ended)?;
                    self.commands.extend(record);
                    self.step = Step::End;
                }
                Step::End => return Ok(None),
            }
        }
    }

    /// Notes the units that must sync the tip, and the objects of other units that they claim.
    pub fn set_due(&mut self, due: Vec<DueUnit>, claims: BTreeMap<String, BTreeSet<Key>>) {
        self.taken = Arc::new(claims.values().flatten().cloned().collect());
        (self.due, self.claims) = (due, claims);
    }

    /// Records that a unit could not be synced. The others are still synced, and the tip is not
    /// recorded, so that it is retried.
    pub fn failed(&mut self) {
        self.has_failed = true;
    }

    /// The next unit. Units that claim objects of other units wait until those have released them;
    /// when units wait for each other, the first of them proceeds.
    fn pick(&mut self, view: &View) -> Option<DueUnit> {
        let is_free = |unit: &DueUnit| {
            let keys = self.claims.get(&unit.name).into_iter().flatten();
            keys.filter_map(|key| view.origin(key)).all(|origin| origin.source == unit.name)
        };
        let at = self.due.iter().position(is_free).unwrap_or(0);
        (at < self.due.len()).then(|| self.due.remove(at))
    }
}

/// Compares the files of a tip with those of an earlier commit.
pub trait UnitFiles {
    /// Whether the directory of a unit and the ignore rules are the same in the tip.
    fn is_same(&mut self, unit: &str, earlier: &CommitId) -> bool;

    /// Whether other files that the unit reads differ; `None` when it is not known what it reads.
    fn differs_elsewhere(&mut self, unit: &str, earlier: &CommitId) -> Option<bool>;
}

/// Whether a unit must sync a tip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Look {
    No,
    /// A file outside the unit's directory may have changed.
    Maybe,
    Yes,
}

/// The units of a source that a tip concerns. `is_new` is whether the tip is compared for the first
/// time.
pub fn concerns(
    view: &View,
    source: &str,
    tip: &Tip,
    is_new: bool,
    files: &mut dyn UnitFiles,
    now: Timestamp,
) -> Vec<DueUnit> {
    let folders = tip.units();
    let mut looks = Vec::new();
    for (object, unit) in units::of(view, source) {
        let folder = unit.spec.path.rsplit('/').next().unwrap_or_default();
        if folders.contains(folder) {
            let name = object.key().name.as_str();
            looks.push((name, unit, need_of(view, name, unit, tip, is_new, files, now)));
        }
    }
    // A commit may have been rejected for objects that another unit has since released.
    let has_changes = looks.iter().any(|(.., need_of)| *need_of == Look::Yes);
    let is_due = |(name, unit, need_of): (&str, &GitSource, Look)| {
        let may_pass =
            need_of == Look::Maybe || has_changes && unit.status.refused_commit.is_some();
        let is_precaution = need_of != Look::Yes;
        (!is_precaution || may_pass).then(|| DueUnit { name: name.to_owned(), is_precaution })
    };
    looks.into_iter().filter_map(is_due).collect()
}

fn need_of(
    view: &View,
    name: &str,
    unit: &GitSource,
    tip: &Tip,
    is_new: bool,
    files: &mut dyn UnitFiles,
    now: Timestamp,
) -> Look {
    let judged = unit.status.judged.as_ref().filter(|_| source_policy::is_validated(name, unit));
    let judged = judged.and_then(|judged| CommitId::parse(judged.commit.as_deref()?));
    let Some(judged) = judged else { return Look::Yes };
    if judged == tip.commit {
        return if is_news(view, name, &judged, now) { Look::Yes } else { Look::No };
    }
    if !files.is_same(name, &judged) {
        return Look::Yes;
    }
    let differs = files.differs_elsewhere(name, &judged);
    let is_refused = unit.status.refused_commit.is_some();
    let waits = view.commit_of(name, &judged).is_some_and(|commit| {
        commit.status.failure.is_some() || commit.status.state == CommitState::Held
    });
    if differs == Some(true) || (is_refused || waits) && tip.requests_revalidation() {
        return Look::Yes;
    }
    let own = format!("{}/", unit.spec.path);
    let folder = tip.folders.get(unit.spec.path.rsplit('/').next().unwrap_or_default());
    let leaves =
        || folder.is_some_and(|folder| folder.names.iter().any(|path| !path.starts_with(&own)));
    let is_open = is_refused && is_new || is_news(view, name, &judged, now);
    if is_open || differs.is_none() && leaves() { Look::Maybe } else { Look::No }
}
