//! What a unit needs from the other units of its source.
//!
//! Units sync independently, with three exceptions. A unit waits for the units that it depends on.
//! It is not rejected for what a sibling may be about to provide or to [adopt](crate::moves). And
//! its deletions are [deferred](crate::deferred_deletion) while the objects may have moved.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use kinds::{CommitState, GitSource};
use model::{CommitId, Key, Problem, ProblemReason};
use state::View;

use crate::{
    admit, approval,
    candidate::{Candidate, changes_nothing},
    deferred_deletion,
    moves::LISTED_MAX,
    source_order, waiting,
};

/// How long before its removal from one unit an object may have been added to another. A unit that
/// has been stuck for longer does not hold up new deletions.
const MOVE_MS_MAX: i64 = 24 * 3600 * 1000;

/// A unit whose latest files are not applied.
#[derive(Clone, Debug, Default)]
pub struct PendingUnit {
    /// Whether it has yet to evaluate them.
    pub is_syncing: bool,
    /// When they were first seen, in milliseconds since the Unix epoch.
    pub seen_at: Option<i64>,
    /// The new and changed objects in them; `None` until all of them are rendered.
    pub declared: Option<Arc<BTreeSet<Key>>>,
}

/// The pending units of a source, by name.
#[derive(Clone, Debug, Default)]
pub struct Siblings(pub BTreeMap<String, PendingUnit>);

impl Siblings {
    fn of<'a>(&'a self, unit: &'a str) -> impl Iterator<Item = (&'a str, &'a PendingUnit)> {
        self.0
            .iter()
            .map(|(name, other)| (name.as_str(), other))
            .filter(move |(name, _)| *name != unit)
    }

    /// Whether a unit has yet to evaluate its latest files.
    pub fn is_syncing(&self, unit: &str) -> bool {
        self.0.get(unit).is_some_and(|pending| pending.is_syncing)
    }

    /// Another unit that has yet to evaluate its latest files.
    pub fn syncing<'a>(&'a self, unit: &'a str) -> Option<&'a str> {
        self.of(unit).find(|(_, other)| other.is_syncing).map(|(name, _)| name)
    }

    /// A sibling to which objects may have moved that left `unit` at the time `since`: it has
    /// changed since shortly before, and is not rendered.
    pub(crate) fn unrendered<'a>(&'a self, unit: &'a str, since: i64) -> Option<&'a str> {
        let has_changed =
            |other: &PendingUnit| other.is_syncing || other.seen_at >= Some(since - MOVE_MS_MAX);
        let mut others = self.of(unit);
        others
            .find(|(_, other)| other.declared.is_none() && has_changed(other))
            .map(|(name, _)| name)
    }

    /// Whether a pending unit has an object in its latest files.
    pub(crate) fn declares(&self, key: &Key) -> bool {
        self.0.values().any(|other| other.declared.as_ref().is_some_and(|all| all.contains(key)))
    }
}

/// When the latest commit of a unit was first seen, if it is rejected or held.
pub fn unapplied_since(view: &View, name: &str, unit: &GitSource) -> Option<i64> {
    if unit.has_applied_latest() {
        return None;
    }
    let latest = CommitId::parse(unit.status.observed_commit.as_deref()?)?;
    let status = &view.commit_of(name, &latest)?.status;
    // A held commit is superseded shortly before the commit that replaces it is applied.
    let is_replaced =
        status.state == CommitState::Superseded && status.timings.admitted_at.is_none();
    let is_unapplied =
        unit.status.refused_commit.is_some() || status.state == CommitState::Held || is_replaced;
    status.timings.seen_at.filter(|_| is_unapplied)
}

/// The objects that a candidate adds or changes; `None` if some of its files were not rendered.
pub fn declared(candidate: &Candidate) -> Option<Arc<BTreeSet<Key>>> {
    let keys = candidate.wanted.iter().map(|desired| desired.object.key().clone());
    candidate.is_complete.then(|| Arc::new(keys.collect()))
}

/// Whether the commit of a sibling could solve a problem.
pub fn may_solve(problem: &Problem) -> bool {
    matches!(
        problem.reason(),
        ProblemReason::NamespaceNotFound
            | ProblemReason::ManagedByOtherSource
            | ProblemReason::DefinitionNotFound
            | ProblemReason::CredentialMissing
            | ProblemReason::UnapprovedDeletion
            | ProblemReason::UnitPending
            | ProblemReason::DependencyNotReady
    )
}

