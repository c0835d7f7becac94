//! The health of a node.

use std::{collections::BTreeMap, net::IpAddr};

use k8s_openapi::api::core::v1::{Node, NodeCondition};
use kinds::node_fault::{self, CLOCK_VALID, NodeFault, RUNTIME_READY};
use model::{NodeName, Timestamp};
use state::View;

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

/// What an agent has reported in place of a session, or else what may keep it from having one.
fn why_not_ready<'a>(node: &'a Node, ready: &'a NodeCondition) -> &'a str {
    let reported =
        [RUNTIME_READY, CLOCK_VALID].into_iter().filter_map(|kind| condition(node, kind));
    let mut obstacles = reported.filter(|one| one.status == "False");
    match obstacles.next() {
        None if ready.status == "Unknown" => {
            "its agent has stopped reporting: check that the machine and `mainstay agent` run, and that \
             `servers` in agent.yaml has an address at which a server answers"
        }
        obstacle => obstacle.unwrap_or(ready).message.as_deref().unwrap_or_default(),
    }
}

pub(crate) fn of_status(node: &Node) -> Health {
    let Some(ready) = condition(node, "Ready") else {
        return Health::new(0, 1, "Unknown", "the node has not reported yet");
    };
    if ready.status != "True" {
        return Health::fault("NotReady", why_not_ready(node, ready));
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

/// Why the ready pods of a node are not known to serve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Doubt {
    /// The cause and the fix, with the node that reports them.
    pub message: String,
    /// Since when it is reported.
    pub since: Option<Timestamp>,
    /// Whether requests fail that the node only forwards, to pods on other nodes.
    pub blocks_services: bool,
}

/// The nodes whose ready pods are not known to serve. A node's own fault explains more than its
/// silence, so it takes precedence.
pub fn doubted_nodes(view: &View) -> BTreeMap<NodeName, Doubt> {
    let (mut doubted, mut silent) = (BTreeMap::new(), BTreeMap::<IpAddr, Doubt>::new());
    for (object, node) in view.agent_nodes() {
        for condition in node_fault::casting_doubt(node) {
            let (name, text) = (&object.key().name, condition.message.as_deref());
            let doubt = || Doubt {
                message: format!("on node {name}, {}", text.unwrap_or_default()),
                since: condition.last_transition_time.as_ref().map(Timestamp::from),
                blocks_services: [NodeFault::HostFirewall, NodeFault::RulesNotProgrammed]
                    .iter()
                    .any(|fault| condition.reason.as_deref() == Some(fault.reason())),
            };
            match node_fault::silent_nodes(condition) {
                Some(all) => {
                    all.into_iter().for_each(|at| _ = silent.entry(at).or_insert_with(doubt))
                }
                None => _ = doubted.entry(NodeName::new(name)).or_insert_with(doubt),
            }
        }
    }
    for (object, node) in view.agent_nodes().filter(|_| !silent.is_empty()) {
        let mut addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
        if let Some(doubt) = addresses.find_map(|one| silent.get(&one.address.parse().ok()?)) {
            doubted.entry(NodeName::new(&object.key().name)).or_insert_with(|| doubt.clone());
        }
    }
    doubted
}

/// The nodes whose agents have stopped reporting, each with the time at which that was noticed.
pub fn unreachable_nodes(view: &View) -> impl Iterator<Item = (NodeName, Timestamp)> {
    view.agent_nodes().filter_map(|(object, node)| {
        let ready = condition(node, "Ready").filter(|ready| ready.status == "Unknown")?;
        Some((NodeName::new(&object.key().name), ready.last_transition_time.as_ref()?.into()))
    })
}
