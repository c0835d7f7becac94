//! The DNS server of a node.
//!
//! In: queries over UDP and TCP, at an address of the node itself. Out: responses from the agent's
//! own copy of the [`Zone`], or from resolvers for other names (`forward`). The DNS server keeps
//! working when all servers are down. `agent::network::proxy` replaces the zone and the resolvers.

mod answer;
mod context;
mod forward;
#[cfg(test)]
mod fuzz;
mod recent;
mod reply;
mod resolver;
#[cfg(test)]
mod tests;

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant},
};

use agent_core::network::dns::{Resolvers, Zone};
use hickory_proto::op::{Message, ResponseCode};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, BufWriter},
    net::{TcpListener, TcpStream, UdpSocket},
    sync::mpsc,
    task::JoinSet,
    time::timeout,
};

use answer::{NameServer, read_request};
pub use context::{Context, Counts};
use reply::Reply;
use resolver::UDP_BYTES_MAX;

/// Maximum number of UDP clients waiting for resolvers; others get SERVFAIL, so that they retry.
/// Each needs a few KiB.
const WAITING_MAX: usize = 4_096;

/// Maximum number of TCP connections; further ones wait until another closes.
const CONNECTIONS_MAX: usize = 256;

/// Time without a question after which a TCP client is disconnected.
const TCP_IDLE: Duration = Duration::from_secs(10);

/// Maximum number of queries of one TCP connection that are answered at the same time.
const TCP_TOGETHER: usize = 32;

/// The delay after a failed accept, for example when file descriptors run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The DNS server, which stops when it is dropped.
pub struct Dns {
    server: Arc<NameServer>,
    address: SocketAddr,
    tasks: JoinSet<io::Error>,
}

impl Dns {
    /// Starts listening on an address, over UDP and TCP. Port 0 chooses a free port (see
    /// [`address`](Self::address)).
    pub async fn start(
        at: SocketAddr,
        resolvers: Resolvers,
        context: Arc<Context>,
    ) -> io::Result<Self> {
        Self::start_with(at, NameServer::new(resolvers, context, resolver::DEADLINE)).await
    }

    async fn start_with(at: SocketAddr, server: NameServer) -> io::Result<Self> {
        let listener = TcpListener::bind(at).await?;
        let address = listener.local_addr()?;
        let socket = UdpSocket::bind(address).await?;
        let (server, mut tasks) = (Arc::new(server), JoinSet::new());
        tasks.spawn(supervisor::critical(serve_udp(server.clone(), socket)));
        tasks.spawn(supervisor::critical(serve_tcp(server.clone(), listener)));
        Ok(Self { server, address, tasks })
    }

    /// The address and port of the DNS server.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sets the zone for new queries.
    pub fn set_zone(&self, zone: Arc<Zone>) {
        self.server.set_zone(zone);
    }

    /// Sets the resolvers for other names. New resolvers may resolve names differently, so the
    /// cache is cleared.
    pub fn set_resolvers(&self, resolvers: Resolvers) {
        self.server.set_resolvers(resolvers);
    }

    /// Runs until a socket fails; the caller then starts another DNS server.
    pub async fn failed(&mut self) -> String {
        match self.tasks.join_next().await {
            Some(Ok(cause)) => format!("the DNS server stopped: {cause}"),
            Some(Err(cause)) => format!("the DNS server stopped: {cause}"),
            None => "the DNS server stopped".to_owned(),
        }
    }
}

/// Serves UDP until the socket fails. Most responses are available immediately; only queries for
/// resolvers get a task.
async fn serve_udp(server: Arc<NameServer>, socket: UdpSocket) -> io::Error {
    let (socket, mut waiting) = (Arc::new(socket), JoinSet::new());
    let mut recent = server.recent_answers();
    let mut buffer = vec![0; usize::from(u16::MAX)];
    loop {
        let (length, client) = match socket.recv_from(&mut buffer).await {
            Ok(received) => received,
            Err(cause) => return cause,
        };
        while waiting.try_join_next().is_some() {}
        let question = &buffer[..length];
        if let Some(answer) = recent.get(question, client.ip(), Instant::now()) {
            send(&socket, answer, client).await;
            continue;
        }
        let Some(request) = read_request(question) else { continue };
        let reply = match server.reply_at_once(&request, client.ip()) {
            Some(reply) => reply,
            None if waiting.len() >= WAITING_MAX => Reply::code(ResponseCode::ServFail),
            None => {
                waiting.spawn(answer_later(server.clone(), socket.clone(), request, client));
                continue;
            }
        };
        let origin = reply.is_lasting(&request).then_some((reply.source, reply.code));
        let Some(answer) = packet(&server, &request, reply, client) else { continue };
        if let Some(origin) = origin {
            recent.put(origin, &answer);
        }
        send(&socket, &answer, client).await;
    }
}

