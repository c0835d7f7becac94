//! The leader's contacts with nodes, from which it decides when a silent node is fenced.

use std::collections::BTreeMap;

use model::{NodeName, Revision, Timestamp};

/// The leader's information about witnesses that is not in State.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Witnesses {
    /// The contact with each node that has had one.
    pub contacts: BTreeMap<NodeName, Contact>,
    /// Whether every server, and therefore every future leader, honors rosters.
    pub may_publish: bool,
}

/// The last unbroken contact of the leader with a node, by the leader's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Contact {
    /// A time by which the contact had started.
    pub since: Timestamp,
    /// A lower bound for the time at which the node last received a message from the leader.
    pub last: Timestamp,
    /// The roster on the node's disk, and the time of its first acknowledgement.
    pub roster: Option<(Revision, Timestamp)>,
}
