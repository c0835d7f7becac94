//! The graphs of the web UI, the targets for Prometheus, and `mainstay monitoring enable`.

use axum::{
    Json, Router,
    body::Bytes,
    extract::{Extension, Query, State},
    routing::{get, post},
};
use report::{
    graphs::{Graphs, marks},
    targets,
};
use serde::Deserialize;
use state::MAIN_SOURCE;

use super::{
    Api, Failure, Peer, User, authz,
    cli_routes::{RollbackReport, reports},
    gzip,
};

/// The longest time that graphs may cover: 30 days.
const SECONDS_MAX: u32 = 30 * 24 * 3600;

pub(super) fn routes() -> Router<Api> {
    Router::new()
        .route("/mainstay/v1/graphs", get(graphs))
        .route("/mainstay/v1/monitoring", post(enable))
        .route(
            "/metrics/targets/servers",
            get(async |State(api): State<Api>| {
                let log = api.backend.log();
                Json(targets::servers(&api.view(), &log))
            }),
        )
        .route(
            "/metrics/targets/nodes",
            get(async |State(api): State<Api>| Json(targets::nodes(&api.view()))),
        )
        .route(
            "/metrics/targets/pods",
            get(async |State(api): State<Api>| Json(targets::pods(&api.view()))),
        )
        .layer(axum::middleware::from_fn(gzip::verbs))
}

#[derive(Deserialize)]
struct GraphsQuery {
    namespace: Option<String>,
    seconds: Option<u32>,
}

async fn graphs(
    State(api): State<Api>,
    Extension(user): Extension<User>,
    Query(query): Query<GraphsQuery>,
) -> Result<Json<Graphs>, Failure> {
    let (namespace, seconds) = (query.namespace.as_deref(), query.seconds.unwrap_or(3600));
    if !(60..=SECONDS_MAX).contains(&seconds) {
        return Err(Failure::bad_request(format!("seconds must be between 60 and {SECONDS_MAX}")));
    }
    let (graphs, view) = (api.backend.graphs(namespace, seconds).await, api.view());
    let own = namespace
        .map(|namespace| reports(&view, &user, namespace).main_history())
        .unwrap_or_default();
    let commits = marks(&view, graphs.range, |source, commit| {
        authz::can_see_source(&view, &user, source)
            || source == MAIN_SOURCE && own.iter().any(|line| line.commit == commit)
    });
    Ok(Json(Graphs { commits, ..graphs }))
}

async fn enable(
    State(api): State<Api>,
    Extension(peer): Extension<Peer>,
    body: Bytes,
) -> Result<Json<RollbackReport>, Failure> {
    let request = serde_json::from_slice(&body)
        .map_err(|e| Failure::bad_request(format!("invalid request: {e}")))?;
    let commit = api.backend.enable_monitoring(request, peer).await?;
    Ok(Json(RollbackReport { commit: commit.to_string(), ..RollbackReport::default() }))
}
