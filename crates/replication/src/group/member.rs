//! A node's running member of a group: proposals, read barriers, and the leader's duties.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use raft::{ProposeError, RaftNode};
use replication_core::{
    command::{Batch, Command, Content, Outcome, ReplicaId, Sequence},
    encode,
    journal::Journal,
    lifecycle,
    topology::{GroupId, Topology},
};
use tokio::{
    sync::{Notify, mpsc, oneshot, watch},
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    machine::{Machine, config},
    peers::{Call, Peers, Reply},
    waiting::Waiting,
};
use crate::{client_error::ClientError, lock};

/// How long a request waits for a quorum. An election takes up to two seconds.
const QUORUM_TIME_MAX: Duration = Duration::from_secs(5);

/// Time for one call to the leader.
pub(crate) const CALL_TIME_MAX: Duration = Duration::from_secs(3);

/// The pause before another attempt to reach a leader.
const RETRY: Duration = Duration::from_millis(25);

/// The size at which a batch takes no more commands; with the largest one, it fits in an entry.
const BATCH_BYTES: usize = 256 << 10;

/// Maximum number of digests of one replica in a batch.
const DIGESTS_MAX: usize = 4096;

/// How long the digests of responses wait for a batch with writes.
const DIGEST_DELAY: Duration = Duration::from_millis(20);

/// The number of requests that a replica answers in about the time of one commit.
const SHORT_BACKLOG: u64 = 4;

/// How long a batch waits for a longer backlog.
const BATCH_DELAY_MAX: Duration = Duration::from_millis(20);

/// The length of the queues; the proxy admits fewer requests.
const QUEUE_LENGTH: usize = 2048;

/// The time without a response after which a member counts as down.
const SILENCE_MAX: Duration = Duration::from_secs(3);

struct Proposal {
    command: Command,
    since: Instant,
    reply: oneshot::Sender<Result<Outcome, ClientError>>,
}

type Barrier = oneshot::Sender<Option<Sequence>>;

pub(crate) struct Member {
    pub(crate) group: GroupId,
    pub(crate) raft: RaftNode<Machine>,
    pub(crate) journal: watch::Receiver<Journal>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) waiting: Waiting,
    pub(crate) stopped: CancellationToken,
    proposals: mpsc::Sender<Proposal>,
    barriers: mpsc::Sender<Barrier>,
    /// The last request that a leader is known to have applied.
    confirmed: AtomicU64,
    /// The last request that a replica of this node has answered.
    delivered: AtomicU64,
    digests: Mutex<BTreeMap<ReplicaId, Vec<(Sequence, u64)>>>,
    has_digests: Notify,
    has_urgent_digests: Notify,
    /// Held by the leader while it changes the membership or reports on it.
    membership: tokio::sync::Mutex<()>,
}

impl Member {
    pub(super) async fn start(
        directory: PathBuf,
        node: &str,
        group: GroupId,
        peers: Peers,
    ) -> Result<Arc<Self>, raft::Error> {
        let (machine, peers) = (Machine::default(), Arc::new(peers));
        let journal = machine.0.subscribe();
        let raft = RaftNode::start(config(directory, node), machine, peers.clone()).await?;
        let ((proposals, queued), (barriers, reads)) =
            (mpsc::channel(QUEUE_LENGTH), mpsc::channel(QUEUE_LENGTH));
        let (waiting, stopped, confirmed, digests, has_digests, has_urgent_digests, membership) =
            Default::default();
        let member = Arc::new(Self {
            group,
            raft,
            journal,
            peers,
            waiting,
            stopped,
            proposals,
            barriers,
            delivered: AtomicU64::new(0),
            confirmed,
            digests,
            has_digests,
            has_urgent_digests,
            membership,
        });
        let own = member.clone();
        supervisor::spawn(async move {
            tokio::select! {
                () = own.stopped.cancelled() => {}
                () = own.propose_batches(queued) => {}
                () = own.pass_barriers(reads) => {}
            }
        });
        let own = member.clone();
        supervisor::spawn(async move {
            if let Some(why) = own.stopped.run_until_cancelled(own.raft.stopped()).await
                && !own.stopped.is_cancelled()
            {
                tracing::error!(event = "replication log stopped", why);
                own.stopped.cancel();
            }
        });
        Ok(member)
    }

    pub(super) async fn stop(&self) {
        self.stopped.cancel();
        if let Err(error) = self.raft.step_down().await.and(self.raft.shutdown().await) {
            tracing::debug!(event = "replication log not closed cleanly", %error);
        }
    }

    /// Commits a command.
    pub(crate) async fn propose(&self, command: Command) -> Result<Outcome, ClientError> {
        let (reply, outcome) = oneshot::channel();
        let queued = self.proposals.send(Proposal { command, since: Instant::now(), reply }).await;
        queued.map_err(|_| ClientError::NoQuorum)?;
        outcome.await.unwrap_or(Err(ClientError::Uncertain))
    }

