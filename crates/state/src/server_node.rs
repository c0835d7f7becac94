//! The nodes of hosts with a server and no agent. Kubernetes clients expect them among the nodes.
//! They never run pods, and only these clients count them.

use k8s_openapi::api::core::v1::Node;
use model::Object;

use super::View;

/// The condition of a node that has no agent. It is in the status, which an agent replaces as a
/// whole. Only its presence matters: its value changes when the server is unreachable.
pub const NO_AGENT: &str = "NoAgent";

/// Whether the node has an agent that runs pods, or is expected to get one.
pub fn has_agent(node: &Node) -> bool {
    let conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    !conditions.into_iter().any(|condition| condition.type_ == NO_AGENT)
}

impl View {
    /// The nodes that run pods: all except server-only nodes.
    pub fn agent_nodes(&self) -> impl Iterator<Item = (&Object, &Node)> {
        self.list::<Node>(None).filter(|(_, node)| has_agent(node))
    }
}
