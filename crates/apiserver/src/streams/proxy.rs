//! HTTP to pods, services and nodes through a server.

use std::sync::atomic::{AtomicUsize, Ordering};

use axum::{
    body::{Body, Bytes, to_bytes},
    extract::Request,
    http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use futures_util::{StreamExt, stream};
use hyper::{client::conn::http1, upgrade::Upgraded};
use model::NodeName;
use state::View;

use super::{
    find::{self, Destination},
    links::{Links, Page},
    relay,
};
use crate::{Api, Failure, ResourceInfo, gate::StreamGuards};

/// The protocol by which an agent opens a plain connection.
const DIAL: &str = "mainstay-dial";

/// Maximum size in bytes of an agent's error message when it cannot connect.
const ERROR_BODY_BYTES_MAX: usize = 64 << 10;

/// Hop-by-hop headers (RFC 9110, 7.6.1).
const HOP_BY_HOP: [HeaderName; 8] = [
    header::CONNECTION,
    header::PROXY_AUTHENTICATE,
    header::PROXY_AUTHORIZATION,
    header::TE,
    header::TRAILER,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
    HeaderName::from_static("keep-alive"),
];

/// Counts requests, so that the pods of a service take turns.
static TURN: AtomicUsize = AtomicUsize::new(0);

/// `pods/{[scheme:]name[:port]}/proxy/…`
pub(super) async fn to_pod(
    api: &Api,
    resource: &ResourceInfo,
    request: Request,
) -> Result<Response, Failure> {
    let destination = find::pod_port(&api.view(), &resource.namespace, &resource.name)?;
    exchange(api, destination, request).await
}

/// `services/{[scheme:]name[:port]}/proxy/…`
pub(super) async fn to_service(
    api: &Api,
    resource: &ResourceInfo,
    request: Request,
) -> Result<Response, Failure> {
    let turn = TURN.fetch_add(1, Ordering::Relaxed);
    let ResourceInfo { namespace, name, .. } = resource;
    let destination = find::service_port(&api.view(), namespace, name, turn)?;
    exchange(api, destination, request).await
}

/// `nodes/{name}/proxy/…`: served by the agent itself.
pub(super) async fn to_node(
    api: &Api,
    resource: &ResourceInfo,
    mut request: Request,
) -> Result<Response, Failure> {
    let path = match rest(&request) {
        Ok(path) => path,
        Err(redirect) => return Ok(*redirect),
    };
    let held = StreamGuards::of(&request);
    let node = NodeName::new(resource.name.split(':').next().unwrap_or_default());
    let upgraded = hyper::upgrade::on(&mut request);
    let node_request = outgoing(request, &path, None)?;
    let mut answer = api.backend.send_to_node(node, node_request).await?;
    if answer.status() == StatusCode::SWITCHING_PROTOCOLS {
        relay::join(upgraded, hyper::upgrade::on(&mut answer), held);
        return Ok(answer.map(|_| Body::empty()));
    }
    Ok(incoming(answer))
}

/// The path and query for the pod, unchanged, so that escaped characters stay escaped. A request
/// for `…/proxy` is redirected to `…/proxy/`, because a page's relative links would be wrong
/// otherwise.
fn rest(request: &Request) -> Result<String, Box<Response>> {
    let uri = request.uri();
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    // `/api/v1/nodes/{name}/proxy`, `/api/v1/namespaces/{namespace}/pods/{name}/proxy`
    let words = if uri.path().starts_with("/api/v1/nodes/") { 7 } else { 9 };
    match uri.path().splitn(words, '/').nth(words - 1) {
        Some(rest) => Ok(format!("/{rest}{query}")),
        None if matches!(*request.method(), Method::GET | Method::HEAD) => {
            let to = [(header::LOCATION, format!("{}/{query}", uri.path()))];
            Err(Box::new((StatusCode::MOVED_PERMANENTLY, to).into_response()))
        }
        None => Ok(format!("/{query}")),
    }
}

/// Reads the path of a request to the agent or the pod.
pub(super) fn uri(path: &str) -> Result<Uri, Failure> {
    path.parse().map_err(|e| Failure::bad_request(format!("invalid path {path:?}: {e}")))
}

/// Sends the request over a connection to the pod, and returns the pod's response.
async fn exchange(api: &Api, to: Destination, mut request: Request) -> Result<Response, Failure> {
    let path = match rest(&request) {
        Ok(path) => path,
        Err(redirect) => return Ok(*redirect),
    };
    let held = StreamGuards::of(&request);
    let unreachable = |e: &dyn std::fmt::Display| {
        Failure::unavailable(format!("error trying to reach service: {e}"))
    };
    let connection = dial(api, &to).await?;
    let (mut sender, driver) = http1::handshake(connection).await.map_err(|e| unreachable(&e))?;
    tokio::spawn(async move {
        if let Err(error) = driver.with_upgrades().await {
            tracing::debug!(event = "proxied connection ended", %error);
        }
    });
    let upgraded = hyper::upgrade::on(&mut request);
    let host = format!("{}:{}", to.pod, to.port);
    let links = links(&request, &host);
    let is_head = request.method() == Method::HEAD;
    let pod_request = outgoing(request, &path, Some(&host))?;
    let mut answer = sender.send_request(pod_request).await.map_err(|e| unreachable(&e))?;
    if answer.status() == StatusCode::SWITCHING_PROTOCOLS {
        relay::join(upgraded, hyper::upgrade::on(&mut answer), held);
        return Ok(answer.map(|_| Body::empty()));
    }
    let answer = answer.map(|body| {
        // The sender must live as long as the body: without it, the connection would close after
        // the headers.
        let bytes = Body::new(body).into_data_stream().map(move |part| {
            let _open = &sender;
            part
        });
        Body::from_stream(bytes)
    });
    let mut answer = incoming(answer);
    redirect(&links, answer.headers_mut());
    Ok(if is_page(answer.headers()) && !is_head { rewritten(answer, links) } else { answer })
}

/// The path and hosts for rewriting the links in a response; `host` is the pod's name and port.
fn links(request: &Request, host: &str) -> Links {
    // `/api/v1/namespaces/{namespace}/pods/{name}/proxy`
    let base: Vec<&str> = request.uri().path().split('/').take(8).collect();
    let client_host = request.headers().get(header::HOST).and_then(|value| value.to_str().ok());
    let hosts = [Some(host), client_host].into_iter().flatten().map(str::to_owned).collect();
    Links { base: base.join("/"), hosts }
}

fn redirect(links: &Links, headers: &mut HeaderMap) {
    let to = headers.get(header::LOCATION).and_then(|value| value.to_str().ok());
    let to = to.and_then(|to| HeaderValue::from_str(&links.through(to)?).ok());
    if let Some(to) = to {
        headers.insert(header::LOCATION, to);
    }
}

/// Whether a response is uncompressed HTML, so that its links can be rewritten.
fn is_page(headers: &HeaderMap) -> bool {
    let text = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
    let media = text(header::CONTENT_TYPE).and_then(|media| media.split(';').next());
    media.is_some_and(|media| media.trim().eq_ignore_ascii_case("text/html"))
        && text(header::CONTENT_ENCODING).is_none_or(|coding| coding == "identity")
}

/// Rewrites the links of a page so that they lead through the proxy.
fn rewritten(mut answer: Response, links: Links) -> Response {
    answer.headers_mut().remove(header::CONTENT_LENGTH);
    answer.map(|body| {
        let mut page = Page::new(links);
        let pieces = body.into_data_stream().map(Some).chain(stream::iter([None]));
        Body::from_stream(pieces.map(move |piece| match piece {
            Some(piece) => piece.map(|bytes| Bytes::from(page.feed(&bytes))),
            None => Ok(Bytes::from(page.finish())),
        }))
    })
}

/// Opens a connection to a port of a service: to one of its ready pods, through the agent of the
/// pod's node. `ask` sends a request to an agent.
pub async fn connect_to_service<A>(
    view: &View,
    namespace: &str,
    name: &str,
    port: i32,
    ask: impl FnOnce(NodeName, Request) -> A,
) -> Result<Upgraded, Failure>
where
    A: Future<Output = Result<Response, Failure>>,
{
    let turn = TURN.fetch_add(1, Ordering::Relaxed);
    let to = find::service_port(view, namespace, &format!("{name}:{port}"), turn)?;
    dial_by(ask, &to).await
}

/// As [`connect_to_service`], for a port of one pod.
pub async fn connect_to_pod<A>(
    view: &View,
    pod: &model::Key,
    port: u16,
    ask: impl FnOnce(NodeName, Request) -> A,
) -> Result<Upgraded, Failure>
where
    A: Future<Output = Result<Response, Failure>>,
{
    dial_by(ask, &find::pod_port(view, &pod.namespace, &format!("{}:{port}", pod.name))?).await
}

async fn dial(api: &Api, to: &Destination) -> Result<Upgraded, Failure> {
    dial_by(|node, request| api.backend.send_to_node(node, request), to).await
}

/// Opens a connection to a port of a pod, through the agent of the pod's node.
async fn dial_by<A>(
    ask: impl FnOnce(NodeName, Request) -> A,
    to: &Destination,
) -> Result<Upgraded, Failure>
where
    A: Future<Output = Result<Response, Failure>>,
{
    let Destination { node, namespace, pod, port, tls } = to;
    let mut dial_request = Request::new(Body::empty());
    *dial_request.uri_mut() = uri(&format!("/dial/{namespace}/{pod}/{port}?tls={tls}"))?;
    dial_request.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    dial_request.headers_mut().insert(header::UPGRADE, HeaderValue::from_static(DIAL));
    let answer = ask(node.clone(), dial_request).await?;
    let connection = switched(node, answer).await;
    connection.map_err(|e| Failure::unavailable(format!("error trying to reach service: {e}")))
}

/// The connection of an agent that switched protocols; otherwise the agent's reason.
pub(super) async fn switched(node: &NodeName, mut answer: Response) -> Result<Upgraded, Failure> {
    if answer.status() == StatusCode::SWITCHING_PROTOCOLS {
        let upgraded = hyper::upgrade::on(&mut answer).await;
        return upgraded.map_err(|e| Failure::unavailable(format!("node {node}: {e}")));
    }
    let body = to_bytes(answer.into_body(), ERROR_BODY_BYTES_MAX).await.unwrap_or_default();
    Err(Failure::unavailable(String::from_utf8_lossy(&body)))
}

/// The forwarded request, without the headers that are only for this server.
fn outgoing(request: Request, path: &str, host: Option<&str>) -> Result<Request, Failure> {
    let (mut parts, body) = request.into_parts();
    let upgrade = parts.headers.get(header::UPGRADE).cloned();
    strip_hop_by_hop(&mut parts.headers);
    // Credentials are for this server; a pod must not learn the caller's token.
    parts.headers.remove(header::AUTHORIZATION);
    // The links of a page are rewritten, so the page must not be compressed.
    let accept = parts.headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
    if accept.is_some_and(|accept| accept.contains("text/html")) {
        parts.headers.remove(header::ACCEPT_ENCODING);
    }
    if let Some(upgrade) = upgrade {
        parts.headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        parts.headers.insert(header::UPGRADE, upgrade);
    }
    if let Some(host) = host.and_then(|host| HeaderValue::from_str(host).ok()) {
        parts.headers.insert(header::HOST, host);
    }
    let mut forwarded = Request::new(body);
    *forwarded.method_mut() = parts.method;
    *forwarded.uri_mut() = uri(path)?;
    *forwarded.headers_mut() = parts.headers;
    Ok(forwarded)
}

/// The response for the client, without hop-by-hop headers.
fn incoming(mut answer: Response) -> Response {
    strip_hop_by_hop(answer.headers_mut());
    answer
}

/// Removes hop-by-hop headers.
pub(crate) fn strip_hop_by_hop(headers: &mut HeaderMap) {
    for name in HOP_BY_HOP {
        headers.remove(name);
    }
}
