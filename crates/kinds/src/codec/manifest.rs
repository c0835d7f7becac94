//! Separates the fields of an object that belong to its manifest from those that clients and
//! controllers maintain in the live object.
//!
//! The manifest has the metadata fields `name`, `namespace`, `labels` and `annotations`, and all
//! fields other than metadata and status. Finalizers, owners, managedFields, system-managed
//! annotations and all other metadata belong to the live object: commits neither contain nor remove
//! them (docs/guides/kubectl-writes.md).

use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolume, Secret};
use model::Object;
use serde_json::{Map, Value, json};

use crate::core::{
    claim_binding,
    claim_binding::{BIND_COMPLETED, BOUND_BY_CONTROLLER},
};

/// The metadata fields of a manifest.
const MANIFEST_FIELDS: [&str; 4] = ["name", "namespace", "labels", "annotations"];

/// The annotation in which `kubectl apply` keeps the manifest that it applied last.
pub const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The leader election annotation of a ConfigMap or Endpoints; it changes about every second.
const LEADER: &str = "control-plane.alpha.kubernetes.io/leader";

/// Annotations that clients and controllers write; each entry also matches as a prefix.
const NOTES: [&str; 7] = [
    LAST_APPLIED,
    BIND_COMPLETED,
    BOUND_BY_CONTROLLER,
    "local.mainstay.io/",
    "deployment.kubernetes.io/",
    "deprecated.daemonset.template.generation",
    "control-plane.alpha.kubernetes.io/",
];

/// The annotations with an object's origin in Git, which only the cluster writes.
const ORIGIN: [&str; 2] = ["mainstay.io/commit", "mainstay.io/source"];

/// The annotation of objects that Helm creates and deletes around a release. An object in a file
/// with this annotation is a hook of the commit ([`crate::order()`]).
const HELM_HOOK: &str = "helm.sh/hook";

/// The type of the Secrets in which Helm stores its releases.
const HELM_RELEASE: &str = "helm.sh/release.v1";

/// The metadata fields that only the cluster writes.
pub(crate) const KEPT: [&str; 7] = [
    "uid",
    "creationTimestamp",
    "generation",
    "resourceVersion",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "selfLink",
];

/// Whether a metadata field belongs to the manifest.
pub(crate) fn is_in_manifest(field: &str) -> bool {
    MANIFEST_FIELDS.contains(&field)
}

/// Whether only the cluster writes a metadata field.
pub(crate) fn is_clusters(field: &str) -> bool {
    KEPT.contains(&field)
}

/// Whether an annotation is written by a client or controller.
pub(crate) fn is_note(annotation: &str) -> bool {
    is_origin(annotation) || NOTES.iter().any(|note| annotation.starts_with(note))
}

/// Whether an annotation records the origin of an object in Git.
pub(crate) fn is_origin(annotation: &str) -> bool {
    ORIGIN.contains(&annotation)
}

/// The manifest of an object: without its status and system-managed fields.
pub fn as_manifest(mut value: Value) -> Value {
    claim_binding::drop_claim_uid(&mut value);
    if let Some(object) = value.as_object_mut() {
        object.remove("status");
        // kubectl sends an empty spec for a Namespace without one.
        if object.get("spec").and_then(Value::as_object).is_some_and(Map::is_empty) {
            object.remove("spec");
        }
    }
    let Some(meta) = value.get_mut("metadata").and_then(Value::as_object_mut) else { return value };
    meta.retain(|field, value| is_in_manifest(field) && !value.is_null());
    if let Some(annotations) = meta.get_mut("annotations").and_then(Value::as_object_mut) {
        annotations.retain(|name, _| !is_note(name));
        if annotations.is_empty() {
            meta.remove("annotations");
        }
    }
    value
}

/// The live object with a write's changes to the system-managed fields. `before` is the object that
/// the writer saw (absent for a new object), `after` the object that the writer sent.
///
/// Lists are changed item by item, so that a finalizer that another client added in the meantime is
/// kept.
pub fn with_notes(live: &Object, before: Option<&Object>, after: &Object) -> Value {
    let (mut value, after) = (live.value(), after.value());
    let before = before.map(Object::value).unwrap_or_default();
    if live.key().is::<PersistentVolume>() {
        claim_binding::follow_release(&mut value, &before, &after);
    }
    let fields = |of: &Value| of["metadata"].as_object().cloned().unwrap_or_default();
    let (was, now) = (fields(&before), fields(&after));
    let kept = |field: &&String| !is_in_manifest(field) && !is_clusters(field);
    for field in was.keys().chain(now.keys()).filter(kept) {
        let meta = &mut value["metadata"];
        let next = changed(meta.get(field), was.get(field), now.get(field));
        put(meta, field, next);
    }
    let notes = |of: &Map<String, Value>| match of.get("annotations") {
        Some(Value::Object(all)) => all.clone(),
        _ => Map::new(),
    };
    let (was, now) = (notes(&was), notes(&now));
    for note in was.keys().chain(now.keys()).filter(|name| is_note(name)) {
        if was.get(note) == now.get(note) || is_origin(note) {
            continue;
        }
        if !value["metadata"]["annotations"].is_object() {
            value["metadata"]["annotations"] = json!({});
        }
        put(&mut value["metadata"]["annotations"], note, now.get(note).cloned());
    }
    value
}

