//! The fields that bind a PVC and a PersistentVolume to each other. The cluster assigns them, and
//! they are meaningless in another cluster, so they are not written to Git.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use model::Object;
use serde_json::Value;

use crate::as_manifest;

/// The annotation of a PVC that has been bound: a new volume would have different data.
pub const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// The annotation of a PVC or volume whose counterpart was chosen by the cluster, not by a user.
pub const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";

/// Reduces the `claimRef` of a volume to a reservation for a name; returns whether it had a uid.
pub fn drop_claim_uid(value: &mut Value) -> bool {
    let is_volume = value["apiVersion"] == "v1" && value["kind"] == "PersistentVolume";
    let reference = value.pointer_mut("/spec/claimRef").filter(|_| is_volume);
    let Some(reference) = reference.and_then(Value::as_object_mut) else { return false };
    reference.remove("resourceVersion");
    reference.remove("uid").is_some()
}

/// Removes the binding that the cluster chose from the manifest of a live PVC or volume.
pub fn drop_binding(manifest: &mut Value, live: &Object) {
    let is_chosen = live.annotation(BOUND_BY_CONTROLLER).is_some();
    let is_provisioned = || manifest["spec"]["volumeName"] == format!("pvc-{}", live.uid());
    if live.key().is::<PersistentVolumeClaim>() && (is_chosen || is_provisioned()) {
        drop_from_spec(manifest, "volumeName");
    } else if live.key().is::<PersistentVolume>() && is_chosen {
        drop_from_spec(manifest, "claimRef");
    }
}

/// Whether a write changes only the PVC that the cluster chose for a volume.
pub fn changes_only_binding(live: &Object, wanted: &Object) -> bool {
    let unbound = |object: &Object| {
        let mut manifest = as_manifest(object.value());
        drop_binding(&mut manifest, live);
        manifest
    };
    live.key().is::<PersistentVolume>() && unbound(live) == unbound(wanted)
}

/// Applies a write's removal of `claimRef` to the live volume. A commit cannot do that: a file
/// without the field leaves the binding unchanged.
pub(crate) fn follow_release(live: &mut Value, before: &Value, after: &Value) {
    let has_claim = |value: &Value| value["spec"]["claimRef"].is_object();
    if has_claim(before) && !has_claim(after) {
        drop_from_spec(live, "claimRef");
    }
}

fn drop_from_spec(value: &mut Value, field: &str) {
    if let Some(spec) = value.get_mut("spec").and_then(Value::as_object_mut) {
        spec.remove(field);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::with_notes;

    fn object(kind: &str, annotations: Value, spec: Value) -> Object {
        let metadata = json!({ "name": "data", "uid": "u", "annotations": annotations });
        let value = json!({ "apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": spec });
        Object::from_value(&value).unwrap()
    }

    fn unbound(live: &Object) -> Value {
        let mut manifest = as_manifest(live.value());
        drop_binding(&mut manifest, live);
        assert_eq!(manifest["metadata"], json!({ "name": "data" }));
        manifest["spec"].clone()
    }

    #[test]
    fn manifest_keeps_only_user_specified_volume_bindings() {
        let chosen = json!({ BIND_COMPLETED: "yes", BOUND_BY_CONTROLLER: "yes" });
        let named = json!({ BIND_COMPLETED: "yes", model::VOLUME_NODE: "a" });
        let claim = |annotations: &Value, volume: &str| {
            let spec = json!({ "volumeName": volume });
            unbound(&object("PersistentVolumeClaim", annotations.clone(), spec))
        };
        assert_eq!(claim(&chosen, "media"), json!({}));
        assert_eq!(claim(&named, "pvc-u"), json!({}));
        assert_eq!(claim(&named, "media"), json!({ "volumeName": "media" }));
        let spec = json!({ "claimRef": { "name": "media", "uid": "c", "resourceVersion": "7" } });
        assert_eq!(unbound(&object("PersistentVolume", chosen, spec.clone())), json!({}));
        let reserved = unbound(&object("PersistentVolume", named, spec));
        assert_eq!(reserved, json!({ "claimRef": { "name": "media" } }));
    }

    #[test]
    fn a_write_that_removes_the_claim_of_a_volume_reaches_the_live_object() {
        let volume = |spec: Value| object("PersistentVolume", json!({}), spec);
        let (bound, free) = (volume(json!({ "claimRef": { "name": "a" } })), volume(json!({})));
        assert_eq!(with_notes(&bound, Some(&bound), &free)["spec"], json!({}));
        // The writer saw the volume before it was bound.
        assert_eq!(with_notes(&bound, Some(&free), &free), bound.value());
    }
}
