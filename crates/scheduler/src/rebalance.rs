//! Finds a better node for a running pod, such as a node that joined later.

use std::cmp::Ordering;

use k8s_openapi::api::core::v1::Pod;
use model::{NodeName, Object};

use super::{
    cluster::Cluster, demand::PodDemand, node::NodeState, request::Amounts, terms::Neighbour,
};

/// A pod only leaves a node because of its load if the node uses this many times as much as the
/// other node: a smaller difference is not worth the pod's restart.
const USE_FACTOR: i64 = 2;

/// The minimum difference in usage, in thousandths of CPU and memory together: nodes that differ by
/// less may have the same score, and the next pod may get the node that the last one left.
const USE_DIFFERENCE_MIN: i64 = 40;

impl Cluster {
    /// Moves a running pod to a node that spreads the load more evenly, so that later pods count it
    /// there, and returns that node. `None` leaves the pod where it is: the scheduler would choose
    /// the same node again, or none that is better.
    ///
    /// A node is better if it has fewer pods of the same owner, even with this pod; if the numbers
    /// are equal, if less than half as much is in use.
    pub fn spread(&mut self, pod: &Object) -> Option<NodeName> {
        let from = NodeName::new(pod.view::<Pod>()?.spec.as_ref()?.node_name.as_deref()?);
        self.put_pod(pod.key(), None);
        let better = self.place(&on(pod, None)?).ok().filter(|to| self.is_better(pod, &from, to));
        let moved = better.as_ref().and_then(|node| on(pod, Some(node)));
        self.put_pod(pod.key(), Some(moved.as_ref().unwrap_or(pod)));
        better
    }

    /// Counts a pod on its own node again, if it does not get the node from
    /// [`spread`](Self::spread).
    pub fn put_back(&mut self, pod: &Object) {
        self.put_pod(pod.key(), Some(pod));
    }

    /// Compares two nodes for a pod that is on neither.
    fn is_better(&mut self, pod: &Object, from: &NodeName, to: &NodeName) -> bool {
        let Some(demand) = PodDemand::of(pod).filter(|_| from != to) else { return false };
        let (from, to) = (self.node_index.place_of(from), self.node_index.place_of(to));
        let who = Neighbour::of(pod, demand.spec);
        let siblings = |node: usize| -> i64 {
            let own = self.pod_groups.around(&who).into_iter();
            let own = own.filter(|crowd| {
                (&crowd.who.namespace, &crowd.who.owner) == (&who.namespace, &who.owner)
            });
            own.filter_map(|crowd| crowd.on.get(&node)).map(|heads| heads.all).sum()
        };
        let in_use = |node: usize| in_use(&self.node_index.nodes[node], &demand.share.assumed);
        match siblings(to).cmp(&siblings(from)) {
            Ordering::Less => true,
            Ordering::Equal => {
                let (from, to) = (in_use(from), in_use(to));
                from > USE_FACTOR * to && from - to >= USE_DIFFERENCE_MIN
            }
            Ordering::Greater => false,
        }
    }
}

/// The share of a node's CPU and memory that is in use with a further pod of these amounts, in
/// thousandths of both together.
fn in_use(node: &NodeState, more: &Amounts) -> i64 {
    let (all, used) = (&node.facts.allocatable, &node.load.assumed);
    let share = |all: i64, used: i64| if all <= 0 { 1000 } else { used.saturating_mul(1000) / all };
    share(all.cpu, used.cpu + more.cpu) + share(all.memory, used.memory + more.memory)
}

/// The pod with another node, or without one.
fn on(pod: &Object, node: Option<&NodeName>) -> Option<Object> {
    let mut value = pod.value();
    let spec = value.get_mut("spec")?.as_object_mut()?;
    match node {
        Some(node) => spec.insert("nodeName".to_owned(), node.as_str().into()),
        None => spec.remove("nodeName"),
    };
    Object::from_value(&value).ok()
}
