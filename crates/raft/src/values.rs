//! The configuration and the status of a node, as plain values.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use openraft::SnapshotPolicy;
use serde::{Deserialize, Serialize};

use super::{
    ENTRY_BYTES_MAX, Error,
    disk::{Disk, RealDisk},
    key_file::KeyFile,
    log::{FsyncTimes, SEGMENT_BYTES},
    member::{Member, name_of},
    types::NodeId,
};

/// Maximum bytes of in-flight proposals; further proposals wait. This limits the memory that
/// proposals use when the disk is slow.
pub(super) const PROPOSED_BYTES_MAX: u32 = 64 << 20;

/// Time limit for one snapshot to reach a peer and its disk.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(120);

/// The settings of a node. [`Config::new`] has the defaults.
#[derive(Clone)]
pub struct Config {
    /// The directory of this node; no other node may use it.
    pub dir: PathBuf,
    /// The file with the keys that encrypt the log and the snapshots. Defaults to the file `key` in
    /// the directory, which a new log creates.
    pub key_file: KeyFile,
    /// The address at which other servers reach this node, `host:port`.
    pub address: String,
    /// Time between two heartbeats of a leader. Default 150 ms.
    pub heartbeat: Duration,
    /// Shortest time without a heartbeat before other servers stand for election. Default 600 ms.
    pub election_min: Duration,
    /// Longest time without a heartbeat before other servers stand for election. Default 1.2 s.
    pub election_max: Duration,
    /// Time limit for a proposal or a read, elections included. Default 5 s.
    pub timeout: Duration,
    /// Time limit for a new server to catch up before it becomes a voter. Default 5 min.
    pub join_timeout: Duration,
    /// The number of entries after which a snapshot is created. Default 10,000.
    pub snapshot_entries: u64,
    /// The size of the log after which a snapshot is created. Default 32 MiB.
    pub snapshot_log_bytes: u64,
    /// Entries that are kept although a snapshot covers them, for peers that are slightly behind.
    /// Default 2,000.
    pub keep_entries: u64,
    /// The size of one log segment; the reserve has the same size. Default 8 MiB.
    pub segment_bytes: u64,
    /// Whether to continue without the lost entries if the log is corrupt: the last resort when no
    /// other server has them. Acknowledged entries may be lost. Default false.
    pub accept_loss: bool,
    /// The disk; tests use one that fails.
    pub disk: Arc<dyn Disk>,
}

impl Config {
    /// The default settings, with a directory and an address.
    pub fn new(dir: impl Into<PathBuf>, address: impl Into<String>) -> Self {
        let dir: PathBuf = dir.into();
        Self {
            key_file: KeyFile { path: dir.join("key"), is_own: true },
            dir,
            address: address.into(),
            heartbeat: Duration::from_millis(150),
            election_min: Duration::from_millis(600),
            election_max: Duration::from_millis(1200),
            timeout: Duration::from_secs(5),
            join_timeout: Duration::from_secs(300),
            snapshot_entries: 10_000,
            snapshot_log_bytes: 32 << 20,
            keep_entries: 2_000,
            segment_bytes: SEGMENT_BYTES,
            accept_loss: false,
            disk: Arc::new(RealDisk),
        }
    }

    /// Checks the settings and converts them to openraft's.
    pub(super) fn check(&self) -> Result<openraft::Config, Error> {
        if self.segment_bytes < 2 * ENTRY_BYTES_MAX as u64 {
            let least = 2 * ENTRY_BYTES_MAX;
            return Err(Error::Config(format!("segment_bytes must be at least {least}")));
        }
        let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        // openraft waits for the old leader's lease, which equals the longest timeout, and then for
        // a random timeout. Each gets half of the whole time, so that both limits hold.
        let timeout_max = self.election_max / 2;
        let least = self.heartbeat + Duration::from_millis(1);
        let timeout_min = self.election_min.saturating_sub(timeout_max).max(least);
        let config = openraft::Config {
            cluster_name: "mainstay".into(),
            heartbeat_interval: ms(self.heartbeat),
            election_timeout_min: ms(timeout_min),
            election_timeout_max: ms(timeout_max),
            install_snapshot_timeout: ms(SNAPSHOT_TIMEOUT),
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_entries),
            max_in_snapshot_log_to_keep: self.keep_entries,
            enable_pre_vote: Some(true),
            // A server whose log was corrupt returns with a shorter log than the leader saw; it
            // does not vote until its log is complete again (`Log::healing`).
            allow_log_reversion: Some(true),
            // A leader that restarts may have sent entries that are not on its disk: if it
            // continued in the same term, one index could get two different entries.
            enable_leader_restore: Some(false),
            ..openraft::Config::default()
        };
        config.validate().map_err(|error| Error::Config(error.to_string()))
    }
}

