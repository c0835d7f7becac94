//! HorizontalPodAutoscalers, which are stored as autoscaling/v2 and also served as v1.

use k8s_openapi::{
    api::autoscaling::v2::{
        CrossVersionObjectReference, HPAScalingPolicy, HPAScalingRules, HorizontalPodAutoscaler,
        HorizontalPodAutoscalerBehavior, HorizontalPodAutoscalerStatus, MetricIdentifier,
        MetricSpec, MetricTarget, ResourceMetricSource,
    },
    apimachinery::pkg::api::resource::Quantity,
};
use serde_json::{Map, Value, json};

use super::{
    Kind,
    core::pod::{defaults, resources},
    meta::{field::Check, names, quantity},
};

/// The default target, as a percentage of the requested CPU.
const CPU_PERCENT: i32 = 80;
/// Longest period of a scaling policy and longest stabilization window, in seconds, as in
/// Kubernetes.
const PERIOD_SECONDS_MAX: i32 = 1800;
const WINDOW_SECONDS_MAX: i32 = 3600;
const METRICS: [&str; 5] = ["ContainerResource", "External", "Object", "Pods", "Resource"];
/// The annotations in which v1 stores the fields that it does not have.
const METRICS_ANNOTATION: &str = "autoscaling.alpha.kubernetes.io/metrics";
const CURRENT_ANNOTATION: &str = "autoscaling.alpha.kubernetes.io/current-metrics";
const CONDITIONS_ANNOTATION: &str = "autoscaling.alpha.kubernetes.io/conditions";
const BEHAVIOR_ANNOTATION: &str = "autoscaling.alpha.kubernetes.io/behavior";

impl Kind for HorizontalPodAutoscaler {
    const QUANTITIES: &'static [&'static str] = &["averageValue", "tolerance"];

    fn default_fields(&mut self) {
        let spec = &mut self.spec;
        spec.min_replicas.get_or_insert(1);
        let metrics = spec.metrics.get_or_insert_default();
        if metrics.is_empty() {
            metrics.push(cpu());
        }
        metrics.iter_mut().for_each(canonical);
        if let Some(behavior) = &mut spec.behavior {
            default_behavior(behavior);
        }
        self.status.get_or_insert_default();
    }

    fn validate(&self, check: &mut Check) {
        let spec = &self.spec;
        let least = spec.min_replicas.unwrap_or(1);
        check.not_negative("spec.minReplicas", Some(i64::from(least)));
        if spec.max_replicas == 0 {
            check.required("spec.maxReplicas", "must be set and greater than 0");
        } else if spec.max_replicas < 0 {
            check.invalid("spec.maxReplicas", spec.max_replicas, "must be greater than 0");
        }
        if spec.max_replicas < least {
            let text = "must be greater than or equal to `minReplicas`";
            check.invalid("spec.maxReplicas", spec.max_replicas, text);
        }
        let target = &spec.scale_target_ref;
        validate_reference("spec.scaleTargetRef", target, check);
        let group = target.api_version.as_deref().and_then(|version| version.split_once('/'));
        if group.is_none_or(|(group, _)| group.is_empty()) && target.kind != "ReplicationController"
        {
            let text = "apiVersion must specify API group";
            check.invalid("spec.scaleTargetRef.apiVersion", &target.api_version, text);
        }
        let metrics = spec.metrics.as_deref().unwrap_or_default();
        metrics.iter().enumerate().for_each(|(i, m)| validate_metric(i, m, check));
        if least == 0 && !metrics.iter().any(|m| m.object.is_some() || m.external.is_some()) {
            let text = "must specify at least one Object or External metric to support scaling to \
                        zero replicas";
            check.forbidden("spec.metrics", text);
        }
        if let Some(behavior) = &spec.behavior {
            for (field, rules) in
                [("scaleUp", &behavior.scale_up), ("scaleDown", &behavior.scale_down)]
            {
                let at = format!("spec.behavior.{field}");
                rules.iter().for_each(|rules| validate_rules(&at, rules, check));
            }
        }
    }

    fn prepare_create(&mut self) {
        self.status = Some(HorizontalPodAutoscalerStatus::default());
    }

    fn written(value: &mut Value) {
        let status = value.get_mut("status").and_then(Value::as_object_mut);
        if let Some(status) = status {
            status.entry("currentMetrics").or_insert(Value::Null);
        }
    }
}

