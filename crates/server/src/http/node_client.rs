//! Requests to the processes of other machines: the agent of a node, or a server.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use apiserver::Failure;
use axum::{
    body::Body,
    http::{Request, Response},
};
use futures_util::StreamExt;
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::Node;
use model::NodeName;
use rustls::{ClientConfig, pki_types::ServerName};
use state::View;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// Seconds within which a node must start responding; ten of them are for a pod to accept a
/// connection.
const NODE_SECONDS_MAX: u64 = 15;

/// Sends a request to a node's agent and returns its response.
pub(crate) async fn send_to_node(
    view: &View,
    tls: Arc<ClientConfig>,
    node: NodeName,
    request: Request<Body>,
) -> Result<Response<Body>, Failure> {
    let address = agent_address(view, &node)?;
    request_with_timeout(tls, &node, address, request).await
}

/// Sends a request to a process of a node, and gives up after [`NODE_SECONDS_MAX`].
pub(crate) async fn request_with_timeout(
    tls: Arc<ClientConfig>,
    node: &NodeName,
    address: SocketAddr,
    request: Request<Body>,
) -> Result<Response<Body>, Failure> {
    let asking = request_agent(tls, node, address, request);
    let limit = Duration::from_secs(NODE_SECONDS_MAX);
    match tokio::time::timeout(limit, asking).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(error)) => {
            let text = format!("node {node} at {address} is not responding: {error:#}");
            Err(Failure::unavailable(text))
        }
        Err(_) => Err(Failure::timeout(format!("node {node} at {address} is not responding"))),
    }
}

/// The address at which a node's agent serves logs and streams.
fn agent_address(view: &View, node: &NodeName) -> Result<SocketAddr, Failure> {
    let known = view.get::<Node>("", node.as_str());
    let known = known.ok_or_else(|| Failure::not_found(format!("nodes \"{node}\" not found")))?;
    let status = known.status.as_ref();
    let internal = status.and_then(|s| {
        s.addresses.as_ref()?.iter().find(|a| a.type_ == "InternalIP")?.address.parse().ok()
    });
    let port = status.and_then(|s| {
        u16::try_from(s.daemon_endpoints.as_ref()?.kubelet_endpoint.as_ref()?.port).ok()
    });
    match (internal, port) {
        (Some(ip), Some(port)) => Ok(SocketAddr::new(ip, port)),
        _ => Err(Failure::unavailable(format!("node {node} has not reported its agent address"))),
    }
}

async fn request_agent(
    tls: Arc<ClientConfig>,
    node: &NodeName,
    address: SocketAddr,
    mut request: Request<Body>,
) -> anyhow::Result<Response<Body>> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let name = ServerName::try_from(node.to_string())?;
    let stream = TlsConnector::from(tls).connect(name, stream).await?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(async move {
        if let Err(error) = connection.with_upgrades().await {
            tracing::debug!(event = "connection to an agent ended", %error);
        }
    });
    request.headers_mut().insert("host", node.as_str().parse()?);
    let answer = sender.send_request(request).await?;
    // Keep the sender as long as the body, or the connection would close after the headers.
    Ok(answer.map(move |body| {
        let bytes = Body::new(body).into_data_stream().map(move |part| {
            let _open = &sender;
            part
        });
        Body::from_stream(bytes)
    }))
}
