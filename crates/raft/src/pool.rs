//! The open connections to other servers. Each carries one request at a time, so a long snapshot
//! never delays a heartbeat.
//!
//! Connecting takes up to three round trips, which between data centers is longer than a round of
//! an election. So it has its own deadline, and followers keep connections to each other too.

use std::{
    collections::{BTreeMap, VecDeque},
    io,
    sync::{Arc, Mutex},
    time::Duration,
};

use serde::{Serialize, de::DeserializeOwned};

use super::{
    dial::{ByteStream, Dial},
    member::Member,
    mutex::lock,
    types::NodeId,
    wire::{Kind, bad, read_frame, write_frame},
};

/// Bytes of a snapshot in one frame.
const PART_BYTES: usize = 1 << 20;

/// Time limit for connecting: three round trips between continents, and one lost packet.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The unused connections to each peer that a new leader needs: for heartbeats and for entries.
const IDLE_MIN: usize = 2;

/// Maximum number of unused connections to one peer. Concurrent reads at a follower need one each.
const IDLE_MAX: usize = 8;

/// The connections of one node.
pub(super) struct ConnectionPool {
    dial: Arc<dyn Dial>,
    members: Mutex<BTreeMap<NodeId, MemberConnections>>,
}

struct MemberConnections {
    /// The latest address. openraft keeps the one with which it started to replicate.
    address: String,
    /// Used in turn, so that the periodic requests of `formats` find every broken one.
    idle: VecDeque<Box<dyn ByteStream>>,
}

/// An encoded request.
pub(super) struct RawRequest<'a> {
    pub(super) kind: Kind,
    pub(super) body: &'a [u8],
    /// The data that follows the head of a snapshot.
    pub(super) snapshot: &'a [u8],
    /// The time from sending the request to its response, without connecting.
    pub(super) timeout: Duration,
}

impl ConnectionPool {
    pub(super) fn new(dial: Arc<dyn Dial>) -> Self {
        Self { dial, members: Mutex::default() }
    }

    /// Notes the members, and closes the connections to those that have left or moved.
    pub(super) fn set_members(&self, members: &[Member]) {
        let mut known = lock(&self.members);
        known.retain(|id, old| members.iter().any(|m| m.id == *id && m.address == old.address));
        for Member { id, address, .. } in members {
            let new = || MemberConnections { address: address.clone(), idle: VecDeque::new() };
            known.entry(*id).or_insert_with(new);
        }
    }

    /// Opens a connection to a member if it has too few for an election.
    pub(super) async fn replenish(&self, to: &Member) {
        let is_short = lock(&self.members).get(&to.id).is_some_and(|m| m.idle.len() < IDLE_MIN);
        if is_short && let Ok(stream) = self.connect(&to.address).await {
            self.put_back(to.id, &to.address, stream);
        }
    }

    /// Sends a request as JSON, and reads its response.
    pub(super) async fn request<Q: Serialize, A: DeserializeOwned>(
        &self,
        to: &Member,
        kind: Kind,
        request: &Q,
        timeout: Duration,
    ) -> io::Result<A> {
        let body = &serde_json::to_vec(request)?;
        self.send(to, RawRequest { kind, body, snapshot: &[], timeout }).await
    }

    /// Sends a request, and reads its response. A request that fails or is canceled midway closes
    /// its connection, so a later one never reads its response.
    pub(super) async fn send<A: DeserializeOwned>(
        &self,
        to: &Member,
        request: RawRequest<'_>,
    ) -> io::Result<A> {
        let (address, mut idle) = match lock(&self.members).get_mut(&to.id) {
            Some(member) => (member.address.clone(), member.idle.pop_front()),
            None => (to.address.clone(), None),
        };
        loop {
            let is_reused = idle.is_some();
            let mut stream = match idle.take() {
                Some(stream) => stream,
                None => self.connect(&address).await?,
            };
            match within(request.timeout, "no response", exchange(&mut *stream, &request)).await {
                Ok(response) => {
                    self.put_back(to.id, &address, stream);
                    return Ok(serde_json::from_slice(&response?)?);
                }
                Err(error) => {
                    self.close_idle(to.id);
                    // The peer may have closed an idle connection. Every request can be repeated.
                    if !is_reused || error.kind() == io::ErrorKind::TimedOut {
                        return Err(error);
                    }
                }
            }
        }
    }

    async fn connect(&self, address: &str) -> io::Result<Box<dyn ByteStream>> {
        within(CONNECT_TIMEOUT, "no connection", self.dial.dial(address)).await
    }

    fn put_back(&self, id: NodeId, address: &str, stream: Box<dyn ByteStream>) {
        if let Some(member) = lock(&self.members).get_mut(&id)
            && member.address == address
            && member.idle.len() < IDLE_MAX
        {
            member.idle.push_back(stream);
        }
    }

    /// What broke one connection has probably broken the others, and each would cost a timeout.
    fn close_idle(&self, id: NodeId) {
        if let Some(member) = lock(&self.members).get_mut(&id) {
            member.idle.clear();
        }
    }
}

async fn within<T>(
    limit: Duration,
    failure: &str,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, format!("{failure} within {limit:?}"));
    tokio::time::timeout(limit, work).await.map_err(late)?
}

/// Sends one request. The outer error is that of the connection, the inner error that of the peer.
async fn exchange(
    stream: &mut dyn ByteStream,
    request: &RawRequest<'_>,
) -> io::Result<io::Result<Vec<u8>>> {
    write_frame(stream, request.kind, request.body).await?;
    for part in request.snapshot.chunks(PART_BYTES) {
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
