//! The kinds that run pods.

use k8s_openapi::api::{
    apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet},
    batch::v1::Job,
    core::v1::{Pod, ReplicationController},
};
use model::{GroupKind, Key};

/// The kinds that run pods and report their progress, in the order in which users look at them.
/// CronJobs are excluded, because their Jobs run the pods.
pub fn workloads() -> [GroupKind; 7] {
    [
        GroupKind::of::<Deployment>(),
        GroupKind::of::<StatefulSet>(),
        GroupKind::of::<DaemonSet>(),
        GroupKind::of::<ReplicaSet>(),
        GroupKind::of::<ReplicationController>(),
        GroupKind::of::<Job>(),
        GroupKind::of::<Pod>(),
    ]
}

/// Whether an object is of one of the kinds of [`workloads`].
pub fn is_workload(key: &Key) -> bool {
    key.is::<Deployment>()
        || key.is::<StatefulSet>()
        || key.is::<DaemonSet>()
        || key.is::<ReplicaSet>()
        || key.is::<ReplicationController>()
        || key.is::<Job>()
        || key.is::<Pod>()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The list and the function must contain the same kinds.
    #[test]
    fn is_workload_agrees_with_the_list_of_workload_kinds() {
        for info in crate::registry() {
            let kind = GroupKind::new(&info.group, &info.kind);
            let listed = workloads().contains(&kind);
            assert_eq!(is_workload(&Key::new(kind.clone(), "a", "b")), listed, "{kind:?}");
        }
    }
}
