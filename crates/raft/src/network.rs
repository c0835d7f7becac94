//! openraft's requests to other servers.

use std::{future::Future, io, sync::Arc, time::Duration};

use openraft::{
    BasicNode, OptionalSend,
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{RPCOption, RaftNetworkFactory, RaftNetworkV2},
    raft::{
        AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
        VoteResponse,
    },
};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    lease::VoteHolds,
    member::Member,
    messages::{
        self, AppendOutcome, AppendReply, SnapshotHead, To, TransferRequest, TransferResponse,
    },
    pool::{ConnectionPool, RawRequest},
    types::{NodeId, Snapshot, SnapshotBytes, Types, Vote},
    wire::{AppendRequest, Kind, bad, encode_append},
};

/// The shortest time after which a connection without a response counts as broken. openraft
/// suggests a heartbeat interval, which can be less than a round trip, but it uses late responses.
const RESPONSE_TIMEOUT_MIN: Duration = Duration::from_secs(2);

/// The lowest rate at which entries must reach a peer: 2 Mbit/s.
const BYTES_PER_MS_MIN: u64 = 250;

/// Creates clients for openraft.
#[derive(Clone)]
pub(super) struct Network {
    pub(super) pool: Arc<ConnectionPool>,
    /// Records responses to heartbeats and entries for the read lease.
    pub(super) holds: VoteHolds,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, id: NodeId, node: &BasicNode) -> PeerClient {
        let peer = Member { id, address: node.addr.clone(), voter: true };
        PeerClient { network: self.clone(), peer }
    }
}

/// Sends requests to one peer. Each names the peer's ID, because another server may have taken over
/// its address, without its vote history.
pub(super) struct PeerClient {
    network: Network,
    peer: Member,
}

impl PeerClient {
    async fn request<A: DeserializeOwned>(
        &self,
        kind: Kind,
        request: impl Serialize,
        option: &RPCOption,
    ) -> Result<A, Unreachable<Types>> {
        let request = To { to: Some(self.peer.id), request };
        let sending = self.network.pool.request(&self.peer, kind, &request, timeout(option, 0));
        sending.await.map_err(|error| Unreachable::new(&error))
    }

    async fn append(
        &self,
        request: AppendRequest,
        option: &RPCOption,
    ) -> io::Result<AppendResult<Types>> {
        let prev = request.prev_log_id;
        let last = request.entries.last().map(|entry| entry.log_id).or(prev);
        let body = &encode_append(self.peer.id, request)?;
        let timeout = timeout(option, body.len());
        let request = RawRequest { kind: Kind::Append, body, snapshot: &[], timeout };
        let (outcome, hold_ms) = match self.network.pool.send(&self.peer, request).await? {
            AppendReply::WithHold { response, hold_ms } => (response, Some(hold_ms)),
            AppendReply::Plain(response) => (response, None),
        };
        // A peer that has voted in a later term does not withhold votes for this leader.
        let follows = !matches!(outcome, AppendOutcome::HigherVote(_));
        self.network.holds.note(self.peer.id, hold_ms.filter(|_| follows));
        outcome.into_result(prev, last).ok_or_else(|| bad("a conflict before the first entry"))
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        Snapshot { meta, snapshot }: Snapshot,
        timeout: Duration,
    ) -> io::Result<SnapshotResponse<Types>> {
        let crc = crc32fast::hash(&snapshot);
        let head = SnapshotHead { to: Some(self.peer.id), vote, meta, bytes: snapshot.len(), crc };
        let body = &serde_json::to_vec(&head)?;
        let request = RawRequest { kind: Kind::Snapshot, body, snapshot: &snapshot, timeout };
        let messages::SnapshotResponse { vote } =
            self.network.pool.send(&self.peer, request).await?;
        Ok(SnapshotResponse { vote })
    }
}

/// The time limit for the response to a request with this many bytes of entries.
fn timeout(option: &RPCOption, bytes: usize) -> Duration {
    let transfer = Duration::from_millis(bytes as u64 / BYTES_PER_MS_MIN);
    option.hard_ttl().max(RESPONSE_TIMEOUT_MIN) + transfer
}

impl RaftNetworkV2<Types> for PeerClient {
    type SnapshotData = SnapshotBytes;

    async fn append_entries(
        &mut self,
        request: AppendRequest,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        self.append(request, &option).await.map_err(|error| Unreachable::new(&error).into())
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let request = messages::VoteRequest::from(request);
        Ok(self.request::<messages::VoteResponse>(Kind::Vote, request, &option).await?.into())
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let request = messages::VoteRequest::from(request);
        Ok(self.request::<messages::VoteResponse>(Kind::PreVote, request, &option).await?.into())
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let sending = self.send_snapshot(vote, snapshot, option.hard_ttl());
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            sent = sending => sent.map_err(|error| Unreachable::new(&error).into()),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let request = TransferRequest::from(request);
        let response: TransferResponse = self.request(Kind::Transfer, request, &option).await?;
        Ok(response.map_err(Into::into))
    }
}