/// The default metric.
fn cpu() -> MetricSpec {
    let target = MetricTarget {
        type_: "Utilization".to_owned(),
        average_utilization: Some(CPU_PERCENT),
        ..Default::default()
    };
    MetricSpec {
        type_: "Resource".to_owned(),
        resource: Some(ResourceMetricSource { name: "cpu".to_owned(), target }),
        ..Default::default()
    }
}

/// The target of a metric.
fn target(metric: &mut MetricSpec) -> Option<&mut MetricTarget> {
    let MetricSpec { container_resource, external, object, pods, resource, .. } = metric;
    let targets = [
        resource.as_mut().map(|m| &mut m.target),
        container_resource.as_mut().map(|m| &mut m.target),
        pods.as_mut().map(|m| &mut m.target),
        object.as_mut().map(|m| &mut m.target),
        external.as_mut().map(|m| &mut m.target),
    ];
    targets.into_iter().flatten().next()
}

/// Writes `value` in canonical form: its name does not show that it is a quantity.
fn canonical(metric: &mut MetricSpec) {
    let value = target(metric).and_then(|t| t.value.as_mut());
    if let Some(Quantity(text)) = value
        && let Ok(canonical) = quantity::canonical(text)
    {
        *text = canonical;
    }
}

/// The default speed of scaling: within fifteen seconds, pods may double or grow by four, and all
/// may be removed.
fn default_behavior(behavior: &mut HorizontalPodAutoscalerBehavior) {
    let policy = |type_: &str, value| HPAScalingPolicy {
        type_: type_.to_owned(),
        value,
        period_seconds: 15,
    };
    let up = behavior.scale_up.get_or_insert_default();
    up.stabilization_window_seconds.get_or_insert(0);
    default_rules(up, vec![policy("Pods", 4), policy("Percent", 100)]);
    let down = behavior.scale_down.get_or_insert_default();
    default_rules(down, vec![policy("Percent", 100)]);
}

fn default_rules(rules: &mut HPAScalingRules, policies: Vec<HPAScalingPolicy>) {
    defaults::fill(&mut rules.select_policy, "Max");
    if rules.policies.as_ref().is_none_or(Vec::is_empty) {
        rules.policies = Some(policies);
    }
}

fn validate_reference(at: &str, of: &CrossVersionObjectReference, check: &mut Check) {
    for (field, text) in [("kind", &of.kind), ("name", &of.name)] {
        let field = format!("{at}.{field}");
        match text.as_str() {
            "" => check.required(field, ""),
            text => check.text(&field, text, names::path_segment(text)),
        }
    }
    let version = of.api_version.as_deref().unwrap_or_default();
    if version.matches('/').count() > 1 {
        let text = format!("unexpected GroupVersion string: {version}");
        check.invalid(format!("{at}.apiVersion"), version, text);
    }
}

fn validate_metric(i: usize, metric: &MetricSpec, check: &mut Check) {
    let at = format!("spec.metrics[{i}]");
    if metric.type_.is_empty() {
        check.required(format!("{at}.type"), "must specify a metric source type");
    }
    check.one_of(format!("{at}.type"), &metric.type_, &METRICS);
    let MetricSpec { object, external, pods, resource, container_resource, .. } = metric;
    let sources = [
        ("object", object.is_some()),
        ("external", external.is_some()),
        ("pods", pods.is_some()),
        ("resource", resource.is_some()),
        ("containerResource", container_resource.is_some()),
    ];
    let mut wanted = metric.type_.clone();
    if let Some(first) = wanted.get_mut(..1) {
        first.make_ascii_lowercase();
    }
    let sources_set: Vec<&str> =
        sources.iter().filter(|(_, is_set)| *is_set).map(|(name, _)| *name).collect();
    if METRICS.contains(&metric.type_.as_str()) && !sources_set.contains(&wanted.as_str()) {
        let text = "must populate information for the given metric source";
        check.required(format!("{at}.{wanted}"), text);
    }
    for other in sources_set.iter().filter(|name| sources_set.len() > 1 && **name != wanted) {
        check.forbidden(format!("{at}.{other}"), "must populate the given metric source only");
    }
    // As in Kubernetes, only the first of several sources is validated.
    if let Some(first) = sources_set.first() {
        validate_source(&format!("{at}.{first}"), metric, check);
    }
}

