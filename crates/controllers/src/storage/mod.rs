//! Storage: PVCs and their volumes.
//!
//! A PVC is bound to a volume that a user created, or to a directory on a node. This module decides
//! which directories should exist; the node's agent creates and removes them. It does not choose a
//! pod's node (`scheduler::volumes` finds the nodes that can provide its volumes).

pub mod claim;

pub(super) mod class;
pub(super) mod ephemeral;
pub(super) mod volume;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;

/// Whether a write removes pods from a StatefulSet and deletes their PVCs.
pub fn takes_claims(before: &Value, after: &Value) -> bool {
    let replicas = |set: &Value| set["spec"]["replicas"].as_i64().unwrap_or(1);
    let policy = &after["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"];
    after["kind"] == "StatefulSet" && policy == "Delete" && replicas(after) < replicas(before)
}

/// Adds a finalizer; returns whether it was missing.
fn add_finalizer(meta: &mut ObjectMeta, name: &str) -> bool {
    let all = meta.finalizers.get_or_insert_default();
    let is_new = !all.iter().any(|one| one == name);
    if is_new {
        all.push(name.to_owned());
    }
    is_new
}

/// Removes a finalizer; returns whether it was present.
fn drop_finalizer(meta: &mut ObjectMeta, name: &str) -> bool {
    let Some(all) = &mut meta.finalizers else { return false };
    let before = all.len();
    all.retain(|one| one != name);
    before != all.len()
}

fn annotate(meta: &mut ObjectMeta, name: &str, value: &str) {
    meta.annotations.get_or_insert_default().insert(name.to_owned(), value.to_owned());
}
