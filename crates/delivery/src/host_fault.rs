//! Keeps a fault of a host from failing a rollout: a revert would not help, and would undo a good
//! commit.

use std::collections::BTreeSet;

use controller_core::pods;
use k8s_openapi::api::core::v1::Pod;
use kinds::{CommitRollout, node_fault::is_ready};
use model::{Key, NodeName, Object, Timestamp};
use state::View;

/// Seconds for which a crash counts: longer than the longest back-off between two restarts.
const CRASH_SECONDS: i64 = 360;

/// Seconds between the creation of a pod and its binding, which can end a wait.
const BINDING_SECONDS: i64 = 5;

/// The nodes that are not ready, or whose pods are not known to be reachable.
pub(crate) struct FaultyNodes(pub(crate) BTreeSet<NodeName>);

impl FaultyNodes {
    pub(crate) fn of(view: &View) -> Self {
        let unready = view.agent_nodes().filter(|(_, node)| is_ready(node) == Some(false));
        let unready = unready.map(|(object, _)| NodeName::new(&object.key().name));
        Self(unready.chain(health::doubted_nodes(view).into_keys()).collect())
    }

    /// Whether these nodes explain why a workload is not ready: it has a pod on one of them, and no
    /// pod that fails on another node.
    pub(crate) fn block(&self, view: &View, workload: &Key, now: Timestamp) -> bool {
        let Some(workload) = view.object(workload).filter(|_| !self.0.is_empty()) else {
            return false;
        };
        let mut is_blocked = false;
        for object in health::pods_of(view, workload) {
            let Some(pod) = object.view::<Pod>() else { continue };
            let Some(node) = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()) else {
                continue;
            };
            if self.0.contains(&NodeName::new(node)) {
                is_blocked |= !pods::is_over(pod);
            } else if pods::is_active(object, pod)
                && (!pods::is_ready(pod) || has_crashed(pod, now))
            {
                return false;
            }
        }
        is_blocked
    }
}

/// A pod in a crash loop is ready between its crashes.
fn has_crashed(pod: &Pod, now: Timestamp) -> bool {
    let containers =
        pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    let mut ends = containers
        .filter_map(|one| one.last_state.as_ref()?.terminated.as_ref()?.finished_at.as_ref());
    ends.any(|at| now < Timestamp::from(at).plus_seconds(CRASH_SECONDS))
}

/// Whether the restarts and failed pulls of a pod may be from a wait that ended at `resumed_at`.
pub(crate) fn may_have_affected(pod: &Object, resumed_at: Timestamp) -> bool {
    let created_at = pod.meta().creation_timestamp.as_ref().map(Timestamp::from);
    created_at.is_some_and(|at| at.plus_seconds(BINDING_SECONDS) < resumed_at)
}

/// Records whether a fault of a host blocks a workload of a rollout, and when that ends.
pub(crate) fn record(rollout: &mut CommitRollout, is_blocked: bool, now: Timestamp) {
    if std::mem::replace(&mut rollout.waits_for_node, is_blocked) && !is_blocked {
        rollout.resumed_at = Some(now.0);
    }
}
