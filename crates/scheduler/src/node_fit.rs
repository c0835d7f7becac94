//! How well each node fits pods with the same requirements, as far as this depends on the nodes and
//! their free resources.

use std::fmt::Write as _;

use super::{demand::PodDemand, filter, node::NodeState, node_index::NodeIndex, score};

/// The result for each node, by its index.
#[derive(Clone, Debug)]
pub(super) struct NodeFit {
    /// Whether the pod can run on the node, apart from free resources and the pods there.
    is_open: Vec<bool>,
    /// How well the pod fits; `None` for a node without enough free resources.
    room: Vec<Option<i64>>,
    /// The number of taints that the pod prefers to avoid; `None` when no node has such taints.
    pub(super) disliked: Option<Vec<i64>>,
    /// The weight of the pod's preferences that the node meets; `None` when no node meets any.
    pub(super) preferred: Option<Vec<i64>>,
}

impl NodeFit {
    pub(super) fn of(demand: &PodDemand<'_>, node_index: &NodeIndex) -> Self {
        let is_open = |node: &NodeState| node.is_there && filter::refusal(demand, node).is_none();
        let weigh = |weight: fn(&PodDemand<'_>, &NodeState) -> i64| {
            let all: Vec<i64> = node_index.nodes.iter().map(|node| weight(demand, node)).collect();
            all.iter().any(|weight| *weight != 0).then_some(all)
        };
        let mut node_fit = Self {
            is_open: node_index.nodes.iter().map(is_open).collect(),
            room: vec![None; node_index.nodes.len()],
            disliked: weigh(filter::disliked),
            preferred: weigh(filter::preferred),
        };
        (0..node_index.nodes.len())
            .for_each(|node| node_fit.recheck_resources(demand, node_index, node));
        node_fit
    }

    /// Checks the free resources of a node again, after pods started or ended there.
    pub(super) fn recheck_resources(
        &mut self,
        demand: &PodDemand<'_>,
        node_index: &NodeIndex,
        node: usize,
    ) {
        // A node that was added later has no entry.
        if let Some(true) = self.is_open.get(node) {
            let state = &node_index.nodes[node];
            let has_capacity = filter::has_capacity(demand, state, &state.load);
            self.room[node] = has_capacity.then(|| score::resource_score(demand, state));
        }
    }

    /// The nodes with enough free resources, with the score of the pod there.
    pub(super) fn fitting(&self) -> impl Iterator<Item = (usize, i64)> {
        self.room.iter().enumerate().filter_map(|(node, score)| Some((node, (*score)?)))
    }
}

/// A pod's node requirements as a string: pods with the same string fit the same nodes.
pub(super) fn requirements_key(demand: &PodDemand<'_>) -> String {
    let (spec, share) = (demand.spec, &demand.share);
    let affinity = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let rules = (&spec.node_name, &spec.node_selector, &spec.os, &spec.tolerations, affinity);
    let mut text = serde_json::to_string(&rules).unwrap_or_default();
    let amounts = [&share.requests, &share.assumed];
    for (what, amount) in amounts.into_iter().flat_map(|amounts| amounts.each()) {
        let _ = write!(text, "\n{what} {amount}");
    }
    for need in &demand.volumes {
        let _ = write!(text, "\n{need:?}");
    }
    for port in &share.ports {
        let _ = write!(text, "\n{} {} {}", port.address, port.protocol, port.port);
    }
    text
}