/// The leader, as this node knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Role {
    /// The leader, if one is known.
    pub leader: Option<Member>,
    /// The term in which this leader was elected.
    pub term: u64,
    /// Whether this node is the leader.
    pub is_leader: bool,
}

/// The state of a peer, as the leader knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Peer {
    /// The last entry that is known to be on the peer's disk.
    pub matched: Option<u64>,
    /// The number of entries that the peer is still missing.
    pub lag_entries: u64,
}

/// The status of a node.
#[derive(Debug, Clone, PartialEq)]
pub struct Metrics {
    /// The id of this node.
    pub id: NodeId,
    /// The newest term that this node knows.
    pub term: u64,
    /// The last entry in the log of this node.
    pub last_log_index: Option<u64>,
    /// The last entry that a quorum has.
    pub committed_index: Option<u64>,
    /// The last entry applied to the state machine.
    pub applied_index: Option<u64>,
    /// The last entry that the newest snapshot of this node covers.
    pub snapshot_index: Option<u64>,
    /// The last entry that was deleted from the log of this node.
    pub purged_index: Option<u64>,
    /// The other servers; empty if this node is not the leader.
    pub peers: BTreeMap<NodeId, Peer>,
    /// The durations of fsyncs.
    pub fsync: FsyncTimes,
    /// Whether the disk is full, so that another server should become leader. Without another
    /// server, proposals are rejected once the reserve is used up.
    pub storage_full: bool,
    /// Whether the disk is so slow that another server should become leader.
    pub disk_slow: bool,
    /// While set, entries up to this index are being fetched again, and this node does not vote.
    pub healing_index: Option<u64>,
}

/// The reason why a proposal may not have been applied.
#[derive(Debug, thiserror::Error)]
pub enum ProposeError {
    /// Another server is the leader: the caller should propose the entry there. Nothing was
    /// written.
    #[error("this server is not the leader; the leader is {}", name_of(.leader))]
    NotLeader {
        /// The leader, if known.
        leader: Option<Member>,
    },
    /// Too many proposals are in flight, and did not finish in time; nothing was written.
    #[error("the leader is busy: {} MiB of proposals are waiting for its disk", PROPOSED_BYTES_MAX >> 20)]
    Busy,
    /// The disk is full; nothing was written. Proposals work again when space is freed.
    #[error("the leader's disk is full: free up space in its data directory")]
    StorageFull,
    /// The entry is too large, and the caller should split it; nothing was written.
    #[error("an entry of {bytes} bytes exceeds the limit of {ENTRY_BYTES_MAX}")]
    TooLarge {
        /// The size in bytes.
        bytes: usize,
    },
    /// The state has no capacity for what the entry would add; nothing was written. The proposer
    /// returns this itself before it calls the log.
    #[error("{0}")]
    NoRoom(String),
    /// The log can never accept the entry; nothing was written.
    #[error("the Raft log rejected the entry: {0}")]
    Refused(String),
    /// The entry may or may not be committed later; propose it again with the same request id.
    #[error("the entry may or may not have been committed: retry with the same request ID")]
    Uncertain,
    /// This node has stopped; other servers may still commit its last proposals.
    #[error("the Raft log has stopped: {0}")]
    Stopped(String),
}

/// The reason why a read may miss entries that were acknowledged before it.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// No leader confirmed by a quorum was found in time.
    #[error(
        "timed out waiting for a leader with a quorum: check that a majority of the servers is up"
    )]
    NoLeader,
    /// The leader responded, but this node did not catch up in time.
    #[error("this server is behind the leader and did not catch up in time")]
    Behind,
    /// This node has stopped.
    #[error("the Raft log has stopped: {0}")]
    Stopped(String),
}

/// The hash of the state after an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    /// The index of the entry.
    pub index: u64,
    /// The result of [`StateMachine::digest`](super::StateMachine::digest) after the entry.
    pub digest: u64,
}

/// A difference between the states of two servers after the same entry.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("state differs from that of server {} at {} after entry {}", .peer.id, .peer.address, .ours.index)]
pub struct Divergence {
    /// The other server.
    pub peer: Member,
    /// The digest of this server.
    pub ours: Digest,
    /// The digest of the other server.
    pub theirs: Digest,
}