    /// Commits an upload; returns whether the journal took it.
    pub(crate) async fn upload(&self, bytes: &[u8], content: Content) -> bool {
        for command in Command::upload(rand::random(), bytes, content) {
            if self.propose(command).await != Ok(Outcome::Done) {
                return false;
            }
        }
        true
    }

    /// Reports a response with the next batch, which starts at once if a client waits for it.
    pub(crate) fn report(
        &self,
        replica: ReplicaId,
        sequence: Sequence,
        digest: u64,
        is_urgent: bool,
    ) {
        let mut all = lock(&self.digests);
        self.delivered.fetch_max(sequence, Ordering::Relaxed);
        let own = all.entry(replica).or_default();
        own.drain(..if own.len() < DIGESTS_MAX { 0 } else { DIGESTS_MAX / 2 });
        own.push((sequence, digest));
        if is_urgent { &self.has_urgent_digests } else { &self.has_digests }.notify_one();
    }

    /// Commits one batch after another; what arrives meanwhile shares the next write to the disks.
    async fn propose_batches(&self, mut queue: mpsc::Receiver<Proposal>) {
        let session = rand::random();
        for number in 1.. {
            let mut next = tokio::select! {
                biased;
                first = queue.recv() => first,
                () = self.has_urgent_digests.notified() => None,
                () = async { self.has_digests.notified().await; sleep(DIGEST_DELAY).await } => None,
            };
            self.let_replicas_catch_up().await;
            let (mut commands, mut replies, mut bytes) = (Vec::new(), Vec::new(), 0);
            while let Some(Proposal { command, since, reply }) = next {
                if since.elapsed() > QUORUM_TIME_MAX / 2 && self.leader().is_none() {
                    reply.send(Err(ClientError::NoQuorum)).unwrap_or_default();
                } else if !reply.is_closed() {
                    bytes += command.bytes();
                    commands.push(command);
                    replies.push(reply);
                }
                next = (bytes < BATCH_BYTES).then(|| queue.try_recv().ok()).flatten();
            }
            commands.extend(self.take_digests());
            let batch = Batch { session, number, at: crate::now(), commands };
            let outcomes =
                if batch.commands.is_empty() { Ok(Vec::new()) } else { self.commit(&batch).await };
            if outcomes.is_err() {
                self.keep_digests(batch.commands);
            }
            for (index, reply) in replies.into_iter().enumerate() {
                let own = outcomes
                    .as_ref()
                    .map(|all| all.get(index).copied().ok_or(ClientError::Uncertain));
                reply.send(own.map_err(ClientError::clone).flatten()).unwrap_or_default();
            }
        }
    }

    pub(super) fn delivered(&self) -> Sequence {
        self.delivered.load(Ordering::Relaxed)
    }

    /// A request would wait behind the replicas' backlog anyway. Waiting before the log instead
    /// makes batches larger, and a batch costs far more than a request.
    async fn let_replicas_catch_up(&self) {
        let (start, last) = (Instant::now(), self.journal.borrow().last());
        while self.delivered() + SHORT_BACKLOG < last && start.elapsed() < BATCH_DELAY_MAX {
            sleep(Duration::from_millis(1)).await;
        }
    }

    fn take_digests(&self) -> Vec<Command> {
        let (mut all, mut count) = (lock(&self.digests), 0);
        let fitting = all.extract_if(.., |_, own| {
            count += own.len();
            count <= DIGESTS_MAX
        });
        let commands =
            fitting.map(|(replica, digests)| Command::Answered(replica, digests)).collect();
        if !all.is_empty() {
            self.has_urgent_digests.notify_one();
        }
        commands
    }

    /// Reports the digests of a failed batch again: the journal limits the unanswered requests.
    fn keep_digests(&self, commands: Vec<Command>) {
        for command in commands {
            if let Command::Answered(replica, digests) = command {
                digests
                    .into_iter()
                    .for_each(|(sequence, digest)| self.report(replica, sequence, digest, false));
            }
        }
    }

    async fn commit(&self, batch: &Batch) -> Result<Vec<Outcome>, ClientError> {
        let (call, start) = (Call::Propose(encode(batch).into()), Instant::now());
        let mut failure = ClientError::NoQuorum;
        while start.elapsed() < QUORUM_TIME_MAX {
            match self.ask_leader(&call).await {
                Reply::Outcomes(outcomes) => return Ok(outcomes),
                Reply::Uncertain => failure = ClientError::Uncertain,
                Reply::DiskFull if failure != ClientError::Uncertain => {
                    return Err(ClientError::DiskFull);
                }
                _ => {}
            }
            sleep(RETRY).await;
        }
        Err(failure)
    }

    /// The last request that was committed when this was called; `None` without a quorum.
    pub(crate) async fn barrier(&self) -> Option<Sequence> {
        let (reply, last) = oneshot::channel();
        self.barriers.send(reply).await.ok()?;
        last.await.ok()?
    }

