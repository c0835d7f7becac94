//! One TLS port for HTTP, agents and other servers, which are distinguished by ALPN.

use std::{
    convert::Infallible,
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use admission::deleted_nodes::is_shut_out;
use apiserver::{Front, Peer};
use axum::{
    body::{Body, Bytes},
    extract::ConnectInfo,
};
use hyper::{
    body::{Body as HttpBody, Frame, Incoming, SizeHint},
    service::{Service, service_fn},
};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use pki::{ALPN_AGENT, ALPN_RAFT, Identity};
use rustls::ServerConfig;
use state::View;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    time::Instant,
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use tokio_util::sync::CancellationToken;

use super::{request_body::RequestBody, stalled::Moving};
use crate::{
    Store,
    certificates::{keys::Keys, rotation::Latecomers},
    leader_tasks::dispatch::Dispatch,
    state_machine::StateMachine,
};

/// Seconds that a peer may take for its handshake. Until then an unauthenticated peer costs one
/// task and one buffer.
const HANDSHAKE_SECONDS_MAX: u64 = 10;

/// Maximum number of concurrent connections: a few hundred agents, as many watches, and a reserve.
/// Further connections wait in the kernel's backlog.
const CONNECTIONS_MAX: usize = 8192;

/// Maximum size of HTTP/1 request headers in bytes. A token takes at most 16 KiB, and the other
/// headers a few KiB more. If every connection sent headers of this size before authenticating,
/// they would take half a GiB in total.
const HEAD_BYTES_MAX: usize = 64 << 10;

/// Timeout in seconds for the first byte of a connection, and for HTTP/1 request headers.
const HEAD_SECONDS_MAX: u64 = 30;

/// Seconds that a connection may have no open request, as on Kubernetes' API servers; clients then
/// open another connection.
const IDLE_SECONDS_MAX: u64 = 90;

/// Seconds that a connection gets to close after the server starts a graceful shutdown of it.
const FAREWELL_SECONDS_MAX: u64 = 10;

/// Seconds that a peer can go without reading its response. Such a watcher holds only a connection,
/// which is closed after this time.
const STALL_SECONDS_MAX: u64 = 60;

/// The parts that serve the connections.
#[derive(Clone)]
pub(crate) struct Services {
    pub(crate) store: Store,
    pub(crate) http: Front,
    pub(crate) agents: Dispatch,
    pub(crate) servers: raft::RaftNode<StateMachine>,
    pub(crate) keys: watch::Receiver<Arc<Keys>>,
    pub(crate) latecomers: Latecomers,
}

/// Accepts connections until `stop`. A new TLS configuration (after a renewal) applies to later
/// connections.
pub(crate) async fn serve(
    listener: TcpListener,
    tls: watch::Receiver<Arc<ServerConfig>>,
    services: Services,
    stop: CancellationToken,
) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let Ok(slot) = slots.clone().acquire_owned().await else { return };
        let accepted = tokio::select! {
            () = stop.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, from)) => {
                let acceptor = TlsAcceptor::from(tls.borrow().clone());
                // Each connection has its own token: a token wakes all tasks that wait on it
                // whenever one of them changes.
                let stop = stop.child_token();
                tokio::spawn(connection(stream, from, acceptor, services.clone(), stop, slot));
            }
            // The server has no free file descriptors, or the peer gave up: the listener continues
            // after both errors.
            Err(error) => {
                tracing::warn!(event = "accept failed", %error);
                tokio::task::yield_now().await;
            }
        }
    }
}

async fn connection(
    stream: TcpStream,
    from: SocketAddr,
    acceptor: TlsAcceptor,
    services: Services,
    stop: CancellationToken,
    _slot: OwnedSemaphorePermit,
) {
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(event = "nodelay", %from, %error);
    }
    let limit = Duration::from_secs(HANDSHAKE_SECONDS_MAX);
    let stream = match tokio::time::timeout(limit, acceptor.accept(stream)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => return tracing::debug!(event = "handshake failed", %from, %error),
        Err(_) => return tracing::debug!(event = "handshake too slow", %from),
    };
    let (alpn, peer) = facts(&stream);
    let peer = peer.filter(|peer| is_trusted(&services.store, peer));
    if let Some(peer) = &peer {
        services.latecomers.note(peer, &services.keys.borrow());
    }
    let shut_out = until_shut_out(services.store.views(), peer.clone());
    let served = async {
        match alpn.as_deref() {
            Some(ALPN_AGENT) => agent(services, stream, peer, from).await,
            Some(ALPN_RAFT) => server(services, stream, peer, from).await,
            Some(b"h2") => {
                http(builder().http2_only(), services, stream, peer, from).await;
            }
            _ => http(builder().http1_only(), services, stream, peer, from).await,
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = shut_out => {}
        () = served => {}
    }
}

