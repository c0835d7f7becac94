//! Messages between servers as bytes: `length u32 · kind u8 · body`, little endian; the length
//! includes kind and body. Entries are sent unchanged, all other parts as JSON.

use std::io;
use std::sync::Arc;

use openraft::EntryPayload;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::{
    messages::AppendHead,
    stored,
    types::{Command, Entry, LogId, NodeId, Types, term_of},
};

/// Maximum size of one frame in bytes. The entries of a message are limited to 1 MiB or one entry,
/// a snapshot part to 1 MiB, and the rest takes a few kilobytes.
pub(super) const FRAME_BYTES_MAX: usize = 4 << 20;

/// The kind of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Done = 0,
    Append = 1,
    Vote = 2,
    PreVote = 3,
    Snapshot = 4,
    SnapshotPart = 5,
    Transfer = 6,
    ReadIndex = 7,
    Digests = 8,
    Failed = 9,
    CouldLead = 10,
    Format = 11,
}

impl Kind {
    fn of(byte: u8) -> io::Result<Self> {
        use Kind::*;
        let all = [
            Done,
            Append,
            Vote,
            PreVote,
            Snapshot,
            SnapshotPart,
            Transfer,
            ReadIndex,
            Digests,
            Failed,
            CouldLead,
            Format,
        ];
        let unknown =
            || bad(format!("unknown message type {byte}: the peer may be running a newer version"));
        all.get(usize::from(byte)).copied().ok_or_else(unknown)
    }
}

pub(super) type AppendRequest = openraft::raft::AppendEntriesRequest<Types>;

/// A request to append entries, as a follower receives it.
pub(super) struct AppendCall {
    /// The server that the request is meant for.
    pub(super) to: Option<NodeId>,
    pub(super) request: AppendRequest,
    /// Whether the leader reads how long the follower rejects vote requests.
    pub(super) reads_hold: bool,
}

pub(super) fn bad(what: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.into())
}

pub(super) async fn write_frame<W>(stream: &mut W, kind: Kind, body: &[u8]) -> io::Result<()>
where
    W: AsyncWrite + Unpin + ?Sized,
{
    if body.len() >= FRAME_BYTES_MAX {
        return Err(bad(format!("a message of {} bytes is too long", body.len())));
    }
    let len = u32::try_from(body.len() + 1).map_err(|error| bad(error.to_string()))?;
    let mut frame = Vec::with_capacity(body.len() + 5);
    frame.extend_from_slice(&len.to_le_bytes());
    frame.push(kind as u8);
    frame.extend_from_slice(body);
    stream.write_all(&frame).await?;
    stream.flush().await
}

/// Reads one frame; `None` when the stream has ended before the frame.
pub(super) async fn read_frame<R>(stream: &mut R) -> io::Result<Option<(Kind, Vec<u8>)>>
where
    R: AsyncRead + Unpin + ?Sized,
{
    let mut head = [0; 5];
    if stream.read(&mut head[..1]).await? == 0 {
        return Ok(None);
    }
    stream.read_exact(&mut head[1..]).await?;
    let len = usize::try_from(u32::from_le_bytes([head[0], head[1], head[2], head[3]]));
    let len = len.map_err(|error| bad(error.to_string()))?;
    if len == 0 || len > FRAME_BYTES_MAX {
        return Err(bad(format!("a message of {len} bytes is too long")));
    }
    let kind = Kind::of(head[4])?;
    let mut body = vec![0; len - 1];
    stream.read_exact(&mut body).await?;
    Ok(Some((kind, body)))
}

pub(super) fn encode_append(to: NodeId, request: AppendRequest) -> io::Result<Vec<u8>> {
    let mut head = AppendHead {
        to: Some(to),
        vote: request.vote,
        prev: request.prev_log_id,
        commit: request.leader_commit,
        entries: Vec::with_capacity(request.entries.len()),
        reads_hold: true,
    };
    let mut payloads: Vec<Arc<[u8]>> = Vec::with_capacity(request.entries.len());
    for entry in request.entries {
        let (kind, bytes): (u8, Arc<[u8]>) = match entry.payload {
            EntryPayload::Blank => (0, Arc::from([])),
            EntryPayload::Normal(command) => (1, command.0),
            EntryPayload::Membership(members) => (2, stored::to_json(&members)?.into()),
        };
        head.entries.push((term_of(&entry.log_id), entry.log_id.index, kind, bytes.len()));
        payloads.push(bytes);
    }
    let json = serde_json::to_vec(&head)?;
    let len = u32::try_from(json.len()).map_err(|error| bad(error.to_string()))?;
    let mut body = len.to_le_bytes().to_vec();
    body.extend_from_slice(&json);
    payloads.iter().for_each(|bytes| body.extend_from_slice(bytes));
    Ok(body)
}

pub(super) fn decode_append(body: &[u8]) -> io::Result<AppendCall> {
    let short = || bad("truncated message");
    let (len, rest) = body.split_first_chunk::<4>().ok_or_else(short)?;
    let len = usize::try_from(u32::from_le_bytes(*len)).map_err(|_| short())?;
    let (json, mut rest) = rest.split_at_checked(len).ok_or_else(short)?;
    let head: AppendHead = serde_json::from_slice(json)?;
    let mut entries = Vec::with_capacity(head.entries.len());
    for (term, index, kind, len) in head.entries {
        let (bytes, more) = rest.split_at_checked(len).ok_or_else(short)?;
        rest = more;
        let payload = match kind {
            0 => EntryPayload::Blank,
            1 => EntryPayload::Normal(Command(bytes.into())),
            2 => EntryPayload::Membership(stored::from_json(bytes)?),
            _ => return Err(bad(format!("unknown entry type {kind}"))),
        };
        entries.push(Entry { log_id: LogId::new_term_index(term, index), payload });
    }
    let (vote, prev_log_id, leader_commit) = (head.vote, head.prev, head.commit);
    let request = AppendRequest { vote, prev_log_id, entries, leader_commit };
    Ok(AppendCall { to: head.to, request, reads_hold: head.reads_hold })
}
