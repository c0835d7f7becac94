//! The effects of a commit on persistent data: the PVCs that it deletes, and the volumes that it
//! restores.

pub(crate) mod deletion;
pub mod restoration;
pub(crate) mod sizes;

use std::collections::BTreeSet;

use controller_core::stateful_set;
use k8s_openapi::api::{apps::v1::StatefulSet, core::v1::PersistentVolume};
use model::{Key, Object, Problem, ProblemReason, VOLUME_NODE};
use scheduler::claim_data::directory_id;
use state::{DesiredObject, View};

/// The StatefulSets among `keys` whose PVCs, with all data, are deleted with them.
pub(crate) fn with_data(view: &View, keys: &[Key]) -> BTreeSet<Key> {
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

/// The problems of StatefulSets that the commit scales down when that deletes existing PVCs
/// (`whenScaled: Delete`), unless the `trailers` approve it or the StatefulSet is `approved`.
pub(crate) fn scaled_away(
    view: &View,
    wanted: &[DesiredObject],
    trailers: &[(String, String)],
    approved: &BTreeSet<Key>,
) -> Vec<Problem> {
    let Err(ask) = render::approval(trailers) else { return Vec::new() };
    // If an autoscaler sets the number of pods, the commit does not change it.
    let sets = wanted.iter().filter(|desired| !desired.origin.open);
    let sets = sets.filter(|desired| !approved.contains(desired.object.key()));
    let problem = |desired: &DesiredObject| {
        let key = desired.object.key();
        let (live, next) = (view.object(key)?, desired.object.view::<StatefulSet>()?);
        let claims = stateful_set::claims_scaled_away(view, live, next);
        let message = match claims.as_slice() {
            [] => return None,
            [claim] => format!("the commit deletes {claim} and all of its contents"),
            [claim, more @ ..] => {
                format!(
                    "the commit deletes {claim}, {} more PVC(s) and all of their contents",
                    more.len()
                )
            }
        };
        let message = format!("{message} (whenScaled: Delete): {ask}");
        let (file, line) = (desired.origin.file.clone(), desired.origin.line);
        let field = "spec.replicas".to_owned();
        Some(Problem {
            file,
            line,
            field,
            message,
            reason: Some(ProblemReason::UnapprovedDeletion),
        })
    };
    sets.filter_map(problem).collect()
}

/// Reduces a binding in the file of a volume to a reservation for the PVC's name. The uid is that
/// of a PVC in the cluster that wrote the file: in any other cluster the volume would count as
/// released, and its data would be deleted.
pub(crate) fn unbind(wanted: &mut [DesiredObject]) {
    for desired in wanted.iter_mut().filter(|one| one.object.key().is::<PersistentVolume>()) {
        let mut value = desired.object.value();
        if !kinds::drop_claim_uid(&mut value) {
            continue;
        }
        // The directory was in use, so it must be found, not created.
        let node = "/spec/nodeAffinity/required/nodeSelectorTerms/0/matchExpressions/0/values/0";
        let is_directory_volume = desired.object.view().and_then(directory_id).is_some();
        if let Some(node) = value.pointer(node).filter(|_| is_directory_volume).cloned() {
            value["metadata"]["annotations"][VOLUME_NODE] = node;
        }
        // This cannot fail: the kind and the name of a valid object are unchanged.
        if let Ok(object) = Object::from_value(&value) {
            desired.object = object;
        }
    }
}
