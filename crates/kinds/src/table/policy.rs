//! Autoscalers, disruption budgets and priority classes.

use k8s_openapi::api::{
    autoscaling::v2::{HorizontalPodAutoscaler, MetricSpec},
    policy::v1::PodDisruptionBudget,
    scheduling::v1::PriorityClass,
};
use model::{Object, Timestamp};
use serde_json::Value;

use super::{
    AGE, Column, NAME,
    age::age,
    text::{NONE, first, name, share},
};

pub(crate) const AUTOSCALER: [Column; 7] = [
    NAME,
    Column::text("Reference", "Scale target."),
    Column::text("Targets", "Current and target metric values."),
    Column::text("MinPods", "Minimum number of replicas."),
    Column::text("MaxPods", "Maximum number of replicas."),
    Column::text("Replicas", "Current number of replicas."),
    AGE,
];
pub(crate) const BUDGET: [Column; 5] = [
    NAME,
    Column::text("Min Available", "Minimum number of pods that must be available."),
    Column::text("Max Unavailable", "Maximum number of pods that can be unavailable."),
    Column::number("Allowed Disruptions", "Number of pods that can currently be evicted."),
    AGE,
];
pub(crate) const PRIORITY_CLASS: [Column; 5] = [
    NAME,
    Column::number("Value", "Priority value; pods with higher values are scheduled first."),
    Column::flag(
        "Global-Default",
        "Whether this is the default for pods without a priority class.",
    ),
    AGE,
    Column::text("PreemptionPolicy", "Whether pods of this class preempt other pods."),
];

/// Maximum number of metrics that a row shows.
const METRICS_MAX: usize = 2;

pub(crate) fn autoscaler(object: &Object, now: Timestamp) -> Option<Vec<Value>> {
    let scaler: &HorizontalPodAutoscaler = object.view()?;
    let (spec, value) = (&scaler.spec, object.value());
    let metrics = spec.metrics.as_deref().unwrap_or_default();
    let target = |(i, metric): (usize, &MetricSpec)| target(&value, i, &metric.type_);
    let targets: Vec<String> = metrics.iter().enumerate().map(target).collect();
    let targets = match targets.is_empty() {
        true => NONE.to_owned(),
        false => first(&targets, METRICS_MAX, ", "),
    };
    let least = spec.min_replicas.map_or_else(|| "<unset>".to_owned(), |n| n.to_string());
    let current = scaler.status.as_ref().and_then(|s| s.current_replicas).unwrap_or(0);
    Some(vec![
        name(object),
        format!("{}/{}", spec.scale_target_ref.kind, spec.scale_target_ref.name).into(),
        targets.into(),
        least.into(),
        spec.max_replicas.into(),
        current.into(),
        age(object, now),
    ])
}

/// `cpu: 75%/60%`: the current value of metric `i`, and its target.
fn target(value: &Value, i: usize, type_: &str) -> String {
    let mut field = type_.to_owned();
    if let Some(first) = field.get_mut(..1) {
        first.make_ascii_lowercase();
    }
    let wanted = &value["spec"]["metrics"][i][&field];
    let seen = &value["status"]["currentMetrics"][i][&field]["current"];
    let part = |of: &Value, name: &str| match &of[name] {
        Value::String(text) => text.clone(),
        Value::Number(percent) => format!("{percent}%"),
        _ => "<unknown>".to_owned(),
    };
    let names = ["averageUtilization", "averageValue", "value"];
    let target_field =
        names.into_iter().find(|n| wanted["target"].get(n).is_some()).unwrap_or("value");
    let shown = format!("{}/{}", part(seen, target_field), part(&wanted["target"], target_field));
    match (type_, target_field) {
        ("Resource" | "ContainerResource", _) => {
            format!("{}: {shown}", wanted["name"].as_str().unwrap_or_default())
        }
        ("Object" | "External", "averageValue") => format!("{shown} (avg)"),
        _ => shown,
    }
}

pub(crate) fn budget(object: &Object, now: Timestamp) -> Option<Vec<Value>> {
    let budget: &PodDisruptionBudget = object.view()?;
    let spec = budget.spec.clone().unwrap_or_default();
    let allowed = budget.status.as_ref().and_then(|s| s.disruptions_allowed).unwrap_or(0);
    let share_or_none = |s: Option<_>| s.as_ref().map_or_else(|| "N/A".to_owned(), share);
    Some(vec![
        name(object),
        share_or_none(spec.min_available).into(),
        share_or_none(spec.max_unavailable).into(),
        allowed.into(),
        age(object, now),
    ])
}

pub(crate) fn priority_class(object: &Object, now: Timestamp) -> Option<Vec<Value>> {
    let class: &PriorityClass = object.view()?;
    Some(vec![
        name(object),
        class.value.unwrap_or(0).into(),
        class.global_default.unwrap_or(false).into(),
        age(object, now),
        class.preemption_policy.as_deref().unwrap_or_default().into(),
    ])
}
