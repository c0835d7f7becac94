//! Deletes the objects that have left a unit only once they are known not to have moved.
//!
//! While a changed sibling is not rendered, the rest of the commit is applied. Its removed objects
//! leave the unit, so that any sibling can adopt them, and are listed in the status of the commit.

use std::collections::BTreeMap;

use controller_core::batch::Batch;
use kinds::Commit;
use model::{CommitName, Key, Object};
use state::{Command, View};

use crate::{candidate::Candidate, siblings::Siblings, units, unused_config};

/// Maximum number of deletions that one commit defers, since its record must fit in a Raft log
/// entry. With more, the whole commit waits.
pub(crate) const OBJECTS_MAX: usize = 500;

/// When the oldest change that a unit has not applied was first seen; `latest` at the latest.
pub(crate) fn pending_since(view: &View, unit: &str, latest: i64) -> i64 {
    let seen_at = |commit: &Commit| commit.status.timings.seen_at;
    let applied = head(view, unit).and_then(|(_, commit)| seen_at(commit));
    let unapplied =
        view.commits_of(unit).filter(|(.., one)| one.status.timings.admitted_at.is_none());
    let later =
        unapplied.filter_map(|(.., commit)| seen_at(commit)).filter(|at| Some(*at) > applied);
    later.fold(latest, i64::min)
}

/// The list for the record of a commit: the open deletions of earlier commits, and its own.
pub(crate) fn listed(view: &View, candidate: &Candidate) -> BTreeMap<String, i64> {
    let is_back = |key: &Key| candidate.wanted.iter().any(|desired| desired.object.key() == key);
    let earlier = open(view, &candidate.spec.source).map(|(object, since)| (object.key(), since));
    let mut all = BTreeMap::from_iter(earlier.filter(|(key, _)| !is_back(key)));
    if !candidate.deferred.is_empty() {
        let in_use = unused_config::waiting(view, candidate);
        let own = candidate.deferred.iter().filter(|(key, _)| !in_use.contains(key));
        all.extend(own.map(|(key, since)| (key, *since)));
    }
    all.into_iter().map(|(key, since)| (key.to_path(), since)).collect()
}

fn head<'a>(view: &'a View, unit: &str) -> Option<(&'a Object, &'a Commit)> {
    let object =
        view.object(&crate::key_of(&CommitName::new(unit, &view.head_of(unit)?.commit)))?;
    Some((object, object.view()?))
}

/// The listed objects of a unit that still exist, and that no source has adopted.
pub(crate) fn open<'a>(
    view: &'a View,
    unit: &str,
) -> impl Iterator<Item = (&'a Object, i64)> + use<'a> {
    let listed = head(view, unit).into_iter().flat_map(|(_, one)| &one.status.deferred_deletions);
    listed.filter_map(|(path, since)| {
        let object = view.object(&Key::parse(path).ok()?)?;
        (view.origin(object.key()).is_none() && !object.is_terminating())
            .then_some((object, *since))
    })
}

/// Whether an object is never deleted by the unit that it has left, once it is known to move. The
/// approval of that commit was not meant for its data.
pub(crate) fn outlives_move(key: &Key) -> bool {
    crate::deletion::is_volume(key) || key.is::<k8s_openapi::api::core::v1::Namespace>()
}

/// The next command that carries out or forgets deferred deletions of a source's units.
pub fn next(view: &View, source: &str, siblings: &Siblings) -> Option<Command> {
    units::of(view, source).find_map(|(unit, _)| of_unit(view, &unit.key().name, siblings))
}

fn of_unit(view: &View, unit: &str, siblings: &Siblings) -> Option<Command> {
    let (record, commit) =
        head(view, unit).filter(|(_, c)| !c.status.deferred_deletions.is_empty())?;
    let may_move = |(object, since): &(&Object, i64)| {
        // The unit itself may be about to take the object back.
        siblings.is_syncing(unit)
            || siblings.declares(object.key())
            || siblings.unrendered(unit, *since).is_some()
    };
    let (waiting, gone): (Vec<_>, Vec<_>) = open(view, unit)
        .filter(|(object, _)| !(outlives_move(object.key()) && siblings.declares(object.key())))
        .partition(may_move);
    if waiting.len() == commit.status.deferred_deletions.len() {
        return None;
    }
    let mut gone = Vec::from_iter(gone.into_iter().map(|(object, _)| object.key().clone()));
    render::apply_order(&mut gone);
    let mut batch = Batch::default();
    gone.iter().rev().filter_map(|key| view.object(key)).for_each(|object| batch.delete(object));
    let mut status = commit.status.clone();
    status.deferred_deletions =
        waiting.into_iter().map(|(object, since)| (object.key().to_path(), since)).collect();
    batch.status(record, &status);
    batch.into_commands().pop()
}
