//! The session with the leader: connects to the servers in turn until the leader responds, and
//! keeps the session open.

pub mod cache;
pub(crate) mod obstacles;
pub(crate) mod saver;
pub mod servers;

use std::{collections::VecDeque, io, sync::Arc, time::Duration};

use model::session::{Hello, ToAgent, ToServer};
use pki::{read_frame, write_frame};
use rustls::ClientConfig;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadHalf, WriteHalf},
    sync::{mpsc, watch},
    time::{Instant, sleep_until, timeout},
};

use super::clock;

/// Time between two heartbeats. Servers count a node as lost after tens of seconds.
const HEARTBEAT: Duration = Duration::from_secs(3);

/// Time without a message after which the agent connects to another server; servers answer
/// heartbeats.
const INACTIVITY_TIMEOUT: Duration = Duration::from_secs(12);

/// Maximum time for a connection with its handshake.
const DIAL_MAX: Duration = Duration::from_secs(5);

/// The first and the longest pause between two rounds of connection attempts.
const PAUSE: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(5));

/// The time without a session after which the log says what to check.
const EXPLAIN_AFTER: Duration = Duration::from_secs(30);

/// What it means when a server closes the connection without a message.
const REFUSED: &str = "the server rejected the session; see the server's log for the reason";

/// A message from the session to the agent.
#[derive(Debug)]
pub enum SessionEvent {
    /// A session is open: the agent must report all states again.
    Opened,
    /// A message from the server.
    Message(Box<ToAgent>),
    /// The session has ended.
    Closed,
}

/// Keeps a session open until `reports` is closed. The agent drops reports while no session is
/// open, and sends all states at [`SessionEvent::Opened`].
pub async fn run(
    mut tls: watch::Receiver<Arc<ClientConfig>>,
    mut servers: watch::Receiver<Vec<String>>,
    hello: impl Fn() -> Hello,
    events: mpsc::Sender<SessionEvent>,
    mut reports: mpsc::Receiver<ToServer>,
) {
    let mut pause = PAUSE.0;
    let mut explain_at = Some(Instant::now() + EXPLAIN_AFTER);
    let mut next: VecDeque<String> = VecDeque::new();
    loop {
        if next.is_empty() {
            next.extend(servers.borrow_and_update().iter().cloned());
        }
        let Some(address) = next.pop_front() else { return };
        let config = tls.borrow_and_update().clone();
        let mut open = false;
        let session = session(config, &address, hello(), &events, &mut reports, &mut open);
        let ended = tokio::select! {
            ended = session => ended,
            // The server must see the new certificate, and which CAs this node accepts.
            Ok(()) = tls.changed() => Ok(Some(address.clone())),
        };
        if open {
            (pause, explain_at) = (PAUSE.0, Some(Instant::now() + EXPLAIN_AFTER));
        }
        match ended {
            Ok(Some(leader)) if !leader.is_empty() => {
                next.retain(|a| *a != leader);
                next.push_front(leader);
            }
            Ok(_) => pause = PAUSE.0,
            Err(SessionEnd::Stopped) => return,
            Err(SessionEnd::Io(error)) => {
                tracing::info!(
                    event = "no session", server = address, %error,
                    "the connection to the server failed or was lost; reconnecting"
                );
                if explain_at.take_if(|at| *at <= Instant::now()).is_some() {
                    tracing::warn!(
                        event = "no server answers", servers = servers.borrow().join(" "), %error,
                        "pods keep running; if the servers have moved, correct `servers` in agent.yaml and \
                         restart the agent"
                    );
                }
            }
        }
        if events.send(SessionEvent::Closed).await.is_err() {
            return;
        }
        // Without a session, reports are discarded here, because the agent would wait for their
        // delivery.
        let until = Instant::now() + pause;
        loop {
            tokio::select! {
                () = sleep_until(until) => break,
                report = reports.recv() => if report.is_none() { return },
            }
        }
        pause = (pause * 2).min(PAUSE.1);
    }
}

enum SessionEnd {
    Stopped,
    Io(io::Error),
}

impl From<io::Error> for SessionEnd {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// Runs one session; returns the leader's address if the server is not the leader. `open` is set
/// once the server has accepted the session.
async fn session(
    config: Arc<ClientConfig>,
    address: &str,
    hello: Hello,
    events: &mpsc::Sender<SessionEvent>,
    reports: &mut mpsc::Receiver<ToServer>,
    open: &mut bool,
) -> Result<Option<String>, SessionEnd> {
    let stream = timeout(DIAL_MAX, pki::dial(config, address))
        .await
        .map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
        .map_err(io::Error::other)?;
    let (mut reader, mut writer) = tokio::io::split(stream);
    write_frame(&mut writer, &ToServer::Hello(hello)).await?;
    let (messages_tx, mut messages) = mpsc::channel(1);
    let listening = listen(&mut reader, messages_tx);
    let talking = async {
        let mut beat = Instant::now() + HEARTBEAT;
        loop {
            tokio::select! {
                message = messages.recv() => match message {
                    Some(ToAgent::Goodbye(leader)) => return Ok(Some(leader)),
                    // The first message shows whether this server is the leader.
                    Some(message) => {
                        if !std::mem::replace(open, true) {
                            tracing::info!(
                                event = "session", server = address,
                                "connected to the leader"
                            );
                            let opened = events.send(SessionEvent::Opened).await;
                            opened.map_err(|_| SessionEnd::Stopped)?;
                        }
                        let item = SessionEvent::Message(Box::new(message));
                        events.send(item).await.map_err(|_| SessionEnd::Stopped)?;
                    }
                    None if *open => return Ok(None),
                    None => return Err(io::Error::other(REFUSED).into()),
                },
                report = reports.recv() => match report {
                    Some(report) if *open => write_within(&mut writer, &report).await?,
                    Some(_) => {}
                    None => return Err(SessionEnd::Stopped),
                },
                () = sleep_until(beat) => {
                    beat = Instant::now() + HEARTBEAT;
                    write_within(&mut writer, &ToServer::Heartbeat(clock::now())).await?;
                }
            }
        }
    };
    tokio::select! {
        result = talking => result,
        result = listening => result.map(|()| None).map_err(SessionEnd::Io),
    }
}

/// Reads until the server has sent nothing for too long. When the server closes the connection,
/// this closes `messages`; the other half of the session then ends after the last message.
async fn listen<S: AsyncRead>(
    reader: &mut ReadHalf<S>,
    messages: mpsc::Sender<ToAgent>,
) -> io::Result<()> {
    loop {
        let frame = timeout(INACTIVITY_TIMEOUT, read_frame::<ToAgent>(reader)).await;
        let frame = frame.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?;
        let Some(message) = frame? else { break };
        if messages.send(message).await.is_err() {
            break;
        }
    }
    drop(messages);
    std::future::pending().await
}

/// Writes one message; a server that does not read for too long counts as lost.
async fn write_within<S: AsyncWrite>(
    writer: &mut WriteHalf<S>,
    message: &ToServer,
) -> io::Result<()> {
    let written = timeout(INACTIVITY_TIMEOUT, write_frame(writer, message)).await;
    written.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
}
