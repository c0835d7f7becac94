//! Serves writes, reads, and the calls of other members. A node without a ready replica uses those
//! of other nodes, because clients keep coming while the servers are down or slow.

use std::{collections::BTreeSet, io, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use hyper::body::Incoming;
use raft::ByteStream;
use replication_core::{
    command::{Command, Outcome, Request, Response, Sequence},
    responses::RESPONSE_BYTES_MAX,
    tally::Agreement,
};
use tokio::time::{sleep, timeout};

use super::{
    Group,
    member::{CALL_TIME_MAX, Member},
    peers::{self, Call, Hello, Reply},
};
use crate::{
    application::{self, Outgoing},
    client_error::ClientError,
    lock,
    replica::state::ReplicaState,
};

/// How long a client waits for the response to an ordered request.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(35);

/// How long the node's own replicas may make no progress before other nodes are asked.
const HEAD_START: Duration = Duration::from_millis(250);

/// How long a read or another node waits for a replica of this node to reach a request.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(2);

impl Group {
    /// Orders a request, and returns its place and its response.
    pub(crate) async fn write(
        &self,
        request: Request,
    ) -> Result<(Sequence, Arc<Response>), ClientError> {
        let member = self
            .member()
            .filter(|_| self.problem.borrow().is_none())
            .ok_or(ClientError::NoQuorum)?;
        let sequence = match member.propose(Command::Write(Arc::new(request))).await? {
            Outcome::Ordered(sequence) | Outcome::Repeated(sequence) => sequence,
            Outcome::KeyReused => return Err(ClientError::KeyReused),
            Outcome::Full => return Err(ClientError::LogFull),
            Outcome::Busy => return Err(ClientError::Busy),
            Outcome::Stuck(sequence) => return Err(ClientError::Stuck(sequence)),
            Outcome::Done | Outcome::Ignored => return Err(ClientError::NoReplica),
        };
        let response = timeout(RESPONSE_TIME_MAX, self.response(&member, sequence)).await;
        Ok((sequence, response.unwrap_or(Err(ClientError::Unanswered(sequence)))?))
    }

    async fn response(
        &self,
        member: &Member,
        sequence: Sequence,
    ) -> Result<Arc<Response>, ClientError> {
        if self.desired().settings.awaits_majority {
            let digest = Some(self.agreed_digest(member, sequence).await?);
            return match member.waiting.stored(sequence, digest) {
                Some(response) => Ok(response),
                None => Box::pin(self.fetch(member, sequence, digest)).await,
            };
        }
        let from_others = async {
            // Asking for every response of a replica that is only busy would add to its load.
            let mut seen = None;
            while lock(&self.replicas).iter().any(|replica| replica.serving().is_some())
                && seen
                    .replace(member.delivered())
                    .is_none_or(|before| (before + 1..sequence).contains(&member.delivered()))
            {
                sleep(HEAD_START).await;
            }
            Box::pin(self.fetch(member, sequence, None)).await
        };
        tokio::select! {
            biased;
            Ok(response) = member.waiting.first(sequence) => Ok(response),
            result = from_others => result,
        }
    }

    async fn agreed_digest(&self, member: &Member, sequence: Sequence) -> Result<u64, ClientError> {
        let (mut journal, mut desired) = (member.journal.clone(), self.desired.subscribe());
        loop {
            let ready =
                desired.borrow_and_update().topology.pods.iter().filter(|pod| pod.is_ready).count();
            let agreement = journal.borrow_and_update().tally.agreement(sequence, ready);
            match agreement {
                Agreement::On(digest) => return Ok(digest),
                Agreement::None => return Err(ClientError::NoMajority(sequence)),
                Agreement::Forgotten => return Err(ClientError::Forgotten(sequence)),
                Agreement::Pending => may_be_answered(member, sequence)?,
            }
            tokio::select! {
                Ok(()) = journal.changed() => {}
                _ = desired.changed() => {}
            }
        }
    }

    /// Asks the other nodes for a response until one has it, or all are past it.
    async fn fetch(
        &self,
        member: &Member,
        sequence: Sequence,
        digest: Option<u64>,
    ) -> Result<Arc<Response>, ClientError> {
        loop {
            may_be_answered(member, sequence)?;
            let was_passed = self.has_passed(sequence);
            let found = self.ask_others(member, &Call::Response(sequence, digest)).await;
            match found.or_else(|| member.waiting.stored(sequence, digest)) {
                Some(response) => return Ok(response),
                None if was_passed => return Err(ClientError::Forgotten(sequence)),
                None => sleep(HEAD_START).await,
            }
        }
    }

    fn has_passed(&self, sequence: Sequence) -> bool {
        lock(&self.replicas)
            .iter()
            .filter_map(|replica| replica.serving())
            .any(|run| *run.applied.borrow() >= sequence)
    }

    /// The other nodes that may have replicas.
    fn other_nodes(&self) -> BTreeSet<String> {
        let desired = self.desired();
        desired
            .topology
            .pods
            .iter()
            .map(|pod| pod.node.clone())
            .filter(|node| *node != self.node.name)
            .collect()
    }

    /// The first response of any other node.
    async fn ask_others(&self, member: &Member, call: &Call) -> Option<Arc<Response>> {
        let nodes = self.other_nodes();
        let mut replies = FuturesUnordered::new();
        for node in &nodes {
            replies.push(member.peers.call(node, call, CALL_TIME_MAX));
        }
        loop {
            if let Reply::Response(response) = replies.next().await? {
                return Some(response);
            }
        }
    }

    /// Serves a read from one of this node's replicas, if possible from `preferred`.
    pub(crate) async fn read_here(
        &self,
        preferred: Option<&ReplicaState>,
        request: &Outgoing,
    ) -> Result<hyper::Response<Incoming>, ClientError> {
        let any = || lock(&self.replicas).iter().find_map(|replica| replica.serving());
        let run =
            preferred.and_then(ReplicaState::serving).or_else(any).ok_or(ClientError::NoReplica)?;
        let sending = async {
            run.application.send(request.clone()).await.map_err(|_| ClientError::NoReplica)
        };
        if self.desired.borrow().settings.reads_locally {
            return sending.await;
        }
        let member = self
            .member()
            .filter(|member| member.group == run.group && self.problem.borrow().is_none());
        let member = member.ok_or(ClientError::NoQuorum)?;
        let last = member.barrier().await.ok_or(ClientError::NoQuorum)?;
        let mut applied = run.applied.subscribe();
        timeout(CATCH_UP_TIME_MAX, applied.wait_for(|applied| *applied >= last))
            .await
            .map(drop)
            .map_err(|_| ClientError::NoReplica)?;
        let response = sending.await?;
        member.confirm(run.begun()).await.ok_or(ClientError::NoQuorum)?;
        Ok(response)
    }

    /// Serves a read from any replica, after the preferred one could not.
    pub(crate) async fn read_elsewhere(
        &self,
        request: Request,
    ) -> Result<Arc<Response>, ClientError> {
        let member = self.member().ok_or(ClientError::NoQuorum)?;
        if let Some(response) = self.read_whole(&request).await {
            return Ok(response);
        }
        let call = Call::Read(request);
        for node in self.other_nodes() {
            if let Reply::Response(response) = member.peers.call(&node, &call, CALL_TIME_MAX).await
            {
                return Ok(response);
            }
        }
        Err(ClientError::NoReplica)
    }

    /// Tries each replica of this node.
    async fn read_whole(&self, request: &Request) -> Option<Arc<Response>> {
        let (replicas, request) = (lock(&self.replicas).clone(), application::outgoing(request));
        for replica in replicas {
            if replica.serving().is_some()
                && let Ok(response) = self.read_here(Some(&replica), &request).await
            {
                return application::collect(response, RESPONSE_BYTES_MAX).await.ok().map(Arc::new);
            }
        }
        None
    }

    /// Whether any pod of the Service has state from before replication; `None` until all their
    /// nodes have answered.
    pub(crate) async fn has_unreplicated(&self, member: &Member) -> Option<bool> {
        let mut found = self.has_unreplicated_here();
        for node in self.other_nodes() {
            match member.peers.call(&node, &Call::HasUnreplicated, CALL_TIME_MAX).await {
                Reply::Yes => found = true,
                Reply::No => {}
                _ if self.desired().topology.pods_on(&node).all(|pod| pod.is_terminating) => {}
                _ => return None,
            }
        }
        Some(found)
    }

    fn has_unreplicated_here(&self) -> bool {
        lock(&self.replicas).iter().any(|replica| replica.is_unreplicated())
    }

    /// Serves a stream from another node. Members and nodes with pods may use all of it. A node
    /// that only has a log may ask whether it is still a member, and lead a member that is joining
    /// or has lost touch.
    pub(crate) async fn serve(
        &self,
        node: &str,
        hello: &Hello,
        mut stream: Box<dyn ByteStream>,
    ) -> io::Result<()> {
        let member = self
            .member()
            .filter(|member| member.group == hello.group)
            .ok_or(io::ErrorKind::NotFound)?;
        let has_pods = || self.desired().topology.pods_on(node).next().is_some();
        let is_trusted =
            || has_pods() || member.raft.members().iter().any(|member| member.address == node);
        let serving = async {
            if hello.is_raft {
                let may_lead = self.problem.borrow().is_some()
                    && self.desired().topology.holdings.contains_key(node);
                (is_trusted() || may_lead).then_some(()).ok_or(io::ErrorKind::PermissionDenied)?;
                return member.raft.serve(stream).await;
            }
            loop {
                let reply = match peers::receive(&mut stream).await? {
                    Call::CheckIn { id, has_pods: wants } => {
                        member.check_in(node, id, wants && has_pods()).await
                    }
                    call if is_trusted() => self.answer(&member, &call).await,
                    _ => Reply::Unavailable,
                };
                peers::send(&mut stream, &reply).await?;
            }
        };
        member.stopped.run_until_cancelled(serving).await.unwrap_or(Ok(()))
    }

    async fn answer(&self, member: &Member, call: &Call) -> Reply {
        let found = match *call {
            Call::Propose(_) | Call::Barrier | Call::CheckIn { .. } => {
                return member.lead(call).await;
            }
            Call::HasUnreplicated => {
                return if self.has_unreplicated_here() { Reply::Yes } else { Reply::No };
            }
            Call::Read(ref request) => Box::pin(self.read_whole(request)).await,
            Call::Response(sequence, None) if !self.has_passed(sequence) => {
                timeout(CATCH_UP_TIME_MAX, member.waiting.first(sequence))
                    .await
                    .ok()
                    .and_then(Result::ok)
            }
            Call::Response(sequence, digest) => member.waiting.stored(sequence, digest),
        };
        found.map_or(Reply::Unavailable, Reply::Response)
    }
}

/// Fails if waiting for the response to a request is pointless.
fn may_be_answered(member: &Member, sequence: Sequence) -> Result<(), ClientError> {
    let journal = member.journal.borrow();
    match journal.stuck().is_some_and(|stuck| stuck.sequence <= sequence) {
        _ if journal.is_skipped(sequence) => Err(ClientError::Skipped(sequence)),
        true => Err(ClientError::Unanswered(sequence)),
        false => Ok(()),
    }
}