/// The first dependency of a unit that is not healthy at its latest files.
pub fn unready_dependency<'a>(view: &'a View, unit: &str, siblings: &Siblings) -> Option<&'a str> {
    let is_ready = |name: &str| {
        let other = view.get::<GitSource>("", name);
        !siblings.0.contains_key(name)
            && other.is_some_and(|other| source_order::why_not_healthy(view, name, other).is_none())
    };
    let all = &view.get::<GitSource>("", unit)?.spec.depends_on;
    all.iter().map(String::as_str).find(|name| !is_ready(name))
}

/// Makes the candidate of a unit wait for its siblings where it must, and defers its deletions.
/// `settings` is the problem of its [settings](crate::unit_settings).
pub fn coordinate(
    view: &View,
    candidate: &mut Candidate,
    settings: Option<Problem>,
    siblings: &Siblings,
) {
    let unit = candidate.spec.source.clone();
    if let Some(problem) = settings {
        candidate.problems.insert(0, problem);
        (candidate.awaited, candidate.held) = (None, None);
        return;
    }
    let is_new = !candidate.is_head(view)
        && (!candidate.problems.is_empty() || !changes_nothing(view, candidate));
    if let Some(other) = unready_dependency(view, &unit, siblings).filter(|_| is_new) {
        // Its other problems may end with that commit.
        candidate.problems.clear();
        let message = format!("unit {other} is not healthy at its latest commit");
        return wait(candidate, ProblemReason::DependencyNotReady, message);
    }
    if candidate.problems.is_empty() {
        return defer_deletions(view, candidate, siblings);
    }
    if candidate.awaited.is_none()
        && candidate.problems.iter().all(may_solve)
        && let Some(message) = awaited_sibling(view, candidate, siblings)
    {
        wait(candidate, ProblemReason::UnitPending, message);
    }
}

/// The sibling that may solve the problems of a candidate, in a sentence.
fn awaited_sibling(view: &View, candidate: &Candidate, siblings: &Siblings) -> Option<String> {
    let unit = candidate.spec.source.as_str();
    if candidate.problems.iter().all(approval::is_deletion) {
        let since = deferred_deletion::pending_since(view, unit, candidate.seen_at.0);
        return siblings.unrendered(unit, since).map(may_have_objects);
    }
    let moving = candidate.wanted.iter().find_map(|desired| {
        let key = desired.object.key();
        let owner = view
            .origin(key)
            .map(|origin| origin.source.as_str())
            .filter(|owner| *owner != unit && siblings.0.contains_key(*owner))?;
        let released = waiting::latest(view, owner).map_or(0, |(_, status)| status.released.len());
        Some(if released == LISTED_MAX {
            format!("unit {owner} still has {key}, and releases only {LISTED_MAX} objects while it waits: move fewer objects in one commit")
        } else {
            format!("unit {owner} still has {key}, and its latest commit is not applied")
        })
    });
    moving.or_else(|| {
        Some(format!("unit {} may provide what this commit lacks", siblings.syncing(unit)?))
    })
}

fn may_have_objects(other: &str) -> String {
    format!("unit {other} is not rendered, and may have objects that this commit deletes")
}

fn defer_deletions(view: &View, candidate: &mut Candidate, siblings: &Siblings) {
    let unit = candidate.spec.source.clone();
    let since = deferred_deletion::pending_since(view, &unit, candidate.seen_at.0);
    // An object that moves is not deleted, so no webhook reviews it as a deletion.
    let moved = Vec::from_iter(candidate.deletes.extract_if(.., |key| siblings.declares(key)));
    let deletable = moved.iter().filter(|key| !deferred_deletion::outlives_move(key));
    candidate
        .deferred
        .extend(deletable.take(deferred_deletion::OBJECTS_MAX).map(|key| (key.clone(), since)));
    candidate
        .retained
        .extend(moved.iter().filter(|key| deferred_deletion::outlives_move(key)).map(Key::to_path));
    candidate.left.extend(moved);
    let other = siblings.unrendered(&unit, since).filter(|_| !candidate.deletes.is_empty());
    let Some(other) = other else { return };
    candidate.deferred.extend(candidate.deletes.iter().map(|key| (key.clone(), since)));
    // A new object may need what an old one has, such as a node port.
    if candidate.deferred.len() > deferred_deletion::OBJECTS_MAX
        || !admit::trial(view, candidate).is_empty()
    {
        wait(candidate, ProblemReason::UnitPending, may_have_objects(other));
    }
}

fn wait(candidate: &mut Candidate, reason: ProblemReason, message: String) {
    candidate.wait_for(Problem { message, ..Problem::default() }.with_reason(reason));
}
