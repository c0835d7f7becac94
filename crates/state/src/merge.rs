//! Builds the value of a written object: the writer's fields, together with the fields that the
//! writer is not allowed to set.
//!
//! The result depends on the kinds of this release: their defaults, and the fields of their types.
//! The proposer of an entry therefore merges its objects ([`Draft`](super::Draft)). Applying merges
//! only custom resources, which have neither, and the objects of entries before version 4.

use k8s_openapi::api::{batch::v1::Job, core::v1::Namespace};
use kinds::{
    Reason,
    ownership::{WrittenFields, carry_over},
};
use model::{Key, Labels, NodeName, Object, Problem, ProblemReason, Revision, fnv1a};
use serde_json::{Value, json};

use super::{
    command::{Base, DesiredObject, Refusal},
    view::{View, is_hook},
};

/// The writer of a new version: the object's owner, who sets every field, or Git, which never sets
/// fields of the running cluster (owners, nodes).
#[derive(Clone, Copy)]
pub(super) enum Writer {
    Owner,
    Git,
}

impl Base {
    /// The base of an object that was merged with `live`.
    pub(super) fn of(merged: &Value, live: Option<&Object>, is_anew: bool) -> Self {
        let fits_any_status = is_anew || merged.get("status").is_none();
        let hash = live.filter(|_| fits_any_status).map(hash_without_status);
        Self { revision: revision_of(live), is_anew, hash }
    }

    /// Whether the merged object can replace this stored one.
    pub(super) fn fits(&self, live: Option<&Object>) -> bool {
        let is_same = |(hash, live)| hash == hash_without_status(live);
        self.revision == revision_of(live) || self.hash.zip(live).is_some_and(is_same)
    }
}

fn hash_without_status(object: &Object) -> u64 {
    let mut value = object.value();
    carry(&mut value, &Value::Null, "status");
    carry(&mut value["metadata"], &Value::Null, "resourceVersion");
    fnv1a(value.to_string().as_bytes())
}

/// Whether objects with this key are merged by the types of a release.
pub(super) fn is_built_in(key: &Key) -> bool {
    kinds::lookup(&key.kind).is_some()
}

/// The value requested by the first report of a node.
pub(super) fn new_node(node: &NodeName, labels: &Labels, status: &Value) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Node", "spec": {}, "status": status,
        "metadata": { "name": node.as_str(), "labels": labels },
    })
}

/// The value requested by a commit. The replica count comes from the live object, unless the
/// manifest sets it.
pub(super) fn wanted(desired: &DesiredObject, live: Option<&Object>) -> Value {
    let mut value = desired.stored();
    if let Some(live) = live.filter(|_| desired.origin.open) {
        value["spec"]["replicas"] = live.value()["spec"]["replicas"].clone();
    }
    value
}

/// As [`wanted`], with the runtime fields as they are now: a controller may have written since the
/// commit was validated.
pub(super) fn wanted_with_runtime_fields(desired: &DesiredObject, live: Option<&Object>) -> Value {
    let mut value = wanted(desired, live);
    if let Some(live) = live.filter(|live| !is_hook(live)) {
        carry_over(live, &mut value, &WrittenFields::ALL);
    }
    value
}

/// The revision of the stored object; 0 when there is none.
pub(super) fn revision_of(live: Option<&Object>) -> Revision {
    live.map(Object::revision).unwrap_or_default()
}

/// As [`merge`], without the status of `live`, which [`with_status`] adds back: a node's status is
/// many times larger than the rest.
pub(super) fn merge_for_entry(
    view: &View,
    key: &Key,
    wanted: Value,
    live: Option<&Object>,
    writer: Writer,
) -> Result<Value, Refusal> {
    let mut value = merge(view, key, wanted, live, writer)?;
    if live.is_some_and(|live| live.value().get("status") == value.get("status")) {
        carry(&mut value, &Value::Null, "status");
    }
    Ok(value)
}

/// A merged value with the status of the object from which it was made, unless it has its own.
pub(super) fn with_status(mut value: Value, live: &Value) -> Value {
    if value.get("status").is_none() {
        carry(&mut value, live, "status");
    }
    value
}

/// The value of a new object (without `live`) or of a new version, before State adds the fields
/// that only it can set.
pub(super) fn merge(
    view: &View,
    key: &Key,
    wanted: Value,
    live: Option<&Object>,
    writer: Writer,
) -> Result<Value, Refusal> {
    let Some(live) = live else {
        return view.kinds.create_value(&key.kind, wanted).ok_or_else(|| shapeless(key));
    };
    let object = parsed(&wanted, key)?;
    let updated = match writer {
        Writer::Owner => view.kinds.update(live, &object),
        Writer::Git => view.kinds.adopt(live, &object),
    };
    let mut value = updated.map_err(|errors| invalid(&errors))?.value();
    if key.is::<Namespace>() && live.is_terminating() {
        // Only the namespace controller releases a namespace, by writing it without finalizers.
        carry(&mut value, &wanted, "spec");
    }
    Ok(value)
}

/// Whether an object of a commit replaces the stored one instead of changing it: a hook runs again,
/// and a Job with another template is another Job. The pods of the old object are deleted with it.
pub(super) fn is_recreated(view: &View, object: &Object) -> bool {
    let other = |live: &Object| view.kinds.adopt(live, object).is_err();
    view.object(object.key()).is_some_and(|live| {
        !has_finalizers(&live.value())
            && (is_hook(object) || object.key().is::<Job>() && other(live))
    })
}

pub(super) fn has_finalizers(value: &Value) -> bool {
    let any = |list: &Value| list.as_array().is_some_and(|l| !l.is_empty());
    let namespace = value["kind"] == "Namespace" && any(&value["spec"]["finalizers"]);
    namespace || any(&value["metadata"]["finalizers"])
}

pub(super) fn parsed(value: &Value, key: &Key) -> Result<Object, Refusal> {
    Object::from_value(value).map_err(|e| Refusal::Misplaced(format!("{key}: {e}")))
}

pub(super) fn shapeless(key: &Key) -> Refusal {
    Refusal::Misplaced(format!("{key} cannot be decoded as its kind"))
}

fn invalid(errors: &[kinds::FieldError]) -> Refusal {
    let problem = |e: &kinds::FieldError| Problem {
        field: e.field.clone(),
        message: e.detail.clone(),
        reason: Some(match e.reason {
            Reason::Required => ProblemReason::FieldValueRequired,
            Reason::Forbidden => ProblemReason::FieldValueForbidden,
            Reason::Duplicate => ProblemReason::FieldValueDuplicate,
            Reason::NotSupported => ProblemReason::FieldValueNotSupported,
            _ => ProblemReason::FieldValueInvalid,
        }),
        ..Problem::default()
    };
    Refusal::Invalid { problems: errors.iter().map(problem).collect() }
}

/// Copies a field from `from` to `to`, or removes it there when `from` does not have it.
fn carry(to: &mut Value, from: &Value, field: &str) {
    match (from.get(field), to.as_object_mut()) {
        (Some(kept), Some(to)) => {
            to.insert(field.to_owned(), kept.clone());
        }
        (None, Some(to)) => {
            to.remove(field);
        }
        (_, None) => {}
    }
}
