//! Records in the condition `Unavailable` since when a workload has had too few available pods
//! (docs/adr/0074-health.md).
//!
//! The condition is absent while all pods are available. It is false during a rolling update that
//! stays within its limit, so that the update is still known while its last pod starts.

use health::UNAVAILABLE;
use k8s_openapi::api::apps::v1::ReplicaSetCondition as Condition;
use model::Timestamp;

/// The pods of a workload.
#[derive(Clone, Copy, Debug)]
pub(super) struct Availability {
    pub(super) desired: usize,
    pub(super) available: usize,
    /// Whether a rolling update still has pods to replace.
    pub(super) has_outdated: bool,
    /// Maximum pods that a rolling update may make unavailable.
    pub(super) max_unavailable: usize,
}

impl Availability {
    /// The pods of a workload that needs all of them at all times.
    pub(super) fn strict(desired: usize, available: usize) -> Self {
        Self { desired, available, has_outdated: false, max_unavailable: 0 }
    }

    /// Sets or removes the condition.
    pub(super) fn record(self, conditions: &mut Option<Vec<Condition>>, now: Timestamp) {
        let mut all = conditions.take().unwrap_or_default();
        let is_ours = |c: &Condition| c.type_.as_deref() == Some(UNAVAILABLE);
        let before = all.iter().find(|c| is_ours(c)).and_then(|c| c.status.as_deref());
        let after = self.condition(self.has_outdated || before == Some("False"), now);
        if before != after.as_ref().and_then(|c| c.status.as_deref()) {
            all.retain(|c| !is_ours(c));
            all.extend(after);
        }
        *conditions = Some(all).filter(|all| !all.is_empty());
    }

    fn condition(self, is_updating: bool, now: Timestamp) -> Option<Condition> {
        let is_complete = self.available >= self.desired;
        if is_complete && !self.has_outdated {
            return None;
        }
        let minimum = self.desired.saturating_sub(self.max_unavailable).max(1);
        let (status, reason, message) = if is_complete || is_updating && self.available >= minimum {
            ("False", "RollingUpdate", "A rolling update is replacing pods within its limit.")
        } else {
            ("True", "MinimumReplicasUnavailable", "Too few pods are available.")
        };
        Some(Condition {
            type_: Some(UNAVAILABLE.to_owned()),
            status: Some(status.to_owned()),
            reason: Some(reason.to_owned()),
            message: Some(message.to_owned()),
            last_transition_time: Some(now.to_time()),
        })
    }
}
