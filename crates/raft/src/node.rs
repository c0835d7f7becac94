//! One server of the log: the interface for other crates.

use std::{
    collections::BTreeSet,
    fmt,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU16, Ordering},
    },
    time::Duration,
};

use openraft::{
    BasicNode, Instant as _, Raft, ServerState,
    errors::{ClientWriteError, ForwardToLeader, LinearizableReadError, RaftError},
    raft::ReadPolicy,
    rt::WatchReceiver,
};
use tokio::{
    sync::{Semaphore, watch},
    task::JoinHandle,
    time::Instant,
};

use super::{
    ENTRY_BYTES_MAX, Error, StateMachine,
    keys::Keys,
    lease::VoteHolds,
    log::Log,
    member::Member,
    mutex::lock,
    pool::ConnectionPool,
    snapshot::Snapshots,
    state_machine::{AppliedIndex, Digests, Driver, Refusal},
    types::{Command, NodeId, Types, term_of},
    values::{
        Config, Digest, Divergence, Metrics, PROPOSED_BYTES_MAX, Peer, ProposeError, ReadError,
        Role,
    },
    wire::Kind,
};

/// The retry interval for an operation that only has to wait: for a quorum to confirm a new leader,
/// or for another process to release the directory.
pub(super) const RETRY: Duration = Duration::from_millis(10);

/// How long a proposal waits at a leader with a full disk for another server to become leader.
const LEAVE_MAX: Duration = Duration::from_secs(2);

/// The fixed cost of a proposal, added to its bytes.
const PROPOSAL_BYTES: u32 = 512;

/// A cheap handle on a running node.
pub struct RaftNode<M: StateMachine>(pub(super) Arc<Inner<M>>);

impl<M: StateMachine> Clone for RaftNode<M> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

pub(super) struct Inner<M: StateMachine> {
    pub(super) id: NodeId,
    pub(super) config: Config,
    pub(super) raft: Raft<Types, Driver<M>>,
    pub(super) log: Log,
    pub(super) snapshots: Snapshots,
    pub(super) digests: Digests,
    pub(super) pool: Arc<ConnectionPool>,
    pub(super) role: watch::Receiver<Role>,
    pub(super) applied: watch::Receiver<AppliedIndex>,
    pub(super) room: Semaphore,
    /// Whether this node is transferring leadership, so that another server may become leader at
    /// any moment.
    pub(super) handing_over: AtomicBool,
    /// How long the peers reject vote requests.
    pub(super) holds: VoteHolds,
    /// The time before which this node neither votes nor stands for election: it may have
    /// acknowledged a leader just before it restarted.
    pub(super) votes_from: Instant,
    /// The time at which this node last became the leader.
    pub(super) led_since: Mutex<Option<Instant>>,
    /// The newest format of entries that all members read.
    pub(super) format: AtomicU16,
    /// Whether a member reads fewer formats than this one.
    pub(super) has_older_member: AtomicBool,
    /// The keys that encrypt the log and the snapshots.
    pub(super) keys: Keys,
    /// Whether any data needs a key other than the newest, or is unencrypted.
    pub(super) needs_older_keys: AtomicBool,
    /// Why the state machine rejected an entry.
    pub(super) refusal: Refusal,
    pub(super) tasks: Mutex<Vec<JoinHandle<()>>>,
}

impl<M: StateMachine> RaftNode<M> {
    /// The ID of this node, generated at random when its directory was created.
    pub fn id(&self) -> NodeId {
        self.0.id
    }

