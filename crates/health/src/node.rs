//! The health of a node.

use k8s_openapi::api::core::v1::{Node, NodeCondition};
use kinds::node_fault::NodeFault;

use crate::value::Health;

/// The conditions under which a node evicts pods and takes no new ones, and what is running out.
const PRESSURES: [(&str, &str); 3] =
    [("DiskPressure", "disk space"), ("MemoryPressure", "memory"), ("PIDPressure", "process IDs")];

fn condition<'a>(node: &'a Node, kind: &str) -> Option<&'a NodeCondition> {
    node.status.as_ref()?.conditions.iter().flatten().find(|c| c.type_ == kind)
}

fn pressures(node: &Node) -> impl Iterator<Item = (&'static str, &'static str)> {
    let holds = |kind: &str| condition(node, kind).is_some_and(|c| c.status == "True");
    PRESSURES.into_iter().filter(move |(kind, _)| holds(kind))
}

/// The pressure conditions that are true for a node, such as `DiskPressure`.
pub fn pressure(node: &Node) -> Vec<String> {
    pressures(node).map(|(kind, _)| kind.to_owned()).collect()
}

pub(crate) fn of_status(node: &Node) -> Health {
    let Some(ready) = condition(node, "Ready") else {
        return Health::new(0, 1, "Unknown", "the node has not reported yet");
    };
    if ready.status != "True" {
        return Health::fault("NotReady", ready.message.as_deref().unwrap_or_default());
    }
    if let Some(blocked) = NodeFault::HostFirewall.condition(node) {
        return Health {
            ready: 1,
            ..Health::fault(&blocked.type_, blocked.message.as_deref().unwrap_or_default())
        };
    }
    match pressures(node).next() {
        Some((kind, resource)) => {
            let message = format!("the node is low on {resource} and is evicting pods");
            Health { ready: 1, ..Health::fault(kind, &message) }
        }
        None => Health::healthy("Ready"),
    }
}
