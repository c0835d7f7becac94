//! Stops workloads from adding pods when State has reached the storage quota.
//!
//! A full cluster must still replace lost pods, and finish or revert a rollout. A workload
//! therefore gets one pod at a time for as long as its pods start. The nodes bound the number of
//! those; pending pods and finished Job pods are unbounded.

use admission::Refusal;
use controller_core::{batch::Batch, pods};
use k8s_openapi::api::{batch::v1::Job, core::v1::Pod};
use model::Object;
use state::View;

const WHY: &str = "the cluster has reached its storage quota (raft.stateMebibytesMax); scale down or delete unneeded objects";

/// Rejects the pod `name` if the step must not add it to the pods of `owner`.
pub(super) fn check(view: &View, owner: &Object, name: &str, step: &Batch) -> Result<(), Refusal> {
    if step.reaches_quota() && (step.creates::<Pod>() || has_idle_pod(view, owner)) {
        let (resource, name) = ("pods".to_owned(), name.to_owned());
        return Err(Refusal { resource, name, why: WHY.to_owned() });
    }
    Ok(())
}

fn has_idle_pod(view: &View, owner: &Object) -> bool {
    let keeps_finished_pods = owner.key().is::<Job>();
    let is_idle =
        |pod: &Pod| pods::phase(pod) == "Pending" || keeps_finished_pods && pods::is_over(pod);
    let staying = view.owned_by(owner.uid()).filter(|object| !object.is_terminating());
    staying.filter_map(Object::view::<Pod>).any(is_idle)
}
