//! Connections between servers: one per peer and purpose, with responses in request order.
//!
//! Heartbeats, entries and snapshots have separate connections, so a long snapshot never delays a
//! heartbeat. A connection that failed in the middle of a request is dropped.

use std::{
    collections::BTreeMap,
    future::Future,
    io,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use openraft::{
    BasicNode, OptionalSend,
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{RPCOption, RaftNetworkFactory, RaftNetworkV2},
    raft::{
        AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
        VoteResponse,
    },
};
use rustls::pki_types::ServerName;
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tokio_rustls::TlsConnector;

use super::{
    lease::VoteHolds,
    member::Member,
    messages::{
        self, AppendOutcome, AppendReply, SnapshotHead, To, TransferRequest, TransferResponse,
    },
    mutex::lock,
    types::{NodeId, Snapshot, SnapshotBytes, Types, Vote},
    wire::{AppendRequest, Kind, bad, encode_append, read_frame, write_frame},
};

/// Bytes of a snapshot in one frame.
const PART_BYTES: usize = 1 << 20;

/// Time limit for a connection, so that a dead host does not use up the time of the request.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);

/// A stream of bytes to a peer.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// A connection attempt.
pub type Connecting = Pin<Box<dyn Future<Output = io::Result<Box<dyn ByteStream>>> + Send>>;

/// Connects to other servers. Only this trait authenticates the other server: the log trusts all
/// messages on a stream.
pub trait Dial: Send + Sync + 'static {
    /// Connects to a member's address, `host:port`.
    fn dial(&self, address: &str) -> Connecting;
}

/// Plain TCP, for tests and for connections that are authenticated in another way.
#[derive(Debug, Default, Clone, Copy)]
pub struct TcpDial;

impl Dial for TcpDial {
    fn dial(&self, address: &str) -> Connecting {
        let address = address.to_owned();
        Box::pin(async move {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as Box<dyn ByteStream>)
        })
    }
}

/// TLS over TCP; the peer's certificate must be for the host of its address.
#[derive(Clone)]
pub struct TlsDial {
    /// The certificate of this server, and the authorities that it trusts; a renewed configuration
    /// applies to later connections.
    pub config: tokio::sync::watch::Receiver<Arc<rustls::ClientConfig>>,
}

impl Dial for TlsDial {
    fn dial(&self, address: &str) -> Connecting {
        let connector = TlsConnector::from(self.config.borrow().clone());
        let address = address.to_owned();
        Box::pin(async move {
            let host = address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host);
            let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
            let name = ServerName::try_from(host).map_err(|error| bad(error.to_string()))?;
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            let stream = connector.connect(name, stream).await?;
            Ok(Box::new(stream) as Box<dyn ByteStream>)
        })
    }
}

/// The latest address of each member. openraft keeps its connection when a member's address
/// changes.
pub(super) type Addresses = Arc<Mutex<BTreeMap<NodeId, String>>>;

/// Creates connections for openraft.
pub(super) struct Network {
    pub(super) dial: Arc<dyn Dial>,
    pub(super) addresses: Addresses,
    pub(super) holds: VoteHolds,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Connection;

    async fn new_client(&mut self, id: NodeId, node: &BasicNode) -> Connection {
        let member = Member { id, address: node.addr.clone(), voter: true };
        let (newer, holds) = (self.addresses.clone(), self.holds.clone());
        Connection { newer, holds, ..Connection::new(self.dial.clone(), &member) }
    }
}

/// The connection to one peer for one purpose.
pub(super) struct Connection {
    dial: Arc<dyn Dial>,
    /// The ID of the server that is expected to respond. Another server may have taken over its
    /// address, without the expected server's vote history.
    id: NodeId,
    address: String,
    /// The addresses that take precedence over `address`.
    newer: Addresses,
    /// Records responses to heartbeats and entries for the read lease.
    holds: VoteHolds,
    /// In a mutex only because openraft requires networks to be `Sync`.
    stream: Mutex<Option<Box<dyn ByteStream>>>,
}

impl Connection {
    pub(super) fn new(dial: Arc<dyn Dial>, to: &Member) -> Self {
        Self {
            dial,
            id: to.id,
            address: to.address.clone(),
            newer: Addresses::default(),
            holds: VoteHolds::default(),
            stream: Mutex::new(None),
        }
    }

    /// Sends one request and reads its response; connects first if necessary.
    pub(super) async fn request<Q: Serialize, A: DeserializeOwned>(
        &mut self,
        kind: Kind,
        request: &Q,
        deadline: Duration,
    ) -> io::Result<A> {
        let body = serde_json::to_vec(request)?;
        let answer = self.call(kind, &body, None, deadline).await?;
        Ok(serde_json::from_slice(&answer)?)
    }

