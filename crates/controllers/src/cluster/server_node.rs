//! Represents servers as nodes, as Kubernetes clients expect.
//!
//! A host that also runs an agent has one node, which the agent creates; its server adds the role
//! `control-plane`. A host with only a server gets a node that runs no pods and that only
//! Kubernetes clients count ([`View::agent_nodes`]).

use std::{collections::BTreeMap, time::Duration};

use controller_core::batch::{Batch, object};
use k8s_openapi::{
    api::core::v1::{
        DaemonEndpoint, Node, NodeAddress, NodeCondition, NodeDaemonEndpoints, NodeSpec,
        NodeStatus, NodeSystemInfo,
    },
    apimachinery::pkg::{api::resource::Quantity, apis::meta::v1::ObjectMeta},
};
use model::{Key, Labels, NodeName, Object, Timestamp};
use state::{Command, Expect, NO_AGENT, Op, Part, View, has_agent};

/// The label of nodes that run a server.
pub(super) const ROLE: &str = "node-role.kubernetes.io/control-plane";

/// The annotation with the Raft id of a node's server.
const SERVER: &str = "node.mainstay.io/server";

/// The host of a server.
#[derive(Clone, Debug)]
pub struct ServerMachine {
    /// The host's node name; an agent on the same host would use it too.
    pub node: NodeName,
    /// The address at which other hosts reach this one.
    pub ip: String,
    /// The port of the server's API, which also has the endpoints of a kubelet.
    pub port: u16,
    /// The kernel, the operating system and the versions.
    pub info: NodeSystemInfo,
    /// The host's CPU capacity, in millicores.
    pub cpu_milli: i64,
    /// The host's memory.
    pub memory_bytes: i64,
}

/// The error of a server that cannot register its host as a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NameTaken {
    /// The name that another host uses.
    pub node: NodeName,
}

impl std::fmt::Display for NameTaken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "node name {} is in use by another host; this server will not be listed as a node until it has a \
             unique hostname",
            self.node
        )
    }
}

/// The id of the server that runs on a node, if there is one.
pub fn server_of(node: &Object) -> Option<u64> {
    u64::from_str_radix(node.annotation(SERVER)?, 16).ok()
}

/// The commands that register a server's host as a node with the role `control-plane`; empty when
/// it already is one. Of several servers on one host, only the first creates the node.
pub fn show(
    view: &View,
    server: u64,
    machine: &ServerMachine,
    members: &[u64],
    now: Timestamp,
) -> Result<Vec<Command>, NameTaken> {
    let live = view.object(&Key::of::<Node>("", machine.node.as_str()));
    let Some((live, node)) = live.and_then(|o| Some((o, o.view::<Node>()?))) else {
        return Ok(new_node(server, machine, now));
    };
    let other = server_of(live).filter(|id| *id != server);
    if live.is_terminating() || other.is_some_and(|id| members.contains(&id)) {
        return Ok(Vec::new());
    }
    let id = node.status.iter().flat_map(|s| &s.node_info).map(|info| &info.machine_id).next();
    let own = &machine.info.machine_id;
    if id.is_some_and(|id| !id.is_empty() && !own.is_empty() && id != own) {
        return Err(NameTaken { node: machine.node.clone() });
    }
    let mut batch = Batch::default();
    let mut shown = node.clone();
    shown.metadata.labels.get_or_insert_default().entry(ROLE.to_owned()).or_default();
    let annotations = shown.metadata.annotations.get_or_insert_default();
    annotations.insert(SERVER.to_owned(), format!("{server:016x}"));
    if shown.metadata != node.metadata {
        batch.update(live, &shown);
    }
    if !has_agent(node) {
        let fresh = status(machine, now);
        let status = shown.status.get_or_insert_default();
        status.addresses = fresh.addresses;
        status.capacity = fresh.capacity;
        status.allocatable = fresh.allocatable;
        status.daemon_endpoints = fresh.daemon_endpoints;
        status.node_info = fresh.node_info;
        if shown.status != node.status {
            batch.status(live, &shown.status);
        }
    }
    Ok(batch.into_commands())
}