/// Validates the first source of a metric, which is at `at`.
fn validate_source(at: &str, metric: &MetricSpec, check: &mut Check) {
    if let Some(source) = &metric.object {
        validate_reference(&format!("{at}.describedObject"), &source.described_object, check);
        validate_identifier(at, &source.metric, check);
        validate_amount(
            at,
            &source.target,
            "must set either a target value or averageValue",
            check,
        );
    } else if let Some(source) = &metric.external {
        validate_identifier(at, &source.metric, check);
        let text = "must set either a target value for metric or a per-pod target";
        validate_amount(at, &source.target, text, check);
        if source.target.value.is_some() && source.target.average_value.is_some() {
            let text = "may not set both a target value for metric and a per-pod target";
            check.forbidden(format!("{at}.target.value"), text);
        }
    } else if let Some(source) = &metric.pods {
        validate_identifier(at, &source.metric, check);
        validate_target(&format!("{at}.target"), &source.target, check);
        if source.target.average_value.is_none() {
            let text = "must specify a positive target averageValue";
            check.required(format!("{at}.target.averageValue"), text);
        }
    } else if let Some(source) = &metric.resource {
        validate_share(at, &source.name, &source.target, check);
    } else if let Some(source) = &metric.container_resource {
        validate_share(at, &source.name, &source.target, check);
        if !source.name.is_empty() {
            resources::resource_name(&format!("{at}.name"), &source.name, check);
        }
        let field = format!("{at}.container");
        match source.container.as_str() {
            "" => check.required(field, "must specify a container"),
            name => check.text(&field, name, names::dns1123_label(name)),
        }
    }
}

fn validate_identifier(at: &str, metric: &MetricIdentifier, check: &mut Check) {
    let field = format!("{at}.metric.name");
    match metric.name.as_str() {
        "" => check.required(field, "must specify a metric name"),
        name => check.text(&field, name, names::path_segment(name)),
    }
}

/// Validates a target with a total value or an average; `missing` is the error when it has neither.
fn validate_amount(at: &str, target: &MetricTarget, missing: &str, check: &mut Check) {
    validate_target(&format!("{at}.target"), target, check);
    if target.value.is_none() && target.average_value.is_none() {
        check.required(format!("{at}.target.averageValue"), missing);
    }
}

/// Validates a target that is a percentage of the pods' requests, or an average value.
fn validate_share(at: &str, name: &str, target: &MetricTarget, check: &mut Check) {
    if name.is_empty() {
        check.required(format!("{at}.name"), "must specify a resource name");
    }
    let at = format!("{at}.target");
    validate_target(&at, target, check);
    match (target.average_utilization.is_some(), target.average_value.is_some()) {
        (false, false) => {
            let text = "must set either a target raw value or a target utilization";
            check.required(format!("{at}.averageUtilization"), text);
        }
        (true, true) => {
            let text = "may not set both a target raw value and a target utilization";
            check.forbidden(format!("{at}.averageValue"), text);
        }
        _ => {}
    }
}

fn validate_target(at: &str, target: &MetricTarget, check: &mut Check) {
    let field = format!("{at}.type");
    if target.type_.is_empty() {
        check.required(&field, "must specify a metric target type");
    }
    if !["AverageValue", "Utilization", "Value"].contains(&target.type_.as_str()) {
        let text = "must be either Utilization, Value, or AverageValue";
        check.invalid(field, &target.type_, text);
    }
    if let Some(percent) = target.average_utilization.filter(|p| *p < 1) {
        check.invalid(format!("{at}.averageUtilization"), percent, "must be greater than 0");
    }
    for (field, value) in [("value", &target.value), ("averageValue", &target.average_value)] {
        let low = |v: &&Quantity| v.0.starts_with('-') || v.0 == "0";
        if let Some(value) = value.as_ref().filter(low) {
            check.invalid(format!("{at}.{field}"), &value.0, "must be positive");
        }
    }
}

