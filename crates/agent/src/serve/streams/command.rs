//! Runs one exec or attach, independent of the client's protocol.

use std::time::Duration;

use agent_core::runtime::Error;
use hyper::body::Bytes;
use streaming::{Command, Size, Source, StreamEnd};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf},
    sync::mpsc,
};

use super::{CHUNK_BYTES, PIECES_MAX};
use crate::runtime::engine::{Attachment, Demultiplexer, Process, StreamService, Wire};

/// Milliseconds before each check of a command whose outputs have closed; the engine notices its
/// exit a little later.
const EXIT_POLLS_MS: [u64; 8] = [0, 10, 50, 100, 500, 1000, 3000, 5000];

/// A command to run, or a container to attach to.
#[derive(Clone, Debug)]
pub(super) struct Job {
    /// The engine's id of the container.
    pub(super) container: String,
    /// The client's options.
    pub(super) command: Command,
    /// Whether to attach to the container's main process.
    pub(super) attach: bool,
}

/// The channels to and from the client.
pub(super) struct Client {
    /// The client's input, which ends when the sender is dropped.
    pub(super) stdin: mpsc::Receiver<Bytes>,
    /// The sizes of the client's terminal.
    pub(super) sizes: mpsc::Receiver<Size>,
    /// The messages to the client.
    pub(super) out: mpsc::Sender<Out>,
}

/// A message to a client.
pub(super) enum Out {
    /// Output.
    Piece(Source, Bytes),
    /// The end of the command, which is the last message.
    Ended(StreamEnd),
}

/// The protocol's ends of the channels of a [`Client`].
pub(super) struct Ends {
    pub(super) stdin: mpsc::Sender<Bytes>,
    pub(super) sizes: mpsc::Sender<Size>,
    pub(super) out: mpsc::Receiver<Out>,
}

/// A client, and the protocol's ends of its channels.
pub(super) fn client() -> (Client, Ends) {
    let (stdin, stdin_end) = mpsc::channel(PIECES_MAX);
    let (sizes, sizes_end) = mpsc::channel(PIECES_MAX);
    let (out_end, out) = mpsc::channel(PIECES_MAX);
    let client = Client { stdin: stdin_end, sizes: sizes_end, out: out_end };
    (client, Ends { stdin, sizes, out })
}

/// Runs the job until it ends, and reports its result. When the client disconnects, the input of
/// the process ends, and so does the job.
pub(super) async fn run<E: StreamService>(engine: &E, job: &Job, mut client: Client) {
    let attached = match job.attach {
        true => engine.attach(&job.container, &job.command).await,
        false => engine.exec(&job.container, &job.command).await,
    };
    let out = client.out.clone();
    let ended = match attached {
        Ok(attached) => carry(engine, job, attached, &mut client).await,
        Err(error) => StreamEnd::Failed(error.to_string()),
    };
    // The client may have disconnected.
    let _gone = out.send(Out::Ended(ended)).await;
}

async fn carry<E: StreamService>(
    engine: &E,
    job: &Job,
    attached: Attachment,
    client: &mut Client,
) -> StreamEnd {
    let Attachment { wire, demultiplexer, process } = attached;
    let (from, to) = tokio::io::split(wire);
    let output = drain(from, demultiplexer, &job.command, &client.out);
    let inputs = async {
        let feeding = feed(to, job.command.stdin, &mut client.stdin);
        let (_to, ()) = tokio::join!(feeding, follow(engine, &process, &mut client.sizes));
        std::future::pending().await
    };
    let drained = tokio::select! {
        biased;
        drained = output => drained,
        never = inputs => never,
    };
    match (drained, process) {
        (Err(error), _) => StreamEnd::Failed(error.to_string()),
        (Ok(()), Process::Container(_)) => StreamEnd::Success,
        (Ok(()), Process::Exec(id)) => match exit(engine, &id).await {
            Ok(ended) => ended,
            Err(error) => StreamEnd::Failed(error.to_string()),
        },
    }
}

/// Copies input to the process. Returns the connection, which must stay open for further output.
async fn feed(
    mut to: WriteHalf<Wire>,
    wanted: bool,
    stdin: &mut mpsc::Receiver<Bytes>,
) -> WriteHalf<Wire> {
    while let Some(bytes) = stdin.recv().await {
        // The process has ended or closed its input, so the rest is dropped.
        if wanted && to.write_all(&bytes).await.is_err() {
            stdin.close();
            return to;
        }
    }
    if wanted && let Err(error) = to.shutdown().await {
        tracing::debug!(event = "end of input not told", %error);
    }
    to
}

async fn follow<E: StreamService>(engine: &E, process: &Process, sizes: &mut mpsc::Receiver<Size>) {
    while let Some(size) = sizes.recv().await {
        if let Err(error) = engine.resize_terminal(process, size).await {
            tracing::debug!(event = "terminal not resized", %error);
        }
    }
}

/// Copies the process' outputs until they end.
async fn drain(
    mut from: ReadHalf<Wire>,
    mut demultiplexer: Option<Box<dyn Demultiplexer>>,
    command: &Command,
    out: &mpsc::Sender<Out>,
) -> std::io::Result<()> {
    let gone = |_| std::io::Error::other("the client disconnected");
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        let read = match from.read(&mut buffer).await {
            Ok(0) => return Ok(()),
            Ok(read) => &buffer[..read],
            Err(error) => return Err(error),
        };
        let pieces = match &mut demultiplexer {
            Some(demultiplexer) => demultiplexer.split(read)?,
            None => vec![(Source::Stdout, read)],
        };
        for (source, piece) in pieces {
            let wanted = match source {
                Source::Stdout => command.stdout,
                Source::Stderr => command.stderr,
            };
            if wanted {
                out.send(Out::Piece(source, Bytes::copy_from_slice(piece))).await.map_err(gone)?;
            }
        }
    }
}

async fn exit<E: StreamService>(engine: &E, exec: &str) -> Result<StreamEnd, Error> {
    for wait in EXIT_POLLS_MS {
        tokio::time::sleep(Duration::from_millis(wait)).await;
        match engine.exit_code(exec).await? {
            Some(0) => return Ok(StreamEnd::Success),
            Some(code) => return Ok(StreamEnd::Exit(code)),
            None => {}
        }
    }
    let text =
        "the command closed stdout and stderr but is still running; its exit code is unknown";
    Err(Error::Refused(text.to_owned()))
}
