//! Turns a record back into its object. A live Secret is never overwritten.

use k8s_openapi::api::core::v1::{Namespace, PersistentVolume};
use kinds::ownership::WrittenFields;
use model::{Key, Object};
use scheduler::claim_data;
use serde_json::Value;
use state::{Command, DesiredObject, Expect, Op, Part, View};

use super::record::{Record, Stage, stored, volume_name};
use crate::{candidate::Candidate, owners::is_going, runtime_fields};

/// The commands that come before the creation of objects from Git, so that no operator sees its
/// resource without its data. `reverted` are the records of the deletions that this undoes.
pub fn restore_before(view: &View, created: &[&DesiredObject], reverted: &[Key]) -> Vec<Command> {
    let is_created =
        |key: &Key| view.object(key).is_none() && created.iter().any(|one| one.object.key() == key);
    let commands = stored(view).filter_map(|(secret, record)| {
        let (key, is_reverted) = (record.object.key(), reverted.contains(secret.key()));
        let has_new_namespace = is_created(&Key::of::<Namespace>("", &key.namespace));
        // The controller restores the others.
        let is_due = record.stage == Stage::Due && (has_new_namespace || view.head().is_none());
        let is_possible = (has_new_namespace || has_namespace(view, key)) && !is_created(key);
        let now = (is_possible && (is_due || is_reverted))
            .then(|| restore(view, secret, record))
            .flatten();
        now.or_else(|| is_reverted.then(|| vec![delete(secret), record.at(Stage::Due).put()]))
    });
    commands.map(Command::Write).collect()
}

/// Gives the new objects of a commit the runtime fields that they had.
pub(crate) fn add_runtime_fields(view: &View, candidate: &mut Candidate) {
    for (secret, record) in stored(view).filter(|(_, one)| view.object(one.object.key()).is_none())
    {
        if (record.stage == Stage::Due || candidate.recovered.contains(secret.key()))
            && let Some(desired) =
                candidate.wanted.iter_mut().find(|one| one.object.key() == record.object.key())
        {
            desired.object =
                runtime_fields::merged(&record.object, &desired.object, &WrittenFields::ALL);
        }
    }
}

/// Whether a record is not that of a PVC whose volume has been erased.
pub(crate) fn has_data(view: &View, record: &Record) -> bool {
    volume_name(&record.object).is_none_or(|volume| claim_data::exists(view, volume))
}

pub(super) fn has_namespace(view: &View, key: &Key) -> bool {
    key.namespace.is_empty()
        || view
            .object(&Key::of::<Namespace>("", &key.namespace))
            .is_some_and(|one| !one.is_terminating())
}

/// The operations that use up a record; `None` while it has to wait.
pub(super) fn restore(view: &View, secret: &Object, record: &Record) -> Option<Vec<Op>> {
    let create =
        Op::Put { object: record.object.clone(), expect: Expect::Absent, part: Part::Main };
    let mut ops = match view.object(record.object.key()) {
        Some(live) if !is_going(view, live) => {
            let superseded =
                (!has_values(live, &record.object)).then(|| record.at(Stage::Superseded).put());
            return Some(superseded.into_iter().chain([delete(secret)]).collect());
        }
        _ if record.is_partial => return None,
        None => vec![create],
        Some(live) if !live.is_terminating() => {
            vec![without(live, "/metadata", "ownerReferences")?]
        }
        Some(claim) => release(view, claim)?.into_iter().chain([create]).collect(),
    };
    ops.push(delete(secret));
    ops.extend((!record.owners.is_empty()).then(|| record.at(Stage::Restored).put()));
    Some(ops)
}

/// Completes the deletion of a PVC that only waits for its pods, and keeps its volume for the PVC
/// that takes its place. Until then, the operator would see neither.
fn release(view: &View, claim: &Object) -> Option<[Op; 2]> {
    let volume = view.object(&Key::of::<PersistentVolume>("", volume_name(claim)?))?;
    claim.meta().finalizers.as_ref().filter(|all| **all == ["kubernetes.io/pvc-protection"])?;
    Some([without(volume, "/spec/claimRef", "uid")?, without(claim, "/metadata", "finalizers")?])
}

fn has_values(live: &Object, recorded: &Object) -> bool {
    let (now, before) = (live.value(), recorded.value());
    let mut values = before["data"].as_object().into_iter().flatten();
    values.all(|(key, value)| now["data"][key] == *value)
        && volume_name(recorded).is_none_or(|volume| volume_name(live) == Some(volume))
}

fn without(live: &Object, parent: &str, field: &str) -> Option<Op> {
    let mut value = live.value();
    value.pointer_mut(parent)?.as_object_mut()?.remove(field);
    replace(live, &value)
}

pub(super) fn replace(live: &Object, value: &Value) -> Option<Op> {
    Some(Op::Put {
        object: Object::from_value(value).ok()?,
        expect: Expect::At(live.revision()),
        part: Part::Whole,
    })
}

pub(super) fn delete(secret: &Object) -> Op {
    Op::Delete { key: secret.key().clone(), uid: secret.uid().to_owned(), grace_seconds: None }
}
