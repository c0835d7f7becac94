//! Forwards requests to endpoints, and the responses to clients.

use std::{
    borrow::Cow,
    net::{IpAddr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicU16, AtomicUsize, Ordering},
    },
    time::Duration,
};

use ::ingress_core::{
    self, AuthRequest, Changes, Decision, ExternalAuth, Forward, host_of, normal_path,
};
use hyper::{
    HeaderMap, Method, Request, Response, StatusCode, Uri, Version,
    body::{Body, Incoming},
    header::{
        AUTHORIZATION, CONNECTION, CONTENT_TYPE, HOST, HeaderValue, STRICT_TRANSPORT_SECURITY,
        UPGRADE,
    },
    http::request::Parts,
    upgrade::{OnUpgrade, on},
};
use hyper_util::rt::TokioIo;
use k8s_openapi::api::networking::v1::Ingress;
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout},
};

use super::{
    body::{Answer, FromClient, FromPod, Progress, Timeouts},
    certificates::Table,
    client_certificate::{self, ClientCertificate},
    counts::Counts,
    external_auth::{self, Verdict},
    headers::{self, Client},
    options::Options,
    passwords::PasswordChecker,
    pool::{Endpoint, Lease, Pool},
    resolver::Resolver,
    sample::RequestSample,
    workers::Shards,
};
use crate::stream::relay;

/// Maximum number of endpoints that are tried for one request.
const TRIES_MAX: usize = 3;

/// Maximum number of copies of requests at the same time; further requests are not copied.
const COPIES_MAX: usize = 1024;

/// The other end of a connection.
#[derive(Debug)]
pub(super) struct Caller {
    /// The peer, or the client that it reported with the PROXY protocol.
    pub(super) client: Client,
    /// The address of this node at which the connection arrived.
    pub(super) destination: IpAddr,
    /// The port on which the proxy listens, as Gateways number it.
    pub(super) number: u16,
    /// Whether a load balancer reported the client with the PROXY protocol.
    pub(super) is_relayed: bool,
    pub(super) certificate: ClientCertificate,
}

/// One worker's handle to the newest table, so that its requests do not write a reference count
/// that other workers share.
#[derive(Default)]
#[repr(align(128))]
struct WorkerTable(Arc<Table>);

/// Forwards requests to endpoints.
pub(super) struct Forwarder {
    tables: Shards<Arc<WorkerTable>>,
    counts: Arc<Counts>,
    pub(super) pool: Pool,
    /// Counts requests, for round-robin over endpoints.
    turn: AtomicUsize,
    /// The port for TLS.
    https_port: AtomicU16,
    /// Limits the copies of requests at the same time.
    copies: Arc<Semaphore>,
    pub(super) options: Options,
    /// The value of `Strict-Transport-Security`.
    hsts: Option<HeaderValue>,
    passwords: PasswordChecker,
    resolver: Resolver,
}

