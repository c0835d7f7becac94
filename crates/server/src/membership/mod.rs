//! The machines of the cluster: joining, Raft membership, and the health of other servers.

pub(crate) mod consistency;
pub(crate) mod join;
pub(crate) mod members;
pub(crate) mod silence;
