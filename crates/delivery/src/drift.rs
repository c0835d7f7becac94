//! Drift: finds objects that Git has and the cluster has lost, restores them from the applied
//! commit, and records an event.
//!
//! Objects get lost in only a few ways: a Pod from Git is deleted or evicted, an owner that is not
//! in Git is deleted with its dependents, or a namespace is deleted with all its objects. Fields
//! that belong to other writers (status, addresses, replicas) are not compared
//! (docs/adr/0028-drift.md).

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Event, Namespace};
use model::{Key, Object, ObjectError};
use state::{Command, DELETED, DesiredObject, ENTRY_BYTES_MAX, Expect, NewEvent, Op, Part, View};

use crate::candidate::rank;

/// The reason of the event.
pub const CORRECTED: &str = "DriftCorrected";

/// The lost objects of a source that can be restored: they are completely deleted, and their
/// namespace exists or is restored with them.
pub fn gone(view: &View, source: &str) -> BTreeSet<Key> {
    let is_gone = |key: &Key| view.object(key).is_none() && view.origin_in(source, key).is_some();
    let gone: BTreeSet<Key> = view.drifted().filter(|key| is_gone(key)).cloned().collect();
    let has_place = |key: &&Key| {
        let namespace = Key::of::<Namespace>("", &key.namespace);
        let stays = |namespace: &Object| !namespace.is_terminating();
        key.namespace.is_empty()
            || gone.contains(&namespace)
            || view.object(&namespace).is_some_and(stays)
    };
    gone.iter().filter(has_place).cloned().collect()
}

/// The commands that restore the lost objects that the applied commit has.
pub fn put_back(
    wanted: &[DesiredObject],
    gone: &BTreeSet<Key>,
) -> Result<Vec<Command>, ObjectError> {
    let mut wanted: Vec<&DesiredObject> =
        wanted.iter().filter(|desired| gone.contains(desired.object.key())).collect();
    wanted.sort_by_key(|desired| rank(&desired.object));
    let (mut commands, mut bytes) = (vec![Vec::new()], 0);
    for desired in wanted {
        let object = Object::from_value(&desired.stored())?;
        bytes += object.bytes().len();
        if bytes > ENTRY_BYTES_MAX / 2 {
            commands.push(Vec::new());
            bytes = object.bytes().len();
        }
        if let Some(last) = commands.last_mut() {
            last.push(Op::Put { object, expect: Expect::Absent, part: Part::Main });
        }
    }
    Ok(commands.into_iter().filter(|ops| !ops.is_empty()).map(Command::Write).collect())
}

/// The user who last deleted an object through the API, if there is one.
fn deleted_by<'a>(view: &'a View, key: &Key) -> Option<&'a str> {
    let namespace = if key.namespace.is_empty() { "default" } else { &key.namespace };
    let about = |event: &&Event| {
        let object = &event.involved_object;
        event.reason.as_deref() == Some(DELETED)
            && object.kind.as_deref() == Some(key.kind.kind.as_str())
            && object.name.as_deref() == Some(key.name.as_str())
    };
    let events = view.list::<Event>(Some(namespace)).map(|(_, event)| event).filter(about);
    let last = events.max_by_key(|event| event.last_timestamp.as_ref().map(|time| time.0));
    last?.source.as_ref()?.component.as_deref()
}

/// The command that records the restored objects, each with its file and line.
pub fn note(view: &View, gone: &BTreeSet<Key>) -> Option<Command> {
    let event = |key: &Key| {
        let (object, origin) = (view.object(key)?, view.origin(key)?);
        let who = deleted_by(view, key).map(|who| format!(" by {who}")).unwrap_or_default();
        let message = format!(
            "deleted outside of Git{who}; recreated from {} in commit {}",
            origin.location(),
            origin.commit.short()
        );
        Some(Op::Event(NewEvent {
            regarding: key.clone(),
            uid: object.uid().to_owned(),
            warning: true,
            reason: CORRECTED.to_owned(),
            message,
            source: "drift-controller".to_owned(),
        }))
    };
    let events: Vec<Op> = gone.iter().filter_map(event).collect();
    (!events.is_empty()).then_some(Command::Write(events))
}
