//! The affinity of a pod: the nodes and pods that it prefers or needs to be near.

use std::collections::BTreeSet;

use k8s_openapi::{
    api::core::v1::{
        Affinity, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PodAffinityTerm,
        PodSpec, TopologySpreadConstraint, WeightedPodAffinityTerm,
    },
    apimachinery::pkg::apis::meta::v1::LabelSelector,
};

use crate::{
    meta,
    meta::{field::Check, names},
};

/// Whether nodes on which the pod cannot run are included.
const INCLUSION: [&str; 2] = ["Honor", "Ignore"];

/// Whether values must be valid label values; the values of a preference need not be.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Values {
    OfLabels,
    Any,
}

/// Validates the affinity of a pod.
pub(crate) fn validate(at: &str, affinity: &Affinity, check: &mut Check) {
    if let Some(node) = &affinity.node_affinity {
        let at = format!("{at}.nodeAffinity");
        if let Some(required) = &node.required_during_scheduling_ignored_during_execution {
            let at = format!("{at}.requiredDuringSchedulingIgnoredDuringExecution");
            validate_node_selector(&at, required, check);
        }
        let preferred = node.preferred_during_scheduling_ignored_during_execution.iter().flatten();
        for (i, term) in preferred.enumerate() {
            let at = format!("{at}.preferredDuringSchedulingIgnoredDuringExecution[{i}]");
            validate_weight(&at, term.weight, check);
            validate_node_term(&format!("{at}.preference"), &term.preference, Values::Any, check);
        }
    }
    let pods = affinity.pod_affinity.as_ref();
    let required =
        pods.and_then(|p| p.required_during_scheduling_ignored_during_execution.as_ref());
    let preferred =
        pods.and_then(|p| p.preferred_during_scheduling_ignored_during_execution.as_ref());
    validate_pod_terms(&format!("{at}.podAffinity"), required, preferred, check);
    let pods = affinity.pod_anti_affinity.as_ref();
    let required =
        pods.and_then(|p| p.required_during_scheduling_ignored_during_execution.as_ref());
    let preferred =
        pods.and_then(|p| p.preferred_during_scheduling_ignored_during_execution.as_ref());
    validate_pod_terms(&format!("{at}.podAntiAffinity"), required, preferred, check);
}

fn validate_pod_terms(
    at: &str,
    required: Option<&Vec<PodAffinityTerm>>,
    preferred: Option<&Vec<WeightedPodAffinityTerm>>,
    check: &mut Check,
) {
    for (i, term) in required.into_iter().flatten().enumerate() {
        let at = format!("{at}.requiredDuringSchedulingIgnoredDuringExecution[{i}]");
        validate_pod_term(&at, term, check);
    }
    for (i, term) in preferred.into_iter().flatten().enumerate() {
        let at = format!("{at}.preferredDuringSchedulingIgnoredDuringExecution[{i}]");
        validate_weight(&at, term.weight, check);
        validate_pod_term(&format!("{at}.podAffinityTerm"), &term.pod_affinity_term, check);
    }
}

fn validate_weight(at: &str, weight: i32, check: &mut Check) {
    if !(1..=100).contains(&weight) {
        check.invalid(format!("{at}.weight"), weight, "must be in the range 1-100");
    }
}

fn validate_pod_term(at: &str, term: &PodAffinityTerm, check: &mut Check) {
    if let Some(selector) = &term.label_selector {
        meta::validate_selector(&format!("{at}.labelSelector"), selector, check);
    }
    if let Some(selector) = &term.namespace_selector {
        meta::validate_selector(&format!("{at}.namespaceSelector"), selector, check);
    }
    for name in term.namespaces.iter().flatten() {
        check.text(&format!("{at}.namespace"), name, names::dns1123_label(name));
    }
    let keys = |keys: &Option<Vec<String>>| keys.clone().unwrap_or_default();
    let (same, other) = (keys(&term.match_label_keys), keys(&term.mismatch_label_keys));
    validate_keys(at, &same, &other, term.label_selector.as_ref(), check);
    let field = format!("{at}.topologyKey");
    if term.topology_key.is_empty() {
        check.required(&field, "can not be empty");
    }
    check.text(&field, &term.topology_key, names::qualified_name(&term.topology_key));
}

/// Validates the conditions that a pod or a volume sets for nodes.
pub(crate) fn validate_node_selector(at: &str, selector: &NodeSelector, check: &mut Check) {
    let field = format!("{at}.nodeSelectorTerms");
    if selector.node_selector_terms.is_empty() {
        check.required(&field, "must have at least one node selector term");
    }
    for (i, term) in selector.node_selector_terms.iter().enumerate() {
        validate_node_term(&format!("{field}[{i}]"), term, Values::OfLabels, check);
    }
}

fn validate_node_term(at: &str, term: &NodeSelectorTerm, values: Values, check: &mut Check) {
    for (i, e) in term.match_expressions.iter().flatten().enumerate() {
        validate_expression(&format!("{at}.matchExpressions[{i}]"), e, values, check);
    }
    for (i, e) in term.match_fields.iter().flatten().enumerate() {
        validate_node_field(&format!("{at}.matchFields[{i}]"), e, check);
    }
}

