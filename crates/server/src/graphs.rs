//! Gets the data of the web UI's graphs: from Prometheus, or from the agents into a history that
//! each server keeps for itself. `report::graphs` does the calculations.

use std::{
    collections::BTreeSet,
    sync::{Arc, PoisonError},
    time::Duration,
};

use controllers::autoscaler::escaped;
use futures_util::future::try_join_all;
use k8s_openapi::api::core::v1::Pod;
use report::graphs::{Graph, Graphs, Measure, Range, Reading, STEP_SECONDS, promql};
use tokio::time::{sleep, timeout};

use crate::{backend::Backend, clock, probes};

/// Maximum time for all queries of one page.
const QUERY_TIME_MAX: Duration = Duration::from_secs(8);

/// Maximum time for the agents to measure their containers.
const USAGE_TIME_MAX: Duration = Duration::from_secs(8);

/// Adds a point to the history at each step. Never returns. All servers ask at the same time, so
/// an agent measures once for all of them.
pub(crate) async fn record(backend: Arc<Backend>) {
    let (step, mut reading) = (STEP_SECONDS * 1000, Reading::default());
    let mut revision = None;
    loop {
        sleep(Duration::from_millis((step + 20 - clock::now().0 % step).unsigned_abs())).await;
        let (view, now) = (backend.store.view(), clock::now());
        reading.traffic = probes::ask_agents(&backend, "/traffic").await;
        // Measuring containers costs an agent more than reading its counters.
        let is_idle = revision.replace(view.revision()) == Some(view.revision());
        if !is_idle || now.0 / step % 2 == 0 {
            let used = BTreeSet::from_iter(
                view.list::<Pod>(None)
                    .filter_map(|(_, pod)| pod.spec.as_ref()?.node_name.as_deref()),
            );
            let nodes = BTreeSet::from_iter(
                reading.traffic.keys().filter(|node| used.contains(node.as_str())).cloned(),
            );
            reading.usage = timeout(USAGE_TIME_MAX, apiserver::usage(&*backend, nodes))
                .await
                .unwrap_or_default();
        }
        backend.history.lock().unwrap_or_else(PoisonError::into_inner).record(&view, &reading, now);
    }
}

/// The graphs from Prometheus, or from the history while that reaches further back.
pub(crate) async fn read(backend: &Backend, namespace: Option<&str>, seconds: u32) -> Graphs {
    let now = clock::now();
    let own = backend
        .history
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .graphs(namespace, seconds, now);
    if !probes::has_prometheus(backend) {
        return own;
    }
    let range = Range::last(seconds, now);
    let queries = try_join_all(Measure::ALL.map(|id| query(backend, id, namespace, range)));
    match timeout(QUERY_TIME_MAX, queries).await.unwrap_or_else(|late| Err(late.into())) {
        Ok(graphs) => {
            Graphs { source: "prometheus", warning: None, range, graphs, commits: Vec::new() }
                .or_older(own)
        }
        Err(error) => Graphs { warning: Some(format!("cannot query Prometheus: {error}")), ..own },
    }
}

async fn query(
    backend: &Backend,
    id: Measure,
    namespace: Option<&str>,
    range: Range,
) -> Result<Graph, probes::Failure> {
    let parameters = promql::parameters(id, namespace, range)
        .map(|(name, value)| format!("{name}={}", escaped(&value)));
    let body =
        probes::ask_prometheus(backend, &format!("/api/v1/query_range?{}", parameters.join("&")))
            .await?;
    Ok(promql::graph(id, range, &body)?)
}
