//! The routes of replication at the agent's port: one for other nodes, and those for operators.

use std::sync::Arc;

use axum::{
    Extension, Json, Router,
    body::Bytes,
    extract::{DefaultBodyLimit, Path, Request, State},
    http::{StatusCode, header},
    response::{IntoResponse, Response},
    routing::{get, post, put},
};
use hyper_util::rt::TokioIo;
use pki::Identity;
use replication::{BACKUP_BYTES_MAX, Group, Manager};
use serde_json::{Value, json};

pub(super) const PEER_PATH: &str = "/replication-peer";
pub(super) const PROTOCOL: &str = "mainstay-replication";

type Shared = State<Arc<Manager>>;
type Name = Path<(String, String)>;
type Refusal = (StatusCode, Json<Value>);

/// The route at which other nodes connect.
pub(crate) fn for_nodes(manager: Arc<Manager>) -> Router {
    Router::new().route(PEER_PATH, get(accept)).with_state(manager)
}

/// The routes of `mainstay replication`. The caller restricts them to servers.
pub(crate) fn for_operators(manager: Arc<Manager>) -> Router {
    Router::new()
        .route(
            "/replication",
            get(|State(manager): Shared| async move { Json(manager.statuses()) }),
        )
        .route("/replication/{namespace}/{service}", put(restore).delete(delete))
        // Not GET, which those may use who scrape metrics through a server.
        .route("/replication/{namespace}/{service}/backup", post(backup))
        .route("/replication/{namespace}/{service}/recover", post(recover))
        .route("/replication/{namespace}/{service}/skip/{sequence}", post(skip))
        .layer(DefaultBodyLimit::max(BACKUP_BYTES_MAX))
        .with_state(manager)
}

async fn accept(
    State(manager): Shared,
    Extension(peer): Extension<Option<Identity>>,
    request: Request,
) -> Response {
    let peer = peer.filter(|peer| peer.groups.iter().any(|group| group == "system:nodes"));
    let Some(node) = peer.and_then(|peer| Some(peer.user.strip_prefix("system:node:")?.to_owned()))
    else {
        return (StatusCode::FORBIDDEN, "only cluster nodes are allowed to replicate")
            .into_response();
    };
    tokio::spawn(async move {
        let Ok(stream) = hyper::upgrade::on(request).await else { return };
        if let Err(error) = manager.serve(&node, Box::new(TokioIo::new(stream))).await {
            tracing::debug!(event = "replication connection ended", node, %error);
        }
    });
    (
        StatusCode::SWITCHING_PROTOCOLS,
        [(header::CONNECTION, "upgrade"), (header::UPGRADE, PROTOCOL)],
    )
        .into_response()
}

/// Runs an operation to its end, even if the client disconnects.
async fn operate<T: Send + 'static, F: Future<Output = Result<T, String>> + Send + 'static>(
    manager: &Manager,
    (namespace, service): (String, String),
    operation: impl FnOnce(Arc<Group>) -> F,
) -> Result<T, Refusal> {
    let result = match manager.group(&namespace, &service) {
        Some(group) => {
            tokio::spawn(operation(group)).await.unwrap_or_else(|error| Err(error.to_string()))
        }
        None => Err(format!("this node has no pod or Raft log for Service {namespace}/{service}")),
    };
    result
        .map_err(|message| (StatusCode::UNPROCESSABLE_ENTITY, Json(json!({ "message": message }))))
}

async fn backup(State(manager): Shared, Path(name): Name) -> Result<Vec<u8>, Refusal> {
    operate(&manager, name, |group| async move { group.backup().await }).await
}

async fn restore(State(manager): Shared, Path(name): Name, backup: Bytes) -> Result<(), Refusal> {
    operate(&manager, name, |group| async move { group.restore(&backup).await }).await
}

async fn delete(State(manager): Shared, Path(name): Name) -> Result<(), Refusal> {
    operate(&manager, name, |group| async move { group.delete().await }).await
}

async fn recover(State(manager): Shared, Path(name): Name) -> Result<(), Refusal> {
    operate(&manager, name, |group| async move { group.recover().await }).await
}

async fn skip(
    State(manager): Shared,
    Path((namespace, service, sequence)): Path<(String, String, u64)>,
) -> Result<(), Refusal> {
    operate(&manager, (namespace, service), |group| async move { group.skip(sequence).await }).await
}