fn validate_expression(at: &str, e: &NodeSelectorRequirement, of: Values, check: &mut Check) {
    let values = e.values.as_deref().unwrap_or_default();
    match e.operator.as_str() {
        "In" | "NotIn" if values.is_empty() => {
            let text = "must be specified when `operator` is 'In' or 'NotIn'";
            check.required(format!("{at}.values"), text);
        }
        "Exists" | "DoesNotExist" if !values.is_empty() => {
            let text = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
            check.forbidden(format!("{at}.values"), text);
        }
        "Gt" | "Lt" if values.len() != 1 => {
            let text = "must be specified single value when `operator` is 'Lt' or 'Gt'";
            check.required(format!("{at}.values"), text);
        }
        "In" | "NotIn" | "Exists" | "DoesNotExist" | "Gt" | "Lt" => {}
        other => check.invalid(format!("{at}.operator"), other, "not a valid selector operator"),
    }
    check.text(&format!("{at}.key"), &e.key, names::qualified_name(&e.key));
    for (i, value) in values.iter().enumerate().filter(|_| of == Values::OfLabels) {
        check.text(&format!("{at}.values[{i}]"), value, names::label_value(value));
    }
}

/// Validates a condition on a field of a node, which may only be its name.
fn validate_node_field(at: &str, e: &NodeSelectorRequirement, check: &mut Check) {
    let values = e.values.as_deref().unwrap_or_default();
    if !["In", "NotIn"].contains(&e.operator.as_str()) {
        check.invalid(format!("{at}.operator"), &e.operator, "not a valid selector operator");
    } else if values.len() != 1 {
        let text = "must be only one value when `operator` is 'In' or 'NotIn' for node field \
                    selector";
        check.required(format!("{at}.values"), text);
    }
    if e.key != "metadata.name" {
        return check.invalid(format!("{at}.key"), &e.key, "not a valid field selector key");
    }
    for (i, value) in values.iter().enumerate() {
        check.text(&format!("{at}.values[{i}]"), value, names::dns1123_subdomain(value));
    }
}

/// Validates the keys of labels whose values are taken from the pod itself.
fn validate_keys(
    at: &str,
    same: &[String],
    other: &[String],
    selector: Option<&LabelSelector>,
    check: &mut Check,
) {
    for (field, keys) in [("matchLabelKeys", same), ("mismatchLabelKeys", other)] {
        let field = format!("{at}.{field}");
        if selector.is_none() && !keys.is_empty() {
            check.forbidden(field, "must not be specified when labelSelector is not set");
            continue;
        }
        for (i, key) in keys.iter().enumerate() {
            check.text(&format!("{field}[{i}]"), key, names::qualified_name(key));
        }
    }
    // The added key is the first occurrence, so only a second one is a duplicate.
    let labels = selector.iter().flat_map(|s| s.match_labels.iter().flatten());
    let mut keys_seen: BTreeSet<&str> = labels.map(|(key, _)| key.as_str()).collect();
    for e in selector.iter().flat_map(|s| s.match_expressions.iter().flatten()) {
        let index = same.iter().rposition(|key| *key == e.key);
        if let Some(i) = index.filter(|_| keys_seen.contains(e.key.as_str())) {
            let text = "exists in both matchLabelKeys and labelSelector";
            check.invalid(format!("{at}[{i}]"), &e.key, text);
        }
        keys_seen.insert(&e.key);
    }
    for (i, key) in same.iter().enumerate().filter(|(_, key)| other.contains(key)) {
        let text = "exists in both matchLabelKeys and mismatchLabelKeys";
        check.invalid(format!("{at}.matchLabelKeys[{i}]"), key, text);
    }
}

/// Validates the topology spread constraints of a pod.
pub(crate) fn validate_spread(at: &str, spec: &PodSpec, check: &mut Check) {
    let all = spec.topology_spread_constraints.as_deref().unwrap_or_default();
    for (i, spread) in all.iter().enumerate() {
        let at = format!("{at}.topologySpreadConstraints[{i}]");
        if spread.max_skew <= 0 {
            check.invalid(format!("{at}.maxSkew"), spread.max_skew, "must be greater than zero");
        }
        if spread.topology_key.is_empty() {
            check.required(format!("{at}.topologyKey"), "can not be empty");
        }
        let when = spread.when_unsatisfiable.as_str();
        let ways = ["DoNotSchedule", "ScheduleAnyway"];
        check.one_of(format!("{at}.whenUnsatisfiable"), when, &ways);
        if let Some(domains) = spread.min_domains {
            let field = format!("{at}.minDomains");
            if domains <= 0 {
                check.invalid(&field, domains, "must be greater than zero");
            }
            if when != "DoNotSchedule" {
                let text = format!(
                    "can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {when}"
                );
                check.invalid(&field, domains, text);
            }
        }
        let same = |other: &&TopologySpreadConstraint| {
            other.topology_key == spread.topology_key && other.when_unsatisfiable == when
        };
        if all[i + 1..].iter().any(|other| same(&other)) {
            let field = format!("{at}.{{topologyKey, whenUnsatisfiable}}");
            check.duplicate(field, format!("{{{}, {when}}}", spread.topology_key));
        }
        for (field, policy) in [
            ("nodeAffinityPolicy", &spread.node_affinity_policy),
            ("nodeTaintsPolicy", &spread.node_taints_policy),
        ] {
            if let Some(policy) = policy {
                check.one_of(format!("{at}.{field}"), policy, &INCLUSION);
            }
        }
        let keys = spread.match_label_keys.as_deref().unwrap_or_default();
        validate_keys(&at, keys, &[], spread.label_selector.as_ref(), check);
        if let Some(selector) = &spread.label_selector {
            meta::validate_selector(&format!("{at}.labelSelector"), selector, check);
        }
        if spread.label_selector.is_none() {
            let text = "a null labelSelector results in matching no pod";
            check.warn(format!("{at}.labelSelector"), text);
        }
    }
}
