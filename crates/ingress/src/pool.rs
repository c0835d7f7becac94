//! Open connections to endpoints, for further requests.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    io,
    net::{IpAddr, SocketAddr},
    pin::{Pin, pin},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll},
    time::Duration,
};

use futures_util::FutureExt;
use hyper::{
    Request, Response,
    body::Incoming,
    client::conn::{TrySendError, http1, http2},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use ingress_core::BackendProtocol;
use model::Cidr;
use nix::sys::socket::{setsockopt, sockopt::IpBindAddressNoPort};
use rustls::pki_types::ServerName;
use tokio::{
    net::{TcpSocket, TcpStream},
    runtime::Handle,
    time::{Instant, Sleep, sleep, timeout},
};
use tokio_rustls::TlsConnector;

use super::{
    body::{FromClient, Progress, Timeouts},
    workers::{Shard, Shards},
};
use crate::{pod_connector, stream::Duplex, task::InlineTask};

/// Maximum time that an unused connection is kept. Servers close theirs after 2 s (gunicorn), 5 s
/// (Node.js) or later. A request at that moment would be lost, so the proxy closes the connection
/// first.
const IDLE_MAX: Duration = Duration::from_millis(1500);

/// Maximum number of unused connections of each worker to each endpoint.
const IDLE_COUNT_MAX: usize = 64;

/// Time for which an endpoint that could not be reached is tried last.
const SHUNNED: Duration = Duration::from_secs(10);

/// A server, and its protocol.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Endpoint {
    pub(super) at: SocketAddr,
    pub(super) protocol: BackendProtocol,
    /// The name of a server outside the cluster, for TLS.
    pub(super) name: Option<Arc<str>>,
}

/// A connection for requests.
struct Connection {
    sender: Sender,
    /// Fires when a request may have stalled. The timer belongs to the connection, because a new
    /// timer for each request costs more than a timer that fires early.
    alarm: Pin<Box<Sleep>>,
}

enum Sender {
    /// For one request at a time. The task that waits for the response also reads and writes.
    Http1 { requests: http1::SendRequest<FromClient>, work: InlineTask },
    /// For many requests at a time; a dedicated task reads and writes.
    Http2(http2::SendRequest<FromClient>),
}

impl Connection {
    fn new(sender: Sender) -> Self {
        Self { sender, alarm: Box::pin(sleep(IDLE_MAX)) }
    }

    /// Whether the connection can carry another request.
    fn is_ready(&mut self) -> bool {
        match &mut self.sender {
            Sender::Http1 { requests, work } => {
                work.run();
                requests.is_ready() && !work.has_ended()
            }
            Sender::Http2(requests) => !requests.is_closed(),
        }
    }

    /// Finishes the current request; returns whether the connection can carry another one.
    async fn finish(&mut self) -> bool {
        let Sender::Http1 { requests, work } = &mut self.sender else { return false };
        let is_free = |_: &mut Context<'_>, has_ended: bool| match has_ended || requests.is_ready()
        {
            true => Poll::Ready(!has_ended),
            false => Poll::Pending,
        };
        poll_fn(|cx| work.poll_for(cx, is_free)).await
    }
}

/// A connection for one request. When the lease is dropped, the pool gets the connection back.
pub(super) struct Lease {
    shard: Arc<Shard<Connections>>,
    endpoint: Endpoint,
    /// `None` after the connection has switched to another protocol.
    connection: Option<Connection>,
    /// Whether the connection has carried requests before: then the server may have closed it.
    pub(super) is_used: bool,
}

/// The result of a request. An error contains the request if no part of it was sent.
type SendResult = Result<Response<Incoming>, TrySendError<Request<FromClient>>>;

impl Lease {
    /// Sends a request; `None` if the request makes no progress for too long.
    pub(super) async fn send(
        &mut self,
        request: Request<FromClient>,
        progress: &Progress,
        timeouts: Timeouts,
    ) -> Option<SendResult> {
        let Connection { sender, alarm } = self.connection.as_mut()?;
        let stalled = progress.stalled(timeouts, alarm.as_mut());
        match sender {
            Sender::Http1 { requests, work } => {
                let mut response = pin!(requests.try_send_request(request));
                let sent = poll_fn(|cx| work.poll_for(cx, |cx, _| response.as_mut().poll(cx)));
                tokio::select! { biased; sent = sent => Some(sent), () = stalled => None }
            }
            Sender::Http2(requests) => {
                let sent = requests.try_send_request(request);
                tokio::select! { biased; sent = sent => Some(sent), () = stalled => None }
            }
        }
    }

