//! The Prometheus queries for metrics that pods or other objects export.

use std::fmt::Write as _;

use k8s_openapi::{
    api::autoscaling::v2::{CrossVersionObjectReference, MetricIdentifier},
    apimachinery::pkg::apis::meta::v1::LabelSelector,
};

/// The time over which the rate of a counter is calculated. A metric is a counter when its name
/// ends in `_total`.
const RATE: &str = "2m";

/// The query for a metric of each pod in a namespace, by the label `pod`.
pub(super) fn of_pods(metric: &MetricIdentifier, namespace: &str) -> String {
    format!("sum by (pod) ({})", series(metric, &[("namespace", namespace)]))
}

/// The query for a metric of one object, whose name is in a label of its kind (`service="web"`).
pub(super) fn of_object(
    metric: &MetricIdentifier,
    namespace: &str,
    object: &CrossVersionObjectReference,
) -> String {
    let kind = object.kind.to_lowercase();
    let labels = match kind.as_str() {
        "namespace" => vec![("namespace", object.name.as_str())],
        kind => vec![("namespace", namespace), (kind, object.name.as_str())],
    };
    format!("sum({})", series(metric, &labels))
}

/// The query for a metric that belongs to no object of the cluster.
pub(super) fn of_outside(metric: &MetricIdentifier) -> String {
    format!("sum({})", series(metric, &[]))
}

fn series(metric: &MetricIdentifier, labels: &[(&str, &str)]) -> String {
    let mut text = format!("{{__name__={}", quoted(&metric.name));
    for (label, value) in labels {
        _ = write!(text, ",{label}={}", quoted(value));
    }
    if let Some(selector) = &metric.selector {
        select(selector, &mut text);
    }
    text.push('}');
    if metric.name.ends_with("_total") { format!("rate({text}[{RATE}])") } else { text }
}

fn select(selector: &LabelSelector, text: &mut String) {
    for (label, value) in selector.match_labels.iter().flatten() {
        _ = write!(text, ",{}={}", named(label), quoted(value));
    }
    for rule in selector.match_expressions.iter().flatten() {
        let values = rule.values.iter().flatten().map(|value| literal(value));
        let values = quoted(&values.collect::<Vec<_>>().join("|"));
        let matches = match rule.operator.as_str() {
            "In" => format!("=~{values}"),
            "NotIn" => format!("!~{values}"),
            "Exists" => "!=\"\"".to_owned(),
            _ => "=\"\"".to_owned(),
        };
        _ = write!(text, ",{}{matches}", named(&rule.key));
    }
}

/// The name of a label, quoted only where necessary: older versions of Prometheus do not read
/// quotes there.
fn named(label: &str) -> String {
    let is_plain = label.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        && !label.starts_with(|c: char| c.is_ascii_digit());
    if is_plain { label.to_owned() } else { quoted(label) }
}

/// A text in the quotes of PromQL.
fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
}

/// A regular expression that matches only this text.
fn literal(text: &str) -> String {
    let special = |c: char| !c.is_alphanumeric() && !matches!(c, '_' | '-' | '/' | ' ');
    text.chars().flat_map(|c| special(c).then_some('\\').into_iter().chain([c])).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn metric(name: &str, selector: Value) -> MetricIdentifier {
        serde_json::from_value(json!({ "name": name, "selector": selector })).unwrap()
    }

    #[test]
    fn metric_names_and_labels_are_escaped_in_promql() {
        let plain = metric("packets-per-second", Value::Null);
        assert_eq!(
            of_pods(&plain, "shop"),
            r#"sum by (pod) ({__name__="packets-per-second",namespace="shop"})"#
        );
        let counted = metric(
            "requests_total",
            json!({ "matchLabels": { "verb": "a\"}", "x.y": "1" },
            "matchExpressions": [{ "key": "queue", "operator": "In", "values": ["a.b", "c"] }] }),
        );
        assert_eq!(
            of_outside(&counted),
            r#"sum(rate({__name__="requests_total",verb="a\"}","x.y"="1",queue=~"a\\.b|c"}[2m]))"#
        );
        let web = CrossVersionObjectReference {
            api_version: None,
            kind: "Service".to_owned(),
            name: "web".to_owned(),
        };
        assert_eq!(
            of_object(&plain, "shop", &web),
            r#"sum({__name__="packets-per-second",namespace="shop",service="web"})"#
        );
    }
}
