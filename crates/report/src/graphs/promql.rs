//! The graphs as queries for Prometheus. Users choose only the namespace and the time.

use serde::Deserialize;

use super::{Graph, Measure, Range, SERIES_MAX, Series};

/// The parameters of `/api/v1/query_range`. Each `max` removes the copies of a series that several
/// servers or scrape jobs provide.
pub fn parameters(
    measure: Measure,
    namespace: Option<&str>,
    range: Range,
) -> [(&'static str, String); 4] {
    let only =
        namespace.map_or(r#"namespace!="""#.to_owned(), |name| format!("namespace={name:?}"));
    let window = range.step.max(60);
    let rate = |metric: &str, more: &str| {
        format!(
            "sum by (namespace, ingress) (rate(mainstay_agent_ingress_{metric}_total{{{only}{more}}}[{window}s]))"
        )
    };
    let requests = rate("requests", "");
    let owner = format!(
        r#"label_replace(kube_pod_owner{{{only}, owner_is_controller="true", owner_kind!="Node"}}, "workload", "$1", "owner_name", "(.*)")"#
    );
    let owner = format!(
        r#"label_replace(kube_pod_owner{{{only}, owner_kind="ReplicaSet"}}, "workload", "$1", "owner_name", "(.*)-[^-]*") or on (namespace, pod) {owner} or on (namespace, pod) label_replace(kube_pod_info{{{only}}}, "workload", "$1", "pod", "(.*)")"#
    );
    let by_workload = |of: String| {
        format!(
            "sum by (namespace, workload) (max by (namespace, pod, container) ({of}) * on (namespace, pod) group_left (workload) topk by (namespace, pod) (1, {owner}))"
        )
    };
    let all = match measure {
        Measure::Requests => requests,
        Measure::Errors => format!(
            "({} or 0 * {requests}) / ({requests} > 0)",
            rate("requests", r#", status=~"5..""#)
        ),
        Measure::Latency => format!("{} / ({requests} > 0)", rate("response_seconds", "")),
        Measure::Cpu => by_workload(format!(
            r#"rate(container_cpu_usage_seconds_total{{{only}, container!=""}}[{window}s])"#
        )),
        Measure::Memory => {
            by_workload(format!(r#"container_memory_working_set_bytes{{{only}, container!=""}}"#))
        }
        Measure::Unready => by_workload(format!(
            r#"(1 - kube_pod_status_ready{{{only}, condition="true"}}) and on (namespace, pod) kube_pod_status_phase{{{only}, phase=~"Pending|Running"}} == 1 unless on (namespace, pod) kube_pod_owner{{{only}, owner_kind="Node"}}"#
        )),
    };
    let (Range { start, step, points }, end) = (range, range.time(range.points - 1));
    let query = format!(
        "({all}) and topk({SERIES_MAX}, max_over_time(({all})[{}s:{step}s] @ {end}))",
        step * points as i64
    );
    [
        ("query", query),
        ("start", start.to_string()),
        ("end", end.to_string()),
        ("step", step.to_string()),
    ]
}

#[derive(Deserialize)]
#[serde(tag = "status", rename_all = "lowercase")]
enum Response {
    Success { data: Matrix },
    Error { error: String },
}

#[derive(Deserialize)]
struct Matrix {
    result: Vec<Line>,
}

#[derive(Deserialize)]
struct Line {
    metric: Subject,
    values: Vec<(f64, String)>,
}

#[derive(Deserialize)]
struct Subject {
    namespace: String,
    #[serde(default, alias = "ingress")]
    workload: String,
}

/// Reads the response to a query with these [`parameters`].
pub fn graph(id: Measure, range: Range, body: &[u8]) -> Result<Graph, String> {
    let lines = match serde_json::from_slice(body).map_err(|e| format!("invalid response: {e}"))? {
        Response::Success { data } => data.result,
        Response::Error { error } => return Err(error),
    };
    let mut series = Vec::from_iter(lines.into_iter().take(SERIES_MAX).map(|line| {
        let known = std::collections::BTreeMap::from_iter(
            line.values.iter().map(|(at, text)| (*at as i64, text)),
        );
        let value = |point| {
            known.get(&range.time(point))?.parse().ok().filter(|value: &f32| value.is_finite())
        };
        Series {
            name: format!("{}/{}", line.metric.namespace, line.metric.workload),
            values: (0..range.points).map(value).collect(),
        }
    }));
    series.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(Graph { id, series })
}
