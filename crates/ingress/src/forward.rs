//! Forwards requests to endpoints, and the answers to clients.

use std::{
    net::{IpAddr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicU16, AtomicUsize, Ordering},
    },
    time::Duration,
};

use hyper::{
    HeaderMap, Method, Request, Response, StatusCode, Uri, Version,
    body::{Body, Incoming},
    header::{CONNECTION, CONTENT_TYPE, HOST, HeaderValue, UPGRADE},
    http::request::Parts,
    upgrade::{OnUpgrade, on},
};
use hyper_util::rt::TokioIo;
use node::ingress::{self, Changes, Decision, Forward, host_of, normal_path};
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout},
};

use super::{
    body::{Answer, FromClient, FromPod, Progress},
    certificates::Table,
    counts::Counts,
    headers::{self, CallerHeaders},
    pool::{Lease, Pool},
    workers::Shards,
};
use crate::stream::relay;

/// Most endpoints that are tried for one request.
const TRIES_MAX: usize = 3;

/// Most copies of requests at the same time; further requests are not copied.
const COPIES_MAX: usize = 1024;

/// The client of a request, and the port to which it is connected.
#[derive(Debug)]
pub(super) struct Caller {
    /// The client's address.
    pub(super) address: IpAddr,
    /// The port at which the proxy listens.
    pub(super) port: u16,
    /// The number of this port in Gateways.
    pub(super) number: u16,
    /// Whether the connection uses TLS.
    pub(super) is_tls: bool,
    /// The headers about the client for pods.
    pub(super) headers: CallerHeaders,
}

/// The newest table for one worker, whose requests write no count of owners that others share.
#[derive(Default)]
#[repr(align(128))]
struct WorkerTable(Arc<Table>);

/// Forwards requests to endpoints.
pub(super) struct Forwarder {
    tables: Shards<Arc<WorkerTable>>,
    counts: Arc<Counts>,
    pub(super) pool: Pool,
    /// Counts requests, so that endpoints take turns.
    turn: AtomicUsize,
    /// The port for TLS.
    https_port: AtomicU16,
    /// Limits the copies of requests at the same time.
    copies: Arc<Semaphore>,
}