/// The status and text of a response that comes from the proxy instead of a pod.
struct Failure(StatusCode, &'static str);

const NO_HOST: Failure = Failure(StatusCode::BAD_REQUEST, "the request has no valid host");
const BAD_PATH: Failure = Failure(StatusCode::BAD_REQUEST, "the path is invalid");
const ALIVE: Failure = Failure(StatusCode::OK, "");
const NO_TUNNELS: Failure = Failure(StatusCode::METHOD_NOT_ALLOWED, "CONNECT is not supported");
const TOO_LARGE: Failure = Failure(StatusCode::PAYLOAD_TOO_LARGE, "the request body is too large");
const NO_ENDPOINT: Failure =
    Failure(StatusCode::SERVICE_UNAVAILABLE, "no pod is ready; try again later");
const UNREACHABLE: Failure = Failure(StatusCode::BAD_GATEWAY, "no pod could be reached");
const BROKEN_OFF: Failure =
    Failure(StatusCode::BAD_GATEWAY, "the pod closed the connection without a response");
const TOO_BUSY: Failure =
    Failure(StatusCode::SERVICE_UNAVAILABLE, "too many pending password checks");
const NO_VERDICT: Failure =
    Failure(StatusCode::INTERNAL_SERVER_ERROR, "the authentication service is not responding");
const TOO_SLOW: Failure = Failure(StatusCode::GATEWAY_TIMEOUT, "the pod did not respond in time");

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
    pub(super) fn new(counts: Arc<Counts>, options: Options) -> Self {
        let (turn, https_port) = (AtomicUsize::new(0), AtomicU16::new(443));
        let copies = Arc::new(Semaphore::new(COPIES_MAX));
        let hsts = format!("max-age={}; includeSubDomains", options.hsts_seconds);
        let hsts = hsts.parse().ok().filter(|_| options.hsts_seconds > 0);
        let (tables, pool, passwords, resolver) = Default::default();
        Self { tables, counts, pool, turn, https_port, copies, options, hsts, passwords, resolver }
    }

    pub(super) fn set_table(&self, table: &Arc<Table>) {
        self.tables.each().for_each(|mut own| *own = Arc::new(WorkerTable(table.clone())));
    }

    pub(super) fn set_https_port(&self, port: u16) {
        self.https_port.store(port, Ordering::Relaxed);
    }

    /// Handles a request: returns a pod's response, or one generated by the proxy.
    pub(super) async fn answer(
        self: &Arc<Self>,
        caller: &Caller,
        mut request: Request<Incoming>,
    ) -> Response<Answer> {
        let began = Instant::now();
        if request.version() == Version::HTTP_2 {
            headers::join_cookies(request.headers_mut());
        }
        let client = if self.options.trusts(caller.client.address) {
            Cow::Owned(caller.client.behind(request.headers(), |other| self.options.trusts(other)))
        } else {
            Cow::Borrowed(&caller.client)
        };
        let table = self.tables.own().lock().clone();
        let mut decision = self.decide(&table.0, caller, &client, &request, false);
        if let Ok((_, Decision::Check(check))) = decision {
            decision = match Box::pin(self.passwords.run(check)).await {
                Some(()) => self.decide(&table.0, caller, &client, &request, true),
                None => Err(TOO_BUSY),
            };
        }
        drop(table);
        let (mut response, route) = match decision {
            Ok((host, Decision::Forward(forward))) => {
                let changes = forward.changes.as_deref();
                let sample = forward.is_sample.then(|| {
                    RequestSample::start(self.counts.clone(), forward.route.clone(), began)
                });
                let carry = || self.carry(&forward, host, caller, &client, request);
                let carried = match changes.and_then(|changes| changes.duration_max) {
                    // Boxed, so that the future of every other request is smaller.
                    Some(max) => Box::pin(timeout(max, carry())).await.unwrap_or(Err(TOO_SLOW)),
                    None => carry().await,
                };
                let mut response = carried.unwrap_or_else(Response::from);
                if let Some(sample) = sample.and_then(|sample| sample.on_headers(&response)) {
                    response.body_mut().report_to(sample);
                }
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
            Ok((_, Decision::Check(_))) => (TOO_BUSY.into(), None),
            Err(failure) => (failure.into(), None),
        };
        if let Some(hsts) = self.hsts.as_ref().filter(|_| client.is_tls)
            && route.as_ref().is_some_and(|route| route.ingress.is::<Ingress>())
        {
            response.headers_mut().entry(STRICT_TRANSPORT_SECURITY).or_insert(hsts.clone());
        }
        self.counts.count(route.as_deref(), response.status().as_u16(), began.elapsed());
        response
    }

    /// The host that a request names, and the decision of the routes about the request.
    fn decide(
        &self,
        table: &Table,
        caller: &Caller,
        client: &Client,
        request: &Request<Incoming>,
        is_password_checked: bool,
    ) -> Result<(HeaderValue, Decision), Failure> {
        if request.method() == Method::CONNECT {
            return Err(NO_TUNNELS);
        }
        // Load balancers probe with HTTP/1.0, which needs no host.
        let raw_path = request.uri().path();
        let host = host(request).ok_or(if raw_path == "/healthz" { ALIVE } else { NO_HOST })?;
        let path = normal_path(raw_path).ok_or(BAD_PATH)?;
        let headers = request.headers();
        let authority = host.to_str().unwrap_or_default();
        let is_behind = caller.is_relayed || self.options.trusts(caller.client.address);
        let decision = table.routes.decide(&ingress_core::Request {
            host: &host_of(authority),
            authority,
            path: &path,
            target: request.uri().path_and_query().map_or("/", |target| target.as_str()),
            method: request.method().as_str(),
            client: client.address,
            is_tls: client.is_tls,
            // Clients of a load balancer do not reach the ports of this node.
            https_port: if is_behind { 443 } else { self.https_port.load(Ordering::Relaxed) },
            destination: caller.destination,
            port: client.port,
            listener: caller.number,
            header: &|name| headers.get(name).and_then(|value| value.to_str().ok()),
            certificate: &|rule| caller.certificate.state(rule),
            is_password_checked,
            random: rand::random(),
        });
        if path.contains(char::REPLACEMENT_CHARACTER) && loses_bytes(raw_path, &decision) {
            return Err(BAD_PATH);
        }
        Ok((host, decision))
    }

    /// Forwards a request to a pod, and returns the pod's response.
    async fn carry(
        self: &Arc<Self>,
        forward: &Forward,
        mut host: HeaderValue,
        caller: &Caller,
        client: &Client,
        mut request: Request<Incoming>,
    ) -> Result<Response<Answer>, Failure> {
        let Forward { route, settings, .. } = forward;
        let bytes_max = settings.body_bytes_max;
        if bytes_max.is_some_and(|max| request.body().size_hint().lower() > max) {
            return Err(TOO_LARGE);
        }
        let upgrade = headers::upgrade(request.headers()).filter(|_| !route.protocol.is_http2());
        let switch = upgrade.is_some().then(|| on(&mut request));
        let upgrade_is_absent = upgrade.is_none();
        let (mut parts, body) = request.into_parts();
        headers::prepare(&mut parts.headers, &host, client);
        if let Some(rule) = &forward.client {
            headers::remove(&mut parts.headers, &client_certificate::HEADERS);
            caller.certificate.describe(rule, &mut parts.headers);
        }
        let mut cookies = HeaderMap::new();
        let external = settings.access.external.as_ref();
        if let Some((auth, external)) = forward.auth.as_deref().zip(external) {
            // Boxed, so that the future of every other request is smaller.
            let verdict = Box::pin(self.authenticate(auth, external, &parts.headers, &host));
            match verdict.await.ok_or(NO_VERDICT)? {
                Verdict::Allow(grant) => {
                    headers::remove(&mut parts.headers, &external.response_headers);
                    parts.headers.extend(grant.identity);
                    cookies = grant.cookies;
                }
                Verdict::Deny(status, headers) => {
                    let words = "the authentication service denied the request";
                    let mut response = Response::from(Failure(status, words));
                    response.headers_mut().extend(headers);
                    return Ok(response);
                }
            }
        }
        if settings.access.login.is_some() {
            parts.headers.remove(AUTHORIZATION);
        }
        let changes = forward.changes.as_deref();
        if let Some(other) = forward.host.as_ref().or(changes.and_then(|c| c.host.as_ref())) {
            host = HeaderValue::from_str(other).map_err(|_| NO_HOST)?;
            parts.headers.insert(HOST, host.clone());
        }
        if let Some(changes) = changes {
            headers::change(&mut parts.headers, &changes.request_headers);
        }
        if let Some(protocol) = upgrade {
            parts.headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
            parts.headers.insert(UPGRADE, protocol);
        }
        address(&mut parts, &host, forward).ok_or(BAD_PATH)?;
        let progress = Progress::new();
        let mut body = FromClient::new(body, bytes_max, progress.clone());
        if let Some(changes) = forward.changes.as_ref().filter(|_| upgrade_is_absent) {
            self.mirror(changes, &parts, &mut body);
        }
        let sent = self.send(forward, Request::from_parts(parts, body), &progress).await;
        let (response, lease) =
            sent.map_err(|why| if progress.is_too_large() { TOO_LARGE } else { why })?;
        let silence_max = Duration::from_secs(settings.read_seconds);
        let mut response = answered(response, lease, silence_max, switch);
        if response.status().as_u16() < 400 || external.is_some_and(|e| e.always_sets_cookies) {
            for (name, cookie) in &cookies {
                response.headers_mut().append(name, cookie.clone());
            }
        }
        Ok(response)
    }

    /// Asks a service whether a request with these headers may pass; `None` without a response.
    async fn authenticate(
        &self,
        auth: &AuthRequest,
        settings: &ExternalAuth,
        for_pod: &HeaderMap,
        own_host: &HeaderValue,
    ) -> Option<Verdict> {
        let (mut parts, ()) = Request::new(()).into_parts();
        parts.method = settings.method.parse().ok()?;
        parts.headers = external_auth::headers(for_pod, auth)?;
        let host = auth.forward.host.as_ref().map(|host| host.parse()).transpose().ok()?;
        let host: HeaderValue = host.unwrap_or_else(|| own_host.clone());
        parts.headers.insert(HOST, host.clone());
        address(&mut parts, &host, &auth.forward)?;
        let progress = Progress::new();
        let request = Request::from_parts(parts, FromClient::empty(progress.clone()));
        let (response, _lease) = self.send(&auth.forward, request, &progress).await.ok()?;
        Some(external_auth::verdict(response.status(), response.headers(), auth, settings))
    }

    /// Sends copies of a request to the mirrors of its route, without waiting for their responses.
    fn mirror(self: &Arc<Self>, changes: &Changes, parts: &Parts, body: &mut FromClient) {
        let random = rand::random();
        for mirror in changes.mirrors.iter().filter(|mirror| mirror.takes(random)) {
            let Ok(slot) = self.copies.clone().try_acquire_owned() else { return };
            let forward = Forward::to(mirror.route.clone());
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
    async fn endpoints(&self, forward: &Forward) -> Vec<SocketAddr> {
        let mut endpoints = match &forward.route.external {
            Some(host) => Box::pin(self.resolver.addresses(host)).await,
            None => forward.route.endpoints.clone(),
        };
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
    /// no part of the request was sent, so that no request is executed twice. The lease reads the
    /// rest of the response; without a lease, another task does.
    async fn send(
        &self,
        forward: &Forward,
        mut request: Request<FromClient>,
        progress: &Progress,
    ) -> Result<(Response<Incoming>, Option<Lease>), Failure> {
        let settings = &forward.settings;
        let timeouts = Timeouts {
            send: Duration::from_secs(settings.send_seconds),
            read: Duration::from_secs(settings.read_seconds),
        };
        let connect_max = Duration::from_secs(settings.connect_seconds);
        let endpoints = self.endpoints(forward).await;
        if endpoints.is_empty() {
            return Err(NO_ENDPOINT);
        }
        let mut failure = UNREACHABLE;
        for at in endpoints {
            failure = UNREACHABLE;
            let name = forward.route.external.as_ref().map(|host| host.name.clone());
            let endpoint = Endpoint { at, protocol: forward.route.protocol, name };
            loop {
                let mut lease = match self.pool.lease(&endpoint, connect_max).await {
                    Ok(lease) => lease,
                    Err(error) => {
                        tracing::debug!(event = "endpoint not reached", %at, %error);
                        if error.kind() == std::io::ErrorKind::TimedOut {
                            failure = TOO_SLOW;
                        }
                        break;
                    }
                };
                let sent = lease.send(request, progress, timeouts).await;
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
        Err(failure)
    }
}

/// The host of a request; in HTTP/2, it is part of the URL. A host that contains a URL separator is
/// rejected: it would forge the path in `X-Original-URL` and in redirects.
fn host(request: &Request<Incoming>) -> Option<HeaderValue> {
    let host = match request.uri().authority() {
        Some(authority) => HeaderValue::from_str(authority.as_str()).ok(),
        None => request.headers().get(HOST).cloned(),
    };
    host.filter(|host| !host.as_bytes().iter().any(|byte| b"/?#@\\ \t".contains(byte)))
}

/// Whether a rewrite or a redirect has U+FFFD in place of the bytes of a path that are not UTF-8.
fn loses_bytes(path: &str, decision: &Decision) -> bool {
    let has_mark = |text: &str| text.to_ascii_uppercase().contains("%EF%BF%BD");
    let is_marked = match decision {
        Decision::Forward(forward) => forward.target.as_deref().is_some_and(has_mark),
        Decision::Answer(answer) => answer.headers.iter().any(|(_, value)| has_mark(value)),
        Decision::Proof(_) | Decision::Check(_) => false,
    };
    is_marked && !has_mark(path)
}

/// Adds headers to a response. Cookies and `Vary` are added to those of the pod; other headers
/// replace the pod's.
fn add(headers: &mut HeaderMap, more: Vec<(&'static str, String)>) {
    for (name, value) in more {
        let Ok(value) = HeaderValue::from_str(&value) else { continue };
        match name {
            "set-cookie" | "vary" => drop(headers.append(name, value)),
            name => drop(headers.insert(name, value)),
        }
    }
}

/// Sets the URL and the version of a request for the endpoints of a route. In HTTP/2, the host is
/// part of the URL. `None` if the URL is invalid.
fn address(parts: &mut Parts, host: &HeaderValue, forward: &Forward) -> Option<()> {
    let protocol = forward.route.protocol;
    let path = match &forward.target {
        Some(other) => other.parse().ok()?,
        None => parts.uri.path_and_query()?.clone(),
    };
    parts.extensions.clear();
    if protocol.is_http2() {
        let uri = Uri::builder().scheme(if protocol.is_tls() { "https" } else { "http" });
        parts.uri = uri.authority(host.as_bytes()).path_and_query(path).build().ok()?;
        parts.headers.remove(HOST);
        parts.version = Version::HTTP_2;
    } else {
        (parts.uri, parts.version) = (Uri::from(path), Version::HTTP_11);
    }
    Some(())
}

/// Converts a pod's response into the response to the client. After a protocol upgrade, the proxy
/// relays the bytes between client and pod.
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
            // The client may disconnect before it gets the response.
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
