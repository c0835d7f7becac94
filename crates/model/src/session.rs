//! The messages between a server and an agent in one session.
//!
//! The agent connects and sends [`ToServer::Hello`]; after that, both sides send messages at any
//! time. Each message is one frame: a length (4 bytes, big endian) and that many bytes of JSON, at
//! most [`FRAME_BYTES_MAX`]. Both sides skip unknown messages, and a peer of another release may
//! send unknown fields. The first release closed the session on an unknown message, so an agent
//! sends a newer message only to servers that list it in their [`Welcome`].

use k8s_openapi::api::core::v1::{NodeStatus, PodStatus};
use serde::{Deserialize, Serialize};

use super::{
    Key, NodeName, Object, Revision, Timestamp,
    fencing::{Lease, LeaseAck},
};

/// Maximum size of one frame in bytes. A larger [`ToAgent::Desired`] is sent in parts. 16 MiB is
/// several times the size of the largest object (1.5 MiB), and limits the memory that a hostile
/// peer can use.
pub const FRAME_BYTES_MAX: usize = 16 << 20;

/// A message from a server to an agent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ToAgent {
    /// The first frame: the values that all nodes of the cluster share.
    Welcome(Welcome),
    /// The objects that the node needs, as a whole set or as a change.
    Desired(AssignmentUpdate),
    /// The server has received the agent's heartbeat with this time of the agent's clock (the
    /// response to [`ToServer::Heartbeat`]).
    Heard(Timestamp),
    /// The response to a heartbeat, for an agent that supports it ([`Hello::reads_leases`]).
    Lease(Lease),
    /// The server is stopping or is not the leader; the agent should connect to another server.
    Goodbye(String),
}

/// The values that all nodes of a cluster share.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Welcome {
    /// The id of the cluster (`state::ClusterConfig::cluster_id`). An agent that belonged to
    /// another cluster reports its survivors ([`ToServer::Survivors`]) and waits for a whole set of
    /// objects.
    #[serde(default)]
    pub cluster: String,
    /// The range of all pods (`10.244.0.0/16`).
    pub cluster_cidr: String,
    /// Addresses of all servers, for when the current one becomes unavailable.
    pub servers: Vec<String>,
    /// The messages that the server supports in addition to those of the first release.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub messages: Vec<String>,
    /// The certificates of the CAs that the node must accept, PEM; the first one signs. The node
    /// renews a certificate that another CA has signed. Empty from servers of older releases.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub roots: String,
}

/// The name of [`ToServer::StaticPods`] in [`Welcome::messages`].
pub const STATIC_PODS: &str = "staticPods";

/// The messages to servers that the first release did not have.
pub const LATER_MESSAGES: [&str; 1] = [STATIC_PODS];

/// Objects for one agent: its own pods, the ConfigMaps and Secrets that these use, and all
/// Services, EndpointSlices and Nodes of the cluster (addresses and pod ranges). A node that serves
/// Ingresses also gets all Ingresses, their classes and their Secrets. No other objects.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AssignmentUpdate {
    /// The revision of the View from which this update was built. An agent rejects an update that
    /// is older than the one on its disk.
    pub generation: Revision,
    /// Whether this update begins a whole new set (true) or changes the last one (false).
    pub whole: bool,
    /// Whether more parts of the same generation follow; the agent acts after the last part.
    pub more: bool,
    /// Objects that are new or changed.
    pub upserts: Vec<Object>,
    /// Objects that the agent no longer needs. A pod among them is stopped and removed.
    pub deletes: Vec<Key>,
}

/// A message from an agent to a server.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ToServer {
    /// The first frame of a session.
    Hello(Hello),
    /// The time of the agent's clock; sent every few seconds to show that the agent is running.
    Heartbeat(Timestamp),
    /// The response to [`ToAgent::Lease`].
    LeaseAck(LeaseAck),
    /// The changes of pods since the last report.
    Pods(Vec<ObservedPod>),
    /// The node's status changed (capacity, addresses, conditions, images).
    Node(Box<NodeStatus>),
    /// The node has the Service rules and the DNS of this generation.
    Programmed(Revision),
    /// Events for users.
    Events(Vec<ObservedEvent>),
    /// All static pods of the node. Sent when they differ from the servers' mirror pods.
    StaticPods(Vec<Object>),
    /// The pods of the agent's earlier cluster that still run. Sent once in a session with a server
    /// of another cluster, even when there are none.
    Survivors(Vec<Survivor>),
}

/// A pod of an earlier cluster that its node still runs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Survivor {
    /// The pod, as the earlier cluster last described it.
    pub pod: Object,
    /// The status of the pod on the node.
    pub status: Box<PodStatus>,
}

/// The identity of an agent. The name must equal the one in its certificate (`system:node:<name>`).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Hello {
    /// The node's name.
    pub node: NodeName,
    /// The version of mainstay.
    pub version: String,
    /// The highest generation on the agent's disk.
    pub generation: Revision,
    /// The cluster of this generation; empty when the agent knows no cluster.
    #[serde(default)]
    pub cluster: String,
    /// The range from which the node's pods have their addresses; empty when the node has no range
    /// yet.
    #[serde(default)]
    pub pod_range: String,
    /// Whether the agent reads [`ToAgent::Lease`].
    #[serde(default)]
    pub reads_leases: bool,
    /// Labels that the agent sets on its node (`kubernetes.io/arch`, `kubernetes.io/hostname`, …).
    pub labels: super::Labels,
    /// The status of the node when the agent started.
    pub status: Box<NodeStatus>,
}

/// The state of one pod on its node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ObservedPod {
    /// The pod.
    pub key: Key,
    /// The uid of the pod: a report about an earlier pod of the same name is ignored.
    pub uid: String,
    /// The whole status.
    pub status: Box<PodStatus>,
    /// Whether the node has removed everything of the pod: a terminating pod may then leave State.
    pub gone: bool,
}

/// An event of a pod or node, with a reason that Kubernetes uses too (`Pulled`, `BackOff`,
/// `Unhealthy`, …).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ObservedEvent {
    /// The object of the event.
    pub regarding: Key,
    /// The uid of that object.
    pub uid: String,
    /// Whether the type is `Warning`, not `Normal`.
    pub warning: bool,
    /// One word (`BackOff`).
    pub reason: String,
    /// One sentence.
    pub message: String,
    /// The time of the event, by the agent's clock.
    pub at: Timestamp,
}

/// The resources that a node and its containers use, as measured by the agent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeUsage {
    /// The end of the measurement, by the agent's clock.
    pub at: Timestamp,
    /// The length of the measurement of CPU time, in milliseconds.
    pub window_ms: u64,
    /// The usage of the whole machine.
    pub node: Use,
    /// The usage of the containers that ran during the whole measurement.
    pub containers: Vec<ContainerUse>,
}

/// The requests for an Ingress or a route that a node has served since its agent started.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct IngressTraffic {
    /// The namespace.
    pub namespace: String,
    /// The name; for a route, also its kind.
    pub ingress: String,
    /// All requests.
    pub requests: u64,
    /// Those with a 5xx status.
    pub errors: u64,
    /// The total time until the responses began.
    pub seconds: f64,
}

/// An amount of CPU and memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Use {
    /// Billionths of one CPU.
    pub cpu_nano: u64,
    /// Bytes of memory, excluding caches that can be reclaimed immediately.
    pub memory_bytes: u64,
}

/// The usage of one container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ContainerUse {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub pod: String,
    /// The container's name in the pod.
    pub container: String,
    /// The usage.
    #[serde(flatten)]
    pub amount: Use,
}
