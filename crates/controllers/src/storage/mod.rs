//! Storage: claims and their volumes.
//!
//! A claim gets a volume that a user created, or a folder of a node. This code decides about
//! folders; the node's agent creates and removes them. Never here: the choice of a pod's node
//! (`scheduler::volumes` finds the nodes that can provide its volumes).

pub mod claim;
pub mod restoration;

pub(super) mod class;
pub(super) mod deletion;
pub(super) mod ephemeral;
pub(super) mod volume;

use std::collections::BTreeSet;

use k8s_openapi::{
    api::{apps::v1::StatefulSet, core::v1::PersistentVolume},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use model::{Key, Object, Problem, VOLUME_NODE};
use serde_json::Value;
use state::{DesiredObject, View};

use crate::workloads::stateful_set;

/// The StatefulSets among `keys` whose claims, with all data, are deleted with them.
pub(super) fn with_data(view: &View, keys: &[Key]) -> BTreeSet<Key> {
    let deletes = |set: &StatefulSet| {
        let policy = set.spec.persistent_volume_claim_retention_policy.as_ref();
        policy.and_then(|policy| policy.when_deleted.as_deref()) == Some("Delete")
    };
    let takes = |key: &&Key| {
        key.is::<StatefulSet>()
            && view.get::<StatefulSet>(&key.namespace, &key.name).is_some_and(deletes)
    };
    keys.iter().filter(takes).cloned().collect()
}

/// The problems of StatefulSets that the commit scales down when that deletes existing claims
/// (`whenScaled: Delete`), unless the `trailers` approve it.
pub(super) fn scaled_away(
    view: &View,
    wanted: &[DesiredObject],
    trailers: &[(String, String)],
) -> Vec<Problem> {
    let Err(ask) = render::approval(trailers) else { return Vec::new() };
    // If an autoscaler sets the number of pods, the commit does not change it.
    let sets = wanted.iter().filter(|desired| !desired.origin.open);
    let problem = |desired: &DesiredObject| {
        let key = desired.object.key();
        let (live, next) = (view.object(key)?, desired.object.view::<StatefulSet>()?);
        let claims = stateful_set::claims_scaled_away(view, live, next);
        let message = match claims.as_slice() {
            [] => return None,
            [claim] => format!("the commit deletes {claim} and all it holds"),
            [claim, more @ ..] => {
                format!("the commit deletes {claim}, {} more like it and all they hold", more.len())
            }
        };
        let message = format!("{message} (whenScaled: Delete): {ask}");
        let (file, line) = (desired.origin.file.clone(), desired.origin.line);
        let field = "spec.replicas".to_owned();
        Some(Problem { file, line, field, message })
    };
    sets.filter_map(problem).collect()
}

/// Whether a write removes pods from a StatefulSet and deletes their claims.
pub fn takes_claims(before: &Value, after: &Value) -> bool {
    let replicas = |set: &Value| set["spec"]["replicas"].as_i64().unwrap_or(1);
    let policy = &after["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"];
    after["kind"] == "StatefulSet" && policy == "Delete" && replicas(after) < replicas(before)
}

/// Reduces a binding in the file of a volume to a reservation for the claim's name. The uid is that
/// of a claim in the cluster that wrote the file: in any other cluster the volume would count as
/// released, and its data would be deleted.
pub(super) fn unbind(wanted: &mut [DesiredObject]) {
    for desired in wanted.iter_mut().filter(|one| one.object.key().is::<PersistentVolume>()) {
        let mut value = desired.object.value();
        if !kinds::drop_claim_uid(&mut value) {
            continue;
        }
        // The folder was in use, so it must be found, not created.
        let node = "/spec/nodeAffinity/required/nodeSelectorTerms/0/matchExpressions/0/values/0";
        let is_folder = desired.object.view().is_some_and(volume::is_folder);
        if let Some(node) = value.pointer(node).filter(|_| is_folder).cloned() {
            value["metadata"]["annotations"][VOLUME_NODE] = node;
        }
        // This cannot fail: the kind and the name of a valid object are unchanged.
        if let Ok(object) = Object::from_value(&value) {
            desired.object = object;
        }
    }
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