    async fn call(
        &mut self,
        kind: Kind,
        body: &[u8],
        parts: Option<&SnapshotBytes>,
        deadline: Duration,
    ) -> io::Result<Vec<u8>> {
        let whole = self.call_unbounded(kind, body, parts);
        let late =
            || io::Error::new(io::ErrorKind::TimedOut, format!("no response within {deadline:?}"));
        tokio::time::timeout(deadline, whole).await.map_err(|_| late())?
    }

    async fn call_unbounded(
        &mut self,
        kind: Kind,
        body: &[u8],
        parts: Option<&SnapshotBytes>,
    ) -> io::Result<Vec<u8>> {
        // Take the stream, so that a request that fails or is canceled midway leaves no connection
        // behind.
        let kept = self.kept().take();
        if let Some(mut stream) = kept
            && let Ok(answer) = exchange(&mut *stream, kind, body, parts).await
        {
            *self.kept() = Some(stream);
            return answer;
        }
        // There was no connection, or the peer had closed it in the meantime. Every request can be
        // repeated.
        let address = lock(&self.newer).get(&self.id).unwrap_or(&self.address).clone();
        let dialed = tokio::time::timeout(DIAL_TIMEOUT, self.dial.dial(&address));
        let late = |_| io::Error::new(io::ErrorKind::TimedOut, "connection timed out");
        let mut stream = dialed.await.map_err(late)??;
        let answer = exchange(&mut *stream, kind, body, parts).await?;
        *self.kept() = Some(stream);
        answer
    }

    fn kept(&mut self) -> &mut Option<Box<dyn ByteStream>> {
        self.stream.get_mut().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Sends one request. The outer error is that of the connection, the inner error that of the peer.
async fn exchange(
    stream: &mut dyn ByteStream,
    kind: Kind,
    body: &[u8],
    parts: Option<&SnapshotBytes>,
) -> io::Result<io::Result<Vec<u8>>> {
    write_frame(stream, kind, body).await?;
    for part in parts.iter().flat_map(|bytes| bytes.chunks(PART_BYTES)) {
        write_frame(stream, Kind::SnapshotPart, part).await?;
    }
    match read_frame(stream).await? {
        Some((Kind::Done, answer)) => Ok(Ok(answer)),
        Some((Kind::Failed, why)) => {
            Ok(Err(io::Error::other(String::from_utf8_lossy(&why).into_owned())))
        }
        Some((kind, _)) => Err(bad(format!("{kind:?} is not a response"))),
        None => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

fn unreachable(error: &io::Error) -> Unreachable<Types> {
    Unreachable::new(error)
}

impl RaftNetworkV2<Types> for Connection {
    type SnapshotData = SnapshotBytes;

    async fn append_entries(
        &mut self,
        request: AppendRequest,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let answer = async {
            let prev = request.prev_log_id;
            let last = request.entries.last().map(|entry| entry.log_id).or(prev);
            let body = encode_append(self.id, request)?;
            let answer = self.call(Kind::Append, &body, None, option.hard_ttl()).await?;
            let (response, hold_ms) = match serde_json::from_slice(&answer)? {
                AppendReply::WithHold { response, hold_ms } => (response, Some(hold_ms)),
                AppendReply::Plain(response) => (response, None),
            };
            // A peer that has voted in a later term does not withhold votes for this leader.
            let follows = !matches!(response, AppendOutcome::HigherVote(_));
            self.holds.note(self.id, hold_ms.filter(|_| follows));
            response.into_result(prev, last).ok_or_else(|| bad("a conflict before the first entry"))
        };
        answer.await.map_err(|error| unreachable(&error).into())
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let request = To { to: Some(self.id), request: messages::VoteRequest::from(request) };
        let answer = self.request(Kind::Vote, &request, option.hard_ttl()).await;
        answer.map(messages::VoteResponse::into).map_err(|error| unreachable(&error).into())
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let request = To { to: Some(self.id), request: messages::VoteRequest::from(request) };
        let answer = self.request(Kind::PreVote, &request, option.hard_ttl()).await;
        answer.map(messages::VoteResponse::into).map_err(|error| unreachable(&error).into())
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let data = snapshot.snapshot;
        let (bytes, crc) = (data.len(), crc32fast::hash(&data));
        let head = SnapshotHead { to: Some(self.id), vote, meta: snapshot.meta, bytes, crc };
        let send = async {
            let head = serde_json::to_vec(&head)?;
            let answer = self.call(Kind::Snapshot, &head, Some(&data), option.hard_ttl()).await?;
            let messages::SnapshotResponse { vote } = serde_json::from_slice(&answer)?;
            Ok::<_, io::Error>(SnapshotResponse { vote })
        };
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            sent = send => sent.map_err(|error| unreachable(&error).into()),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let request = To { to: Some(self.id), request: TransferRequest::from(request) };
        let answer = self.request(Kind::Transfer, &request, option.hard_ttl()).await;
        let response: TransferResponse = answer.map_err(|error| unreachable(&error))?;
        Ok(response.map_err(Into::into))
    }
}
