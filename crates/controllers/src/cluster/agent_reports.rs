//! Converts agent messages into commands, and lists the reachable servers.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use k8s_openapi::api::core::v1::{Node, NodeStatus, Pod};
use model::{
    Key, Labels, NodeName, Object,
    session::{ObservedEvent, ObservedPod, ToServer},
};
use serde_json::{Value, json};
use state::{Command, Expect, NewEvent, Op, Part, View};

use super::static_pod;

/// The source of the events that agents report.
const SOURCE: &str = "mainstay-agent";

/// The conditions of a pod that its agent sets and removes.
const AGENT_CONDITIONS: [&str; 8] = [
    "PodScheduled",
    "PodReadyToStartContainers",
    "Initialized",
    "ContainersReady",
    "Ready",
    "PodResizePending",
    "PodResizeInProgress",
    kinds::replication::POD_CONDITION,
];

/// How long a server may be unresponsive before pod traffic is no longer sent to it. Kubernetes
/// also drops an unresponsive server after 15 seconds.
const INACTIVITY_TIMEOUT: Duration = Duration::from_secs(15);

/// The addresses of the reachable servers, for pods. `answered` has the time since each server's
/// last response; a server that never responded has been unreachable since `own` became the leader.
pub fn answering(
    servers: impl Iterator<Item = (u64, SocketAddr)>,
    own: u64,
    answered: &BTreeMap<u64, Duration>,
    leading: Duration,
) -> Vec<SocketAddr> {
    let has_matching_hooks =
        |id: u64| id == own || *answered.get(&id).unwrap_or(&leading) <= INACTIVITY_TIMEOUT;
    let reachable =
        servers.filter(|(id, address)| has_matching_hooks(*id) && !address.ip().is_loopback());
    let mut found: Vec<SocketAddr> = reachable.map(|(_, address)| address).collect();
    found.sort();
    found
}

/// The command for a message from a node's agent; `None` for messages that are not written to the
/// Raft log (heartbeats, generations, survivors).
pub fn command(view: &View, node: &NodeName, message: ToServer) -> Option<Command> {
    let live = view.object(&Key::of::<Node>("", node.as_str()));
    let status = |reported: NodeStatus| {
        let live = live.and_then(|live| live.view::<Node>()?.status.as_ref());
        serde_json::to_value(with_extended_resources(reported, live)).unwrap_or_default()
    };
    let live = live.filter(|live| live.view::<Node>().is_some_and(state::has_agent));
    let node = node.clone();
    match message {
        ToServer::Hello(hello) => {
            let (labels, status, pod_range) =
                (hello.labels, status(*hello.status), hello.pod_range);
            match live {
                Some(live) => update_node(live, labels, status),
                None => {
                    Some(Command::ObserveNode { node, labels, status, pod_range, merged: None })
                }
            }
        }
        ToServer::Node(reported) => update_node(live?, Labels::new(), status(*reported)),
        ToServer::Pods(pods) => {
            let pods =
                pods.into_iter().map(|pod| with_foreign_conditions(view, pod).into()).collect();
            Some(Command::Observe { node, pods })
        }
        ToServer::Events(events) => Some(Command::Write(events.into_iter().map(event).collect())),
        ToServer::StaticPods(pods) => static_pod::mirrors(view, &node, &pods),
        ToServer::Heartbeat(_)
        | ToServer::LeaseAck(_)
        | ToServer::Programmed(_)
        | ToServer::Survivors(_) => None,
    }
}

/// A report with the pod's conditions that agents do not own as they are stored, such as those of
/// readiness gates. The agent may not have seen their last change yet.
fn with_foreign_conditions(view: &View, mut report: ObservedPod) -> ObservedPod {
    let live = view.object(&report.key).and_then(Object::view::<Pod>);
    let stored = live.and_then(|pod| pod.status.as_ref()?.conditions.as_ref());
    let foreign =
        stored.into_iter().flatten().filter(|one| !AGENT_CONDITIONS.contains(&one.type_.as_str()));
    for condition in foreign {
        let conditions = report.status.conditions.get_or_insert_default();
        match conditions.iter_mut().find(|reported| reported.type_ == condition.type_) {
            // An agent that evicts a pod sets this condition itself.
            Some(reported) if reported.type_ == "DisruptionTarget" && reported.status == "True" => {
            }
            Some(reported) => reported.clone_from(condition),
            None => conditions.push(condition.clone()),
        }
    }
    report
}

