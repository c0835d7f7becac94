//! Writes samples as Prometheus text.

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    Router,
    extract::{Request, State},
    http::header,
    response::{IntoResponse, Response},
    routing::get,
};
use futures_util::future::BoxFuture;
use prometheus::{
    CounterVec, Encoder, GaugeVec, Opts, Registry, TextEncoder,
    process_collector::ProcessCollector,
    proto::{self, Bucket, LabelPair, MetricFamily},
};
use report::{
    LogFacts, Sample, compat_metrics,
    metrics::{Metric, MetricType},
    samples,
};

use super::{Api, Failure};

/// The samples of State and of the process (`process_…`), as Prometheus text.
///
/// Each scrape fills a new registry: the values follow from State, so no values are kept between
/// scrapes, and the series of a deleted object disappear. A duplicate sample or one with the wrong
/// labels is an error.
pub fn encode(samples: &[Sample]) -> Result<String, prometheus::Error> {
    let registry = Registry::new();
    registry.register(Box::new(ProcessCollector::for_self()))?;
    text(&registry, samples)
}

/// The samples without the process metrics, which are served at another endpoint.
pub fn encode_only(samples: &[Sample]) -> Result<String, prometheus::Error> {
    text(&Registry::new(), samples)
}

/// The samples, together with the content of a registry.
fn text(registry: &Registry, samples: &[Sample]) -> Result<String, prometheus::Error> {
    let mut by_name: BTreeMap<&str, Vec<&Sample>> = BTreeMap::new();
    for sample in samples {
        by_name.entry(sample.metric.name).or_default().push(sample);
    }
    let mut spreads = Vec::new();
    for family in by_name.values() {
        match family.first().map(|sample| sample.metric) {
            Some(metric) if metric.kind == MetricType::Histogram => {
                spreads.push(histogram(metric, family));
            }
            _ => register(registry, family)?,
        }
    }
    let mut text = Vec::new();
    let families = [registry.gather(), spreads].concat();
    TextEncoder::new().encode(&families, &mut text)?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

/// A histogram whose counts come with the samples; the registry can only write histograms that it
/// counted itself.
fn histogram(metric: &Metric, family: &[&Sample]) -> MetricFamily {
    let one = |sample: &&Sample| {
        let spread = sample.spread.clone().unwrap_or_default();
        let bucket = |(bound, count): &(f64, u64)| {
            let mut bucket = Bucket::default();
            bucket.set_upper_bound(*bound);
            bucket.set_cumulative_count(*count);
            bucket
        };
        let mut histogram = proto::Histogram::default();
        histogram.set_sample_count(spread.count);
        histogram.set_sample_sum(sample.value);
        histogram.set_bucket(spread.buckets.iter().map(bucket).collect());
        let label = |(name, value): (&&str, &String)| {
            let mut pair = LabelPair::default();
            pair.set_name((*name).to_owned());
            pair.set_value(value.clone());
            pair
        };
        let mut of = proto::Metric::from_label(
            metric.labels.iter().zip(&sample.labels).map(label).collect(),
        );
        of.set_histogram(histogram);
        of
    };
    let mut found = MetricFamily::default();
    found.set_name(metric.name.to_owned());
    found.set_help(metric.help.to_owned());
    found.set_field_type(proto::MetricType::HISTOGRAM);
    found.set_metric(family.iter().map(one).collect());
    found
}

fn register(registry: &Registry, family: &[&Sample]) -> Result<(), prometheus::Error> {
    let Some(metric) = family.first().map(|sample| sample.metric) else { return Ok(()) };
    let options = Opts::new(metric.name, metric.help);
    let labels = |sample: &Sample| sample.labels.clone();
    match metric.kind {
        MetricType::Counter => {
            let counters = CounterVec::new(options, metric.labels)?;
            for sample in family {
                counters.get_metric_with_label_values(&labels(sample))?.inc_by(sample.value);
            }
            registry.register(Box::new(counters))
        }
        MetricType::Gauge => {
            let gauges = GaugeVec::new(options, metric.labels)?;
            for sample in family {
                gauges.get_metric_with_label_values(&labels(sample))?.set(sample.value);
            }
            registry.register(Box::new(gauges))
        }
        // `histogram` writes these.
        MetricType::Histogram => Ok(()),
    }
}

/// `GET /metrics` with the samples that `source` returns at each scrape: an agent's metrics
/// endpoint.
pub fn metrics_router(
    source: Arc<dyn Fn() -> BoxFuture<'static, Vec<Sample>> + Send + Sync>,
) -> Router {
    metrics_page("/metrics", encode, source).route("/healthz", get(super::health::live))
}

/// `GET path` with the samples that `source` gives at each scrape, written by `encode`.
pub fn metrics_page(
    path: &str,
    encode: fn(&[Sample]) -> Result<String, prometheus::Error>,
    source: Arc<dyn Fn() -> BoxFuture<'static, Vec<Sample>> + Send + Sync>,
) -> Router {
    let handler = move || async move { response(encode(&source().await)) };
    Router::new().route(path, get(handler))
}

async fn of_server(State(api): State<Api>) -> Result<impl IntoResponse, Failure> {
    let mut all = samples(&api.view(), api.backend.now());
    all.extend(of_log(&api.backend.log()));
    all.extend(api.backend.samples());
    all.extend(api.gate.samples());
    all.extend(api.shares.samples());
    all.extend(api.audit.samples());
    answer(&all)
}

/// `GET /metrics/flux`: a path of its own, so that scraping `/metrics` gives no series twice.
async fn flux(State(api): State<Api>) -> Result<impl IntoResponse, Failure> {
    response(text(&Registry::new(), &compat_metrics::flux(&api.view())))
}

/// `GET /metrics/argocd`
async fn argocd(State(api): State<Api>) -> Result<impl IntoResponse, Failure> {
    response(text(&Registry::new(), &compat_metrics::argocd(&api.view())))
}

/// The metrics that servers export.
pub(super) fn routes() -> Router<Api> {
    Router::new()
        .route("/metrics", get(of_server))
        .route("/metrics/flux", get(flux))
        .route("/metrics/argocd", get(argocd))
        .route("/metrics/cadvisor", get(of_machine))
        .route("/metrics/probes", get(of_machine))
        .route("/metrics/resource", get(of_machine))
}

/// A kubelet endpoint for the server's own host.
async fn of_machine(State(api): State<Api>, request: Request) -> Result<Response, Failure> {
    api.backend.own_page(request).await
}

fn answer(samples: &[Sample]) -> Result<impl IntoResponse + use<>, Failure> {
    response(encode(samples))
}

fn response(text: Result<String, prometheus::Error>) -> Result<impl IntoResponse, Failure> {
    let text = text.map_err(|e| Failure::internal(format!("metrics: {e}")))?;
    Ok(([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text))
}

fn of_log(log: &LogFacts) -> Vec<Sample> {
    let voters = log.members.iter().filter(|member| member.voter).count();
    let learners = log.members.len() - voters;
    let leads = if log.role == "leader" { 1.0 } else { 0.0 };
    vec![
        Sample::new("mainstay_raft_term", &[], log.term as f64),
        Sample::new("mainstay_raft_last_log_index", &[], log.last_log_index as f64),
        Sample::new("mainstay_raft_applied_index", &[], log.applied_index as f64),
        Sample::new("mainstay_raft_leader", &[], leads),
        Sample::new("mainstay_raft_members", &["voter"], voters as f64),
        Sample::new("mainstay_raft_members", &["learner"], learners as f64),
    ]
}
