//! The faults that an agent finds on its host, as they appear in the conditions of its Node.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Node, NodeCondition};

use crate::REACH_CONDITION;

/// The condition that is true while a host firewall drops the packets of pods. It is not a reason
/// to move pods, because some requests may still reach them.
pub const TRAFFIC_BLOCKED: &str = "PodTrafficBlocked";

/// The condition that is false while an agent waits for the container runtime at its start. It has
/// no session then, so the other conditions become unknown.
pub const RUNTIME_READY: &str = "RuntimeReady";

/// The condition that is false while the clock of an agent rejects the servers' certificates. It
/// has no session then either.
pub const CLOCK_VALID: &str = "ClockValid";

/// The reason of [`REACH_CONDITION`] while ready nodes do not answer this node's probes.
pub const NODES_SILENT: &str = "NodesSilent";

/// A fault of a host whose agent runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeFault {
    /// The host no longer has the address of the node.
    AddressLost,
    /// The container runtime does not answer.
    RuntimeUnavailable,
    /// The rules for Services and NetworkPolicies cannot be loaded.
    RulesNotProgrammed,
    /// The agent cannot write to its directory.
    DirectoryNotWritable,
    /// A firewall drops the packets of pods.
    HostFirewall,
}

impl NodeFault {
    /// The reason in the condition.
    pub fn reason(self) -> &'static str {
        match self {
            Self::AddressLost => "AddressLost",
            Self::RuntimeUnavailable => "RuntimeUnavailable",
            Self::RulesNotProgrammed => "RulesNotProgrammed",
            Self::DirectoryNotWritable => "DirectoryNotWritable",
            Self::HostFirewall => "HostFirewall",
        }
    }

    /// The condition that reports this fault of a node.
    pub fn condition(self, node: &Node) -> Option<&NodeCondition> {
        conditions(node).find(|one| one.reason.as_deref() == Some(self.reason()))
    }
}

fn conditions(node: &Node) -> impl Iterator<Item = &NodeCondition> {
    node.status.iter().flat_map(|status| status.conditions.iter().flatten())
}

/// Whether a node is ready; `None` before its first report.
pub fn is_ready(node: &Node) -> Option<bool> {
    conditions(node).find(|one| one.type_ == "Ready").map(|ready| ready.status == "True")
}

/// Whether a node can receive requests for Services: it is ready, or only cannot manage its pods.
/// If Docker stops on all nodes, the pods that keep running must keep their addresses.
pub fn forwards_traffic(node: &Node) -> bool {
    let local = [
        NodeFault::RuntimeUnavailable,
        NodeFault::DirectoryNotWritable,
        NodeFault::RulesNotProgrammed,
    ];
    is_ready(node) == Some(true) || local.iter().any(|fault| fault.condition(node).is_some())
}

/// The conditions of a node because of which ready pods are not known to serve: its own, or for
/// [`silent_nodes`], those of other nodes.
pub fn casting_doubt(node: &Node) -> impl Iterator<Item = &NodeCondition> {
    use NodeFault::{AddressLost, HostFirewall, RulesNotProgrammed, RuntimeUnavailable};
    let faults = [AddressLost, RuntimeUnavailable, RulesNotProgrammed, HostFirewall];
    let is_failing = |one: &&NodeCondition| {
        [RUNTIME_READY, REACH_CONDITION].contains(&one.type_.as_str()) && one.status == "False"
    };
    let faults = faults.into_iter().filter_map(|fault| fault.condition(node));
    faults.chain(conditions(node).filter(is_failing))
}

/// The addresses of the nodes that do not answer, if that is what a condition reports. A condition
/// has no place for them but its message.
pub fn silent_nodes(condition: &NodeCondition) -> Option<Vec<IpAddr>> {
    let message = condition.message.as_deref();
    let words = message.filter(|_| condition.reason.as_deref() == Some(NODES_SILENT))?;
    Some(words.split([' ', ',', ';']).filter_map(|word| word.parse().ok()).collect())
}
