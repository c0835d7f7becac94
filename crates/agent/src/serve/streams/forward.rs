//! Port-forward: opens a connection into the pod for each connection of the client.

use std::{collections::BTreeMap, sync::Arc};

use hyper::body::Bytes;
use streaming::spdy::{Reset, StreamId};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf},
    sync::mpsc,
    task::JoinSet,
};

use super::{
    Activity, CHUNK_BYTES,
    spdy::{Answers, Connection, Hangup, Stream},
};
use crate::runtime::{
    PodRuntime,
    engine::{ContainerEngine, Duplex, Wire},
};

/// Maximum number of connections of one port-forward at a time; a browser opens a few dozen.
const CONNECTIONS_MAX: usize = 256;

/// Maximum number of connections for which only one of the two streams is open.
const HALVES_MAX: usize = 64;

/// The pod for the connections.
#[derive(Clone, Debug)]
pub(super) struct Target {
    /// Docker's id of the pod's sandbox.
    pub(super) sandbox: String,
    /// The name of the pod, for messages.
    pub(super) pod: String,
}

impl Target {
    /// Connects to a port of the pod; an error has Kubernetes' wording.
    pub(super) async fn connect<E: ContainerEngine>(
        &self,
        runtime: &PodRuntime<E>,
        port: u16,
    ) -> Result<Wire, String> {
        runtime.connect(&self.sandbox, port).await.map_err(|error| {
            format!("error forwarding port {port} to pod {}, uid : {error}", self.pod)
        })
    }
}

/// A connection whose streams are not both open yet.
#[derive(Default)]
struct Half {
    error: Option<StreamId>,
    data: Option<Stream>,
}

/// Serves a port-forward until the client disconnects.
pub(super) async fn spdy<E: ContainerEngine>(
    io: impl Duplex,
    runtime: &PodRuntime<E>,
    target: &Target,
) {
    let mut connection = Connection::start(io);
    let mut halves: BTreeMap<String, Half> = BTreeMap::new();
    let mut running = JoinSet::new();
    let activity = connection.activity.clone();
    loop {
        let opened = tokio::select! {
            opened = connection.streams.recv() => opened,
            Some(_ended) = running.join_next() => continue,
            () = activity.idle() => None,
        };
        let Some(stream) = opened else { break };
        let full = running.len() >= CONNECTIONS_MAX || halves.len() >= HALVES_MAX;
        let kept = if full { Err(stream.id) } else { file(&mut halves, stream) };
        match kept {
            Ok(None) => {}
            Ok(Some((error, data))) => {
                let each = Each { error, answers: connection.answers.clone() };
                let (runtime, target) = (runtime.clone(), target.clone());
                running.spawn(async move { each.carry(&runtime, &target, data).await });
            }
            Err(stream) => drop(connection.answers.reset(stream, Reset::Refused).await),
        }
    }
    drop(running);
    connection.end().await;
}

/// Matches a stream with the other stream of its connection, which has the same id.
fn file(
    halves: &mut BTreeMap<String, Half>,
    stream: Stream,
) -> Result<Option<(StreamId, Stream)>, StreamId> {
    let id = stream.header("requestid").to_owned();
    let half = halves.entry(id.clone()).or_default();
    match stream.header("streamtype") {
        "error" => half.error = Some(stream.id),
        "data" => half.data = Some(stream),
        _ => {
            halves.remove(&id);
            return Err(stream.id);
        }
    }
    if half.error.is_none() || half.data.is_none() {
        return Ok(None);
    }
    Ok(halves.remove(&id).and_then(|half| Some((half.error?, half.data?))))
}

/// One connection.
struct Each {
    error: StreamId,
    answers: Answers,
}

impl Each {
    async fn carry<E: ContainerEngine>(
        self,
        runtime: &PodRuntime<E>,
        target: &Target,
        mut data: Stream,
    ) {
        let (id, gone) = (data.id, data.gone.clone());
        let connected = match data.header("port").parse() {
            Ok(port) => target.connect(runtime, port).await,
            Err(_) => Err(format!("{:?} is not a valid port", data.header("port"))),
        };
        let done = match connected {
            Err(why) => self.refuse(id, why).await,
            Ok(wire) => {
                let (from, to) = tokio::io::split(wire);
                let both = async {
                    tokio::join!(down(from, id, &self.answers), up(to, &mut data.bytes)).0
                };
                tokio::select! {
                    done = both => done,
                    () = gone.cancelled() => Ok(()),
                }
            }
        };
        if done.is_ok() {
            // The client may disconnect at any time.
            let _gone = self.answers.finish(self.error).await;
        }
    }

    async fn refuse(&self, data: StreamId, why: String) -> Result<(), Hangup> {
        self.answers.data(self.error, why.into()).await?;
        self.answers.finish(data).await
    }
}

/// Copies the pod's bytes to the client, and reports their end.
async fn down(mut from: ReadHalf<Wire>, stream: StreamId, answers: &Answers) -> Result<(), Hangup> {
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        match from.read(&mut buffer).await {
            Ok(0) | Err(_) => return answers.finish(stream).await,
            Ok(read) => answers.data(stream, Bytes::copy_from_slice(&buffer[..read])).await?,
        }
    }
}

/// Copies the client's bytes to the pod, and closes the pod's side at their end.
pub(super) async fn up(mut to: WriteHalf<Wire>, bytes: &mut mpsc::Receiver<Bytes>) {
    while let Some(part) = bytes.recv().await {
        if to.write_all(&part).await.is_err() {
            return;
        }
    }
    // The pod may have closed the connection already.
    let _closed = to.shutdown().await;
}

/// Copies the bytes from one port of a pod into messages.
pub(super) async fn down_packed(
    mut from: ReadHalf<Wire>,
    pack: impl Fn(&[u8]) -> Vec<u8>,
    messages: &mpsc::Sender<Vec<u8>>,
    activity: &Arc<Activity>,
) {
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        let Ok(read @ 1..) = from.read(&mut buffer).await else { return };
        activity.touch();
        if messages.send(pack(&buffer[..read])).await.is_err() {
            return;
        }
    }
}
