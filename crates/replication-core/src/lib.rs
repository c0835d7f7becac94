//! The decisions of a replicated Service (docs/adr/0083-replicated-services.md).
//!
//! In: the entries of a group's Raft log, and the objects of a node. Out: the order of the
//! requests, and what to do next. Called by `replication`, which performs the I/O, and by `sim`.
//!
//! | module | decides |
//! |---|---|
//! | [`route`] | whether a request reads or writes |
//! | [`journal`] | the place of each write in the order; this is the Raft state machine |
//! | [`tally`] | which responses agree |
//! | [`delivery`] | what a pod gets next, and when it must be rebuilt |
//! | [`lifecycle`] | whether a node creates, joins or leaves a group |
//!
//! A *group* has one Raft *member* on each node with a pod of the Service. Each pod is a *replica*.

pub mod command;
pub mod delivery;
pub mod journal;
pub mod lifecycle;
pub mod responses;
pub mod route;
pub mod tally;
#[cfg(test)]
mod tests;
pub mod topology;

use serde::{Serialize, de::DeserializeOwned};

/// The first byte of everything that is stored or sent. The encoding has no field names, so a new
/// field needs a new version.
pub const FORMAT: u8 = 1;

/// Encodes an entry, a journal or a message.
pub fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_extend(value, vec![FORMAT])
        .unwrap_or_else(|e| panic!("a plain value does not encode: {e}"))
}

/// The inverse of [`encode`].
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    match bytes.split_first() {
        Some((&FORMAT, rest)) => {
            postcard::from_bytes(rest).map_err(|e| format!("the data is corrupt: {e}"))
        }
        _ => {
            Err("the data is corrupt, or from a newer version of mainstay: upgrade this node"
                .into())
        }
    }
}
