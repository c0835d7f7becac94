//! Reads the revisions of workloads: their numbers, and the revision that a pod belongs to.

pub use canary::versions::{HASH_LABEL, REVISION};
use k8s_openapi::api::{
    apps::v1::{ControllerRevision, ReplicaSet},
    core::v1::PodTemplateSpec,
};
use model::Object;
use state::View;

/// The label that names the revision of a pod.
pub const REVISION_LABEL: &str = "controller-revision-hash";

/// The number of a revision; a newer one has a higher number.
pub fn number(revision: &ControllerRevision) -> i64 {
    revision.revision.unwrap_or(0)
}

/// The name of a revision.
pub fn name(revision: &ControllerRevision) -> &str {
    revision.metadata.name.as_deref().unwrap_or_default()
}

/// The version of a pod, from its label.
pub fn revision_of(pod: &Object) -> &str {
    let labels = pod.meta().labels.as_ref();
    labels.and_then(|labels| labels.get(REVISION_LABEL)).map_or("", String::as_str)
}

/// Whether a pod has the newest version of its owner.
pub fn is_newest(view: &View, owner: &Object, pod: &Object) -> bool {
    let all = view.owned_by(owner.uid()).filter_map(|o| o.view::<ControllerRevision>());
    let Some(newest) = all.max_by_key(|revision| number(revision)) else { return true };
    is_called(newest, revision_of(pod))
}

/// Whether a pod's label names a version: the label has the hash for DaemonSets, and the name for
/// StatefulSets.
pub fn is_called(revision: &ControllerRevision, label: &str) -> bool {
    [name(revision), hash(revision)].contains(&label)
}

/// The hash of a revision. Other controllers write only this label on DaemonSet revisions.
pub fn hash(revision: &ControllerRevision) -> &str {
    let labels = revision.metadata.labels.as_ref();
    labels.and_then(|labels| labels.get(REVISION_LABEL)).map_or("", String::as_str)
}

/// Whether a ReplicaSet has this template, apart from the hash label.
pub fn same_template(set: &ReplicaSet, template: &PodTemplateSpec) -> bool {
    canary::versions::has_template(set, template, &[])
}
