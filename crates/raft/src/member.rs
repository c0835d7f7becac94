//! A member of the Raft cluster.

use crate::types::NodeId;

/// A server of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The id in the log.
    pub id: NodeId,
    /// The address of the server.
    pub address: String,
    /// Whether the server votes; a learner only follows.
    pub voter: bool,
}

pub(crate) fn name_of(member: &Option<Member>) -> String {
    match member {
        Some(member) => format!("{} at {}", member.id, member.address),
        None => "not known yet".into(),
    }
}
