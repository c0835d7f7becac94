//! openraft's types as configured for this log. They are private to this crate.

use std::{
    any::Any,
    fmt,
    sync::{Arc, Mutex, PoisonError},
};

use openraft::{impls::leader_id_std, vote::RaftLeaderId};

/// A server's Raft ID, generated at random when its directory is created and never reused.
pub type NodeId = u64;

openraft::declare_raft_types!(
    /// The types of the log: standard Raft (one leader per term), with bytes as entries.
    pub(super) Types:
        D = Command,
        R = Answer,
        NodeId = u64,
        Node = openraft::BasicNode,
        Term = u64,
        LeaderId = leader_id_std::LeaderId<u64, u64>,
        Entry = openraft::Entry<<Self::LeaderId as RaftLeaderId>::Committed, Self::Payload>,
        AsyncRuntime = openraft::TokioRuntime,
);

pub(super) type LogId = openraft::alias::LogIdOf<Types>;
pub(super) type Vote = openraft::alias::VoteOf<Types>;
pub(super) type Entry = openraft::alias::EntryOf<Types>;
pub(super) type Payload = openraft::alias::EntryPayloadOf<Types>;
pub(super) type Members = openraft::Membership<u64, openraft::BasicNode>;
pub(super) type StoredMembers = openraft::alias::StoredMembershipOf<Types>;
pub(super) type SnapshotMeta = openraft::alias::SnapshotMetaOf<Types>;
pub(super) type Snapshot = openraft::alias::SnapshotOf<Types, SnapshotBytes>;

/// The bytes of a snapshot; shared, since one snapshot is sent to several peers concurrently.
pub(super) type SnapshotBytes = Arc<Vec<u8>>;

/// The term of a log id.
pub(super) fn term_of(id: &LogId) -> u64 {
    **id.committed_leader_id()
}

/// The bytes of one proposal, shared between the log's cache, the peers and the state machine.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Command(pub(super) Arc<[u8]>);

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

/// The state machine's response to the proposer. It is untyped, so that the log and network code
/// are compiled once rather than per state machine. It never leaves the process.
#[derive(Default)]
pub(super) struct Answer(Mutex<Option<Box<dyn Any + Send>>>);

impl Answer {
    pub(super) fn of<T: Send + 'static>(value: T) -> Self {
        Self(Mutex::new(Some(Box::new(value))))
    }

    /// Returns the response; `None` if it has another type or was lost.
    pub(super) fn take<T: 'static>(self) -> Option<T> {
        let inner = self.0.into_inner().unwrap_or_else(PoisonError::into_inner);
        inner.and_then(|any| any.downcast().ok()).map(|boxed| *boxed)
    }
}

impl fmt::Debug for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Answer")
    }
}
