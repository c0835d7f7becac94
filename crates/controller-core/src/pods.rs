//! Pod state helpers, for controllers and for evaluating commits.

pub use health::pod::{condition, is_active, is_over, is_ready, phase};
use k8s_openapi::api::{apps::v1::StatefulSet, core::v1::Pod};
use model::{
    GroupKind, Object, Timestamp,
    fencing::{FENCE_SECONDS, FENCE_STOP_SECONDS},
};

/// Seconds between a node rejecting a pod and the pod's replacement. A workload whose template
/// specifies a full node creates six pods a minute, which the Raft log handles easily.
const REPLACED_AFTER_SECONDS: i64 = 10;

/// Seconds without contact after which a node's agent is guaranteed to have stopped its at-most-one
/// pods, unless witnesses have renewed its lease. The last 30 allow for the final leases of a
/// deposed leader, for runtimes that need a second request, and for clock drift.
pub const FENCED_SECONDS: i64 = FENCE_SECONDS + FENCE_STOP_SECONDS + 30;

/// Whether the cluster may have only one copy of a pod.
pub fn is_single(pod: &Object) -> bool {
    pod.controller().is_some_and(|owner| owner.kind == GroupKind::of::<StatefulSet>())
}

/// The time at which a controller replaces a pod that its node rejected; `None` for every other
/// pod. The next pod may have the same problem, so it is not created immediately.
pub fn replaced_at(pod: &Pod) -> Option<Timestamp> {
    let rejected_at = pod.status.as_ref().and_then(kinds::rejected_at)?;
    Some(rejected_at.plus_seconds(REPLACED_AFTER_SECONDS))
}

/// The node that the pod is bound to.
pub fn node(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref().filter(|n| !n.is_empty())
}

/// The time since which the pod has been ready.
pub fn ready_since(pod: &Pod) -> Option<Timestamp> {
    let ready = condition(pod, "Ready").filter(|c| c.status == "True")?;
    ready.last_transition_time.as_ref().map(Timestamp::from)
}

/// The time from which the pod counts as available: it was ready for `min_ready_seconds`. `None`
/// for a pod that is not ready.
pub fn available_from(pod: &Pod, min_ready_seconds: i32) -> Option<Timestamp> {
    if !is_ready(pod) {
        return None;
    }
    let since = ready_since(pod).unwrap_or_default();
    Some(if min_ready_seconds <= 0 {
        Timestamp(i64::MIN)
    } else {
        since.plus_seconds(i64::from(min_ready_seconds))
    })
}
