//! Handles requests from other servers.

use std::{io, sync::Arc};

use serde::Serialize;

use super::{
    SNAPSHOT_BYTES_MAX, StateMachine,
    dial::ByteStream,
    messages::{
        AppendOutcome, AppendReply, SnapshotHead, SnapshotResponse, To, TransferRejection,
        TransferRequest, VoteRequest, VoteResponse,
    },
    mutex::lock,
    node::{Inner, RaftNode},
    types::{NodeId, Snapshot, SnapshotBytes, Vote},
    wire::{AppendCall, Kind, bad, decode_append, read_frame, write_frame},
};

/// Maximum bytes allocated for a snapshot before it arrives.
const SNAPSHOT_BYTES_AHEAD: usize = 16 << 20;

impl<M: StateMachine> RaftNode<M> {
    /// Serves a peer's requests on a stream that the peer opened, until the peer closes it.
    ///
    /// The caller must have authenticated the peer.
    pub async fn serve(&self, mut stream: impl ByteStream) -> io::Result<()> {
        let inner = &*self.0;
        while let Some((kind, body)) = read_frame(&mut stream).await? {
            let answer = if kind == Kind::Snapshot {
                let head: SnapshotHead = serde_json::from_slice(&body)?;
                // The snapshot is read to its end even if it is rejected, so that the next bytes on
                // the stream are the next request.
                let data = receive(&mut stream, &head).await?;
                match meant_for(inner, head.to) {
                    Ok(()) => install(inner, head, data).await,
                    Err(error) => Err(error),
                }
            } else {
                answer(self, kind, &body).await
            };
            match answer {
                Ok(answer) => write_frame(&mut stream, Kind::Done, &answer).await?,
                Err(error) => {
                    write_frame(&mut stream, Kind::Failed, error.to_string().as_bytes()).await?;
                }
            }
        }
        Ok(())
    }
}

async fn answer<M: StateMachine>(
    node: &RaftNode<M>,
    kind: Kind,
    body: &[u8],
) -> io::Result<Vec<u8>> {
    let inner = &*node.0;
    match kind {
        Kind::Append => {
            let AppendCall { to, request, reads_hold } = decode_append(body)?;
            meant_for(inner, to)?;
            let hold_ms = inner.raft.config().election_timeout_max;
            let appended = inner.raft.append_entries(request).await;
            json(appended.map(AppendOutcome::from).map(|response| {
                if reads_hold {
                    AppendReply::WithHold { response, hold_ms }
                } else {
                    AppendReply::Plain(response)
                }
            }))
        }
        Kind::Vote | Kind::PreVote => {
            let To { to, request }: To<VoteRequest> = serde_json::from_slice(body)?;
            meant_for(inner, to)?;
            if inner.log.healing().is_some() {
                return json(Ok::<_, io::Error>(no_vote(inner)));
            }
            if inner.holds_votes() {
                tokio::time::sleep_until(inner.votes_from).await;
            }
            let request = request.for_voter(inner.log.vote());
            let response = match kind {
                Kind::Vote => inner.raft.vote(request).await,
                _ => inner.raft.pre_vote(request).await,
            };
            json(response.map(VoteResponse::from))
        }
        Kind::Transfer => {
            let To { to, request }: To<TransferRequest> = serde_json::from_slice(body)?;
            meant_for(inner, to)?;
            if request.to_node_id == inner.id && !inner.could_lead() {
                let why = "this server cannot become leader: it lost entries, or its disk is full";
                return Err(io::Error::other(why));
            }
            let handled = inner.raft.handle_transfer_leader(request.into()).await;
            json(handled.map(|response| response.map_err(TransferRejection::from)))
        }
        Kind::ReadIndex => match node.local_read_index().await {
            Ok(Ok(index)) => json(Ok::<_, io::Error>(index)),
            Ok(Err(_)) => Err(io::Error::other("this server is not the leader")),
            Err(error) => Err(io::Error::other(error)),
        },
        Kind::Digests => {
            let digests: Vec<_> = lock(&inner.digests).iter().copied().collect();
            json(Ok::<_, io::Error>(digests))
        }
        Kind::CouldLead => {
            // Older servers send no body, and accept a slow disk.
            let quick = serde_json::from_slice::<Option<bool>>(body)?.unwrap_or_default();
            json(Ok::<_, io::Error>(inner.could_lead() && !(quick && inner.log.is_slow())))
        }
        Kind::Format => json(Ok::<_, io::Error>(M::FORMAT)),
        Kind::Done | Kind::Snapshot | Kind::SnapshotPart | Kind::Failed => {
            Err(bad(format!("{kind:?} is not a request")))
        }
    }
}

/// Rejects requests for another server that previously had this address. Responding on its behalf
/// would ignore its votes, and count this server twice.
fn meant_for<M: StateMachine>(inner: &Inner<M>, to: Option<NodeId>) -> io::Result<()> {
    match to.filter(|to| *to != inner.id) {
        Some(other) => Err(io::Error::other(format!(
            "the request is for server {other:016x}, but this is server {:016x}",
            inner.id
        ))),
        None => Ok(()),
    }
}

/// The response of a server that lost entries it may have acknowledged: it cannot know which
/// servers have these entries, so it does not vote.
fn no_vote<M: StateMachine>(inner: &Inner<M>) -> VoteResponse {
    let vote = inner.log.vote().unwrap_or_else(|| Vote::new(0, 0));
    VoteResponse { vote, vote_granted: false, last_log_id: inner.log.last() }
}

fn json<T: Serialize, E: std::fmt::Display>(answer: Result<T, E>) -> io::Result<Vec<u8>> {
    let answer = answer.map_err(|error| io::Error::other(error.to_string()))?;
    Ok(serde_json::to_vec(&answer)?)
}

async fn receive(stream: &mut impl ByteStream, head: &SnapshotHead) -> io::Result<SnapshotBytes> {
    if head.bytes > SNAPSHOT_BYTES_MAX {
        return Err(bad(format!("a snapshot of {} bytes is too large", head.bytes)));
    }
    let mut data = Vec::with_capacity(head.bytes.min(SNAPSHOT_BYTES_AHEAD));
    while data.len() < head.bytes {
        match read_frame(stream).await? {
            Some((Kind::SnapshotPart, part)) if data.len() + part.len() <= head.bytes => {
                data.extend_from_slice(&part);
            }
            Some((kind, _)) => {
                return Err(bad(format!("unexpected {kind:?} message during a snapshot transfer")));
            }
            None => return Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
    Ok(Arc::new(data))
}

/// Writes the snapshot to disk before it is installed: a full disk then fails the peer's request,
/// which is retried, instead of stopping this server.
async fn install<M: StateMachine>(
    inner: &Inner<M>,
    head: SnapshotHead,
    data: SnapshotBytes,
) -> io::Result<Vec<u8>> {
    if crc32fast::hash(&data) != head.crc {
        return Err(bad("the snapshot was corrupted in transit"));
    }
    let (snapshots, meta, copy) = (inner.snapshots.clone(), head.meta.clone(), data.clone());
    tokio::task::spawn_blocking(move || snapshots.save(&meta, &copy)).await??;
    let snapshot = Snapshot { meta: head.meta, snapshot: data };
    let installed = inner.raft.install_full_snapshot(head.vote, snapshot).await;
    json(installed.map(|response| SnapshotResponse { vote: response.vote }))
}
