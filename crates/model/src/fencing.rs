//! The times and messages that keep a pod of a StatefulSet from running on two nodes.
//!
//! A node runs such pods while it has a *lease*. The leader renews the lease with each heartbeat.
//! Without a leader, a majority of the node's [`Roster`] renews it: these *witnesses* confirm that
//! they have no leader either. docs/adr/0039-fencing.md has the argument.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{NodeName, Revision, Timestamp};

/// Seconds from the renewal of a lease to its expiry. Shorter than the time after which the leader
/// gives up the pods of an unreachable node, and longer than a leader election or a server restart.
pub const FENCE_SECONDS: i64 = 120;

/// Maximum seconds that a pod gets to stop after the lease expires, even if its grace period is
/// longer.
pub const FENCE_STOP_SECONDS: i64 = 30;

/// Seconds without a leader after which a witness confirms that it has none: five heartbeats. The
/// leader's contact with a witness counts as unbroken while it has no gap of this length.
pub const WITNESS_NO_CONTACT_SECONDS: i64 = 15;

/// The nodes of which a majority can renew each other's leases.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Roster {
    /// The id of the cluster.
    pub cluster: String,
    /// The revision of State at which the leader created this roster; a later roster has a higher
    /// one.
    pub serial: Revision,
    /// The nodes.
    pub members: BTreeSet<NodeName>,
}

/// The smallest majority of `count` nodes or servers.
pub fn majority(count: usize) -> usize {
    count / 2 + 1
}

/// The leader's response to a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Lease {
    /// The time in the heartbeat, at which the lease starts.
    pub heartbeat: Timestamp,
    /// A number that the agent echoes, from which the leader knows when it sent this lease.
    pub token: u64,
    /// The newest roster, until the agent has acknowledged it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roster: Option<Roster>,
}

/// An agent's response to a [`Lease`]: proof that it receives the leader's messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LeaseAck {
    /// The token of the lease.
    pub token: u64,
    /// The serial of the roster on the agent's disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roster: Option<Revision>,
}

/// A witness's response to another node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Testimony {
    /// The cluster of the witness's roster.
    pub cluster: String,
    /// Milliseconds since the witness last had a lease from a leader, or since its agent started.
    pub silence_ms: u64,
    /// The witness's roster, if it is later than that of the requesting node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub later_roster: Option<Roster>,
}