async fn answer_later(
    server: Arc<NameServer>,
    socket: Arc<UdpSocket>,
    request: Message,
    client: SocketAddr,
) {
    let reply = server.reply(&request, client.ip()).await;
    if let Some(answer) = packet(&server, &request, reply, client) {
        send(&socket, &answer, client).await;
    }
}

/// Encodes a response. One that exceeds the client's buffer size is truncated and flagged, and the
/// client retries over TCP.
fn packet(
    server: &NameServer,
    request: &Message,
    reply: Reply,
    client: SocketAddr,
) -> Option<Vec<u8>> {
    let bytes_max = request.max_payload().clamp(512, UDP_BYTES_MAX);
    let packet = server.finish(request, reply, bytes_max);
    packet.inspect_err(|cause| tracing::debug!("cannot respond to {client}: {cause}")).ok()
}

async fn send(socket: &UdpSocket, answer: &[u8], client: SocketAddr) {
    if let Err(cause) = socket.send_to(answer, client).await {
        tracing::debug!("cannot respond to {client}: {cause}");
    }
}

/// Serves TCP.
async fn serve_tcp(server: Arc<NameServer>, listener: TcpListener) -> io::Error {
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        if connections.len() >= CONNECTIONS_MAX {
            connections.join_next().await;
        }
        match listener.accept().await {
            Ok((stream, client)) => {
                let served = serve_connection(server.clone(), stream, client.ip());
                connections.spawn(async move {
                    if let Err(cause) = served.await {
                        tracing::debug!("connection from {client}: {cause}");
                    }
                });
            }
            Err(cause) => {
                tracing::warn!("cannot accept a DNS connection: {cause}");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Answers the queries of one connection, each as soon as its response is ready (RFC 7766, section
/// 6.2.1.1).
async fn serve_connection(
    server: Arc<NameServer>,
    stream: TcpStream,
    client: IpAddr,
) -> io::Result<()> {
    let (mut reader, writer) = stream.into_split();
    let (answers, mut ready) = mpsc::channel::<Vec<u8>>(TCP_TOGETHER);
    let read = async move {
        let mut tasks = JoinSet::new();
        // Stops when the connection closes or the client times out.
        while let Ok(Ok(length)) = timeout(TCP_IDLE, reader.read_u16()).await {
            while tasks.try_join_next().is_some() {}
            let mut packet = vec![0; usize::from(length)];
            timeout(TCP_IDLE, reader.read_exact(&mut packet)).await??;
            let Some(request) = read_request(&packet) else { break };
            let Ok(place) = answers.clone().reserve_owned().await else { break };
            let server = server.clone();
            tasks.spawn(async move {
                let reply = server.reply(&request, client).await;
                match server.finish(&request, reply, u16::MAX) {
                    Ok(bytes) => drop(place.send(bytes)),
                    Err(cause) => tracing::debug!("cannot respond to {client}: {cause}"),
                }
            });
        }
        drop(answers);
        while tasks.join_next().await.is_some() {}
        io::Result::Ok(())
    };
    let write = async move {
        let mut writer = BufWriter::new(writer);
        while let Some(bytes) = ready.recv().await {
            let length = u16::try_from(bytes.len()).map_err(io::Error::other)?;
            let written = async {
                writer.write_u16(length).await?;
                writer.write_all(&bytes).await?;
                writer.flush().await
            };
            timeout(TCP_IDLE, written).await??;
        }
        Ok(())
    };
    tokio::try_join!(read, write).map(drop)
}
