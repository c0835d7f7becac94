//! The agent's TLS port: logs, streams and usage for servers, metrics for authorized readers, and
//! the witness endpoint for other nodes.

pub(crate) mod authorization;
pub mod streams;

use std::{sync::Arc, time::Duration};

use agent_core::pod_manager::Missing;
use axum::{
    Extension, Json, Router,
    body::Body,
    extract::{Path, Query, Request, State},
    http::StatusCode,
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::get,
};
use futures_util::StreamExt;
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
    service::TowerToHyperService,
};
use model::{Timestamp, session::IngressTraffic};
use pki::{Identity, identity};
use rustls::ServerConfig;
use serde::Deserialize;
use serde_json::{Value, json};
use streaming::{Source, log::Filter};
use tokio::{
    net::TcpListener,
    sync::{Semaphore, watch},
    time::timeout,
};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use super::{
    pod_workers::PodsHandle,
    runtime::engine::{ContainerEngine, LogOptions},
    serve::authorization::{Readers, is_server, readers_only},
    stats::{
        rates::{Counts, Rates},
        summary,
        usage::Vitals,
    },
};

/// Time that a peer may take for its handshake.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);

/// Maximum number of concurrent connections.
const CONNECTIONS_MAX: usize = 256;

/// The options of a log request; the names are the kubelet's.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LogQuery {
    #[serde(default)]
    follow: bool,
    #[serde(default)]
    previous: bool,
    #[serde(default)]
    timestamps: bool,
    tail_lines: Option<u64>,
    since_seconds: Option<u32>,
    since_time: Option<jiff::Timestamp>,
    limit_bytes: Option<u64>,
    stream: Option<String>,
}

/// Serves a [`router`] until `stop`.
pub(super) async fn run(
    listener: TcpListener,
    tls: watch::Receiver<Arc<ServerConfig>>,
    router: Router,
    stop: CancellationToken,
) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let Ok(slot) = slots.clone().acquire_owned().await else { return };
        let accepted = tokio::select! {
            () = stop.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        let Ok((stream, from)) = accepted else {
            tokio::task::yield_now().await;
            continue;
        };
        stream.set_nodelay(true).unwrap_or_default();
        let acceptor = TlsAcceptor::from(tls.borrow().clone());
        let (router, stop) = (router.clone(), stop.clone());
        tokio::spawn(async move {
            let _slot = slot;
            let Ok(Ok(stream)) = timeout(HANDSHAKE_MAX, acceptor.accept(stream)).await else {
                return tracing::debug!(event = "handshake failed", %from);
            };
            let chain = stream.get_ref().1.peer_certificates();
            let peer = chain.and_then(|c| identity(c.first()?));
            let service = TowerToHyperService::new(router.layer(Extension(peer)));
            let builder = auto::Builder::new(TokioExecutor::new());
            let served = builder.serve_connection_with_upgrades(TokioIo::new(stream), service);
            tokio::select! {
                () = stop.cancelled() => {}
                result = served => if let Err(error) = result {
                    tracing::debug!(event = "http ended", %from, %error);
                }
            }
        });
    }
}

/// The routes for any caller; `readers` checks permissions. `pages` serves metrics, `volumes`
/// serves PVC data and the logs of replicated Services.
pub(super) fn router<E: ContainerEngine>(
    pods: PodsHandle<E>,
    vitals: &Vitals,
    readers: Readers,
    pages: Router,
    volumes: Router,
) -> Router {
    let rates = Rates::new(vitals.clone());
    let figures = Router::new()
        .route("/stats/summary", get(summary))
        .with_state((vitals.clone(), rates.clone()))
        .route("/pods", get(|pods| described::<E>(pods, |_| true)))
        .route("/runningpods", get(|pods| described::<E>(pods, is_running)))
        .route("/runningpods/", get(|pods| described::<E>(pods, is_running)))
        .with_state(pods.clone())
        .route("/healthz", get(|| async { "ok" }))
        .merge(pages)
        .layer(middleware::from_fn_with_state(readers, readers_only));
    let measure = move || {
        let rates = rates.clone();
        async move { Json(rates.measure().await) }
    };
    Router::new()
        .route("/usage", get(measure))
        .route("/canaries", get(canaries).with_state(vitals.clone()))
        .route("/traffic", get(traffic).with_state(vitals.clone()))
        .route("/containerLogs/{namespace}/{pod}/{container}", get(logs::<E>))
        .with_state(pods.clone())
        .merge(streams::router(pods))
        .merge(volumes)
        .layer(middleware::from_fn(servers_only))
        .merge(figures)
}