/// The status and text of an answer that comes from the proxy instead of a pod.
struct Failure(StatusCode, &'static str);

const NO_HOST: Failure = Failure(StatusCode::BAD_REQUEST, "the request names no host");
const BAD_PATH: Failure = Failure(StatusCode::BAD_REQUEST, "the path cannot be read");
const NO_TUNNELS: Failure =
    Failure(StatusCode::METHOD_NOT_ALLOWED, "this is not a proxy for other places");
const TOO_LARGE: Failure =
    Failure(StatusCode::PAYLOAD_TOO_LARGE, "the request is larger than what is taken here");
const NO_ENDPOINT: Failure =
    Failure(StatusCode::SERVICE_UNAVAILABLE, "no pod is ready to answer; try again soon");
const UNREACHABLE: Failure = Failure(StatusCode::BAD_GATEWAY, "no pod could be reached");
const BROKEN_OFF: Failure =
    Failure(StatusCode::BAD_GATEWAY, "the pod ended the connection without an answer");
const TOO_SLOW: Failure = Failure(StatusCode::GATEWAY_TIMEOUT, "the pod did not answer in time");

impl From<Failure> for Response<Answer> {
    fn from(Failure(status, words): Failure) -> Self {
        let text = if words.is_empty() { String::new() } else { format!("{status}: {words}\n") };
        let mut response = Self::new(Answer::words(text));
        *response.status_mut() = status;
        let plain = HeaderValue::from_static("text/plain; charset=utf-8");
        response.headers_mut().insert(CONTENT_TYPE, plain);
        response
    }
}

impl Forwarder {
    pub(super) fn new(counts: Arc<Counts>) -> Self {
        let (turn, https_port) = (AtomicUsize::new(0), AtomicU16::new(443));
        let copies = Arc::new(Semaphore::new(COPIES_MAX));
        Self { tables: Shards::default(), counts, pool: Pool::default(), turn, https_port, copies }
    }

    pub(super) fn set_table(&self, table: &Arc<Table>) {
        self.tables.each().for_each(|mut own| *own = Arc::new(WorkerTable(table.clone())));
    }

    pub(super) fn set_https_port(&self, port: u16) {
        self.https_port.store(port, Ordering::Relaxed);
    }

    /// Answers a request: with the answer of a pod, or with a text of the proxy itself.
    pub(super) async fn answer(
        self: &Arc<Self>,
        caller: &Caller,
        mut request: Request<Incoming>,
    ) -> Response<Answer> {
        let began = Instant::now();
        if request.version() == Version::HTTP_2 {
            headers::join_cookies(request.headers_mut());
        }
        let (response, route) = match self.decide(caller, &request) {
            Ok((host, Decision::Forward(forward))) => {
                let changes = forward.changes.as_deref();
                let carry = || self.carry(&forward, host, caller, request);
                let carried = match changes.and_then(|changes| changes.duration_max) {
                    // In a box, so that the future of every other request is smaller.
                    Some(max) => Box::pin(timeout(max, carry())).await.unwrap_or(Err(TOO_SLOW)),
                    None => carry().await,
                };
                let mut response = carried.unwrap_or_else(Response::from);
                if let Some(changes) = changes {
                    headers::change(response.headers_mut(), &changes.response_headers);
                }
                add(response.headers_mut(), forward.headers);
                (response, Some(forward.route))
            }
            Ok((_, Decision::Answer(answer))) => {
                let status = StatusCode::from_u16(answer.status).unwrap_or(StatusCode::FOUND);
                let mut response = Response::from(Failure(status, answer.words));
                add(response.headers_mut(), answer.headers);
                (response, answer.route)
            }
            Ok((_, Decision::Proof(text))) => (Response::new(Answer::words(text)), None),
            Err(failure) => (failure.into(), None),
        };
        self.counts.count(route.as_deref(), response.status().as_u16(), began.elapsed());
        response
    }

    /// The host that a request names, and the decision of the routes about the request.
    fn decide(
        &self,
        caller: &Caller,
        request: &Request<Incoming>,
    ) -> Result<(HeaderValue, Decision), Failure> {
        if request.method() == Method::CONNECT {
            return Err(NO_TUNNELS);
        }
        let host = host(request).ok_or(NO_HOST)?;
        let headers = request.headers();
        let summary = ingress::Request {
            host: &host_of(host.to_str().unwrap_or_default()),
            path: &normal_path(request.uri().path()).ok_or(BAD_PATH)?,
            target: request.uri().path_and_query().map_or("/", |target| target.as_str()),
            method: request.method().as_str(),
            client: caller.address,
            is_tls: caller.is_tls,
            https_port: self.https_port.load(Ordering::Relaxed),
            port: caller.port,
            listener: caller.number,
            header: &|name| headers.get(name).and_then(|value| value.to_str().ok()),
            random: rand::random(),
        };
        // Not under the lock: the check of a password takes milliseconds.
        let table = self.tables.own().lock().clone();
        let decision = table.0.routes.decide(&summary);
        Ok((host, decision))
    }

    /// Forwards a request to a pod, and returns the pod's answer.
    async fn carry(
        self: &Arc<Self>,
        forward: &Forward,
        mut host: HeaderValue,
        caller: &Caller,
        mut request: Request<Incoming>,
    ) -> Result<Response<Answer>, Failure> {
        let Forward { route, settings, .. } = forward;
        let bytes_max = settings.body_bytes_max;
        if bytes_max.is_some_and(|max| request.body().size_hint().lower() > max) {
            return Err(TOO_LARGE);
        }
        let upgrade = headers::upgrade(request.headers()).filter(|_| !route.protocol.is_http2());
        let client = upgrade.is_some().then(|| on(&mut request));
        let upgrade_is_absent = upgrade.is_none();
        let (mut parts, body) = request.into_parts();
        headers::prepare(&mut parts.headers, &host, &caller.headers);
        if let Some(changes) = &forward.changes {
            if let Some(other) = &changes.host {
                host = HeaderValue::from_str(other).map_err(|_| NO_HOST)?;
                parts.headers.insert(HOST, host.clone());
            }
            headers::change(&mut parts.headers, &changes.request_headers);
        }
        parts.uri = target(&parts, &host, forward).ok_or(BAD_PATH)?;
        if let Some(protocol) = upgrade {
            parts.headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
            parts.headers.insert(UPGRADE, protocol);
        }
        parts.version = Version::HTTP_11;
        if route.protocol.is_http2() {
            parts.headers.remove(HOST);
            parts.version = Version::HTTP_2;
        }
        parts.extensions.clear();
        let progress = Progress::new();
        let mut body = FromClient::new(body, bytes_max, progress.clone());
        if let Some(changes) = forward.changes.as_ref().filter(|_| upgrade_is_absent) {
            self.mirror(changes, &parts, &mut body);
        }
        let sent = self.send(forward, Request::from_parts(parts, body), &progress).await;
        let (response, lease) =
            sent.map_err(|why| if progress.is_too_large() { TOO_LARGE } else { why })?;
        let silence_max = Duration::from_secs(settings.read_seconds);
        Ok(answered(response, lease, silence_max, client))
    }

    /// Sends copies of a request to the mirrors of its route, without waiting for their answers.
    fn mirror(self: &Arc<Self>, changes: &Changes, parts: &Parts, body: &mut FromClient) {
        let random = rand::random();
        for mirror in changes.mirrors.iter().filter(|mirror| mirror.takes(random)) {
            let Ok(slot) = self.copies.clone().try_acquire_owned() else { return };
            let (route, settings) = (mirror.route.clone(), mirror.route.settings.clone());
            let (target, endpoint, headers) = (None, None, Vec::new());
            let forward = Forward { route, settings, target, endpoint, headers, changes: None };
            let progress = Progress::new();
            let request = Request::from_parts(parts.clone(), body.copy(progress.clone()));
            let forwarder = self.clone();
            tokio::spawn(async move {
                let _slot = slot;
                if let Err(Failure(status, words)) =
                    forwarder.send(&forward, request, &progress).await
                {
                    tracing::debug!(event = "copy of a request lost", %status, words);
                }
            });
        }
    }

    /// The endpoints to try, in this order. Each request begins with the next endpoint, or with the
    /// endpoint that the client had before.
    fn endpoints(&self, forward: &Forward) -> Vec<SocketAddr> {
        let mut endpoints = forward.route.endpoints.clone();
        if endpoints.len() > 1 {
            let turn = || self.turn.fetch_add(1, Ordering::Relaxed) % endpoints.len();
            let first = forward.endpoint.unwrap_or_else(turn);
            endpoints.rotate_left(first);
            self.pool.sort(&mut endpoints);
        }
        endpoints.truncate(TRIES_MAX);
        endpoints
    }

    /// Sends a request to the first endpoint that accepts it. Another endpoint is tried only while
    /// no part of the request was sent, so that no request is carried out twice. The lease brings
    /// the rest of the answer; without a lease, another task does.
    async fn send(
        &self,
        forward: &Forward,
        mut request: Request<FromClient>,
        progress: &Progress,
    ) -> Result<(Response<Incoming>, Option<Lease>), Failure> {
        let settings = &forward.settings;
        let silence_max = Duration::from_secs(settings.read_seconds.max(settings.send_seconds));
        let connect_max = Duration::from_secs(settings.connect_seconds);
        let endpoints = self.endpoints(forward);
        if endpoints.is_empty() {
            return Err(NO_ENDPOINT);
        }
        for at in endpoints {
            let endpoint = (at, forward.route.protocol);
            loop {
                let mut lease = match self.pool.lease(endpoint, connect_max).await {
                    Ok(lease) => lease,
                    Err(error) => {
                        tracing::debug!(event = "endpoint not reached", %at, error);
                        break;
                    }
                };
                let sent = lease.send(request, progress, silence_max).await;
                let mut failed = match sent.ok_or(TOO_SLOW)? {
                    Ok(response) if response.status() == StatusCode::SWITCHING_PROTOCOLS => {
                        lease.switch();
                        return Ok((response, None));
                    }
                    // The pod may answer before it has the whole request.
                    Ok(response) => return Ok((response, progress.is_sent().then_some(lease))),
                    Err(failed) => failed,
                };
                match failed.take_message() {
                    Some(unsent) => request = unsent,
                    None => {
                        let error = failed.into_error();
                        tracing::debug!(event = "endpoint gave no answer", %at, %error);
                        return Err(BROKEN_OFF);
                    }
                }
                // The endpoint may have closed a connection from the pool in the meantime; only the
                // failure of a new connection shows that the endpoint is at fault.
                if !lease.is_used {
                    self.pool.shun(at);
                    break;
                }
            }
        }
        Err(UNREACHABLE)
    }
}

/// The host that a request names; in HTTP/2, it is a part of the address.
fn host(request: &Request<Incoming>) -> Option<HeaderValue> {
    match request.uri().authority() {
        Some(authority) => HeaderValue::from_str(authority.as_str()).ok(),
        None => request.headers().get(HOST).cloned(),
    }
}

/// Adds headers to an answer. Cookies are added to those of the pod; other headers replace the
/// pod's.
fn add(headers: &mut HeaderMap, more: Vec<(&'static str, String)>) {
    for (name, value) in more {
        let Ok(value) = HeaderValue::from_str(&value) else { continue };
        match name {
            "set-cookie" => drop(headers.append(name, value)),
            name => drop(headers.insert(name, value)),
        }
    }
}

/// The address in the request to the endpoint: path and query, and for HTTP/2 also the host.
fn target(parts: &Parts, host: &HeaderValue, forward: &Forward) -> Option<Uri> {
    let route = &forward.route;
    let path = match &forward.target {
        Some(other) => other.parse().ok()?,
        None => parts.uri.path_and_query()?.clone(),
    };
    if !route.protocol.is_http2() {
        return Some(Uri::from(path));
    }
    let scheme = if route.protocol.is_tls() { "https" } else { "http" };
    Uri::builder().scheme(scheme).authority(host.as_bytes()).path_and_query(path).build().ok()
}

/// Makes a pod's answer the answer to the client. When client and pod switch to another protocol,
/// the proxy passes on their bytes from then on.
fn answered(
    mut response: Response<Incoming>,
    lease: Option<Lease>,
    silence_max: Duration,
    client: Option<OnUpgrade>,
) -> Response<Answer> {
    let protocol = response.headers().get(UPGRADE).cloned();
    headers::strip(response.headers_mut());
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let Some((client, protocol)) = client.zip(protocol) else { return BROKEN_OFF.into() };
        let pod = on(&mut response);
        tokio::spawn(async move {
            // The client may disconnect before it gets the answer.
            if let (Ok(client), Ok(pod)) = tokio::join!(client, pod) {
                relay(TokioIo::new(client), TokioIo::new(pod)).await;
            }
        });
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("upgrade"));
        response.headers_mut().insert(UPGRADE, protocol);
    }
    let (mut parts, body) = response.into_parts();
    parts.version = Version::default();
    parts.extensions.clear();
    Response::from_parts(parts, Answer::Pod(FromPod::new(body, lease, silence_max)))
}
