//! The entries of a group's Raft log.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
pub use serde_bytes::ByteBuf;
use sha2::{Digest, Sha256};

/// Maximum size of a request's body, so that any request fits in one Raft log entry.
pub const BODY_BYTES_MAX: usize = 512 << 10;

/// The place of a request in the order, from 1. Numbers may be left out, but never repeat.
pub type Sequence = u64;

/// Names in lowercase, with their values.
pub type Headers = Vec<(String, ByteBuf)>;

/// An HTTP request without the headers of its connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The method.
    pub method: String,
    /// The path and the query.
    pub target: String,
    /// The headers.
    pub headers: Headers,
    /// The body.
    pub body: ByteBuf,
    /// Random bits for the application.
    pub seed: u128,
}

/// An HTTP response without the headers of its connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Response {
    /// The status.
    pub status: u16,
    /// The headers.
    pub headers: Headers,
    /// The body.
    pub body: ByteBuf,
}

/// A collision-resistant digest of some parts.
pub fn digest(parts: &[&[u8]]) -> u128 {
    let add = |hash: Sha256, part: &&[u8]| {
        hash.chain_update((part.len() as u64).to_be_bytes()).chain_update(part)
    };
    let hash = parts.iter().fold(Sha256::new(), add).finalize();
    u128::from_be_bytes(std::array::from_fn(|at| hash[at]))
}

/// About the memory of a message with these headers and this body.
fn weight(headers: &Headers, body: &[u8]) -> usize {
    const OVERHEAD: usize = 64;
    3 * OVERHEAD
        + body.len()
        + headers.iter().map(|(name, value)| OVERHEAD + name.len() + value.len()).sum::<usize>()
}

impl Request {
    /// The size that counts against limits; more than the encoded size.
    pub fn bytes(&self) -> usize {
        weight(&self.headers, &self.body) + self.method.len() + self.target.len()
    }

    fn header(&self, name: &str) -> Option<&[u8]> {
        self.headers.iter().find(|(other, _)| other == name).map(|(_, value)| value.as_slice())
    }

    /// Identifies the `Idempotency-Key`, if there is one.
    pub(crate) fn key(&self) -> Option<u128> {
        self.header("idempotency-key").map(|key| digest(&[key]))
    }

    /// What a retry must repeat. The credentials count, so that a key is not enough to get the
    /// response of another client.
    pub(crate) fn fingerprint(&self) -> u128 {
        let [login, cookie] =
            ["authorization", "cookie"].map(|name| self.header(name).unwrap_or_default());
        digest(&[self.method.as_bytes(), self.target.as_bytes(), &self.body, login, cookie])
    }
}

impl Response {
    /// What replicas compare: the status and the body. The lowest bit says whether it succeeded.
    pub fn digest(&self) -> u64 {
        (digest(&[&self.status.to_be_bytes(), &self.body]) as u64) << 1
            | u64::from(self.is_success())
    }

    /// Whether the status is not an error.
    pub fn is_success(&self) -> bool {
        self.status < 400
    }

    pub(crate) fn bytes(&self) -> usize {
        weight(&self.headers, &self.body)
    }
}

/// One entry. A member has one batch in flight, and repeats it until it knows the result.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Batch {
    /// Identifies the process that proposes.
    pub session: u64,
    /// Counts the batches of the session, from 1.
    pub number: u64,
    /// The proposer's time, in milliseconds since the Unix epoch.
    pub at: i64,
    /// The commands.
    pub commands: Vec<Command>,
}

/// One run of a pod's containers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ReplicaId {
    /// A digest of the pod's UID.
    pub pod: u64,
    /// Differs for each state that the pod starts from.
    pub run: u64,
    /// A digest of the pod's template. Only replicas of one version must agree.
    pub version: u64,
}

/// One change of a journal.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Gives a request its place in the order.
    Write(Arc<Request>),
    /// The digests of a replica's responses.
    Answered(ReplicaId, Vec<(Sequence, u64)>),
    /// A replica got a request and did not respond.
    Interrupted(Sequence),
    /// An operator takes a request out of the order.
    Skip(Sequence),
    /// A part of something that is too large for one entry.
    Upload {
        /// Identifies the upload.
        id: u64,
        /// The number of earlier parts.
        index: usize,
        /// The content.
        part: Arc<ByteBuf>,
    },
    /// Completes the upload with this ID.
    Finish(u64, Content),
    /// Starts a new group from the empty state.
    Open,
    /// Changes nothing. Once it is committed, so is every entry before it.
    Nothing,
    /// As `Open`, with numbers that a volume of an earlier group cannot report.
    OpenForVolumes,
}

/// What an upload contains.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Content {
    /// The application's state after a request, and its media type.
    Snapshot(Sequence, String),
    /// The state that a new group starts from: its media type, and the UIDs of the pods whose own
    /// state it replaces.
    FirstSnapshot(String, Vec<String>),
    /// The journal that a recovered group continues.
    Journal,
}

impl Command {
    /// At least the encoded size.
    pub fn bytes(&self) -> usize {
        64 + match self {
            Self::Write(request) => request.bytes(),
            Self::Answered(_, digests) => 20 * digests.len(),
            Self::Upload { part, .. } => part.len(),
            Self::Finish(_, content) => crate::encode(content).len(),
            Self::Interrupted(_)
            | Self::Skip(_)
            | Self::Open
            | Self::OpenForVolumes
            | Self::Nothing => 0,
        }
    }

    /// The commands that upload some bytes.
    pub fn upload(id: u64, bytes: &[u8], content: Content) -> impl Iterator<Item = Self> {
        let parts = bytes.chunks(BODY_BYTES_MAX).chain(bytes.is_empty().then_some(bytes));
        let upload =
            move |(index, part)| Self::Upload { id, index, part: Arc::new(ByteBuf::from(part)) };
        parts.enumerate().map(upload).chain([Self::Finish(id, content)])
    }
}

/// The result of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The command took effect.
    Done,
    /// The command does not fit the state, and changed nothing.
    Ignored,
    /// The request has this place.
    Ordered(Sequence),
    /// An earlier request with the same `Idempotency-Key` has this place.
    Repeated(Sequence),
    /// The `Idempotency-Key` was used for another request.
    KeyReused,
    /// The log is full.
    Full,
    /// Too many requests wait for the replicas.
    Busy,
    /// No replica gets past this request.
    Stuck(Sequence),
}
