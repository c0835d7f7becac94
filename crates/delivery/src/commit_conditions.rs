//! The state of a commit as the conditions that `kubectl wait` and kstatus read
//! (github.com/kubernetes-sigs/cli-utils, pkg/kstatus): `Ready` always, `Reconciling` during the
//! rollout, `Stalled` when the rollout will not finish by itself.

use controller_core::condition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kinds::{CommitState, CommitStatus};
use model::{Object, Timestamp};

/// Updates the conditions from the rest of the status. An unchanged condition keeps its time.
pub(crate) fn note(status: &mut CommitStatus, object: &Object, now: Timestamp) {
    let (ready, other) = match status.state {
        CommitState::Healthy => ("True", None),
        CommitState::Admitted | CommitState::Progressing | CommitState::Held => {
            ("False", Some("Reconciling"))
        }
        CommitState::Degraded | CommitState::Refused | CommitState::Superseded => {
            ("False", Some("Stalled"))
        }
    };
    let reason = match status.reason.as_str() {
        "" => "Admitted",
        reason => reason,
    };
    let condition = |kind: &str, says: &str| {
        let new = Condition {
            type_: kind.to_owned(),
            status: says.to_owned(),
            reason: reason.to_owned(),
            message: status.message.clone(),
            last_transition_time: now.to_time(),
            observed_generation: object.meta().generation,
        };
        condition::since(&status.conditions, new)
    };
    let all = other.map(|kind| condition(kind, "True"));
    status.conditions = std::iter::once(condition("Ready", ready)).chain(all).collect();
    status.observed_generation = object.meta().generation;
}
