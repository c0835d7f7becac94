//! Detects hosts with the same name or address. A node is named after its host unless `--node`
//! overrides it, and many hosts are called `debian`. A second host with the same name must not take
//! over the pods, address and Secrets of the first.

use std::collections::{BTreeMap, VecDeque};

use k8s_openapi::api::core::v1::{Node, NodeStatus};
use model::{Key, NodeName, Timestamp, session::Hello};
use state::{Command, NewEvent, Op, View};

/// Seconds within which three sessions from alternating hosts show that two hosts use one name. An
/// agent that is moved to another host switches only once.
const TURNS_SECONDS_MAX: i64 = 600;

/// Seconds between two events about the same name: the hosts alternate several times a second.
const EVENT_INTERVAL_SECONDS: i64 = 60;

/// The reason why a host is not allowed to join as this node: as far as the cluster knows, another
/// host has the name. `machine` is the machine id, empty when unknown; `has_session` is whether an
/// agent with that name has a session with the leader.
///
/// A recently seen node may come back, so another host does not get its name. The same host is
/// allowed to rejoin, with its old data directory, when its agent has no session.
pub fn taken(view: &View, node: &NodeName, machine: &str, has_session: bool) -> Option<String> {
    // An agent may take the name of a node that has only a server, on that machine or another.
    let node_object = view.get::<Node>("", node.as_str()).filter(|node| state::has_agent(node));
    let status = node_object?.status.as_ref();
    let info = status.and_then(|status| status.node_info.as_ref());
    let is_another = !machine.is_empty() && info.is_some_and(|info| info.machine_id != machine);
    (has_session || is_another && is_node_reachable(status)).then(|| {
        format!(
            "node name {node} is already in use by a recently active host; choose another name with --node, or \
             use --replace if that host was removed or reinstalled"
        )
    })
}

/// Whether a node is considered reachable: its Ready condition is not Unknown.
fn is_node_reachable(status: Option<&NodeStatus>) -> bool {
    let conditions = status.into_iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.into_iter().any(|c| c.type_ == "Ready" && c.status != "Unknown")
}

/// The hosts that recently joined under each node name.
#[derive(Clone, Debug, Default)]
pub struct Namesakes(BTreeMap<NodeName, Turns>);

#[derive(Clone, Debug, Default)]
struct Turns {
    /// The last three hosts, without consecutive duplicates, each with the time of its hello.
    last: VecDeque<(Machine, Timestamp)>,
    last_warning: Option<Timestamp>,
}

/// The ids and the address that distinguish a host from all others, even from its clone.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Machine {
    id: String,
    boot: String,
    address: String,
}

impl Machine {
    fn of(status: &NodeStatus) -> Self {
        let info = status.node_info.as_ref();
        let addresses = status.addresses.iter().flatten();
        let internal = addresses.into_iter().find(|a| a.type_ == "InternalIP");
        Self {
            id: info.map(|info| info.machine_id.clone()).unwrap_or_default(),
            boot: info.map(|info| info.boot_id.clone()).unwrap_or_default(),
            address: internal.map(|a| a.address.clone()).unwrap_or_default(),
        }
    }
}

impl Namesakes {
    /// Records the host that sent a hello. Returns a warning, at most once a minute, when two hosts
    /// alternately use one node name.
    pub fn record_message(&mut self, hello: &Hello, now: Timestamp) -> Option<String> {
        let turns = self.0.entry(hello.node.clone()).or_default();
        let machine = Machine::of(&hello.status);
        if turns.last.back().is_some_and(|(before, _)| *before == machine) {
            return None;
        }
        turns.last.push_back((machine, now));
        if turns.last.len() > 3 {
            turns.last.pop_front();
        }
        let [(first, since), (other, _), (again, _)] = turns.last.make_contiguous() else {
            return None;
        };
        let both = first == again && now < since.plus_seconds(TURNS_SECONDS_MAX);
        let warned_lately =
            turns.last_warning.is_some_and(|at| now < at.plus_seconds(EVENT_INTERVAL_SECONDS));
        if !both || warned_lately {
            return None;
        }
        turns.last_warning = Some(now);
        Some(format!(
            "Two hosts are alternately connecting as node {}, from {} and {}, and each undoes the other's work. \
             Stop the agent on one of them, remove its data directory, and rejoin it under another name",
            hello.node, other.address, again.address
        ))
    }
}

/// A warning when another reachable node has the same address as this one: packets for the pods of
/// one node then reach the other. Virtual machines behind their host's NAT often have such an
/// address.
pub fn same_address(view: &View, hello: &Hello) -> Option<String> {
    let address = Machine::of(&hello.status).address;
    let is_unique = address.parse().is_ok_and(|ip: std::net::IpAddr| !ip.is_loopback());
    let mut nodes =
        view.agent_nodes().filter(|(object, _)| object.key().name != hello.node.as_str());
    let other = nodes.find(|(_, node)| {
        let status = node.status.as_ref();
        is_node_reachable(status)
            && status.is_some_and(|status| Machine::of(status).address == address)
    });
    let (other, _) = other.filter(|_| is_unique)?;
    Some(format!(
        "nodes {} and {} both report the address {address}; set `address` in each node's agent.yaml to one that \
         the other node can reach",
        hello.node,
        other.key().name
    ))
}

