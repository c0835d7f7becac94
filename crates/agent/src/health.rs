//! The state of an agent, for metrics.

use std::collections::BTreeMap;

use agent_core::{network::reach::Reach, node_manager::NodeManager};
use model::{Revision, session::ObservedPod};

use crate::stats::usage::Running;

/// The state of an agent, for metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// Whether a session is open.
    pub session: bool,
    /// The newest generation that the agent has received.
    pub generation: Revision,
    /// The generation from which the node's rules, routes and DNS records were built.
    pub programmed: Revision,
    /// The number of pods in each phase.
    pub pods: BTreeMap<String, u64>,
    /// The running containers.
    pub running: Vec<Running>,
    /// The paths that pod traffic takes to the other nodes.
    pub reach: Reach,
}

impl Health {
    pub(crate) fn of(manager: &NodeManager) -> Self {
        let mut pods = BTreeMap::new();
        for pod in manager.pods() {
            *pods.entry(pod.status.phase.clone().unwrap_or_default()).or_insert(0) += 1;
        }
        Self {
            session: manager.is_connected(),
            generation: manager.desired().generation,
            programmed: manager.proxy().programmed.unwrap_or_default(),
            pods,
            running: manager.pods().flat_map(running).collect(),
            reach: manager.proxy().reach.clone(),
        }
    }
}

/// The running containers of a pod.
fn running(seen: &ObservedPod) -> impl Iterator<Item = Running> {
    Running::of(&seen.key.namespace, &seen.key.name, &seen.uid, &seen.status)
}
