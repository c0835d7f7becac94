//! The host ports that no Service is allowed to use.

use k8s_openapi::api::core::v1::Namespace;
use kinds::{HostOwners, RESERVED_HOSTS};
use model::{Key, Object};
use state::{Change, View};

/// The port of SSH: if a Service took it, people could no longer log in to the nodes.
pub(super) const SSH: i32 = 22;

/// The ports of the agent's tunnels, of its probes between nodes and of its resolver.
const NODE_NETWORK: [i32; 5] = [9347, 9348, 9349, 9350, 9353];

/// The ports of Ingresses. A Service there gets the requests for all hosts.
const WEB: [i32; 2] = [80, 443];

/// Whether a change reserves or frees hostnames.
pub(super) fn changes_hosts(change: &Change) -> bool {
    let hosts =
        |object: &Option<Object>| Some(object.as_ref()?.annotation(RESERVED_HOSTS)?.to_owned());
    change.key.is::<Namespace>() && hosts(&change.old) != hosts(&change.new)
}

/// The holder of a port on every node, other than SSH, the API and the agent's server: the node
/// network, hostnames reserved by other namespaces, or a Service in another namespace that has it
/// as a node port.
pub(super) fn holder(view: &View, namespace: &str, port: i32) -> Option<String> {
    if NODE_NETWORK.contains(&port) {
        return Some("the node network".to_owned());
    }
    let owners = || HostOwners::of(view.list::<Namespace>(None).map(|(_, one)| one));
    if WEB.contains(&port) && owners().excludes(namespace) {
        return Some("hostnames reserved by other namespaces".to_owned());
    }
    let service: &Key = view.holder_of_port(u16::try_from(port).ok()?)?;
    (service.namespace != namespace).then(|| format!("{service} as a node port"))
}