/// The Node event for a name or address warning.
pub fn event(view: &View, node: &NodeName, reason: &str, message: String) -> Command {
    let regarding = Key::of::<Node>("", node.as_str());
    let uid = view.object(&regarding).map(|node| node.uid().to_owned()).unwrap_or_default();
    Command::Write(vec![Op::Event(NewEvent {
        regarding,
        uid,
        warning: true,
        reason: reason.to_owned(),
        message,
        source: "mainstay-server".to_owned(),
    })])
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::NodeSystemInfo;
    use model::{Labels, RequestId, Revision};
    use serde_json::json;
    use state::{Entry, State};

    use super::*;

    const NOW: Timestamp = Timestamp(1_790_000_000_000);

    fn view(ready: &str) -> View {
        let status = json!({
            "conditions": [{ "type": "Ready", "status": ready }],
            "addresses": [{ "type": "InternalIP", "address": "10.0.2.15" }],
            "nodeInfo": { "machineID": "a", "bootID": "1", "architecture": "amd64",
                "containerRuntimeVersion": "", "kernelVersion": "", "kubeProxyVersion": "",
                "kubeletVersion": "", "operatingSystem": "linux", "osImage": "", "systemUUID": "" },
        });
        let (node, labels, pod_range) = (NodeName::new("n1"), Labels::new(), String::new());
        let command = Command::ObserveNode { node, labels, status, pod_range, merged: None };
        let mut state = State::default();
        state.apply(Entry::new(RequestId(1), NOW, vec![command]));
        state.view().clone()
    }

    #[test]
    fn name_of_a_live_node_is_refused_to_another_machine() {
        let is_taken = |ready, name, machine, has_session| {
            taken(&view(ready), &NodeName::new(name), machine, has_session).is_some()
        };
        assert!(is_taken("True", "n1", "b", true), "it talks right now");
        assert!(is_taken("True", "n1", "a", true), "a clone has its machine id");
        assert!(is_taken("True", "n1", "b", false), "it may be starting again");
        assert!(is_taken("False", "n1", "b", false), "it lives, though it is not ready");
        assert!(!is_taken("True", "n1", "a", false), "the same machine joins again");
        assert!(!is_taken("Unknown", "n1", "b", false), "it was silent for long");
        assert!(!is_taken("True", "n1", "", false), "an older agent does not say");
        assert!(!is_taken("True", "n2", "b", false), "nobody is called that");
    }

    fn hello(machine: &str, address: &str) -> Hello {
        let node_info = NodeSystemInfo { machine_id: machine.into(), ..NodeSystemInfo::default() };
        let mut status = NodeStatus { node_info: Some(node_info), ..NodeStatus::default() };
        status.addresses = serde_json::from_value(json!([
            { "type": "InternalIP", "address": address },
        ]))
        .unwrap();
        Hello {
            node: NodeName::new("n1"),
            version: String::new(),
            generation: Revision(0),
            cluster: String::new(),
            pod_range: String::new(),
            reads_leases: true,
            labels: Labels::new(),
            status: Box::new(status),
        }
    }

    #[test]
    fn two_nodes_with_the_same_address_cause_a_warning() {
        let warning = |ready, name, address| {
            let hello = Hello { node: NodeName::new(name), ..hello("b", address) };
            same_address(&view(ready), &hello)
        };
        let both = warning("True", "n2", "10.0.2.15").unwrap();
        assert!(both.starts_with("nodes n2 and n1 both report the address 10.0.2.15"), "{both}");
        assert_eq!(warning("True", "n2", "10.0.2.16"), None);
        assert_eq!(warning("True", "n1", "10.0.2.15"), None, "it is the same node");
        assert_eq!(warning("Unknown", "n2", "10.0.2.15"), None, "that one is gone");
    }

    #[test]
    fn duplicate_node_name_warning_is_rate_limited() {
        let mut all = Namesakes::default();
        let mut record_message = |machine: &str, seconds| {
            let address = format!("10.0.0.{}", machine.len());
            all.record_message(&hello(machine, &address), NOW.plus_seconds(seconds))
        };
        assert_eq!(record_message("a", 0), None);
        assert_eq!(record_message("a", 1), None, "it starts again");
        assert_eq!(record_message("bb", 2), None, "it may have been replaced");
        let warning = record_message("a", 3).unwrap();
        assert!(warning.contains("from 10.0.0.2 and 10.0.0.1"), "{warning}");
        assert_eq!(record_message("bb", 4), None, "it was told");
        assert!(record_message("a", 70).is_some());
        assert_eq!(record_message("bb", 5000), None, "hours lie between");
        assert_eq!(record_message("bb", 5001), None);
    }
}
