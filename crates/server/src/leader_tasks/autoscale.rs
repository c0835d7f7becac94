//! Gathers the metrics for HorizontalPodAutoscalers and proposes the changes that follow, while
//! this server leads.
//!
//! In: the CPU and memory use of nodes, as `kubectl top` shows it, and the metrics of adapters
//! or of the Prometheus that the configuration names. Out: the commands of
//! `controllers::autoscaler`. Only the leader remembers earlier metrics: a new leader starts with
//! the present ones.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use apiserver::Failure;
use controllers::{
    autoscaler,
    autoscaler::{Figures, Memories, Series},
};
use futures_util::{StreamExt, stream};
use hyper::Method;
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use model::{GroupKind, Quantity};
use serde_json::Value;
use state::{Outcome, View};
use tokio_util::sync::CancellationToken;

use crate::{Store, backend::Backend, clock, prometheus::Prometheus};

/// Maximum number of concurrent queries.
const TOGETHER: usize = 8;

/// Queries the adapter that serves an API path.
async fn query_adapter(
    view: &View,
    backend: &Backend,
    query: &str,
) -> Result<Vec<Series>, Failure> {
    let path = query.split('?').next().unwrap_or_default();
    let server = apiserver::extension_for(view, path).ok_or_else(Failure::no_resource)??;
    let body = backend.extensions.fetch(&server, Method::GET, query).await?;
    let wrong = || Failure::unavailable("the response is not a list of metric values");
    read_adapter(&body).ok_or_else(wrong)
}

/// The values of a `MetricValueList` or an `ExternalMetricValueList`.
fn read_adapter(body: &[u8]) -> Option<Vec<Series>> {
    let list: Value = serde_json::from_slice(body).ok().filter(Value::is_object)?;
    let series = |item: &Value| {
        let value = &item["value"];
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let pod = item["describedObject"]["name"].as_str().unwrap_or_default().to_owned();
        Some(Series { pod, milli: Quantity::parse(&text).ok()?.as_milli().max(0) })
    };
    list["items"].as_array().into_iter().flatten().map(series).collect()
}

/// Checks the autoscalers every [`autoscaler::PERIOD_SECONDS`], until `stop`; a new or changed
/// autoscaler is checked immediately.
pub(crate) async fn run(
    store: Store,
    backend: Arc<Backend>,
    prometheus: Option<Prometheus>,
    stop: CancellationToken,
) {
    let (mut memories, mut known) = (Memories::default(), BTreeMap::new());
    let mut views = store.views();
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(Duration::from_secs(autoscaler::PERIOD_SECONDS)) => {}
            changed = views.wait_for(|view| scalers(view) != known) => {
                if changed.is_err() {
                    return;
                }
            }
        }
        let view = store.view();
        known = scalers(&view);
        if !store.is_leader() {
            memories = Memories::default();
            continue;
        }
        if known.is_empty() {
            continue;
        }
        let figures = tokio::select! {
            () = stop.cancelled() => return,
            figures = gather(&view, &backend, prometheus.as_ref()) => figures,
        };
        let commands = autoscaler::scale(&store.view(), &figures, &mut memories, clock::now());
        match store.propose_all(commands).await {
            Ok(outcomes) => {
                let refused = outcomes.iter().filter(|o| matches!(o, Outcome::Refused(_)));
                // Another writer changed the workload meanwhile; the next check uses the new state.
                refused.for_each(|why| tracing::debug!(event = "not scaled", ?why));
            }
            Err(error) => tracing::warn!(
                event = "not scaled", %error,
                "cannot store the autoscaling decision; will retry at the next check"
            ),
        }
    }
}

/// The existing autoscalers, each with the generation of its spec, so that a new or changed one is
/// noticed.
fn scalers(view: &View) -> BTreeMap<String, Option<i64>> {
    let all = view.of_kind(&GroupKind::of::<HorizontalPodAutoscaler>(), None);
    all.map(|object| (object.uid().to_owned(), object.meta().generation)).collect()
}

async fn gather(view: &View, backend: &Backend, prometheus: Option<&Prometheus>) -> Figures {
    let one = |query: String| async move {
        let answer = match prometheus {
            _ if autoscaler::is_for_adapter(&query) => {
                let answer = query_adapter(view, backend, &query).await;
                answer.map_err(|failure| format!("metrics adapter at {query}: {}", failure.message))
            }
            Some(prometheus) => prometheus.ask(&query).await,
            None => Err("autoscaling.prometheus is not set in the server configuration".to_owned()),
        };
        (query, answer)
    };
    let answers = stream::iter(autoscaler::queries(view)).map(one).buffer_unordered(TOGETHER);
    let nodes = apiserver::usage(backend, autoscaler::nodes(view));
    let (nodes, answers) = tokio::join!(nodes, answers.collect());
    Figures { nodes, answers }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_adapter_responses_are_parsed() {
        let text = r#"{"items":[{"describedObject":{"kind":"Pod","name":"web-1"},"value":"1500m"},
            {"metricName":"queue","value":"2k"},{"value":3}]}"#;
        let series = |pod: &str, milli| Series { pod: pod.to_owned(), milli };
        let expected = vec![series("web-1", 1500), series("", 2_000_000), series("", 3000)];
        assert_eq!(read_adapter(text.as_bytes()), Some(expected));
        assert_eq!(read_adapter(br#"{"items":null}"#), Some(vec![]));
        assert_eq!(read_adapter(br#"{"items":[{"value":"many"}]}"#), None);
        assert_eq!(read_adapter(b"<html>"), None);
    }
}
