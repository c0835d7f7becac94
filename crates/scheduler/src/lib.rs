//! The scheduler: finds the nodes that can run a pod and scores them, or explains why no node can.
//!
//! Input: a pod and a [`View`] (or a [`Cluster`] built from a View, to place many pods together).
//! Output: the name of a node, or the reason ([`Why`]) in Kubernetes' wording; for a pod that fits
//! nowhere, the [`PreemptionCandidate`] where evicting lower-priority pods would make it fit; for a
//! running pod, a node that would spread the load more evenly. Called by `controllers::cluster`;
//! this crate never writes, evicts, or reads a clock. The same View and pod give the same node.

pub mod claim_data;
mod cluster;
mod demand;
mod filter;
mod node;
mod node_fit;
mod node_index;
mod pod_affinity;
mod preempt;
mod rebalance;
mod request;
mod score;
mod score_cache;
mod terms;
#[cfg(test)]
mod tests;
mod topology;
pub mod volumes;

use std::{collections::BTreeMap, fmt};

pub use cluster::Cluster;
pub use demand::shared_host_port;
pub use filter::{Eligibility, eligibility};
pub use preempt::{Budget, Preemption, PreemptionCandidate, may_preempt};
pub use request::{Amounts, requests};
pub use terms::ZONE_LABEL;

use model::{NodeName, Object};
use state::View;

/// The reasons why no node can take a pod, with the number of nodes for each reason.
///
/// `Display` gives Kubernetes' sentence: `0/2 nodes are available: 2 Insufficient cpu.`
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Why {
    /// The number of all nodes.
    pub nodes: usize,
    /// The number of nodes for each reason. One node may have several reasons. 0: the reason
    /// concerns the pod, regardless of the node.
    pub reasons: BTreeMap<String, usize>,
}

impl fmt::Display for Why {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.nodes == 0 {
            return f.write_str("no nodes available to schedule pods");
        }
        let phrase = |(reason, n): (&String, &usize)| match n {
            0 => reason.clone(),
            n => format!("{n} {reason}"),
        };
        let mut counted: Vec<String> = self.reasons.iter().map(phrase).collect();
        // Kubernetes sorts the finished phrases, counts included.
        counted.sort();
        write!(f, "0/{} nodes are available: {}.", self.nodes, counted.join(", "))
    }
}

/// The best node for one pod. This reads the whole cluster; [`Cluster`] reads it once for many
/// pods.
pub fn place(view: &View, pod: &Object) -> Result<NodeName, Why> {
    Cluster::of(view).place(pod)
}
