//! Exec, attach and port-forward over a WebSocket.

use std::sync::Arc;

use axum::extract::ws::{CloseFrame, Message, Utf8Bytes, WebSocket, close_code};
use futures_util::{
    SinkExt, StreamExt,
    stream::{SplitSink, SplitStream},
};
use hyper::body::Bytes;
use streaming::channels::{ClientMessage, Commands, Packing, Ports};
use tokio::{sync::mpsc, task::JoinSet, time::timeout};

use super::{
    Activity, LINGER, PIECES_MAX,
    command::{self, Ends, Job, Out},
    forward::{self, Target},
};
use crate::runtime::{
    PodRuntime,
    engine::{ContainerEngine, StreamService},
};

/// Maximum size in bytes of one message. Some clients send all their input at once; the largest
/// observed messages have 2 MiB.
pub(super) const MESSAGE_BYTES_MAX: usize = 4 << 20;

type Sink = SplitSink<WebSocket, Message>;

/// Serves an exec or an attach.
pub(super) async fn command<E: StreamService>(
    socket: WebSocket,
    packing: Packing,
    engine: &E,
    job: &Job,
) {
    let (mut sink, mut source) = socket.split();
    let (client, Ends { stdin, sizes, mut out }) = command::client();
    let activity = Activity::default();
    let receiving = receive_input(&mut source, Commands::new(packing), stdin, sizes, &activity);
    let sending = async {
        while let Some(out) = out.recv().await {
            activity.touch();
            let message = match out {
                Out::Piece(source, bytes) => packing.output(source, &bytes),
                Out::Ended(ended) => packing.end(&ended),
            };
            if sink.send(packed(packing, message)).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        _ = async { tokio::join!(command::run(engine, job, client), sending) } => {}
        () = receiving => {}
        () = activity.idle() => {}
    }
    close(sink, source).await;
}

/// Reads the client's messages until the client disconnects.
async fn receive_input(
    source: &mut SplitStream<WebSocket>,
    mut commands: Commands,
    stdin: mpsc::Sender<Bytes>,
    sizes: mpsc::Sender<streaming::Size>,
    activity: &Activity,
) {
    let mut stdin = Some(stdin);
    while let Some(message) = next(source).await {
        activity.touch();
        match commands.receive(&message) {
            Ok(ClientMessage::Input(bytes)) => {
                if let Some(open) = &stdin
                    && open.send(bytes.into()).await.is_err()
                {
                    stdin = None;
                }
            }
            Ok(ClientMessage::InputEnds) => stdin = None,
            // The process may have ended already.
            Ok(ClientMessage::Size(size)) => drop(sizes.send(size).await),
            Ok(ClientMessage::Nothing) => {}
            Err(error) => tracing::debug!(event = "message not understood", %error),
        }
    }
}

/// The bytes of the next message; `None` when the client has disconnected.
pub(super) async fn next(source: &mut SplitStream<WebSocket>) -> Option<Bytes> {
    loop {
        match source.next().await? {
            Ok(Message::Binary(bytes)) => return Some(bytes),
            Ok(Message::Text(text)) => return Some(text.into()),
            Ok(Message::Ping(_) | Message::Pong(_)) => {}
            Ok(Message::Close(_)) | Err(_) => return None,
        }
    }
}

fn packed(packing: Packing, message: Vec<u8>) -> Message {
    match packing.is_text() {
        // Base64 is ASCII.
        true => Message::Text(Utf8Bytes::from(String::from_utf8_lossy(&message).into_owned())),
        false => Message::Binary(message.into()),
    }
}

/// Closes the WebSocket, and waits shortly for the client to read the last messages. Without the
/// close code, kubectl reports a broken connection.
pub(super) async fn close(mut sink: Sink, mut source: SplitStream<WebSocket>) {
    let normal = CloseFrame { code: close_code::NORMAL, reason: Utf8Bytes::from_static("") };
    let over = async {
        // The client may already have disconnected.
        let _gone = sink.send(Message::Close(Some(normal))).await;
        while next(&mut source).await.is_some() {}
    };
    let _late = timeout(LINGER, over).await;
}

/// Serves a port-forward whose ports are in the request; each port has two channels.
pub(super) async fn forward<E: ContainerEngine>(
    socket: WebSocket,
    packing: Packing,
    ports: Vec<u16>,
    runtime: &PodRuntime<E>,
    target: &Target,
) {
    let (mut sink, mut source) = socket.split();
    let activity = Arc::new(Activity::default());
    let (messages, mut to_send) = mpsc::channel::<Vec<u8>>(PIECES_MAX);
    let channels = Arc::new(Ports::new(packing, ports.clone()));
    let mut tasks = JoinSet::new();
    let mut inputs = Vec::new();
    for (at, port) in ports.into_iter().enumerate() {
        let (input, bytes) = mpsc::channel(PIECES_MAX);
        inputs.push(input);
        let one = Port {
            at,
            port,
            channels: channels.clone(),
            messages: messages.clone(),
            activity: activity.clone(),
        };
        let (runtime, target) = (runtime.clone(), target.clone());
        let first = channels.begin().into_iter().skip(2 * at).take(2).collect();
        tasks.spawn(async move { one.carry(first, &runtime, &target, bytes).await });
    }
    drop(messages);
    let sending = async {
        while let Some(message) = to_send.recv().await {
            if sink.send(packed(packing, message)).await.is_err() {
                return;
            }
        }
    };
    let receiving = async {
        while let Some(message) = next(&mut source).await {
            activity.touch();
            match channels.receive(&message) {
                // A closed port drops its bytes, while the others continue.
                Ok((at, bytes)) => drop(inputs[at].send(bytes.into()).await),
                Err(error) => tracing::debug!(event = "message not understood", %error),
            }
        }
    };
    tokio::select! {
        () = sending => {}
        () = receiving => {}
        () = activity.idle() => {}
    }
    drop(tasks);
    close(sink, source).await;
}

/// One port of a port-forward over channels.
struct Port {
    at: usize,
    port: u16,
    channels: Arc<Ports>,
    messages: mpsc::Sender<Vec<u8>>,
    activity: Arc<Activity>,
}

impl Port {
    async fn carry<E: ContainerEngine>(
        self,
        first: Vec<Vec<u8>>,
        runtime: &PodRuntime<E>,
        target: &Target,
        mut bytes: mpsc::Receiver<Bytes>,
    ) {
        for message in first {
            // When the client has disconnected, the message is dropped, and the task ends too.
            let _gone = self.messages.send(message).await;
        }
        match target.connect(runtime, self.port).await {
            Err(why) => drop(self.messages.send(self.channels.error(self.at, &why)).await),
            Ok(wire) => {
                let (from, to) = tokio::io::split(wire);
                let pack = |part: &[u8]| self.channels.data(self.at, part);
                let down = forward::down_packed(from, pack, &self.messages, &self.activity);
                // These channels have no close message, so the port ends when the pod has closed
                // its side.
                tokio::select! {
                    () = down => {}
                    () = async {
                        forward::up(to, &mut bytes).await;
                        std::future::pending::<()>().await;
                    } => {}
                }
            }
        }
    }
}