fn validate_rules(at: &str, rules: &HPAScalingRules, check: &mut Check) {
    if let Some(window) = rules.stabilization_window_seconds {
        let field = format!("{at}.stabilizationWindowSeconds");
        check.not_negative(&field, Some(i64::from(window)));
        if window > WINDOW_SECONDS_MAX {
            let text = format!("must be less than or equal to {WINDOW_SECONDS_MAX}");
            check.invalid(&field, window, text);
        }
    }
    let select = rules.select_policy.as_deref().unwrap_or_default();
    check.one_of(format!("{at}.selectPolicy"), select, &["Disabled", "Max", "Min"]);
    if let Some(tolerance) = rules.tolerance.as_ref().filter(|t| t.0.starts_with('-')) {
        let text = "must be greater than or equal to 0";
        check.invalid(format!("{at}.tolerance"), &tolerance.0, text);
    }
    if rules.policies.as_ref().is_none_or(Vec::is_empty) {
        check.required(format!("{at}.policies"), "must specify at least one Policy");
    }
    for (i, policy) in rules.policies.iter().flatten().enumerate() {
        let at = format!("{at}.policies[{i}]");
        check.one_of(format!("{at}.type"), &policy.type_, &["Percent", "Pods"]);
        if policy.value <= 0 {
            check.invalid(format!("{at}.value"), policy.value, "must be greater than zero");
        }
        let field = format!("{at}.periodSeconds");
        if policy.period_seconds <= 0 {
            check.invalid(field, policy.period_seconds, "must be greater than zero");
        } else if policy.period_seconds > PERIOD_SECONDS_MAX {
            let text = format!("must be less than or equal to {PERIOD_SECONDS_MAX}");
            check.invalid(field, policy.period_seconds, text);
        }
    }
}

/// Converts from v1: turns its annotations into fields.
pub(super) fn to_stored(value: &mut Value) {
    let carried = take_annotations(value);
    let metrics = carried.get(METRICS_ANNOTATION).cloned().unwrap_or_else(|| json!([]));
    let mut metrics: Vec<Value> =
        metrics.as_array().into_iter().flatten().map(|m| widen(m, "target")).collect();
    let percent = take(&mut value["spec"], "targetCPUUtilizationPercentage");
    if !percent.is_null() {
        let target = json!({ "type": "Utilization", "averageUtilization": percent });
        let cpu = json!({ "type": "Resource", "resource": { "name": "cpu", "target": target } });
        metrics.insert(0, cpu);
    }
    if !metrics.is_empty() {
        value["spec"]["metrics"] = metrics.into();
    }
    if let Some(behavior) = carried.get(BEHAVIOR_ANNOTATION) {
        value["spec"]["behavior"] = behavior.clone();
    }
    if value.get("status").is_some_and(Value::is_object) {
        let status = &mut value["status"];
        take(status, "currentCPUUtilizationPercentage");
        if let Some(current) = carried.get(CURRENT_ANNOTATION).and_then(Value::as_array) {
            let current: Vec<Value> = current.iter().map(|m| widen(m, "current")).collect();
            status["currentMetrics"] = current.into();
        }
        if let Some(conditions) = carried.get(CONDITIONS_ANNOTATION) {
            status["conditions"] = conditions.clone();
        }
    }
}

/// Converts to v1: stores the fields that v1 does not have as annotations.
pub(super) fn from_stored(value: &mut Value) {
    let metrics = take(&mut value["spec"], "metrics");
    let mut metrics = metrics.as_array().cloned().unwrap_or_default();
    let percent = "/resource/target/averageUtilization";
    let is_cpu = |m: &Value| m["resource"]["name"] == "cpu" && m.pointer(percent).is_some();
    if let Some(at) = metrics.iter().position(is_cpu) {
        let cpu = metrics.remove(at);
        let percent = cpu.pointer(percent).cloned().unwrap_or_default();
        value["spec"]["targetCPUUtilizationPercentage"] = percent;
    }
    let behavior = take(&mut value["spec"], "behavior");
    let mut carried = vec![(METRICS_ANNOTATION, narrow(&metrics, "target"))];
    carried.push((BEHAVIOR_ANNOTATION, behavior));
    if value.get("status").is_some_and(Value::is_object) {
        let status = &mut value["status"];
        let current = take(status, "currentMetrics").as_array().cloned().unwrap_or_default();
        let percent = "/resource/current/averageUtilization";
        let cpu = current.iter().find(|m| m["resource"]["name"] == "cpu");
        if let Some(percent) = cpu.and_then(|m| m.pointer(percent)) {
            status["currentCPUUtilizationPercentage"] = percent.clone();
        }
        if let Some(status) = status.as_object_mut() {
            status.entry("currentReplicas").or_insert_with(|| 0.into());
        }
        carried.push((CONDITIONS_ANNOTATION, take(status, "conditions")));
        carried.push((CURRENT_ANNOTATION, narrow(&current, "current")));
    }
    for (name, content) in carried.into_iter().filter(|(_, c)| !c.is_null()) {
        value["metadata"]["annotations"][name] = content.to_string().into();
    }
}

