//! Accepts connections at one address.

use std::{
    convert::Infallible, error::Error, future::poll_fn, io, net::SocketAddr, pin::pin, sync::Arc,
    time::Duration,
};

use hyper::{Request, body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto,
};
use nix::sys::socket::{setsockopt, sockopt::Ipv6V6Only};
use tokio::{
    net::{TcpListener, TcpSocket, TcpStream},
    sync::Semaphore,
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    HTTPS, PortState,
    certificates::Tls,
    client_certificate::ClientCertificate,
    forward::{Caller, Forwarder},
    headers::Client,
    options::Options,
    proxy_protocol::{self, Origin},
    workers::Workers,
};
use crate::{stream::Duplex, task::InlineTask};

/// The time between two attempts to listen at an address that another process uses.
const RETRY: Duration = Duration::from_secs(5);

/// Maximum number of connections at one address; more wait in the kernel's queue. Each connection
/// needs some 20 KiB.
const CONNECTIONS_MAX: usize = 16_384;

/// Maximum time for a client's TLS handshake, or without TLS until its first bytes.
const GREETING_MAX: Duration = Duration::from_secs(10);

/// Maximum time for the headers of a request, and between two requests on a connection (nginx has
/// 60 s and 75 s).
const HEAD_MAX: Duration = Duration::from_secs(75);

/// The time between two pings to a client of HTTP/2, and the longest wait for a response.
const PING: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(20));

/// Maximum number of concurrent requests on one HTTP/2 connection (nginx has 128).
const STREAMS_MAX: u32 = 128;

/// Maximum size in bytes of the headers of a request over HTTP/2; tokens in cookies exceed the
/// usual 16 KiB.
const HEADER_BYTES_MAX: u32 = 64 << 10;

/// Maximum time for unfinished requests after the agent has been told to stop.
const DRAIN_MAX: Duration = Duration::from_secs(5);

/// Maximum number of connections that wait in the kernel's queue.
const BACKLOG: u32 = 1024;

/// The first bytes of an HTTP/2 connection without TLS.
const PREFACE: &[u8] = b"PRI * HTTP/2.0";

pub(super) struct Listener {
    pub(super) has_routes: tokio::sync::watch::Receiver<bool>,
    pub(super) at: SocketAddr,
    /// Whether another listener serves IPv4 clients on the same port.
    pub(super) is_beside: bool,
    /// The number of the port in Gateways.
    pub(super) number: u16,
    /// The configuration of TLS; absent for plain HTTP.
    pub(super) tls: Option<Arc<Tls>>,
    pub(super) forwarder: Arc<Forwarder>,
    pub(super) workers: Arc<Workers>,
    pub(super) stop: CancellationToken,
}

impl Listener {
    /// Serves requests until the agent stops; `tell` gets each new state of the port.
    pub(super) async fn run(mut self, tell: impl Fn(PortState)) {
        let Some(listener) = self.bind(&tell).await else { return };
        let at = listener.local_addr().unwrap_or(self.at);
        tracing::info!(event = "ingress answers", %at, "the ingress is listening");
        if self.number == HTTPS {
            self.forwarder.set_https_port(at.port());
        }
        tell(PortState::Open(at));
        // Until then, connections wait in the backlog, and do not get a 404 for a route that
        // exists.
        self.stop.run_until_cancelled(self.has_routes.wait_for(|has| *has)).await;
        let connections = TaskTracker::new();
        let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        loop {
            let Ok(slot) = slots.clone().acquire_owned().await else { break };
            let accepted = tokio::select! {
                () = self.stop.cancelled() => break,
                accepted = listener.accept() => accepted,
            };
            // The process has too many open files, or the client has already disconnected.
            // The worker registers the connection with its own runtime.
            let accepted = accepted.and_then(|(stream, from)| Ok((stream.into_std()?, from)));
            let Ok((stream, from)) = accepted else {
                sleep(Duration::from_millis(10)).await;
                continue;
            };
            let (peer, number) =
                (Origin { address: from.ip().to_canonical(), port: at.port() }, self.number);
            let (tls, forwarder) = (self.tls.clone(), self.forwarder.clone());
            let (token, stop) = (connections.token(), self.stop.clone());
            self.workers.spawn(async move {
                let _held = (slot, token);
                let Ok(stream) = TcpStream::from_std(stream) else { return };
                let greeting = greet(stream, peer, number, tls, &forwarder.options);
                let greeted = tokio::select! {
                    greeted = timeout(GREETING_MAX, greeting) => greeted,
                    () = stop.cancelled() => return,
                };
                let Ok(Some(Greeting { stream, is_http2, caller })) = greeted else { return };
                if let Err(error) = serve(stream, is_http2, (forwarder, caller), stop).await {
                    tracing::debug!(event = "client's connection ended", %from, %error);
                }
            });
        }
        drop(listener);
        connections.close();
        // Requests that are not finished by then are cut off.
        let _late = timeout(DRAIN_MAX, connections.wait()).await;
    }

