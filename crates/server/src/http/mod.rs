//! The listener of a server, and its requests to other machines.

pub(crate) mod forward;
pub(crate) mod leader_client;
pub(crate) mod listen;
pub(crate) mod node_client;
pub(crate) mod programmed;
pub(crate) mod request_body;
pub(crate) mod stalled;
