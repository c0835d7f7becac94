//! The faults that an agent finds on its host, as they appear in the conditions of its Node.

use k8s_openapi::api::core::v1::{Node, NodeCondition};

/// The condition that is true while a host firewall drops the packets of pods. It is not a reason
/// to move pods, because some requests may still reach them.
pub const TRAFFIC_BLOCKED: &str = "PodTrafficBlocked";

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

/// Whether a node can receive requests for Services: it is ready, or only cannot manage its pods.
/// If Docker stops on all nodes, the pods that keep running must keep their addresses.
pub fn forwards_traffic(node: &Node) -> bool {
    let local = [
        NodeFault::RuntimeUnavailable,
        NodeFault::DirectoryNotWritable,
        NodeFault::RulesNotProgrammed,
    ];
    conditions(node).any(|one| one.type_ == "Ready" && one.status == "True")
        || local.iter().any(|fault| fault.condition(node).is_some())
}

/// The fault because of which the ready pods of a node are not known to serve.
pub fn casts_doubt_on_pods(node: &Node) -> Option<&NodeCondition> {
    use NodeFault::{AddressLost, HostFirewall, RulesNotProgrammed, RuntimeUnavailable};
    [AddressLost, RuntimeUnavailable, RulesNotProgrammed, HostFirewall]
        .iter()
        .find_map(|fault| fault.condition(node))
}
