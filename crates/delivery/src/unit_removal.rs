//! Deletes a unit whose directory was removed, once its objects cannot be moving to a sibling.

use std::collections::BTreeSet;

use kinds::{DroppedCommit, GitSource};
use model::{Key, Object, ObjectError};
use state::{Command, Op, View};

use crate::{
    candidate::Candidate,
    deferred_deletion,
    siblings::Siblings,
    units::{keep, owned, pruned, release},
    unpushed,
};

/// Maximum number of objects that one Raft log entry deletes: the longest key has 750 bytes, and an
/// entry may have 1 MiB.
const DELETES_MAX: usize = 1_000;

/// The next command that deletes a removed unit of a source, or objects that it still owns. The
/// unit stays while its objects may move to a sibling.
pub fn next(
    view: &View,
    source: &str,
    siblings: &Siblings,
) -> Result<Option<Command>, ObjectError> {
    for (object, unit) in owned(view, source).filter(|(object, _)| object.is_terminating()) {
        let name = object.key().name.as_str();
        let removed_at = unit.status.last_fetch_at.unwrap_or_default();
        let deferred = Vec::from_iter(deferred_deletion::open(view, name));
        let since = deferred_deletion::pending_since(view, name, removed_at);
        let since = deferred.iter().map(|(_, at)| *at).fold(since, i64::min);
        let mut keys = if unit.spec.prune.disabled { Vec::new() } else { pruned(view, name) };
        keys.extend(deferred.iter().map(|(object, _)| object.key().clone()));
        keys.retain(|key| view.object(key).is_some_and(|object| !object.is_terminating()));
        let own = pruned(view, name);
        let kept = Vec::from_iter(
            own.into_iter()
                .filter(|key| deferred_deletion::outlives_move(key) && siblings.declares(key)),
        );
        if !kept.is_empty() {
            return Ok(Some(Command::Write(vec![keep(object, &kept)?])));
        }
        if siblings.is_syncing(name)
            || !keys.is_empty() && siblings.unrendered(name, since).is_some()
        {
            continue;
        }
        let (moving, mut gone): (Vec<_>, Vec<_>) =
            keys.into_iter().partition(|key| siblings.declares(key));
        // Deleting a namespace or a definition would delete the objects that move.
        gone.retain(|key| moving.is_empty() || !key.namespace.is_empty());
        render::apply_order(&mut gone);
        let delete =
            |key: &Key| Op::Delete { key: key.clone(), uid: String::new(), grace_seconds: None };
        let mut ops: Vec<Op> = gone.iter().rev().take(DELETES_MAX).map(delete).collect();
        if moving.is_empty() && gone.len() <= DELETES_MAX {
            // After the unit is deleted, its objects belong to no source, and are then deleted.
            ops.insert(0, release(object)?);
        }
        if !ops.is_empty() {
            return Ok(Some(Command::Write(ops)));
        }
    }
    Ok(None)
}

/// The unpushed commits of the removed units whose objects a candidate adopts. They changed a
/// directory that no longer exists.
pub fn dropped_commits(view: &View, candidate: &Candidate) -> Vec<DroppedCommit> {
    let origins = candidate.wanted.iter().filter_map(|desired| view.origin(desired.object.key()));
    let owners = BTreeSet::from_iter(origins.map(|origin| origin.source.as_str()));
    let is_removed = |unit: &&str| {
        view.object(&Key::of::<GitSource>("", unit)).is_some_and(Object::is_terminating)
    };
    owners
        .into_iter()
        .filter(is_removed)
        .flat_map(|unit| unpushed::all_dropped(view, unit, &candidate.commit))
        .collect()
}