    /// Waits until every later barrier includes a request. A follower can apply a request before
    /// its leader does, and a read that has seen it must not be followed by one that has not.
    pub(crate) async fn confirm(&self, sequence: Sequence) -> Option<()> {
        while self.confirmed.load(Ordering::Acquire) < sequence {
            self.barrier().await?;
        }
        Some(())
    }

    /// One call to the leader serves all reads that arrived before it.
    async fn pass_barriers(&self, mut queue: mpsc::Receiver<Barrier>) {
        let mut reads = Vec::new();
        while queue.recv_many(&mut reads, QUEUE_LENGTH).await > 0 {
            let (start, mut last) = (Instant::now(), None);
            while last.is_none() && start.elapsed() < QUORUM_TIME_MAX {
                match self.ask_leader(&Call::Barrier).await {
                    Reply::Last(sequence) => last = Some(sequence),
                    _ => sleep(RETRY).await,
                }
            }
            self.confirmed.fetch_max(last.unwrap_or(0), Ordering::AcqRel);
            reads.drain(..).for_each(|read| read.send(last).unwrap_or_default());
        }
    }

    /// The node of the leader, as far as this member knows.
    pub(crate) fn leader(&self) -> Option<String> {
        self.raft.role().borrow().leader.as_ref().map(|leader| leader.address.clone())
    }

    async fn ask_leader(&self, call: &Call) -> Reply {
        let mut role = self.raft.role();
        let raft::Role { leader, is_leader, .. } = role.borrow_and_update().clone();
        match leader {
            _ if is_leader => self.lead(call).await,
            None => Reply::Unavailable,
            Some(leader) => tokio::select! {
                reply = self.peers.call(&leader.address, call, CALL_TIME_MAX) => reply,
                _ = role.changed() => Reply::Uncertain,
            },
        }
    }

    /// Answers a proposal or a barrier, if this member is the leader.
    pub(super) async fn lead(&self, call: &Call) -> Reply {
        match call {
            _ if !self.raft.is_leader() => Reply::Unavailable,
            Call::Propose(entry) => match self.raft.propose(entry.as_slice()).await {
                Ok(outcomes) => Reply::Outcomes(outcomes),
                Err(ProposeError::StorageFull) => Reply::DiskFull,
                Err(ProposeError::Uncertain | ProposeError::Stopped(_)) => Reply::Uncertain,
                Err(_) => Reply::Unavailable,
            },
            _ => match self.raft.read_barrier().await {
                Ok(_) if self.raft.is_leader() => Reply::Last(self.journal.borrow().last()),
                _ => Reply::Unavailable,
            },
        }
    }

    /// Answers [`Call::CheckIn`]. A node with a new ID has lost its disk, and replaces itself.
    pub(super) async fn check_in(&self, node: &str, id: u64, has_pods: bool) -> Reply {
        let is_voter = || self.raft.members().iter().any(|member| member.id == id && member.voter);
        let has_quorum = async || matches!(self.lead(&Call::Barrier).await, Reply::Last(_));
        if is_voter() {
            return if has_quorum().await { Reply::Yes } else { Reply::Unavailable };
        }
        let Ok(_changing) = self.membership.try_lock() else { return Reply::Unavailable };
        // The entry also commits any change of the membership that a failed call has left behind.
        if !has_quorum().await
            || self.propose(Command::Nothing).await.is_err()
            || !self.raft.is_leader()
            || is_voter()
        {
            return Reply::Unavailable;
        }
        if !has_pods {
            return Reply::No;
        }
        let earlier = self
            .raft
            .members()
            .into_iter()
            .find(|member| member.address == node && member.id != id);
        let added = self.raft.add(id, node, earlier.as_ref()).await;
        tracing::info!(
            event = "replication member added",
            node,
            error = added.as_ref().err().map(ToString::to_string)
        );
        if added.is_ok() { Reply::Yes } else { Reply::Unavailable }
    }

    /// As the leader, removes a member that is no longer needed.
    pub(super) async fn remove_surplus(&self, topology: &Topology) -> Result<(), raft::Error> {
        let (Ok(_changing), true) = (self.membership.try_lock(), self.raft.is_leader()) else {
            return Ok(());
        };
        let answered = self.raft.answered();
        let members =
            Vec::from_iter(self.raft.members().into_iter().map(|member| lifecycle::Member {
                is_responsive: member.id == self.raft.id()
                    || answered.get(&member.id).is_some_and(|ago| *ago < SILENCE_MAX),
                id: member.id,
                node: member.address,
                is_voter: member.voter,
            }));
        match lifecycle::surplus(&members, topology) {
            None => Ok(()),
            Some(member) if member.id == self.raft.id() => self.raft.step_down().await.map(drop),
            Some(member) => {
                tracing::info!(event = "replication member removed", node = member.node);
                self.raft.remove(member.id).await
            }
        }
    }
}
