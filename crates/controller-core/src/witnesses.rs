//! The leader's contacts with nodes, from which it decides when a silent node is fenced.

use std::collections::BTreeMap;

use model::{NodeName, Revision, Timestamp};

/// What the leader knows of witnesses beyond State.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Witnesses {
    /// The contact with each node that has had one.
    pub contacts: BTreeMap<NodeName, Contact>,
    /// Whether every server, and so every later leader, obeys rosters.
    pub may_publish: bool,
}

/// The last unbroken contact of the leader with a node, by the leader's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Contact {
    /// A time at which the contact had begun.
    pub since: Timestamp,
    /// A time at or after which the node has last heard the leader.
    pub last: Timestamp,
    /// The roster on the node's disk, and the time of its first acknowledgement.
    pub roster: Option<(Revision, Timestamp)>,
}