/// Completes when the peer is a node whose access is revoked: its session and watches must not
/// continue.
async fn until_shut_out(mut views: watch::Receiver<View>, peer: Option<Identity>) {
    if let Some(node) = peer.filter(is_node) {
        let is_out = |view: &View| is_shut_out(view, &node.user, node.issued_at);
        if views.wait_for(is_out).await.is_ok() {
            return tracing::info!(event = "connection of a deleted node closed", user = node.user);
        }
    }
    std::future::pending().await
}

fn facts(stream: &TlsStream<TcpStream>) -> (Option<Vec<u8>>, Option<Identity>) {
    let connection = stream.get_ref().1;
    let certificate = connection.peer_certificates().and_then(|chain| chain.first());
    (connection.alpn_protocol().map(<[u8]>::to_vec), certificate.and_then(pki::identity))
}

fn is_node(peer: &Identity) -> bool {
    peer.user.starts_with("system:node:")
}

/// Whether a peer's certificate is still valid: a node deleted after it was issued is revoked, and
/// is treated as a client without a certificate.
fn is_trusted(store: &Store, peer: &Identity) -> bool {
    let is_out = is_node(peer) && is_shut_out(&store.view(), &peer.user, peer.issued_at);
    if is_out {
        tracing::info!(
            event = "shut out", user = peer.user, issued_at = %peer.issued_at,
            "the node certificate is revoked; treating the client as unauthenticated"
        );
    }
    !is_out
}

async fn agent(
    services: Services,
    stream: TlsStream<TcpStream>,
    peer: Option<Identity>,
    from: SocketAddr,
) {
    let roots = stream.get_ref().1.peer_certificates().map(pki::shown_roots).unwrap_or_default();
    if let Err(error) = services.agents.serve(stream, peer, roots).await {
        tracing::info!(
            event = "session ended", %from, error = %chain(&error),
            "the connection to an agent closed with an error"
        );
    }
}

async fn server(
    services: Services,
    stream: TlsStream<TcpStream>,
    peer: Option<Identity>,
    from: SocketAddr,
) {
    let trusted = |peer: &Identity| peer.groups.iter().any(|g| g == crate::SERVERS_GROUP);
    if !peer.as_ref().is_some_and(trusted) {
        return tracing::warn!(
            event = "log traffic refused", %from, ?peer,
            "rejected a Raft connection without a server certificate; check the peer"
        );
    }
    if let Err(error) = services.servers.serve(stream).await {
        tracing::debug!(event = "log traffic ended", %from, %error);
    }
}

fn builder() -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http2().timer(hyper_util::rt::TokioTimer::new());
    builder
        .http1()
        .timer(hyper_util::rt::TokioTimer::new())
        .max_buf_size(HEAD_BYTES_MAX)
        .header_read_timeout(Duration::from_secs(HEAD_SECONDS_MAX));
    builder
}

/// Serves a connection in the HTTP version that the handshake chose, until the peer ends it or
/// sends no request for [`IDLE_SECONDS_MAX`].
async fn http(
    builder: auto::Builder<TokioExecutor>,
    services: Services,
    stream: TlsStream<TcpStream>,
    peer: Option<Identity>,
    from: SocketAddr,
) {
    let mut stream = BufReader::new(stream);
    let limit = Duration::from_secs(HEAD_SECONDS_MAX);
    // After the first byte, hyper's own time limits apply.
    match tokio::time::timeout(limit, stream.fill_buf()).await {
        Ok(Ok(_)) => {}
        Ok(Err(error)) => return tracing::debug!(event = "http ended", %from, %error),
        Err(_) => return tracing::debug!(event = "nothing was asked", %from),
    }
    let requests = RequestCount::default();
    let service = service(services, peer, from, requests.clone());
    let stream = Moving::new(stream, Duration::from_secs(STALL_SECONDS_MAX));
    let connection = builder.serve_connection_with_upgrades(TokioIo::new(stream), service);
    tokio::pin!(connection);
    let served = tokio::select! {
        served = connection.as_mut() => served,
        () = requests.idle(Duration::from_secs(IDLE_SECONDS_MAX)) => {
            connection.as_mut().graceful_shutdown();
            let limit = Duration::from_secs(FAREWELL_SECONDS_MAX);
            tokio::time::timeout(limit, connection).await.unwrap_or(Ok(()))
        }
    };
    if let Err(error) = served {
        tracing::debug!(event = "http ended", %from, %error);
    }
}