/// The command that sets the labels and status of a node. Unlike [`Command::ObserveNode`], it is
/// rejected if the node was deleted in the meantime.
fn update_node(live: &Object, labels: Labels, status: Value) -> Option<Command> {
    let mut value = live.value();
    let has = |(name, label): (&String, &String)| value["metadata"]["labels"][name] == *label;
    let (expect, part) = if labels.iter().all(has) {
        value =
            json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": live.key().name } });
        (Expect::Any, Part::Status)
    } else {
        for (name, label) in labels {
            value["metadata"]["labels"][name] = label.into();
        }
        (Expect::At(live.revision()), Part::Whole)
    };
    value["status"] = status;
    // This cannot fail: the kind and the name are those of an object of State.
    let object = Object::from_value(&value).ok()?;
    Some(Command::Write(vec![Op::Put { object, expect, part }]))
}

/// The status that an agent reports, plus the extended resources that users and device plugins have
/// written to the live status, as with a kubelet. All of them are allocatable.
fn with_extended_resources(mut reported: NodeStatus, live: Option<&NodeStatus>) -> NodeStatus {
    let capacity = live.and_then(|status| status.capacity.as_ref());
    let extended = capacity.into_iter().flatten().filter(|(name, _)| is_extended(name));
    for (name, amount) in extended {
        for amounts in [&mut reported.capacity, &mut reported.allocatable] {
            let amounts = amounts.get_or_insert_default();
            amounts.entry(name.clone()).or_insert_with(|| amount.clone());
        }
    }
    reported
}

/// Whether a resource is unknown to agents: it has a domain other than those of `kubernetes.io`.
pub(super) fn is_extended(resource: &str) -> bool {
    resource.split_once('/').is_some_and(|(domain, _)| !domain.ends_with("kubernetes.io"))
}

fn event(seen: ObservedEvent) -> Op {
    Op::Event(NewEvent {
        regarding: seen.regarding,
        uid: seen.uid,
        warning: seen.warning,
        reason: seen.reason,
        message: seen.message,
        source: SOURCE.to_owned(),
    })
}

/// Whether an agent must send a new hello before its reports are accepted: its Node object was
/// deleted (a server on the same host may have created another one), or the Ready condition shows
/// that the node was unreachable for too long. The server then closes the session; the agent
/// reconnects, and its hello creates the node with labels, status and pod CIDR.
pub fn must_greet(view: &View, node: &NodeName, message: &ToServer) -> bool {
    // Only heartbeats and Node reports are checked: the next heartbeat is soon enough.
    if !matches!(message, ToServer::Heartbeat(_) | ToServer::Node(_)) {
        return false;
    }
    let node = view.object(&Key::of::<Node>("", node.as_str())).and_then(|o| o.view::<Node>());
    let Some(node) = node.filter(|node| state::has_agent(node)) else { return true };
    let conditions = node.status.as_ref().and_then(|status| status.conditions.as_ref());
    conditions.into_iter().flatten().any(|c| c.type_ == "Ready" && c.status == "Unknown")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pod traffic must not go to a server that is down. A server must not be omitted just because
    /// the leader has not contacted it yet.
    #[test]
    fn advertised_api_servers_exclude_unreachable_ones() {
        let address = |id: u64| -> SocketAddr { format!("10.0.0.{id}:6443").parse().unwrap() };
        let check = |answered: &[(u64, u64)], leading: u64, expect: &[u64]| {
            let answered = answered.iter().map(|(id, s)| (*id, Duration::from_secs(*s))).collect();
            let servers = (1..=3).map(|id| (id, address(id)));
            let found = answering(servers, 1, &answered, Duration::from_secs(leading));
            let expect: Vec<SocketAddr> = expect.iter().copied().map(address).collect();
            assert_eq!(found, expect, "{answered:?} leading {leading} s");
        };
        check(&[(2, 0), (3, 1)], 60, &[1, 2, 3]);
        check(&[(2, 0), (3, 16)], 60, &[1, 2]);
        check(&[(2, 0)], 60, &[1, 2]);
        check(&[], 1, &[1, 2, 3]);
    }
}
