//! GET requests to all agents, to a pod and to Prometheus. Those to pods go through their agents,
//! because a server may have no route to them.

use std::{collections::BTreeMap, time::Duration};

use apiserver::NodeProxy;
use axum::body::{Body, Bytes, to_bytes};
use futures_util::{StreamExt, stream};
use hyper::{
    Request, Response, StatusCode, body::Incoming, client::conn::http1, header, upgrade::Upgraded,
};
use k8s_openapi::api::core::v1::{Node, Service};
use model::{Key, NodeName};
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use crate::{backend::Backend, prometheus::Prometheus};

/// The namespace, name and port of the Service that `mainstay monitoring enable` commits.
const SERVICE: (&str, &str, i32) = ("monitoring", "prometheus", 9090);

/// Maximum time for an agent.
const NODE_TIME_MAX: Duration = Duration::from_secs(4);

/// The number of agents that are asked at a time.
const NODES_TOGETHER: usize = 64;

/// Maximum size of a response.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

pub(crate) type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The JSON at a path of each ready agent that responds.
pub(crate) async fn ask_agents<T: DeserializeOwned>(
    backend: &Backend,
    path: &str,
) -> BTreeMap<NodeName, T> {
    let is_ready = |node: &Node| {
        node.status
            .iter()
            .flat_map(|status| status.conditions.iter().flatten())
            .any(|c| c.type_ == "Ready" && c.status == "True")
    };
    let nodes = Vec::from_iter(
        backend
            .store
            .view()
            .agent_nodes()
            .filter(|(_, node)| is_ready(node))
            .map(|(node, _)| NodeName::new(&node.key().name)),
    );
    let ask = |node: NodeName| {
        timeout(NODE_TIME_MAX, async move {
            let response = backend
                .send_to_node(node.clone(), Request::get(path).body(Body::empty()).ok()?)
                .await
                .ok()?;
            Some((
                node,
                serde_json::from_slice(
                    &to_bytes(response.into_body(), RESPONSE_BYTES_MAX).await.ok()?,
                )
                .ok()?,
            ))
        })
    };
    stream::iter(nodes)
        .map(ask)
        .buffer_unordered(NODES_TOGETHER)
        .filter_map(|one| std::future::ready(one.ok().flatten()))
        .collect()
        .await
}

/// Whether a Prometheus is configured or deployed.
pub(crate) fn has_prometheus(backend: &Backend) -> bool {
    backend.settings.active().config.autoscaling.prometheus.is_some()
        || backend.store.view().get::<Service>(SERVICE.0, SERVICE.1).is_some()
}

/// The response of that Prometheus.
pub(crate) async fn ask_prometheus(backend: &Backend, path: &str) -> Result<Bytes, Failure> {
    let url = backend.settings.active().config.autoscaling.prometheus.clone();
    if let Some(url) = url {
        return Ok(Prometheus::new(&url)?.get(path).await?.1);
    }
    has_prometheus(backend)
        .then_some(())
        .ok_or("run `mainstay monitoring enable`, or set autoscaling.prometheus")?;
    let ((namespace, name, port), view) = (SERVICE, backend.store.view());
    let connection =
        apiserver::connect_to_service(&view, namespace, name, port, |node, request| {
            backend.send_to_node(node, request)
        })
        .await;
    Ok(to_bytes(Body::new(get(connection, name, path).await?.into_body()), RESPONSE_BYTES_MAX)
        .await?)
}

/// The status with which a pod responds.
pub(crate) async fn ask_pod(
    backend: &Backend,
    pod: &Key,
    port: u16,
    path: &str,
) -> Result<StatusCode, Failure> {
    let view = backend.store.view();
    let connection = apiserver::connect_to_pod(&view, pod, port, |node, request| {
        backend.send_to_node(node, request)
    })
    .await;
    Ok(get(connection, "localhost", path).await?.status())
}

async fn get(
    connection: Result<Upgraded, apiserver::Failure>,
    host: &str,
    path: &str,
) -> Result<Response<Incoming>, Failure> {
    let (mut sender, connection) =
        http1::handshake(connection.map_err(|failure| failure.message)?).await?;
    tokio::spawn(connection);
    Ok(sender
        .send_request(Request::get(path).header(header::HOST, host).body(Body::empty())?)
        .await?)
}
