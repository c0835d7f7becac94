//! The requests for metrics to an adapter: an extension server for `custom.metrics.k8s.io` or
//! `external.metrics.k8s.io`.

use k8s_openapi::{
    api::autoscaling::v2::{CrossVersionObjectReference, MetricIdentifier, MetricSpec},
    apimachinery::pkg::apis::meta::v1::LabelSelector,
    kube_aggregator::pkg::apis::apiregistration::v1::APIService,
};
use kinds::ExtensionServer;
use model::GroupKind;
use state::View;

/// The groups of adapters, each with its versions, the preferred one first.
const CUSTOM: (&str, &[&str]) = ("custom.metrics.k8s.io", &["v1beta2", "v1beta1"]);
const EXTERNAL: (&str, &[&str]) = ("external.metrics.k8s.io", &["v1beta1"]);

/// The path and query for a metric of an autoscaler; `None` when no adapter is registered for it.
/// `pods` gives the selector of the autoscaler's workload.
pub(super) fn request(
    view: &View,
    metric: &MetricSpec,
    namespace: &str,
    pods: impl FnOnce() -> Option<LabelSelector>,
) -> Option<String> {
    let (group, versions) = if metric.external.is_some() { EXTERNAL } else { CUSTOM };
    let server = versions.iter().find_map(|version| {
        ExtensionServer::of(view.get::<APIService>("", &format!("{version}.{group}"))?)
    })?;
    let rest = match (&metric.pods, &metric.object, &metric.external) {
        (Some(source), ..) => {
            let selector = selector(pods().as_ref());
            format!(
                "pods/*/{}&labelSelector={selector}",
                named(&source.metric, "metricLabelSelector")
            )
        }
        (_, Some(source), _) => {
            let object = described(view, &source.described_object);
            format!("{object}/{}", named(&source.metric, "metricLabelSelector"))
        }
        (.., Some(source)) => named(&source.metric, "labelSelector"),
        _ => return None,
    };
    Some(format!("{}/namespaces/{namespace}/{rest}", server.path()))
}

/// The path of an object below its namespace. An autoscaler reads only the metrics of its own
/// Namespace, whatever name it gives.
fn described(view: &View, object: &CrossVersionObjectReference) -> String {
    let version = object.api_version.as_deref().unwrap_or_default();
    let kind = GroupKind::from_api_version(version, &object.kind);
    if kind.group.is_empty() && object.kind == "Namespace" {
        return "metrics".to_owned();
    }
    let resource = view.kinds().lookup(&kind).map(|info| info.resource());
    let resource = resource.unwrap_or_else(|| format!("{}s", object.kind.to_lowercase()));
    format!("{}/{}", escaped(&resource), escaped(&object.name))
}

fn named(metric: &MetricIdentifier, parameter: &str) -> String {
    format!("{}?{parameter}={}", escaped(&metric.name), selector(metric.selector.as_ref()))
}

/// A selector as the value of a query parameter.
fn selector(selector: Option<&LabelSelector>) -> String {
    let Some(selector) = selector else { return String::new() };
    let labels =
        selector.match_labels.iter().flatten().map(|(key, value)| format!("{key}={value}"));
    let rules = selector.match_expressions.iter().flatten().map(|rule| {
        let (key, values) = (&rule.key, rule.values.as_deref().unwrap_or_default().join(","));
        match rule.operator.as_str() {
            "In" => format!("{key} in ({values})"),
            "NotIn" => format!("{key} notin ({values})"),
            "Exists" => key.clone(),
            _ => format!("!{key}"),
        }
    });
    escaped(&labels.chain(rules).collect::<Vec<_>>().join(","))
}

/// Percent-encodes a text for a part of a URL.
pub fn escaped(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    let one =
        |byte| if is_plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") };
    text.bytes().map(one).collect()
}
