//! Exec, attach and port-forward: the client's request goes to the agent, and once it agrees, their
//! connections are joined.

use axum::{
    body::Body,
    extract::Request,
    http::{HeaderName, HeaderValue, StatusCode, Uri, header},
    response::Response,
};
use base64::{Engine, prelude::BASE64_STANDARD};
use hyper::upgrade::Upgraded;
use model::NodeName;

use super::{find, parameters, relay};
use crate::{Api, Failure, ResourceInfo, gate::StreamGuards};

/// The headers that negotiate the protocol; the agent gets no other header of the client.
const AGREED: [HeaderName; 6] = [
    header::CONNECTION,
    header::UPGRADE,
    header::SEC_WEBSOCKET_KEY,
    header::SEC_WEBSOCKET_VERSION,
    header::SEC_WEBSOCKET_PROTOCOL,
    HeaderName::from_static("x-stream-protocol-version"),
];

/// The protocol in which the server itself runs a command.
const OWN_PROTOCOL: &str = "v4.channel.k8s.io";

/// `pods/{name}/exec` and `pods/{name}/attach`
pub(super) async fn command(
    api: &Api,
    resource: &ResourceInfo,
    request: Request,
) -> Result<Response, Failure> {
    let (node, path) = location(api, resource, request.uri())?;
    forward(api, node, &path, request).await
}

/// The node of a container, and the container's path on that node's agent.
fn location(api: &Api, resource: &ResourceInfo, uri: &Uri) -> Result<(NodeName, String), Failure> {
    let ResourceInfo { subresource, namespace, name, .. } = resource;
    let view = api.view();
    let pod = find::pod(&view, namespace, name)?;
    let query = parameters(uri)?;
    let wanted = query.iter().find(|(key, _)| key == "container").map(|(_, value)| value.as_str());
    let container = find::container(pod, name, wanted)?;
    let node = find::host(pod, name)?;
    Ok((node, format!("/{subresource}/{namespace}/{name}/{container}")))
}

/// Starts a command for the server itself, with the options in the query of `uri`. The connection
/// carries WebSocket messages in [`OWN_PROTOCOL`].
pub(super) async fn start(
    api: &Api,
    resource: &ResourceInfo,
    uri: &Uri,
) -> Result<Upgraded, Failure> {
    let (node, path) = location(api, resource, uri)?;
    let mut node_request = Request::new(Body::empty());
    let query = uri.query().unwrap_or_default();
    *node_request.uri_mut() = super::proxy::uri(&format!("{path}?{query}"))?;
    let key = BASE64_STANDARD.encode(api.backend.random().to_be_bytes());
    let key = HeaderValue::from_str(&key).map_err(|e| Failure::internal(e.to_string()))?;
    let headers = node_request.headers_mut();
    headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(header::SEC_WEBSOCKET_KEY, key);
    headers.insert(header::SEC_WEBSOCKET_VERSION, HeaderValue::from_static("13"));
    headers.insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(OWN_PROTOCOL));
    let answer = api.backend.send_to_node(node.clone(), node_request).await?;
    super::proxy::switched(&node, answer).await
}

/// `pods/{name}/portforward`
pub(super) async fn port_forward(
    api: &Api,
    resource: &ResourceInfo,
    request: Request,
) -> Result<Response, Failure> {
    let ResourceInfo { namespace, name, .. } = resource;
    let node = find::host(find::pod(&api.view(), namespace, name)?, name)?;
    forward(api, node, &format!("/portForward/{namespace}/{name}"), request).await
}

/// Sends the client's request to the agent, and joins the two connections.
async fn forward(
    api: &Api,
    node: NodeName,
    path: &str,
    mut request: Request,
) -> Result<Response, Failure> {
    if !request.headers().contains_key(header::UPGRADE) {
        return Err(Failure::bad_request("Upgrade request required"));
    }
    let held = StreamGuards::of(&request);
    let query = request.uri().query().unwrap_or_default();
    let mut node_request = Request::new(Body::empty());
    *node_request.method_mut() = request.method().clone();
    *node_request.uri_mut() = super::proxy::uri(&format!("{path}?{query}"))?;
    for (name, value) in request.headers() {
        if AGREED.contains(name) {
            node_request.headers_mut().append(name, value.clone());
        }
    }
    let mut answer = api.backend.send_to_node(node, node_request).await?;
    if answer.status() == StatusCode::SWITCHING_PROTOCOLS {
        let (client, agent) = (hyper::upgrade::on(&mut request), hyper::upgrade::on(&mut answer));
        relay::join(client, agent, held);
        *answer.body_mut() = Body::empty();
    }
    Ok(answer)
}
