//! Leadership transfer: a server that is stopping, or whose disk is full or slow, transfers
//! leadership to another server.

use std::{
    cmp::Reverse,
    io,
    sync::{Arc, Weak, atomic::Ordering},
    time::Duration,
};

use super::{
    Error, StateMachine,
    member::Member,
    node::{Inner, RaftNode, stopped},
    types::NodeId,
    values::Role,
    wire::Kind,
};

/// The timeout for asking another server whether it can become leader.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

/// The interval between disk checks, and between transfer attempts when no other server could take
/// over.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// A reason to transfer leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TransferReason {
    Full,
    Slow,
}

/// Why a leader should transfer leadership, if it should.
fn transfer_reason(is_full: bool, is_slow: bool) -> Option<TransferReason> {
    match (is_full, is_slow) {
        (true, _) => Some(TransferReason::Full),
        (false, true) => Some(TransferReason::Slow),
        (false, false) => None,
    }
}

/// Keeps a leader from relying on its lease and from standing for election, until it is dropped.
struct TransferInProgress<'a, M: StateMachine>(&'a Inner<M>);

impl<'a, M: StateMachine> TransferInProgress<'a, M> {
    fn begin(node: &'a Inner<M>) -> Self {
        node.handing_over.store(true, Ordering::Release);
        node.stand();
        Self(node)
    }
}

impl<M: StateMachine> Drop for TransferInProgress<'_, M> {
    fn drop(&mut self) {
        self.0.handing_over.store(false, Ordering::Release);
        self.0.stand();
    }
}

impl<M: StateMachine> RaftNode<M> {
    /// If this node is the leader, transfers leadership to another eligible voter and returns that
    /// voter. This way the other servers do not have to wait for an election when this server
    /// stops.
    pub async fn step_down(&self) -> Result<Option<NodeId>, Error> {
        match self.pass_on(true).await? {
            Some(next) => Ok(Some(next)),
            None => self.pass_on(false).await,
        }
    }

    /// As [`RaftNode::step_down`]; if `quick`, only to a server whose disk is not slow.
    async fn pass_on(&self, quick: bool) -> Result<Option<NodeId>, Error> {
        if !self.is_leader() {
            return Ok(None);
        }
        let mut answered = self.answered();
        answered.retain(|_, ago| *ago < self.0.config.election_min);
        let other = |member: &Member| member.voter && member.id != self.id();
        let mut others: Vec<Member> = self.members().into_iter().filter(other).collect();
        others.retain(|member| answered.contains_key(&member.id));
        others.sort_by_key(|member| Reverse(answered.get(&member.id).copied()));
        while let Some(next) = others.pop() {
            if self.could_lead(&next, quick).await {
                let _transfer = TransferInProgress::begin(&self.0);
                return self.hand_over(next.id).await.map(Some);
            }
        }
        Ok(None)
    }

    /// The free space on the disk of this server's log, in bytes.
    pub fn free_bytes(&self) -> io::Result<u64> {
        self.0.config.disk.free(&self.0.config.dir)
    }

    /// Whether a server cannot store entries, because its disk is full or its log is being
    /// repaired. False if the server does not respond.
    pub async fn is_impaired(&self, member: &Member) -> bool {
        if member.id == self.id() {
            return !self.0.could_lead();
        }
        let request = self.0.pool.request(member, Kind::CouldLead, &false, REQUEST_TIMEOUT);
        // A status request must not wait for a connection to a host that is down.
        matches!(tokio::time::timeout(REQUEST_TIMEOUT, request).await, Ok(Ok(false)))
    }

    /// Asks another server whether it can become leader. This precedes the transfer, because a
    /// rejected transfer leaves the cluster without a leader until an election completes.
    async fn could_lead(&self, member: &Member, quick: bool) -> bool {
        match self.0.pool.request(member, Kind::CouldLead, &quick, REQUEST_TIMEOUT).await {
            Ok(could) => could,
            // An older server does not know this request, and closes the connection.
            Err(error) => error.kind() == io::ErrorKind::UnexpectedEof,
        }
    }

    /// Returns the new leader, which is another server than `to` if that one was faster.
    async fn hand_over(&self, to: NodeId) -> Result<NodeId, Error> {
        self.0.raft.trigger().transfer_leader(to).await.map_err(stopped)?;
        let mut role = self.role();
        let follows = |role: &Role| role.leader.is_some() && !role.is_leader;
        match tokio::time::timeout(self.0.config.timeout, role.wait_for(follows)).await {
            Ok(Ok(role)) => Ok(role.leader.as_ref().map_or(to, |leader| leader.id)),
            Ok(Err(_)) => Err(Error::Stopped(self.why(&"shut down"))),
            Err(_) => {
                Err(Error::Membership(format!("timed out transferring leadership to {to:016x}")))
            }
        }
    }
}

impl<M: StateMachine> Inner<M> {
    /// Whether this server has space for proposals and has not lost log entries.
    pub(super) fn could_lead(&self) -> bool {
        self.log.healing().is_none() && !*self.log.low().borrow()
    }

    /// Allows or forbids this server to stand for election. With a full disk it stands only when it
    /// is the only voter. During a transfer it must not compete with its successor.
    pub(super) fn stand(&self) {
        let could = self.could_lead() || self.log.healing().is_none() && self.alone();
        let abstains = self.holds_votes() || self.handing_over.load(Ordering::Acquire);
        self.raft.runtime_config().elect(could && (!abstains || self.alone()));
    }
}

/// Transfers leadership whenever the disk is full or slow. With a full disk, this server does not
/// stand for election until there is space; with a slow one it does, since all others may be slow
/// too. Runs until the node stops.
pub(super) async fn yield_leadership<M: StateMachine>(inner: Weak<Inner<M>>) {
    let Some((mut full, mut role)) = inner.upgrade().map(watched) else { return };
    let mut before = None;
    loop {
        let Some(node) = inner.upgrade().map(RaftNode) else { return };
        let is_full = *full.borrow_and_update();
        let leads = role.borrow_and_update().is_leader;
        // Read before `stand`, so that the loop runs once more after the hold has ended.
        let (votes_from, holds_votes) = (node.0.votes_from, node.0.holds_votes());
        node.0.stand();
        let found = transfer_reason(is_full, node.0.log.is_slow());
        if let Some(why) = found.filter(|_| leads && !node.0.alone()) {
            leave(&node, why, before != found).await;
        }
        before = found;
        drop(node);
        tokio::select! {
            changed = full.changed() => if changed.is_err() { return },
            changed = role.changed() => if changed.is_err() { return },
            () = tokio::time::sleep_until(votes_from), if holds_votes => {}
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
        }
    }
}

type Signals = (tokio::sync::watch::Receiver<bool>, tokio::sync::watch::Receiver<Role>);

fn watched<M: StateMachine>(inner: Arc<Inner<M>>) -> Signals {
    (inner.log.low(), inner.role.clone())
}

/// Transfers leadership; logs a failure only if the reason is new.
async fn leave<M: StateMachine>(node: &RaftNode<M>, why: TransferReason, is_new: bool) {
    let handed = match why {
        TransferReason::Full => node.step_down().await,
        TransferReason::Slow => node.pass_on(true).await,
    };
    match handed {
        Ok(Some(to)) => {
            tracing::warn!(to = format!("{to:016x}"), disk = ?why, "transferred leadership");
        }
        Ok(None) if is_new => {
            tracing::error!(disk = ?why, "cannot transfer leadership: no other server has a healthier disk");
        }
        Ok(None) => {}
        Err(error) => tracing::error!(%error, disk = ?why, "leadership transfer failed"),
    }
}
