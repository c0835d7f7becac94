//! Faults that tests plant in a simulated cluster, to see how long random runs take to find them.
//!
//! Each is what a server, an agent or their disk would do if a line were wrong. A world gets its
//! fault when it is made; only tests have one to give.

/// A fault in a simulated cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// A server acknowledges an entry before the fsync: a server that stops loses its last one.
    UnsyncedLog,
    /// The leader acknowledges an entry that no other server has.
    LoneAck,
    /// An entry that is proposed again has another id.
    ForgottenRequest,
    /// A server that starts from a snapshot leaves the next entry out.
    SnapshotGap,
    /// An agent takes messages of a session that has ended.
    OldSession,
    /// A note leaves the outbox before it is written.
    EarlyDone,
    /// A notice leaves the outbox though its receiver did not answer.
    EarlyNotice,
    /// State says that the status branch shows it before the branch does.
    EarlyExport,
    /// The leader gives the pods of a silent node away before the node has stopped them.
    EarlyFence,
    /// A witness confirms that it has no leader although it has one.
    FalseWitness,
    /// A watch leaves changes out.
    WatchGap,
    /// A follower answers a read before it has the newest entries.
    StaleRead,
    /// A write replaces an object that has changed since the writer read it.
    LostUpdate,
    /// A revert is pushed a second time.
    SecondRevert,
    /// A rollback approves its own deletions.
    ApprovedRollback,
    /// A rollback restores all files of the commit before the failed one.
    WholeRollback,
    /// A rollback leaves nothing out, and is applied without being validated.
    UncheckedRollback,
    /// A commit of the status branch is pushed without a look whether it is there already.
    SecondStatus,
    /// An agent that starts does not look at what runs.
    BlindAgent,
    /// An agent does not repeat its reports to the next leader.
    SilentAgent,
    /// Only the outage of a Deployment degrades a healthy commit.
    UnseenOutage,
}

impl Defect {
    /// All faults.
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
