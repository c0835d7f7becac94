//! The replicated log: entries that a quorum of servers has on disk, in one order, applied on every
//! server.
//!
//! In: proposals (bytes) from `server::leader_tasks::controller_manager` and from API writes, and
//! peer messages over the streams that `server` accepts. Out: each committed entry, once and in
//! order, to the one [`StateMachine`] that the log drives, and the state machine's response to the
//! proposer. Only `server` calls this crate: it starts a [`RaftNode`] and passes it accepted
//! streams.
//!
//! The log never interprets an entry, makes no decisions, never acknowledges an entry that a quorum
//! has not fsynced, never truncates an entry that may have been acknowledged, and exposes none of
//! openraft's types. It may apply a retried proposal twice: the state machine detects the duplicate
//! by the request ID inside the entry.
//!
//! `record` and `recover` define the on-disk format (pure); `open`, `flush`, `log`, `meta`,
//! `segments` and `snapshot` store it; `keys` encrypts it with the keys of a `key_file`, and
//! `renewal` re-encrypts older data; `state_machine` and `network` implement openraft's two
//! interfaces; `messages` and `wire` define what peers exchange over the connections of the `pool`;
//! `node` is the interface for other crates, and `start` creates it; `lead` transfers leadership,
//! also based on the `pace` of the disk; `salvage` reads the directory of a server that has
//! permanently lost its quorum. For why the storage is custom, see
//! docs/adr/0004-raft-storage.md.
#![expect(
    clippy::disallowed_methods,
    reason = "I/O: the Raft log reads and writes its files, waits for peers and generates one node ID"
)]

mod dial;
mod disk;
mod error;
mod flush;
mod formats;
mod key_file;
mod keys;
mod last_contact;
mod lead;
mod lease;
mod log;
mod member;
mod members;
mod messages;
mod meta;
mod mutex;
mod network;
mod node;
mod open;
mod pace;
mod pool;
mod record;
mod recover;
mod renewal;
mod salvage;
mod segments;
mod serve;
mod snapshot;
mod snapshot_file;
mod start;
mod state_machine;
mod stored;
mod types;
mod values;
mod wire;

pub use dial::{ByteStream, Connecting, Dial, TcpDial, TlsDial};
pub use disk::{Disk, RealDisk};
pub use error::Error;
pub use key_file::KeyFile;
pub use log::{FSYNC_BUCKETS_SECONDS, FsyncTimes};
pub use member::Member;
pub use node::RaftNode;
pub use salvage::salvage;
pub use state_machine::{AppliedIndex, DIGEST_EVERY};
pub use types::NodeId;
pub use values::{Config, Digest, Divergence, Metrics, Peer, ProposeError, ReadError, Role};

/// The advice for a server that lost entries or votes.
const REJOIN_ADVICE: &str = "If other servers are running: stop this one, delete its data directory, and rejoin it with the same address \
     (`mainstay token create --for server` on another server prints the command); it replaces its old member. If \
     the host is permanently lost, run `mainstay server remove <address>` on another server to remove it from the \
     cluster";

/// Maximum size of one log entry in bytes. Proposers split larger changes into several entries; at
/// 1 MiB, one entry takes less than a heartbeat interval on a 100 Mbit/s link.
pub const ENTRY_BYTES_MAX: usize = 1 << 20;

/// The format of entries that every release reads.
pub const FORMAT_MIN: u16 = 1;

/// The first format whose servers can read an encrypted log. Until all servers support it, a log
/// from an earlier release stays unencrypted, so that the earlier release can still use it.
const ENCRYPTED_SINCE: u16 = 3;

/// Maximum size of a snapshot in bytes. State and snapshot are both in memory while a snapshot is
/// sent, so a larger snapshot would crash a server instead of recovering it.
pub const SNAPSHOT_BYTES_MAX: usize = 1 << 30;

/// The state machine that the log drives: a value that changes only through committed entries.
///
/// Every server runs one state machine, gives it the same entries in the same order, and expects
/// the same result, so it must not use clocks or randomness.
pub trait StateMachine: Send + Sync + 'static {
    /// The response to the proposer of an entry once the entry is applied.
    type Response: Send + 'static;

    /// The newest entry format that the state machine can read. Proposers write the newest one that
    /// all servers can read ([`RaftNode::format`]).
    const FORMAT: u16 = FORMAT_MIN;

    /// Whether every release with this state machine reads an encrypted log, so that it is
    /// encrypted from the first entry.
    const IS_ALWAYS_ENCRYPTED: bool = false;

    /// Applies one committed entry and returns the response for its proposer.
    ///
    /// Must be deterministic and must never panic: a bad entry is in every server's log. Applying
    /// the same request ID again must change nothing and return the first response.
    ///
    /// An error means that this server cannot determine the effect of the entry, and has changed
    /// nothing. The log then stops: an entry that other servers applied must not be skipped.
    fn apply(&mut self, index: u64, term: u64, entry: &[u8]) -> Result<Self::Response, String>;

    /// Called after a batch of entries up to `index` was applied.
    ///
    /// Called once per batch, before any proposer in the batch gets its response: views are
    /// published here, so that every proposer can read its own write. Also called after a restore.
    fn applied_batch(&mut self, index: u64) {
        let _ = index;
    }

    /// Returns a cheap handle that creates the snapshot's bytes outside the apply path.
    fn snapshot(&self) -> Box<dyn FnOnce() -> Vec<u8> + Send>;

    /// Replaces the whole state by a snapshot; the error is the reason why the snapshot cannot be
    /// read.
    fn restore(&mut self, snapshot: &[u8]) -> Result<(), String>;

    /// Returns a hash of the state, which servers compare at an equal applied index.
    ///
    /// Called after every [`DIGEST_EVERY`] entries, on the apply path.
    fn digest(&self) -> u64;
}

#[cfg(test)]
mod tests;