/// The requests of one connection. Starting or finishing one wakes no task, because there are many.
#[derive(Clone)]
struct RequestCount(Arc<Count>);

struct Count {
    begun: Instant,
    /// The number of requests whose responses are not complete.
    open: AtomicU64,
    /// When the last response completed, in milliseconds since the connection opened.
    answered: AtomicU64,
}

/// An in-flight request.
struct Open(RequestCount);

impl Default for RequestCount {
    fn default() -> Self {
        let (open, answered) = (AtomicU64::new(0), AtomicU64::new(0));
        Self(Arc::new(Count { begun: Instant::now(), open, answered }))
    }
}

impl RequestCount {
    fn begin(&self) -> Open {
        self.0.open.fetch_add(1, Ordering::SeqCst);
        Open(self.clone())
    }

    /// The time since which no request is open; `None` while a request is open.
    fn quiet_since(&self) -> Option<Instant> {
        let quiet = self.0.open.load(Ordering::SeqCst) == 0;
        let answered = Duration::from_millis(self.0.answered.load(Ordering::SeqCst));
        quiet.then(|| self.0.begun + answered)
    }

    /// Completes once no request has been open for `limit`.
    async fn idle(&self, limit: Duration) {
        loop {
            let now = Instant::now();
            let end = self.quiet_since().unwrap_or(now) + limit;
            if end <= now {
                return;
            }
            tokio::time::sleep_until(end).await;
        }
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        let count = &self.0.0;
        let passed = u64::try_from(count.begun.elapsed().as_millis()).unwrap_or(u64::MAX);
        count.answered.store(passed, Ordering::SeqCst);
        count.open.fetch_sub(1, Ordering::SeqCst);
    }
}

/// A response body; dropping it marks the request as complete.
struct Answer {
    body: Body,
    _open: Open,
}

impl HttpBody for Answer {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The service for requests, which adds the peer's identity and address to each.
fn service(
    Services { store, http: front, .. }: Services,
    peer: Option<Identity>,
    from: SocketAddr,
    requests: RequestCount,
) -> impl Service<
    hyper::Request<Incoming>,
    Response = hyper::Response<Answer>,
    Error = Infallible,
    Future = impl Future<Output = Result<hyper::Response<Answer>, Infallible>> + Send,
> + Clone {
    service_fn(move |mut request: hyper::Request<Incoming>| {
        request.extensions_mut().insert(ConnectInfo(from));
        // A request may come between the deletion of its node and the end of the connection.
        if let Some(Identity { user, groups, .. }) = peer.clone().filter(|p| is_trusted(&store, p))
        {
            request.extensions_mut().insert(Peer { user, groups });
        }
        let open = requests.begin();
        let answer = front.answer(request.map(|body| Body::new(RequestBody::new(body))));
        async move { Ok(answer.await.map(|body| Answer { body, _open: open })) }
    })
}

fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(": ");
        text.push_str(&cause.to_string());
        source = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_millis(200);

    #[tokio::test]
    async fn connection_is_idle_after_a_period_without_active_requests() {
        let requests = RequestCount::default();
        let began = tokio::time::Instant::now();
        let watched = requests.begin();
        let other = requests.clone();
        let busy = async move {
            tokio::time::sleep(2 * LIMIT).await;
            drop(watched);
            tokio::time::sleep(LIMIT / 2).await;
            // A short request that ends between two checks counts as well.
            drop(other.begin());
        };
        tokio::join!(busy, requests.idle(LIMIT));
        assert!(began.elapsed() >= 2 * LIMIT + LIMIT / 2 + LIMIT);
    }
}
