//! The state of groups and replicas, for conditions, metrics and `mainstay replication status`.

use serde::{Deserialize, Serialize};

/// The state of a replica; also the reason of its pod's condition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// It waits for its containers or its group.
    #[default]
    Waiting,
    /// It gets the snapshot and the earlier requests.
    CatchingUp,
    /// It serves.
    InSync,
    /// Its responses have differed from those of other replicas.
    Diverged,
    /// Its containers are restarted.
    Rebuilding,
    /// A request crashes every replica.
    RequestStuck,
    /// A person has to act.
    Blocked,
    /// It has caught up, but its node cannot reach a quorum.
    NoQuorum,
}

/// One pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReplicaStatus {
    /// The name of the pod.
    pub pod: String,
    /// Whether it may get requests from clients.
    pub ready: bool,
    /// Its state.
    pub phase: Phase,
    /// The cause of that state.
    pub message: String,
    /// The sequence number of the last request that it has applied.
    pub applied: u64,
    /// The number of requests that it has yet to apply.
    pub lag: usize,
    /// How often it was found to have diverged.
    pub divergences: u64,
}

/// One group, as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupStatus {
    /// The namespace of the Service.
    pub namespace: String,
    /// The name of the Service.
    pub service: String,
    /// The node.
    pub node: String,
    /// Whether the Service exists and is replicated. Otherwise the log is only kept.
    pub active: bool,
    /// Why the node's member does not work; empty if it does.
    pub problem: String,
    /// The node of the Raft leader.
    pub leader: Option<String>,
    /// The nodes of the voters.
    pub voters: Vec<String>,
    /// The sequence number of the last request.
    pub sequence: u64,
    /// The sequence number of the latest snapshot; 0 without one.
    pub snapshot_sequence: u64,
    /// The size of the stored requests.
    pub log_bytes: usize,
    /// The request that crashes every replica.
    pub stuck: Option<u64>,
    /// The node's pods.
    pub replicas: Vec<ReplicaStatus>,
}