    fn listen(&self) -> io::Result<TcpListener> {
        let socket = if self.at.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(true)?;
        if self.is_beside {
            setsockopt(&socket, Ipv6V6Only, &true)?;
        }
        socket.bind(self.at)?;
        socket.listen(BACKLOG)
    }

    /// Listens at the address as soon as it is free; `None` when the agent stops before that.
    async fn bind(&self, tell: &impl Fn(PortState)) -> Option<TcpListener> {
        let mut is_told = false;
        loop {
            match self.listen() {
                Ok(listener) => return Some(listener),
                Err(error) if !is_told => {
                    is_told = true;
                    tracing::warn!(event = "ingress cannot listen", at = %self.at, %error);
                    tell(PortState::Taken(format!("port {}: {error}", self.at.port())));
                }
                Err(_) => {}
            }
            tokio::select! {
                () = self.stop.cancelled() => return None,
                () = sleep(RETRY) => {}
            }
        }
    }
}

/// Serves the requests on a connection; after `stop`, only those in flight.
async fn serve(
    stream: Box<dyn Duplex>,
    is_http2: bool,
    ends: (Arc<Forwarder>, Caller),
    stop: CancellationToken,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    // Requests write nothing here that other workers share: neither the forwarder's reference
    // count, nor the lock that each poll of `stop` takes.
    let (ends, mut stop) = (Arc::new(ends), InlineTask::new(stop.cancelled_owned()));
    let answer = service_fn(move |request: Request<Incoming>| {
        let ends = ends.clone();
        async move { Ok::<_, Infallible>(ends.0.answer(&ends.1, request).await) }
    });
    let builder = builder(is_http2);
    let mut serving = pin!(builder.serve_connection_with_upgrades(TokioIo::new(stream), answer));
    tokio::select! {
        biased;
        () = poll_fn(|cx| stop.poll_end(cx)) => serving.as_mut().graceful_shutdown(),
        ended = serving.as_mut() => return ended,
    }
    serving.await
}

/// A connection that is ready for its first request.
struct Greeting {
    stream: Box<dyn Duplex>,
    is_http2: bool,
    caller: Caller,
}

/// Reads the header of the PROXY protocol and completes the TLS handshake, where they are due;
/// `None` when the connection fails before the first request.
async fn greet(
    mut stream: TcpStream,
    peer: Origin,
    number: u16,
    tls: Option<Arc<Tls>>,
    options: &Options,
) -> Option<Greeting> {
    stream.set_nodelay(true).ok()?;
    let destination = stream.local_addr().ok()?.ip().to_canonical();
    let failed = |error: &io::Error| tracing::debug!(event = "client not greeted", ?peer, %error);
    let mut relayed = None;
    if options.expects_proxy_header(peer.address) {
        relayed = proxy_protocol::read(&mut stream).await.inspect_err(failed).ok()?;
    }
    let Origin { address, port } = relayed.unwrap_or(peer);
    let is_relayed = relayed.is_some();
    // A load balancer that terminates TLS reports the port 443 before plain HTTP.
    let client = Client::new(address, port, tls.is_some() || is_relayed && port == 443);
    let caller = |certificate| Caller { client, destination, number, is_relayed, certificate };
    let Some(tls) = tls else {
        let mut first = [0; PREFACE.len()];
        let read = stream.peek(&mut first).await.ok().filter(|read| *read > 0)?;
        let caller = caller(ClientCertificate::new(Some(Vec::new())));
        let is_http2 = first[..read] == *PREFACE;
        return Some(Greeting { stream: Box::new(stream), is_http2, caller });
    };
    let (stream, certificate) = tls.accept(stream, destination).await.inspect_err(failed).ok()?;
    let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
    Some(Greeting { stream: Box::new(stream), is_http2, caller: caller(certificate) })
}

fn builder(is_http2: bool) -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(HEAD_MAX).writev(false);
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(PING.0)
        .keep_alive_timeout(PING.1)
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEADER_BYTES_MAX)
        .adaptive_window(true);
    if is_http2 { builder.http2_only() } else { builder.http1_only() }
}
