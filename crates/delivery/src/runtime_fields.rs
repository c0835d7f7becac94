//! Adds what controllers have set to the objects of a commit, so that plans, policies, webhooks and
//! rollouts see each object as it will be stored.

use kinds::{
    Kinds, Strictness,
    ownership::{self, RuntimeFields, WrittenFields},
};
use model::{Object, Problem};
use render::Manifests;
use state::{DesiredObject, View};

use crate::candidate::{differs, hook};

/// An object of a commit with the runtime fields of `live`.
pub fn merged(live: &Object, object: &Object, written: &WrittenFields) -> Object {
    let mut value = object.value();
    ownership::carry_over(live, &mut value, written);
    Object::from_value(&value).unwrap_or_else(|_| object.clone())
}

/// Merges the changed objects of a commit; returns the problems of those that become invalid.
pub(crate) fn merge_all(
    view: &View,
    kinds: &Kinds,
    manifests: &Manifests,
    wanted: &mut [DesiredObject],
) -> Vec<Problem> {
    let mut problems = Vec::new();
    for desired in wanted.iter_mut().filter(|desired| differs(view, desired)) {
        if ownership::has_annotations(&desired.object) {
            // The file is the output of `kubectl get`.
            let mut value = desired.object.value();
            ownership::reset_annotations(&mut value, None);
            desired.object = Object::from_value(&value).unwrap_or_else(|_| desired.object.clone());
        }
        let live =
            view.object(desired.object.key()).filter(|live| ownership::has_annotations(live));
        if let Some(live) = live.filter(|_| hook(desired).is_none())
            && let Some(rendered) = manifests.object(live.key())
        {
            desired.object = merged(live, &desired.object, &rendered.written_fields);
            problems.extend(conflict(kinds, desired));
        }
    }
    problems
}

fn conflict(kinds: &Kinds, desired: &DesiredObject) -> Option<Problem> {
    let error =
        kinds.admit(desired.object.value(), Strictness::Ignore).err()?.into_iter().next()?;
    let fields = RuntimeFields::of(&desired.object);
    let fields = Vec::from_iter(fields.iter().map(|(path, _)| path.to_string())).join(", ");
    let message = format!(
        "{} is invalid together with what controllers have set ({fields}): {error}; set the field in the \
         manifest, or remove it with `kubectl edit`",
        desired.object.key()
    );
    Some(at_origin(desired, message))
}

fn at_origin(desired: &DesiredObject, message: String) -> Problem {
    Problem {
        file: desired.origin.file.clone(),
        line: desired.origin.line,
        message,
        ..Problem::default()
    }
}