/// Removes the annotations of v1 and returns their values; drops an annotation that is not JSON, as
/// Kubernetes does.
fn take_annotations(value: &mut Value) -> Map<String, Value> {
    let all = [METRICS_ANNOTATION, CURRENT_ANNOTATION, CONDITIONS_ANNOTATION, BEHAVIOR_ANNOTATION];
    let mut carried = Map::new();
    for name in all {
        let text = value.pointer_mut("/metadata/annotations").map(|a| take(a, name));
        let read = text.as_ref().and_then(Value::as_str).map(serde_json::from_str);
        if let Some(Ok(content)) = read {
            carried.insert(name.to_owned(), content);
        }
    }
    carried
}

fn take(parent: &mut Value, field: &str) -> Value {
    parent.as_object_mut().and_then(|map| map.remove(field)).unwrap_or_default()
}

/// The field names with which v1 metrics replace the nested fields of `target` (or `current`).
fn flat_names(side: &str) -> [(String, &'static str); 3] {
    [
        (format!("{side}AverageUtilization"), "averageUtilization"),
        (format!("{side}AverageValue"), "averageValue"),
        (format!("{side}Value"), "value"),
    ]
}

/// Converts a metric of v1 to v2: `{name, targetAverageValue}` to `{name, target}`.
fn widen(metric: &Value, side: &str) -> Value {
    let mut metric = metric.clone();
    for (kind, source) in metric.as_object_mut().into_iter().flatten() {
        let Some(map) = source.as_object_mut() else { continue };
        let described = map.remove("target");
        let mut nested = Map::new();
        for (flat, name) in flat_names(side) {
            nested.extend(map.remove(&flat).map(|v| (name.to_owned(), v)));
        }
        // The average of an Object metric has a field name of its own.
        nested.extend(map.remove("averageValue").map(|v| ("averageValue".to_owned(), v)));
        if side == "target" {
            let type_ = match (nested.get("averageUtilization"), nested.get("averageValue")) {
                (Some(_), _) => "Utilization",
                (_, Some(_)) => "AverageValue",
                _ => "Value",
            };
            nested.insert("type".to_owned(), type_.into());
        }
        let name = map.remove("metricName");
        let selector = map.remove("metricSelector").or_else(|| map.remove("selector"));
        if let Some(name) = name {
            let mut identifier = json!({ "name": name });
            selector.into_iter().for_each(|s| identifier["selector"] = s);
            map.insert("metric".to_owned(), identifier);
        }
        if kind == "object" {
            map.extend(described.map(|d| ("describedObject".to_owned(), d)));
        }
        map.insert(side.to_owned(), Value::Object(nested));
    }
    metric
}

/// Converts the metrics of v2 to v1; null when there are none.
fn narrow(metrics: &[Value], side: &str) -> Value {
    if metrics.is_empty() {
        return Value::Null;
    }
    metrics.iter().map(|metric| narrow_one(metric, side)).collect()
}

fn narrow_one(metric: &Value, side: &str) -> Value {
    let mut metric = metric.clone();
    for (kind, source) in metric.as_object_mut().into_iter().flatten() {
        let Some(map) = source.as_object_mut() else { continue };
        let nested = map.remove(side).unwrap_or_default();
        for (flat, name) in flat_names(side) {
            let of_object = kind == "object" && name == "averageValue";
            let flat = if of_object { name.to_owned() } else { flat };
            map.extend(nested.get(name).map(|v| (flat, v.clone())));
        }
        if let Some(identifier) = map.remove("metric") {
            map.insert("metricName".to_owned(), identifier["name"].clone());
            let field = if kind == "external" { "metricSelector" } else { "selector" };
            let selector = identifier.get("selector").cloned();
            map.extend(selector.map(|s| (field.to_owned(), s)));
        }
        if kind == "object" {
            let described = map.remove("describedObject");
            map.extend(described.map(|d| ("target".to_owned(), d)));
        }
    }
    metric
}