/// The new value of a field that a write changed from `was` to `now`.
fn changed(live: Option<&Value>, was: Option<&Value>, now: Option<&Value>) -> Option<Value> {
    if was == now {
        return live.cloned();
    }
    let items = |value: Option<&Value>| value.and_then(Value::as_array).cloned();
    if now.is_some_and(|now| !now.is_array() && !now.is_null()) {
        return now.cloned();
    }
    let [live, was, now] = [live, was, now].map(|value| items(value).unwrap_or_default());
    let mut list: Vec<Value> =
        live.iter().filter(|item| !was.contains(item) || now.contains(item)).cloned().collect();
    let new = now.into_iter().filter(|item| !was.contains(item) && !live.contains(item));
    list.extend(new);
    (!list.is_empty()).then(|| list.into())
}

fn put(map: &mut Value, field: &str, value: Option<Value>) {
    let Some(map) = map.as_object_mut() else { return };
    match value {
        Some(value) => map.insert(field.to_owned(), value),
        None => map.remove(field),
    };
}

/// Whether an object is internal state of a tool or controller and belongs in no manifest: a Helm
/// release record, a release hook, or a leader election lock.
pub fn serves_program(object: &Object) -> bool {
    if [LEADER, HELM_HOOK].into_iter().any(|note| object.annotation(note).is_some()) {
        return true;
    }
    let of_helm = || object.meta().labels.as_ref()?.get("owner").map(|owner| owner == "helm");
    object.key().is::<Secret>() && object.value()["type"] == HELM_RELEASE
        || object.key().is::<ConfigMap>() && of_helm() == Some(true)
}

/// The annotation of `kubectl apply` without the values of a Secret: kubectl needs the names of the
/// keys later, but readers of the annotation must not see the values.
pub fn without_values(applied: &str) -> Option<String> {
    let mut value: Value = serde_json::from_str(applied).ok()?;
    for field in ["data", "stringData"] {
        for value in value.get_mut(field).and_then(Value::as_object_mut).into_iter().flatten() {
            *value.1 = "".into();
        }
    }
    Some(value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(metadata: Value) -> Object {
        let mut value = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata });
        value["metadata"]["name"] = "m".into();
        Object::from_value(&value).unwrap()
    }

    /// A commit must not contain the system-managed fields of the live object.
    #[test]
    fn manifest_omits_system_managed_metadata() {
        let map = object(json!({
            "uid": "u", "finalizers": ["a.b/c"], "managedFields": [{}], "labels": { "a": "b" },
            "ownerReferences": [{ "uid": "o" }], "generateName": "m",
            "annotations": {
                "who": "ann", LAST_APPLIED: "{}", LEADER: "{}", "deployment.kubernetes.io/revision": "2",
                "deprecated.daemonset.template.generation": "3",
            },
        }));
        let expected = json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": { "name": "m", "labels": { "a": "b" }, "annotations": { "who": "ann" } },
        });
        assert_eq!(as_manifest(map.value()), expected);
    }

    /// One client's annotation must not be lost when another client writes its own.
    #[test]
    fn live_only_metadata_changes_are_merged_into_the_latest_object() {
        let before = object(json!({ "finalizers": ["old", "mine"], "uid": "u" }));
        let after = object(json!({
            "finalizers": ["old", "new"], "uid": "other", "labels": { "a": "b" },
            "annotations": { "who": "ann", LAST_APPLIED: "{}" },
        }));
        let live = object(json!({
            "finalizers": ["old", "mine", "theirs"], "uid": "u", "annotations": { "who": "bob" },
        }));
        let next = with_notes(&live, Some(&before), &after);
        let expected = json!({
            "name": "m", "uid": "u", "finalizers": ["old", "theirs", "new"],
            "annotations": { "who": "bob", LAST_APPLIED: "{}" },
        });
        assert_eq!(next["metadata"], expected);
        let none = object(json!({}));
        let gone = with_notes(&live, Some(&live), &none);
        assert_eq!(gone["metadata"].get("finalizers"), None);
        assert_eq!(with_notes(&live, Some(&before), &before), live.value());
    }

    #[test]
    fn last_applied_configuration_is_stored_without_secret_values() {
        let applied =
            r#"{"data":{"a":"aHVudGVyMg=="},"kind":"Secret","stringData":{"b":"hunter2"}}"#;
        let kept = r#"{"data":{"a":""},"kind":"Secret","stringData":{"b":""}}"#;
        assert_eq!(without_values(applied).unwrap(), kept);
        assert_eq!(without_values("{"), None);
    }
}