fn new_node(server: u64, machine: &ServerMachine, now: Timestamp) -> Vec<Command> {
    let labels = [
        ("kubernetes.io/hostname", machine.node.to_string()),
        ("kubernetes.io/os", "linux".to_owned()),
        ("kubernetes.io/arch", machine.info.architecture.clone()),
        (ROLE, String::new()),
    ];
    let labels: Labels = labels.map(|(name, value)| (name.to_owned(), value)).into();
    let node = Node {
        metadata: ObjectMeta {
            name: Some(machine.node.to_string()),
            labels: Some(labels),
            annotations: Some([(SERVER.to_owned(), format!("{server:016x}"))].into()),
            ..ObjectMeta::default()
        },
        // The node's mirror pods use only the host's own address. Without this range, the node
        // would take a pod CIDR away from the nodes that run pods.
        spec: Some(NodeSpec { pod_cidr: Some(own_range(&machine.ip)), ..NodeSpec::default() }),
        status: Some(status(machine, now)),
    };
    let node = object(&node);
    vec![Command::Write(vec![
        Op::Put { object: node.clone(), expect: Expect::Absent, part: Part::Main },
        Op::Put { object: node, expect: Expect::Any, part: Part::Status },
    ])]
}

fn own_range(ip: &str) -> String {
    format!("{ip}/{}", if ip.contains(':') { 128 } else { 32 })
}

fn status(machine: &ServerMachine, now: Timestamp) -> NodeStatus {
    // `kubectl top` divides by the allocatable CPU and memory, so only `pods` is 0.
    let amounts = [
        ("cpu", format!("{}m", machine.cpu_milli)),
        ("memory", machine.memory_bytes.to_string()),
        ("pods", "0".to_owned()),
    ];
    let amounts = amounts.map(|(resource, amount)| (resource.to_owned(), Quantity(amount)));
    let amounts = BTreeMap::from(amounts);
    let address = |type_: &str, address: String| NodeAddress { type_: type_.to_owned(), address };
    let condition = |type_: &str, reason: &str, message: &str| NodeCondition {
        type_: type_.to_owned(),
        status: "True".to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        last_transition_time: Some(now.to_time()),
        last_heartbeat_time: Some(now.to_time()),
    };
    let no_agent = "this node runs a server but no agent, so no pods are scheduled on it; run `mainstay agent join` on it to \
         add an agent";
    NodeStatus {
        capacity: Some(amounts.clone()),
        allocatable: Some(amounts),
        addresses: Some(vec![
            address("InternalIP", machine.ip.clone()),
            address("Hostname", machine.node.to_string()),
        ]),
        conditions: Some(vec![
            condition(NO_AGENT, "ServerOnly", no_agent),
            condition("Ready", "ServerReady", "server is reachable"),
        ]),
        daemon_endpoints: Some(NodeDaemonEndpoints {
            kubelet_endpoint: Some(DaemonEndpoint { port: i32::from(machine.port) }),
        }),
        // The machine has no container runtime.
        node_info: Some(NodeSystemInfo {
            container_runtime_version: String::new(),
            ..machine.info.clone()
        }),
        ..NodeStatus::default()
    }
}

/// Removes former servers: deletes nodes that had only a server, and removes the role from the
/// others. Does nothing without `members`, because a cluster always has members.
pub fn hide_former(view: &View, members: &[u64]) -> Vec<Command> {
    let mut batch = Batch::default();
    for (object, node) in view.list::<Node>(None).filter(|(object, _)| !object.is_terminating()) {
        if members.is_empty() || server_of(object).is_none_or(|id| members.contains(&id)) {
            continue;
        }
        if !has_agent(node) {
            batch.delete(object);
            continue;
        }
        let mut node = node.clone();
        node.metadata.labels.get_or_insert_default().remove(ROLE);
        node.metadata.annotations.get_or_insert_default().remove(SERVER);
        batch.update(object, &node);
    }
    batch.into_commands()
}

/// The command that deletes the node of a machine that had only a server, before the first report
/// of its new agent. The agent's node then gets a pod range, and taints like any other node.
pub fn delete_server_node(view: &View, node: &NodeName) -> Option<Command> {
    let live = view.object(&Key::of::<Node>("", node.as_str()))?;
    let mut batch = Batch::default();
    if !has_agent(live.view::<Node>()?) {
        batch.delete(live);
    }
    batch.into_commands().pop()
}

/// The time of the leader's last contact with each server whose node has no agent. `silence` has
/// the time since each other server's last response; `own` is the leader.
pub fn heard(
    view: &View,
    own: u64,
    silence: &BTreeMap<u64, Duration>,
    now: Timestamp,
) -> BTreeMap<NodeName, Timestamp> {
    let heard = |(object, node): (&Object, &Node)| {
        let server = server_of(object).filter(|_| !has_agent(node))?;
        let ago = if server == own { Some(&Duration::ZERO) } else { silence.get(&server) }?;
        let ago = i64::try_from(ago.as_millis()).unwrap_or(i64::MAX);
        Some((NodeName::new(&object.key().name), Timestamp(now.0.saturating_sub(ago))))
    };
    view.list::<Node>(None).filter_map(heard).collect()
}