    /// Keeps reading until `part`, the next part of the response, is ready.
    pub(super) fn poll_for<T>(
        &mut self,
        cx: &mut Context<'_>,
        mut part: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        match self.connection.as_mut().map(|connection| &mut connection.sender) {
            Some(Sender::Http1 { work, .. }) => work.poll_for(cx, |cx, _| part(cx)),
            _ => part(cx),
        }
    }

    /// Gives the connection to the protocol to which client and endpoint switch.
    pub(super) fn switch(mut self) {
        let sender = self.connection.take().map(|connection| connection.sender);
        if let Some(Sender::Http1 { mut work, .. }) = sender {
            spawn(poll_fn(move |cx| work.poll_end(cx)));
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let Some(mut connection) = self.connection.take() else { return };
        match &connection.sender {
            Sender::Http1 { work, .. } if !work.has_ended() => {}
            _ => return,
        }
        if connection.is_ready() {
            self.shard.keep(self.endpoint.clone(), connection);
            return;
        }
        let (shard, endpoint) = (self.shard.clone(), self.endpoint.clone());
        // A part of the request or of the response is still in flight.
        spawn(async move {
            if connection.finish().await {
                shard.keep(endpoint, connection);
            }
        });
    }
}

/// Starts a task, unless the runtime has ended: then connections are closed anyway.
fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    if let Ok(runtime) = Handle::try_current() {
        runtime.spawn(task);
    }
}

#[derive(Default)]
struct Connections {
    /// Unused connections, with the time of their last use.
    http1: BTreeMap<Endpoint, Vec<(Instant, Connection)>>,
    http2: BTreeMap<Endpoint, http2::SendRequest<FromClient>>,
    /// Endpoints that could not be reached, with the time of the attempt.
    failed: BTreeMap<SocketAddr, Instant>,
    /// Whether a task closes old connections.
    is_swept: bool,
}

impl Shard<Connections> {
    /// Keeps a connection for the next request.
    fn keep(self: &Arc<Self>, endpoint: Endpoint, connection: Connection) {
        let mut known = self.lock();
        let waiting = known.http1.entry(endpoint).or_default();
        if waiting.len() < IDLE_COUNT_MAX {
            waiting.push((Instant::now(), connection));
        }
        if !std::mem::replace(&mut known.is_swept, true) {
            spawn(self.clone().sweep());
        }
    }

    /// Closes connections that stay unused, until there are none.
    async fn sweep(self: Arc<Self>) {
        loop {
            sleep(IDLE_MAX).await;
            let mut known = self.lock();
            known.clear();
            if known.http1.is_empty() {
                known.is_swept = false;
                return;
            }
        }
    }
}

/// The connections of a proxy.
#[derive(Default)]
pub(super) struct Pool {
    shards: Shards<Connections>,
    /// Pod ranges, each with the source address for connections to it.
    sources: Mutex<Vec<(Cidr<IpAddr>, IpAddr)>>,
    /// Created for the first endpoint with TLS.
    tls: Mutex<Option<TlsConnector>>,
}