    /// Proposes one entry. Returns the state machine's response once a quorum has the entry on disk
    /// and it is applied here.
    ///
    /// Right after an election the leader is not yet confirmed, or there is no leader; the call
    /// waits for both within [`Config::timeout`]. A failed proposal may still be committed later
    /// ([`ProposeError::Uncertain`]): retry it with the same request ID inside.
    pub async fn propose(&self, entry: impl Into<Vec<u8>>) -> Result<M::Response, ProposeError> {
        let entry: Vec<u8> = entry.into();
        if entry.len() > ENTRY_BYTES_MAX {
            return Err(ProposeError::TooLarge { bytes: entry.len() });
        }
        let begun = Instant::now();
        let deadline = begun + self.0.config.timeout;
        let bytes = u32::try_from(entry.len()).unwrap_or(PROPOSED_BYTES_MAX) + PROPOSAL_BYTES;
        let room = tokio::time::timeout_at(deadline, self.0.room.acquire_many(bytes)).await;
        let _room = room.map_err(|_| ProposeError::Busy)?;
        let command = Command(entry.into());
        loop {
            if self.is_leader() && self.0.log.is_full() {
                if self.0.alone() || begun.elapsed() > LEAVE_MAX {
                    return Err(ProposeError::StorageFull);
                }
                tokio::time::sleep(RETRY).await;
                continue;
            }
            let write = self.0.raft.client_write(command.clone());
            let Ok(written) = tokio::time::timeout_at(deadline, write).await else {
                return Err(ProposeError::Uncertain);
            };
            let forward = match written {
                // The entry is committed, but its response is lost; retrying the request returns
                // the response.
                Ok(response) => return response.data.take().ok_or(ProposeError::Uncertain),
                Err(error) => not_written(error).map_err(|failed| match failed {
                    ProposalFailure::Unknown => ProposeError::Uncertain,
                    ProposalFailure::Stopped(why) => ProposeError::Stopped(self.why(&why)),
                })?,
            };
            let leader = self.elsewhere(&forward);
            if leader.is_some() || Instant::now() + RETRY >= deadline {
                return Err(ProposeError::NotLeader { leader });
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Whether this node believes that it is the leader.
    pub fn is_leader(&self) -> bool {
        self.0.role.borrow().is_leader
    }

    /// The leader; the receiver is notified of every change.
    pub fn role(&self) -> watch::Receiver<Role> {
        self.0.role.clone()
    }

    /// The servers, voters and learners, by id.
    pub fn members(&self) -> Vec<Member> {
        let metrics = self.0.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let members = metrics.membership_config.membership();
        let voters: BTreeSet<NodeId> = members.voter_ids().collect();
        let member = |(id, node): (&NodeId, &BasicNode)| Member {
            id: *id,
            address: node.addr.clone(),
            voter: voters.contains(id),
        };
        members.nodes().map(member).collect()
    }

    /// The last applied entry of this node; the receiver is notified of every change.
    pub fn applied(&self) -> watch::Receiver<AppliedIndex> {
        self.0.applied.clone()
    }

    /// Returns when this node's state machine has applied every entry that was acknowledged before
    /// the call; reads after it are linearizable.
    ///
    /// A leader with a valid lease (monotonic time) responds from memory; otherwise it confirms
    /// with a quorum. A follower queries the leader and waits until it has caught up. Returns the
    /// index.
    pub async fn read_barrier(&self) -> Result<u64, ReadError> {
        let deadline = Instant::now() + self.0.config.timeout;
        let index = self.read_index(deadline).await?;
        let mut applied = self.0.applied.clone();
        let caught_up = applied.wait_for(|applied| applied.index >= Some(index));
        match tokio::time::timeout_at(deadline, caught_up).await {
            Ok(Ok(_)) => Ok(index),
            Ok(Err(_)) => Err(ReadError::Stopped(self.why(&"the state machine has stopped"))),
            Err(_) => Err(ReadError::Behind),
        }
    }

    /// The locally applied index, if no newer entry can have been acknowledged. A leader
    /// acknowledges a proposal once the entry is applied here, so two conditions suffice. First, no
    /// other server is the leader: a quorum responded recently, and elects no other leader until it
    /// has received nothing for a while. Second, the first entry of this term is applied, and with
    /// it every entry that earlier leaders acknowledged.
    fn leased_index(&self) -> Option<u64> {
        let metrics = self.0.raft.metrics();
        let metrics = metrics.borrow_watched();
        let lease = self.lease(metrics.membership_config.membership().voter_ids());
        let acknowledged = metrics.last_quorum_acked.is_some_and(|at| at.elapsed() < lease);
        let settled = metrics.last_applied.is_some_and(|id| term_of(&id) == metrics.current_term);
        let leads =
            metrics.state == ServerState::Leader && settled && (acknowledged || self.0.alone());
        let leads = leads && !self.0.handing_over.load(Ordering::Acquire);
        self.0.applied.borrow().index.filter(|_| leads)
    }

    /// How long after a quorum of these voters has responded none of them votes.
    pub(super) fn lease(&self, voters: impl Iterator<Item = NodeId>) -> Duration {
        let own = Duration::from_millis(self.0.raft.config().election_timeout_max);
        self.0.holds.lease(own, voters)
    }

    async fn read_index(&self, deadline: Instant) -> Result<u64, ReadError> {
        loop {
            let leader = match self.local_read_index().await? {
                Ok(index) => return Ok(index),
                Err(leader) => leader,
            };
            if let Some(leader) = leader
                && let Some(index) = self.remote_read_index(&leader, deadline).await
            {
                return Ok(index);
            }
            if Instant::now() + RETRY >= deadline {
                return Err(ReadError::NoLeader);
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Asks the leader for the read index; `None` if it has failed or lost leadership. A host that
    /// is down leaves its connections open, so the election of another leader ends the request.
    async fn remote_read_index(&self, leader: &Member, deadline: Instant) -> Option<u64> {
        let mut role = self.role();
        let is_replaced = |role: &Role| role.leader.as_ref().is_some_and(|now| now.id != leader.id);
        let request = self.0.pool.request(leader, Kind::ReadIndex, &(), self.0.config.timeout);
        let response = tokio::select! {
            response = tokio::time::timeout_at(deadline, request) => response.ok()?,
            _ = role.wait_for(is_replaced) => return None,
        };
        if let Err(error) = &response {
            tracing::debug!(%error, leader = leader.id, "cannot get the read index from the leader");
        }
        response.ok()
    }

    /// The read index if this node is the leader, otherwise the likely leader.
    pub(super) async fn local_read_index(&self) -> Result<Result<u64, Option<Member>>, ReadError> {
        if let Some(index) = self.leased_index() {
            return Ok(Ok(index));
        }
        match self.0.raft.get_read_log_id(ReadPolicy::ReadIndex).await {
            Ok((id, _)) => Ok(Ok(id.index())),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                Ok(Err(self.elsewhere(&forward)))
            }
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => Ok(Err(None)),
            Err(error) => Err(ReadError::Stopped(self.why(&error))),
        }
    }

    /// Creates a snapshot now and deletes the entries that it covers. Returns as soon as the
    /// snapshot is requested.
    pub async fn compact(&self) -> Result<(), Error> {
        self.0.raft.trigger().snapshot().await.map_err(stopped)
    }

    /// Compares the digests of this server's state with those of all members that can be reached,
    /// at indexes that both have. Returns the number of compared members.
    pub async fn compare_digests(&self) -> Result<usize, Divergence> {
        let all = self.compare_each().await;
        let compared = all.len();
        all.into_iter().find_map(|(_, found)| found).map_or(Ok(compared), Err)
    }

    /// As [`RaftNode::compare_digests`], with the result for each member that could be compared.
    pub async fn compare_each(&self) -> Vec<(Member, Option<Divergence>)> {
        let mut compared = Vec::new();
        for peer in self.members().into_iter().filter(|member| member.id != self.0.id) {
            let answer =
                self.0.pool.request(&peer, Kind::Digests, &(), self.0.config.timeout).await;
            let theirs: Vec<Digest> = match answer {
                Ok(theirs) => theirs,
                Err(error) => {
                    tracing::debug!(%error, peer = peer.id, "cannot compare state digests with the peer");
                    continue;
                }
            };
            let ours = lock(&self.0.digests);
            let same = |ours: &&Digest, theirs: &Digest| ours.index == theirs.index;
            let pairs: Vec<(Digest, Digest)> = theirs
                .iter()
                .filter_map(|theirs| Some((*ours.iter().find(|o| same(o, theirs))?, *theirs)))
                .collect();
            drop(ours);
            if pairs.is_empty() {
                continue;
            }
            let found = pairs.into_iter().find(|(ours, theirs)| ours.digest != theirs.digest);
            let found = found.map(|(ours, theirs)| Divergence { peer: peer.clone(), ours, theirs });
            compared.push((peer, found));
        }
        compared
    }

    /// The current status of this node.
    pub fn metrics(&self) -> Metrics {
        let raft = self.0.raft.metrics().borrow_watched().clone();
        let index = |id: Option<super::types::LogId>| id.map(|id| id.index);
        let next = raft.last_log_index.map_or(0, |last| last + 1);
        let peers = raft.replication.unwrap_or_default().into_iter();
        let peer = |matched: Option<super::types::LogId>| Peer {
            matched: index(matched),
            lag_entries: next.saturating_sub(index(matched).map_or(0, |matched| matched + 1)),
        };
        Metrics {
            id: self.0.id,
            term: raft.current_term,
            last_log_index: raft.last_log_index,
            committed_index: index(raft.cluster_committed),
            applied_index: self.0.applied.borrow().index,
            snapshot_index: index(raft.snapshot),
            purged_index: index(raft.purged),
            peers: peers.filter(|(id, _)| *id != self.0.id).map(|(i, m)| (i, peer(m))).collect(),
            fsync: self.0.log.fsync_times(),
            storage_full: *self.0.log.low().borrow(),
            disk_slow: self.0.log.is_slow(),
            healing_index: self.0.log.healing(),
        }
    }

    /// Waits until this node stops, because its disk failed or it was shut down, and returns the
    /// reason. The process should then exit.
    pub async fn stopped(&self) -> String {
        let mut metrics = self.0.raft.metrics();
        loop {
            if let Err(error) = &metrics.borrow_watched().running_state {
                return self.why(error);
            }
            if metrics.changed().await.is_err() {
                return self.why(&"shut down");
            }
        }
    }

    /// Stops this node; the queue is on disk when this function returns.
    pub async fn shutdown(&self) -> Result<(), Error> {
        let result = self.0.raft.shutdown().await;
        for task in lock(&self.0.tasks).drain(..) {
            task.abort();
        }
        let log = self.0.log.clone();
        let closed = tokio::task::spawn_blocking(move || log.close()).await;
        result.map_err(|error| Error::Stopped(error.to_string()))?;
        closed.map_err(|error| Error::Stopped(error.to_string()))
    }

    /// The leader, if it is another node whose address is known.
    pub(super) fn elsewhere(&self, forward: &ForwardToLeader<Types>) -> Option<Member> {
        let id = forward.leader_id.filter(|id| *id != self.0.id)?;
        let address = forward.leader_node.as_ref()?.addr.clone();
        Some(Member { id, address, voter: true })
    }

    /// The reason for a stop: that of the state machine or the log if there is one, since it gives
    /// the root cause; otherwise `error`.
    pub(super) fn why(&self, error: &dyn fmt::Display) -> String {
        let refusal = self.0.refusal.get().cloned();
        refusal.or_else(|| self.0.log.failed()).unwrap_or_else(|| error.to_string())
    }
}

impl<M: StateMachine> Inner<M> {
    /// Whether this node has restarted so recently that a leader may still rely on it.
    pub(super) fn holds_votes(&self) -> bool {
        Instant::now() < self.votes_from
    }

    /// Whether this is the only voter.
    pub(super) fn alone(&self) -> bool {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().voter_ids().eq([self.id])
    }
}

pub(super) fn stopped(error: impl fmt::Display) -> Error {
    Error::Stopped(error.to_string())
}

/// The outcome of a proposal that openraft did not confirm.
#[derive(Debug, PartialEq, Eq)]
enum ProposalFailure {
    /// Another leader's entries replaced this leader's; the other leader may or may not have the
    /// entry.
    Unknown,
    /// The log stopped; the text is the reason.
    Stopped(String),
}

/// The new leader, when a proposal was not written because the leader has changed.
fn not_written(
    error: RaftError<Types, ClientWriteError<Types>>,
) -> Result<ForwardToLeader<Types>, ProposalFailure> {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => Ok(forward),
        RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => {
            Err(ProposalFailure::Unknown)
        }
        error => Err(ProposalFailure::Stopped(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use openraft::errors::Fatal;

    use super::*;

    /// A write that may have been committed must not be reported as failed, which would repeat it.
    #[test]
    fn discarded_entry_has_an_unknown_outcome_not_a_failure() {
        let of = |error| not_written(RaftError::APIError(error));
        let forward = ForwardToLeader::empty;
        assert!(of(ClientWriteError::ForwardToLeader(forward())).is_ok(), "it was not written");
        assert_eq!(
            of(ClientWriteError::LogEntryDiscarded(forward())),
            Err(ProposalFailure::Unknown)
        );
        let ended = not_written(RaftError::Fatal(Fatal::Stopped));
        assert!(matches!(ended, Err(ProposalFailure::Stopped(_))), "{ended:?}");
    }
}
