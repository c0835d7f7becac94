//! The scheduler's data about nodes, with the load on each.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Node, Taint};
use model::{Labels, NodeName, Object};

use super::{
    demand::{HostPort, Share},
    filter,
    request::Amounts,
};

/// Maximum pods on a node that does not set a limit (Kubernetes' default for `maxPods`).
const PODS_MAX: i64 = 110;

/// The resources that the pods on a node use.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Load {
    pub(super) pods: i64,
    pub(super) requested: Amounts,
    pub(super) assumed: Amounts,
    pub(super) ports: Vec<HostPort>,
}

impl Load {
    pub(super) fn add(&mut self, share: &Share) {
        self.pods += 1;
        self.requested.add(&share.requests);
        self.assumed.add(&share.assumed);
        self.ports.extend(share.ports.iter().cloned());
    }

    pub(super) fn remove(&mut self, share: &Share) {
        self.pods -= 1;
        self.requested.subtract(&share.requests);
        self.assumed.subtract(&share.assumed);
        for port in &share.ports {
            if let Some(at) = self.ports.iter().position(|taken| taken == port) {
                self.ports.swap_remove(at);
            }
        }
    }
}

/// The properties of a node, from its object.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct NodeFacts {
    pub(super) labels: Labels,
    pub(super) taints: Vec<Taint>,
    pub(super) unschedulable: bool,
    pub(super) allocatable: Amounts,
    pub(super) pods_max: i64,
    /// The size in bytes of each image on the node.
    pub(super) images: BTreeMap<String, i64>,
}

impl NodeFacts {
    /// `None` for a node that is being deleted, and for a node without an agent.
    pub(super) fn of(object: &Object) -> Option<Self> {
        let node = object.view::<Node>().filter(|_| !object.is_terminating());
        let node = node.filter(|node| state::has_agent(node))?;
        let (spec, status) = (node.spec.as_ref(), node.status.as_ref());
        let allocatable = status.and_then(|status| status.allocatable.as_ref());
        let pods_max = allocatable.and_then(|all| all.get("pods"));
        let images = status.into_iter().flat_map(|status| status.images.iter().flatten());
        let images = images.flat_map(|image| {
            let size = image.size_bytes.unwrap_or(0);
            image.names.iter().flatten().map(move |name| (name.clone(), size))
        });
        let mut taints = spec.and_then(|spec| spec.taints.clone()).unwrap_or_default();
        let conditions = status.and_then(|status| status.conditions.as_deref());
        taints.extend(filter::implied_taint(conditions, &taints));
        Some(Self {
            labels: node.metadata.labels.clone().unwrap_or_default(),
            taints,
            unschedulable: spec.is_some_and(|spec| spec.unschedulable == Some(true)),
            allocatable: Amounts::of(allocatable),
            pods_max: pods_max.map_or(PODS_MAX, |q| model::Quantity::of(q).as_units()),
            images: images.collect(),
        })
    }
}

/// One node. It may be missing while pods still name it.
#[derive(Clone, Debug)]
pub(super) struct NodeState {
    pub(super) name: NodeName,
    pub(super) is_there: bool,
    pub(super) facts: NodeFacts,
    pub(super) load: Load,
}

impl NodeState {
    pub(super) fn missing(name: &NodeName) -> Self {
        Self {
            name: name.clone(),
            is_there: false,
            facts: NodeFacts::default(),
            load: Load::default(),
        }
    }
}
