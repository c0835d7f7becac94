//! Defects that tests inject into a simulated cluster, to measure how long random runs take to find
//! them.
//!
//! Each is what a server, an agent or their disk would do if one line of code were wrong. A world
//! gets its defect when it is created; only tests inject one.

/// A defect in a simulated cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// A server acknowledges an entry before the fsync: a server that stops loses its last one.
    UnsyncedLog,
    /// The leader acknowledges an entry that no other server has.
    LoneAck,
    /// A retried entry has a different ID.
    ForgottenRequest,
    /// A server that starts from a snapshot skips the next entry.
    SnapshotGap,
    /// An agent accepts messages from a closed session.
    OldSession,
    /// A note leaves the outbox before it is written.
    EarlyDone,
    /// A notification leaves the outbox although its receiver did not respond.
    EarlyNotice,
    /// State is marked as exported before the status branch has it.
    EarlyExport,
    /// The leader reassigns the pods of an unreachable node before the node has stopped them.
    EarlyFence,
    /// A witness confirms that it has no leader although it has one.
    FalseWitness,
    /// A watch skips changes.
    WatchGap,
    /// A follower serves a read before it has the latest entries.
    StaleRead,
    /// A write replaces an object that has changed since the writer read it.
    LostUpdate,
    /// A revert is pushed a second time.
    SecondRevert,
    /// A rollback approves its own deletions.
    ApprovedRollback,
    /// A rollback restores all files of the commit before the failed one.
    WholeRollback,
    /// A rollback restores all files, and is applied without being validated.
    UncheckedRollback,
    /// A status commit is pushed without checking whether it is already on the branch.
    SecondStatus,
    /// A starting agent does not check which containers are running.
    BlindAgent,
    /// An agent does not repeat its reports to the next leader.
    SilentAgent,
    /// Only the outage of a Deployment degrades a healthy commit.
    UnseenOutage,
}

impl Defect {
    /// All defects.
    pub const ALL: [Self; 21] = [
        Self::UnsyncedLog,
        Self::LoneAck,
        Self::ForgottenRequest,
        Self::SnapshotGap,
        Self::OldSession,
        Self::EarlyDone,
        Self::EarlyNotice,
        Self::EarlyExport,
        Self::EarlyFence,
        Self::FalseWitness,
        Self::WatchGap,
        Self::StaleRead,
        Self::LostUpdate,
        Self::SecondRevert,
        Self::ApprovedRollback,
        Self::WholeRollback,
        Self::UncheckedRollback,
        Self::SecondStatus,
        Self::BlindAgent,
        Self::SilentAgent,
        Self::UnseenOutage,
    ];
}
