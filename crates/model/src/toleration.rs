//! The effect of a node's taints on its pods.

use k8s_openapi::api::core::v1::{Node, Pod, Taint, Toleration};

use super::Timestamp;

/// Whether a toleration covers a taint.
///
/// Source: kubernetes.io/docs/concepts/scheduling-eviction/taint-and-toleration.
pub fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let text = |t: &Option<String>| t.clone().unwrap_or_default();
    let (effect, key) = (text(&toleration.effect), text(&toleration.key));
    if !effect.is_empty() && effect != taint.effect || !key.is_empty() && key != taint.key {
        return false;
    }
    match toleration.operator.as_deref() {
        Some("Exists") => true,
        None | Some("" | "Equal") => text(&toleration.value) == text(&taint.value),
        Some(_) => false,
    }
}

/// The time at which a pod must be evicted because of its node's taints; `None` if the pod may
/// stay. `after` returns the time at which a number of seconds have passed since a stored time.
pub fn leaves_at(
    pod: &Pod,
    node: &Node,
    after: impl Fn(Timestamp, i64) -> Timestamp,
) -> Option<Timestamp> {
    let taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    let evicting = taints.filter(|taint| taint.effect == "NoExecute");
    evicting.filter_map(|taint| tolerated_until(pod, taint, &after)).min()
}

/// The shortest toleration that covers the taint applies; without one, the pod is evicted
/// immediately.
fn tolerated_until(
    pod: &Pod,
    taint: &Taint,
    after: impl Fn(Timestamp, i64) -> Timestamp,
) -> Option<Timestamp> {
    let tolerations = pod.spec.iter().flat_map(|s| s.tolerations.iter().flatten());
    let covering: Vec<_> = tolerations.filter(|t| tolerates(t, taint)).collect();
    if covering.is_empty() {
        return Some(Timestamp(i64::MIN));
    }
    let seconds = covering.iter().filter_map(|t| t.toleration_seconds).min()?;
    let added = taint.time_added.as_ref().map(Timestamp::from).unwrap_or_default();
    // For a pod scheduled after the taint was added, the toleration period starts at scheduling, as
    // in Kubernetes' taint manager. If it started with the taint, every replacement on the same
    // node would be evicted too, forever.
    let conditions = pod.status.iter().flat_map(|s| s.conditions.iter().flatten());
    let mut bound = conditions.filter(|c| c.type_ == "PodScheduled" && c.status == "True");
    let bound = bound.find_map(|c| c.last_transition_time.as_ref()).map(Timestamp::from);
    Some(after(added.max(bound.unwrap_or_default()), seconds.max(0)))
}