/// `/canaries`
async fn canaries(State(vitals): State<Vitals>) -> Json<ingress_core::TrafficReport> {
    Json(vitals.requests.map(|counts| counts.versions()).unwrap_or_default())
}

/// `/traffic`
async fn traffic(State(vitals): State<Vitals>) -> Json<Vec<IngressTraffic>> {
    let mut all = vitals.requests.map(|counts| counts.all()).unwrap_or_default();
    all.retain(|(series, ..)| !series.namespace.is_empty());
    let ingresses =
        all.chunk_by(|(a, ..), (b, ..)| (&a.namespace, &a.ingress) == (&b.namespace, &b.ingress));
    Json(Vec::from_iter(ingresses.map(|own| IngressTraffic {
        namespace: own[0].0.namespace.clone(),
        ingress: own[0].0.ingress.clone(),
        requests: own.iter().map(|(_, count, _)| count).sum(),
        errors:
            own.iter().filter(|(series, ..)| series.status >= 500).map(|(_, count, _)| count).sum(),
        seconds: own.iter().map(|(.., time)| time.as_secs_f64()).sum(),
    })))
}

/// `/stats/summary`
async fn summary(State((vitals, rates)): State<(Vitals, Rates)>) -> Json<Value> {
    let rates = rates.measure().await;
    let counts = vitals.look().await.usage;
    Json(summary::summary(&vitals.machine().node, Counts::now(), &rates, &counts))
}

/// `/pods`: the node's pods with their newest known state.
async fn described<E: ContainerEngine>(
    State(pods): State<PodsHandle<E>>,
    filter: fn(&Value) -> bool,
) -> Response {
    match pods
        .described()
        .await
        .map(|all| Vec::from_iter(all.iter().map(|pod| json!(pod)).filter(filter)))
    {
        Ok(items) => Json(json!({
            "kind": "PodList", "apiVersion": "v1", "metadata": {}, "items": items,
        }))
        .into_response(),
        Err(ended) => (StatusCode::SERVICE_UNAVAILABLE, ended.to_string()).into_response(),
    }
}

/// Whether a pod has a running container.
fn is_running(pod: &Value) -> bool {
    let lists =
        ["containerStatuses", "initContainerStatuses"].map(|list| pod["status"][list].as_array());
    lists.into_iter().flatten().flatten().any(|container| container["state"]["running"].is_object())
}

async fn servers_only(
    Extension(peer): Extension<Option<Identity>>,
    request: Request,
    next: Next,
) -> Response {
    match peer.as_ref().is_some_and(is_server) {
        true => next.run(request).await,
        false => (StatusCode::FORBIDDEN, "this endpoint is only accessible through a server")
            .into_response(),
    }
}

async fn logs<E: ContainerEngine>(
    State(pods): State<PodsHandle<E>>,
    Path((namespace, pod, container)): Path<(String, String, String)>,
    Query(query): Query<LogQuery>,
) -> Response {
    let options = query.options(crate::clock::now());
    match pods.logs(&namespace, &pod, Some(&container), &options).await {
        Ok(stream) => Body::from_stream(stream.map(|part| part.map_err(std::io::Error::other)))
            .into_response(),
        Err(why @ Missing::Pod(_)) => (StatusCode::NOT_FOUND, why.to_string()).into_response(),
        Err(why @ Missing::Part(_)) => (StatusCode::BAD_REQUEST, why.to_string()).into_response(),
    }
}

impl LogQuery {
    fn options(&self, now: Timestamp) -> LogOptions {
        let seconds = |n| Timestamp(now.0.saturating_sub(i64::from(n) * 1000));
        let since = self.since_time.map(|time| Timestamp(time.as_millisecond()));
        let filter = Filter {
            since: since.or(self.since_seconds.map(seconds)),
            timestamps: self.timestamps,
            only: match self.stream.as_deref() {
                Some("Stdout") => Some(Source::Stdout),
                Some("Stderr") => Some(Source::Stderr),
                _ => None,
            },
            limit_bytes: self.limit_bytes,
        };
        LogOptions { follow: self.follow, tail: self.tail_lines, previous: self.previous, filter }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn running_pods_are_those_with_a_running_container() {
        let pod =
            |list: &str, state: &str| json!({ "status": { list: [{ "state": { state: {} } }] } });
        assert!(is_running(&pod("containerStatuses", "running")));
        assert!(is_running(&pod("initContainerStatuses", "running")));
        assert!(!is_running(&pod("containerStatuses", "waiting")));
    }
}
