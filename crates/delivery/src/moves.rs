//! Objects that move from one unit to another.
//!
//! A commit records the existing objects that it adopts, also while it is not applied. So the unit
//! that has them knows from State that it does not delete them, and needs no approval. A commit
//! that waits for another unit also records the objects that it releases, so that units which wait
//! for each other's objects can continue.

use std::collections::BTreeSet;

use kinds::{Commit, CommitState, GitSource};
use model::{CommitId, CommitName, Key, Object, ProblemReason, Revision};
use state::{DesiredObject, View};

use crate::candidate::Candidate;

/// Maximum number of adopted objects, and of released objects, that a commit lists, since its
/// record must fit in a Raft log entry.
pub(crate) const LISTED_MAX: usize = 500;

/// The list for the record of a commit. Volumes and workloads come first.
pub(crate) fn adopted(view: &View, source: &str, wanted: &[DesiredObject]) -> Vec<String> {
    let keys = wanted.iter().map(|desired| desired.object.key());
    let mut keys = Vec::from_iter(
        keys.filter(|key| view.object(key).is_some() && view.origin_in(source, key).is_none()),
    );
    keys.sort_by_key(|key| !crate::deletion::is_volume(key) && !kinds::is_workload(key));
    keys.into_iter().take(LISTED_MAX).map(Key::to_path).collect()
}

/// The list for the record of a waiting commit. It is empty unless the commit waits for a unit.
pub(crate) fn released(candidate: &Candidate) -> Vec<String> {
    let waits_for_unit = candidate.awaited.as_ref().is_some_and(|problem| {
        matches!(problem.reason(), ProblemReason::UnitPending | ProblemReason::DependencyNotReady)
    });
    let keys = candidate.removed.iter().filter(|_| waits_for_unit && candidate.is_complete);
    keys.take(LISTED_MAX).map(Key::to_path).collect()
}

/// The latest commits of a source's units that are not applied, and would adopt objects.
fn adopting<'a>(
    view: &'a View,
    parent: Option<&'a str>,
) -> impl Iterator<Item = (&'a str, &'a Object, &'a Commit)> {
    let units = view.list::<GitSource>(None).filter(move |(object, unit)| {
        !object.is_terminating()
            && !unit.has_applied_latest()
            && unit.parent().is_some_and(|own| parent.is_none_or(|parent| parent == own))
    });
    units.filter_map(|(object, unit)| {
        let (name, latest) =
            (object.key().name.as_str(), CommitId::parse(unit.status.observed_commit.as_deref()?)?);
        let record = view.object(&crate::key_of(&CommitName::new(name, &latest)))?;
        let commit = record.view::<Commit>().filter(|commit| !commit.status.adopted.is_empty())?;
        matches!(commit.status.state, CommitState::Held | CommitState::Refused)
            .then_some((name, record, commit))
    })
}

fn parent<'a>(view: &'a View, unit: &str) -> Option<&'a str> {
    view.get::<GitSource>("", unit)?.parent()
}

/// The objects that the other units of a unit's source are about to adopt.
pub(crate) fn claimed_from(view: &View, unit: &str) -> BTreeSet<Key> {
    let Some(parent) = parent(view, unit) else { return BTreeSet::new() };
    let others = adopting(view, Some(parent)).filter(|(name, ..)| *name != unit);
    others
        .flat_map(|(.., commit)| &commit.status.adopted)
        .filter_map(|path| Key::parse(path).ok())
        .collect()
}

/// Whether another unit has claimed objects since a revision.
pub(crate) fn is_claimed_since(view: &View, unit: &str, revision: Revision) -> bool {
    parent(view, unit).is_some_and(|parent| {
        adopting(view, Some(parent))
            .any(|(name, record, _)| name != unit && record.revision() > revision)
    })
}

/// Whether the latest commit of a unit is not applied, and would adopt objects.
pub fn is_adopting(view: &View, unit: &str) -> bool {
    parent(view, unit)
        .is_some_and(|parent| adopting(view, Some(parent)).any(|(name, ..)| name == unit))
}

/// Why an object that is in no source cannot be committed to one: it is on its way between units.
pub fn in_transit(view: &View, key: &Key) -> Option<String> {
    view.object(key).filter(|_| view.origin(key).is_none())?;
    let path = key.to_path();
    if let Some((unit, ..)) =
        adopting(view, None).find(|(.., commit)| commit.status.adopted.contains(&path))
    {
        return Some(format!(
            "{key} is in the latest commit of unit {unit}, which is not applied yet: change it there"
        ));
    }
    let has_left = |(unit, head): &(&str, &state::Head)| {
        view.commit_of(unit, &head.commit)
            .is_some_and(|commit| commit.status.deferred_deletions.contains_key(&path))
    };
    let (unit, _) = view.heads().find(has_left)?;
    Some(format!(
        "{key} was removed from unit {unit}, and is kept until the other units have rendered that commit: see `mainstay status`"
    ))
}
