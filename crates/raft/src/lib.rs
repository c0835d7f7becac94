//! The replicated log: entries that a majority of the servers has on disk, in one order, applied on
//! every server.
//!
//! In: proposals (bytes) from `server::leader_tasks::controller_manager` and from writes through
//! the API, and the peers' messages over the streams that `server` accepts. Out: each committed
//! entry, once and in order, to the one [`StateMachine`] that the log drives, and the machine's
//! answer to the proposer. Only `server` calls this crate: it starts a [`RaftNode`] and passes it
//! accepted streams.
//!
//! The log never reads the content of an entry, never decides, never acknowledges an entry that a
//! majority has not fsynced, never cuts off an entry that may have been acknowledged, and exposes
//! none of openraft's types. It may apply a repeated proposal twice: the machine recognizes the
//! repetition by the request id inside the entry.
//!
//! `record` and `recover` define the meaning of the bytes on disk (pure); `open`, `flush`, `log`,
//! `meta`, `segments` and `snapshot` store them; `keys` encrypts them with the keys of a
//! `key_file`, and `renewal` encrypts older data again; `machine` and `network` implement
//! openraft's two interfaces; `node` is the interface for other crates, and `start` creates it;
//! `lead` chooses the leader, also by the `pace` of the disk; `salvage` reads the folder of a
//! server that no majority is left for. The reason for a storage of our own:
//! docs/adr/0004-raft-storage.md.
#![expect(
    clippy::disallowed_methods,
    reason = "I/O: the log reads and writes its files, waits for peers and draws one node id"
)]

mod disk;
mod error;
mod flush;
mod formats;
mod key_file;
mod keys;
mod lead;
mod lease;
mod log;
mod member;
mod members;
mod meta;
mod mutex;
mod network;
mod node;
mod open;
mod pace;
mod record;
mod recover;
mod renewal;
mod salvage;
mod segments;
mod serve;
mod silence;
mod snapshot;
mod snapshot_file;
mod start;
mod state_machine;
mod stored;
mod types;
mod values;
mod wire;

pub use disk::{Disk, RealDisk};
pub use error::Error;
pub use key_file::KeyFile;
pub use log::{FSYNC_BUCKETS_SECONDS, FsyncTimes};
pub use member::Member;
pub use network::{ByteStream, Connecting, Dial, TcpDial, TlsDial};
pub use node::RaftNode;
pub use salvage::salvage;
pub use state_machine::{AppliedIndex, DIGEST_EVERY};
pub use types::NodeId;
pub use values::{Config, Digest, Divergence, Metrics, Peer, ProposeError, ReadError, Role};

/// The advice for a server that lost entries or votes.
const REJOIN_ADVICE: &str = "With other servers alive: stop this one, remove its folder, and let it \
     join again under the same address (`mainstay token create --for server` on one of them prints \
     how): it takes its own place. If the machine does not come back, `mainstay server remove \
     <address>` on one of them takes it out of the cluster";

/// Most bytes of one log entry. Proposers split larger changes into several entries; with 1 MiB,
/// one entry takes less than a heartbeat interval on a 100 Mbit/s link.
pub const ENTRY_BYTES_MAX: usize = 1 << 20;

/// The format of entries that every release reads.
pub const FORMAT_MIN: u16 = 1;

/// The first format whose servers read an encrypted log. Until all servers read it, a log of an
/// earlier release stays in plain, so that the earlier release can go on with it.
const ENCRYPTED_SINCE: u16 = 3;

/// Most bytes of a snapshot. State and snapshot are both in memory while a snapshot is sent, so a
/// larger snapshot would crash a server instead of saving it.
pub const SNAPSHOT_BYTES_MAX: usize = 1 << 30;

/// The state machine that the log drives: a value that changes only by committed entries.
///
/// Every server runs one machine, gives it the same entries in the same order, and expects the same
/// result; so the machine must not use clocks or randomness.
pub trait StateMachine: Send + Sync + 'static {
    /// The answer to the proposer of an entry once the entry is applied.
    type Response: Send + 'static;

    /// The newest format of entries that the machine reads. Proposers write the newest one that all
    /// servers read ([`RaftNode::format`]).
    const FORMAT: u16 = FORMAT_MIN;

    /// Applies one committed entry and returns the answer for its proposer.
    ///
    /// Must be deterministic and must never panic: a bad entry is in every server's log. Applying
    /// the same request id again must change nothing and return the first answer.
    ///
    /// An error means that this server does not know the effect of the entry, and has changed
    /// nothing. The log stops here: an entry that other servers applied must not be skipped.
    fn apply(&mut self, index: u64, term: u64, entry: &[u8]) -> Result<Self::Response, String>;

    /// Called after a group of entries up to `index` was applied.
    ///
    /// Called once per group, before any proposer of the group gets its answer: views are published
    /// here, so that every proposer can read its own write. Also called after a restore.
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
