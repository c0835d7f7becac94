//! Groups of pods that start together or not at all.
//!
//! A pod specifies its group with a label, and the group is a PodGroup custom resource, both as in
//! the Kubernetes scheduler plugins (ADR 0051).

use controller_core::pods;
use k8s_openapi::api::core::v1::Pod;
use model::{GroupKind, Key, Object};
use state::View;

/// The label by which a pod names its group.
const LABEL: &str = "scheduling.x-k8s.io/pod-group";

/// The kind of the groups.
fn kind() -> GroupKind {
    GroupKind::new("scheduling.x-k8s.io", "PodGroup")
}

/// The group that a pod names.
pub(super) fn group_of(pod: &Object) -> Option<Key> {
    let name = pod.meta().labels.as_ref()?.get(LABEL).filter(|name| !name.is_empty())?;
    Some(Key::new(kind(), &pod.key().namespace, name))
}

/// Whether an object is a group.
pub(super) fn is_group(key: &Key) -> bool {
    key.kind == kind()
}

/// The number of pods that must start together; `None` when the group does not exist.
pub(super) fn least(view: &View, group: &Key) -> Option<usize> {
    let least = view.object(group)?.value()["spec"]["minMember"].as_u64();
    // A group without a minimum does not wait.
    Some(least.and_then(|least| usize::try_from(least).ok()).unwrap_or(0))
}

/// The number of pods of a group that have a node or have succeeded. Failed pods do not count,
/// because other pods replace them.
pub(super) fn placed(view: &View, group: &Key) -> usize {
    let pods = view.of_kind(&GroupKind::of::<Pod>(), Some(&group.namespace));
    let members = pods.filter(|pod| group_of(pod).as_ref() == Some(group));
    let is_placed = |object: &&Object| {
        let pod = object.view::<Pod>().filter(|pod| pods::phase(pod) != "Failed");
        !object.is_terminating() && pod.and_then(pods::node).is_some()
    };
    members.filter(is_placed).count()
}
