//! Functions about the state of a pod, for controllers and for the judgement of commits.

pub use health::pod::{condition, is_active, is_over, is_ready, phase};
use k8s_openapi::api::{apps::v1::StatefulSet, core::v1::Pod};
use model::{
    GroupKind, Object, Timestamp,
    fencing::{FENCE_SECONDS, FENCE_STOP_SECONDS},
};

/// Seconds from the refusal of a pod by its node to its replacement. A workload whose template
/// names a full node gets six pods a minute, which the log carries with ease.
const REPLACED_AFTER_SECONDS: i64 = 10;

/// Seconds of a node's silence after which its agent has surely stopped the pods that may exist
/// only once, unless witnesses have renewed its lease. The last 30 are for the last leases of a
/// deposed leader, for runtimes that need a second request, and for clocks that run at different
/// speeds.
pub const FENCED_SECONDS: i64 = FENCE_SECONDS + FENCE_STOP_SECONDS + 30;

/// Whether the cluster may have only one copy of a pod.
pub fn is_single(pod: &Object) -> bool {
    pod.controller().is_some_and(|owner| owner.kind == GroupKind::of::<StatefulSet>())
}

/// The time at which a controller replaces a pod that its node refused; `None` for every other pod.
/// The next pod may have the same fault, so it is not created at once.
pub fn replaced_at(pod: &Pod) -> Option<Timestamp> {
    let refused_at = pod.status.as_ref().and_then(kinds::refused_at)?;
    Some(refused_at.plus_seconds(REPLACED_AFTER_SECONDS))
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
