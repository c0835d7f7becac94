//! The messages between the members of a group. A stream begins with a [`Hello`], and then carries
//! either Raft's own protocol or one [`Call`] after another.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex},
    time::Duration,
};

use raft::{ByteStream, Connecting, Dial};
use replication_core::{
    command::{ByteBuf, Outcome, Request, Response, Sequence},
    decode, encode,
    topology::GroupId,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{Host, lock};

/// Maximum size of a message: a log entry or a response, with their headers.
const MESSAGE_BYTES_MAX: u32 = 4 << 20;

/// Maximum number of unused streams to one node.
const IDLE_STREAMS_MAX: usize = 16;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Hello {
    pub(crate) namespace: String,
    pub(crate) service: String,
    pub(crate) group: GroupId,
    pub(crate) is_raft: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Call {
    /// To the leader: commit an encoded batch.
    Propose(ByteBuf),
    /// To the leader: the last request that is committed.
    Barrier,
    /// To the leader: whether the caller is a voter. With pods, it becomes one.
    CheckIn { id: u64, has_pods: bool },
    /// The response to a write, or the one with a digest.
    Response(Sequence, Option<u64>),
    /// Serve a read.
    Read(Request),
    /// Whether a pod has state from before replication.
    HasUnreplicated,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Reply {
    Outcomes(Vec<Outcome>),
    Last(Sequence),
    Response(Arc<Response>),
    Yes,
    No,
    /// Nothing was done; another member or a later attempt may succeed.
    Unavailable,
    DiskFull,
    /// The batch may or may not be committed.
    Uncertain,
}

pub(crate) async fn send(
    stream: &mut dyn ByteStream,
    message: &(impl Serialize + Sync),
) -> io::Result<()> {
    let body = encode(message);
    let length = u32::try_from(body.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), body.as_slice()].concat()).await?;
    stream.flush().await
}

pub(crate) async fn receive<T: DeserializeOwned>(stream: &mut dyn ByteStream) -> io::Result<T> {
    let length = Some(stream.read_u32().await?).filter(|length| *length <= MESSAGE_BYTES_MAX);
    let mut body = vec![0; length.ok_or(io::ErrorKind::InvalidData)? as usize];
    stream.read_exact(&mut body).await?;
    decode(&body).map_err(io::Error::other)
}

/// The connections of one member. The Raft address of a member is the name of its node.
pub(crate) struct Peers {
    host: Arc<dyn Host>,
    hello: Hello,
    idle: Mutex<BTreeMap<String, Vec<Box<dyn ByteStream>>>>,
}

impl Peers {
    pub(super) fn new(host: Arc<dyn Host>, hello: Hello) -> Self {
        Self { host, hello, idle: Mutex::default() }
    }

    /// Calls a node. The reply is [`Reply::Unavailable`] if the call was not sent, and
    /// [`Reply::Uncertain`] if it was not answered.
    pub(crate) async fn call(&self, node: &str, call: &Call, within: Duration) -> Reply {
        let mut failure = Reply::Unavailable;
        let calling = async {
            let pooled = lock(&self.idle).get_mut(node).and_then(Vec::pop);
            let mut stream = match pooled {
                Some(stream) => stream,
                None => open(&*self.host, node, &self.hello).await?,
            };
            failure = Reply::Uncertain;
            send(&mut stream, call).await?;
            io::Result::Ok((receive(&mut stream).await?, stream))
        };
        let result = tokio::time::timeout(within, calling).await;
        let mut idle = lock(&self.idle);
        let Ok(Ok((reply, stream))) = result else {
            idle.remove(node);
            return failure;
        };
        let streams = idle.entry(node.to_owned()).or_default();
        streams.extend((streams.len() < IDLE_STREAMS_MAX).then_some(stream));
        reply
    }
}

async fn open(host: &dyn Host, node: &str, hello: &Hello) -> io::Result<Box<dyn ByteStream>> {
    let mut stream = host.dial(node).await?;
    send(&mut stream, hello).await?;
    Ok(stream)
}

impl Dial for Peers {
    fn dial(&self, node: &str) -> Connecting {
        let (host, node, hello) =
            (self.host.clone(), node.to_owned(), Hello { is_raft: true, ..self.hello.clone() });
        Box::pin(async move { open(&*host, &node, &hello).await })
    }
}
