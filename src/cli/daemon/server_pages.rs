//! The kubelet endpoints for a host with a server and no agent, served at the same paths because
//! scrape jobs and `kubectl top` query every node.

use std::sync::Arc;

use axum::{Json, Router, http::StatusCode, routing::get};
use futures_util::{FutureExt, future::BoxFuture};

use crate::{
    agent::stats::{
        rates::{Counts, Rates},
        summary::summary,
        usage::{Look, RootDisk},
    },
    agent_core::MachineFacts,
    apiserver,
    daemon::{
        component_logs,
        metrics::kubelet::{self, Whole},
    },
    report::Sample,
};

/// The endpoints, and the logs of the server's components.
pub(crate) fn pages(facts: &MachineFacts) -> Router {
    let source = |read: fn(&MachineFacts) -> Vec<Sample>| {
        let facts = facts.clone();
        Arc::new(move || -> BoxFuture<'static, Vec<Sample>> {
            std::future::ready(read(&facts)).boxed()
        })
    };
    let kubelet = source(|of| kubelet::running(of.node.name.as_str(), &Look::default()).to_vec());
    let cadvisor = source(|of| {
        let whole = Whole { counts: Counts::now(), disk: RootDisk::look() };
        kubelet::cadvisor(of, &whole, &[], &[])
    });
    let resource = source(|_| kubelet::resource(Counts::now(), &Look::default()));
    let rates = Rates::of_machine();
    let (usage, node) = (rates.clone(), facts.node.clone());
    Router::new()
        .route("/healthz", get(|| async { "ok" }))
        .route("/usage", get(move || async move { Json(usage.measure().await) }))
        .route(
            "/stats/summary",
            get(move || async move { Json(summary(&node, Counts::now(), &rates.measure().await, &[])) }),
        )
        .merge(apiserver::metrics_page("/metrics", apiserver::encode, kubelet))
        .merge(apiserver::metrics_page("/metrics/cadvisor", apiserver::encode_only, cadvisor))
        .merge(apiserver::metrics_page("/metrics/resource", apiserver::encode_only, resource))
        .merge(apiserver::metrics_page(
            "/metrics/probes",
            apiserver::encode_only,
            source(|_| Vec::new()),
        ))
        .merge(component_logs::router())
        .fallback(|| async {
            let text = "this host runs a server but no agent, so it has no pods to connect to";
            (StatusCode::NOT_FOUND, text)
        })
}
