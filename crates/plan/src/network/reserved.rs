//! The ports of the cluster's machines that no Service gets.

use model::Key;
use state::View;

/// The port of SSH: if a Service took it, people could no longer log in to the nodes.
pub(super) const SSH: i32 = 22;

/// The ports of the agent's tunnels, of its probes between nodes and of its resolver.
const NODE_NETWORK: [i32; 5] = [9347, 9348, 9349, 9350, 9353];

/// Who has a port on every node, other than SSH, the API and the agent's server: the network of the
/// nodes, or a Service of another namespace as its node port.
pub(super) fn holder(view: &View, namespace: &str, port: i32) -> Option<String> {
    if NODE_NETWORK.contains(&port) {
        return Some("the network of the nodes".to_owned());
    }
    let service: &Key = view.holder_of_port(u16::try_from(port).ok()?)?;
    (service.namespace != namespace).then(|| format!("{service} as a node port"))
}