impl Pool {
    /// The connections of the worker that runs the caller.
    fn connections(&self) -> MutexGuard<'_, Connections> {
        self.shards.own().lock()
    }

    /// A connection to an endpoint: an unused one, or a new one.
    pub(super) async fn lease(
        &self,
        endpoint: &Endpoint,
        connect_max: Duration,
    ) -> io::Result<Lease> {
        let lease = |connection, is_used| {
            let connection = Some(connection);
            Lease {
                shard: self.shards.own().clone(),
                endpoint: endpoint.clone(),
                connection,
                is_used,
            }
        };
        if let Some(connection) = self.waiting(endpoint) {
            return Ok(lease(connection, true));
        }
        // Boxed, or each request would carry the kilobytes that a handshake needs.
        let connected = Box::pin(timeout(connect_max, self.connect(endpoint))).await;
        let connected = connected.map_or_else(
            |_| Err(io::ErrorKind::TimedOut.into()),
            |connected| connected.map_err(io::Error::other),
        );
        match &connected {
            Ok(Sender::Http2(requests)) => {
                self.connections().http2.insert(endpoint.clone(), requests.clone());
            }
            Ok(Sender::Http1 { .. }) => {}
            Err(_) => self.shun(endpoint.at),
        }
        Ok(lease(Connection::new(connected?), false))
    }

    fn waiting(&self, endpoint: &Endpoint) -> Option<Connection> {
        let mut known = self.connections();
        if endpoint.protocol.is_http2() {
            let requests = known.http2.get(endpoint).filter(|requests| !requests.is_closed())?;
            return Some(Connection::new(Sender::Http2(requests.clone())));
        }
        let waiting = known.http1.get_mut(endpoint)?;
        while let Some((since, mut connection)) = waiting.pop() {
            if since.elapsed() < IDLE_MAX && connection.is_ready() {
                return Some(connection);
            }
        }
        None
    }

    /// Tries an endpoint last for a while.
    pub(super) fn shun(&self, endpoint: SocketAddr) {
        self.connections().failed.insert(endpoint, Instant::now());
    }

    /// Moves endpoints that could recently not be reached to the end.
    pub(super) fn sort(&self, endpoints: &mut [SocketAddr]) {
        let mut known = self.connections();
        if !known.failed.is_empty() {
            known.failed.retain(|_, at| at.elapsed() < SHUNNED);
            endpoints.sort_by_key(|endpoint| known.failed.contains_key(endpoint));
        }
    }

    /// Sets the ranges of all pods, each with the source address for connections to it: the address
    /// that NetworkPolicies allow.
    pub(super) fn call_pods_from(&self, sources: Vec<(Cidr<IpAddr>, IpAddr)>) {
        *self.sources.lock().unwrap_or_else(PoisonError::into_inner) = sources;
    }

    async fn dial(&self, at: SocketAddr) -> io::Result<TcpStream> {
        let source = {
            let sources = self.sources.lock().unwrap_or_else(PoisonError::into_inner);
            sources.iter().find(|(pods, _)| pods.contains(at.ip())).map(|(_, own)| *own)
        };
        if let Some(own) = source {
            let socket = if at.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            // The source port is chosen at connect time, so that the whole port range is available
            // for each endpoint.
            setsockopt(&socket, IpBindAddressNoPort, &true)?;
            // Without a bridge for pods, the kernel chooses the address.
            if socket.bind((own, 0).into()).is_ok() {
                return socket.connect(at).await;
            }
        }
        TcpStream::connect(at).await
    }

    async fn connect(&self, endpoint: &Endpoint) -> Result<Sender, String> {
        let Endpoint { at, protocol, .. } = *endpoint;
        let failed = |error: &dyn std::fmt::Display| error.to_string();
        let stream = self.dial(at).await.map_err(|e| failed(&e))?;
        stream.set_nodelay(true).map_err(|e| failed(&e))?;
        let stream: Box<dyn Duplex> = match protocol.is_tls() {
            false => Box::new(stream),
            true => {
                let name = endpoint.name.as_ref().and_then(|name| name.to_string().try_into().ok());
                let name = name.unwrap_or_else(|| ServerName::from(at.ip()));
                let connecting = self.tls()?.connect(name, stream).await;
                Box::new(connecting.map_err(|e| failed(&e))?)
            }
        };
        let io = TokioIo::new(stream);
        if protocol.is_http2() {
            let mut builder = http2::Builder::new(TokioExecutor::new());
            let (sender, connection) =
                builder.adaptive_window(true).handshake(io).await.map_err(|e| failed(&e))?;
            // The sender of a request notices the end of the connection.
            tokio::spawn(connection);
            return Ok(Sender::Http2(sender));
        }
        // One plain write is cheaper than a vectored write.
        let handshake = http1::Builder::new().writev(false).handshake(io);
        let (requests, connection) = handshake.await.map_err(|e| failed(&e))?;
        // The receiver of the response gets the error.
        Ok(Sender::Http1 { requests, work: InlineTask::new(connection.with_upgrades().map(drop)) })
    }

    /// The certificate of an endpoint is not checked, as in ingress-nginx.
    fn tls(&self) -> Result<TlsConnector, String> {
        let mut tls = self.tls.lock().unwrap_or_else(PoisonError::into_inner);
        match &*tls {
            Some(known) => Ok(known.clone()),
            None => Ok(tls.insert(pod_connector()?).clone()),
        }
    }
}

impl Connections {
    /// Removes connections that are too old or closed.
    fn clear(&mut self) {
        self.http1.retain(|_, waiting| {
            waiting.retain(|(since, _)| since.elapsed() < IDLE_MAX);
            !waiting.is_empty()
        });
        self.http2.retain(|_, connection| !connection.is_closed());
    }
}
