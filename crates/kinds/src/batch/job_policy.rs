//! The policies that decide when a Job has failed or succeeded: rules about exit codes, conditions
//! and indexes.

use std::collections::BTreeSet;

use k8s_openapi::api::{
    batch::v1::{
        JobSpec, PodFailurePolicy, PodFailurePolicyOnExitCodesRequirement, PodFailurePolicyRule,
        SuccessPolicy, SuccessPolicyRule,
    },
    core::v1::PodTemplateSpec,
};

use crate::{
    Reason,
    meta::{field::Check, names},
};

const ACTIONS: [&str; 4] = ["Count", "FailIndex", "FailJob", "Ignore"];
/// Maximum number of rules per policy, and of conditions per rule.
const RULES_MAX: usize = 20;
/// Maximum number of exit codes per rule.
const CODES_MAX: usize = 255;

/// Validates the failure policy of a Job.
pub(crate) fn validate_failure(
    at: &str,
    spec: &JobSpec,
    policy: &PodFailurePolicy,
    check: &mut Check,
) {
    at_most(&format!("{at}.rules"), policy.rules.len(), RULES_MAX, check);
    let containers = containers(&spec.template);
    let per_index = spec.backoff_limit_per_index.is_some();
    for (i, rule) in policy.rules.iter().enumerate() {
        let at = format!("{at}.rules[{i}]");
        let action = format!("{at}.action");
        match rule.action.as_str() {
            "" => check.required(action, &format!("valid values: {ACTIONS:?}")),
            "FailIndex" if !per_index => {
                let text = "requires the backoffLimitPerIndex to be set";
                check.invalid(action, &rule.action, text);
            }
            known => check.one_of(action, known, &ACTIONS),
        }
        validate_rule(&at, rule, &containers, check);
    }
}

fn at_most(field: &str, count: usize, most: usize, check: &mut Check) {
    if count > most {
        let text = format!("Too many: {count}: must have at most {most} items");
        check.error(field, Reason::TooMany, text);
    }
}

fn containers(template: &PodTemplateSpec) -> BTreeSet<&str> {
    let spec = template.spec.iter();
    let all = spec.flat_map(|s| s.containers.iter().chain(s.init_containers.iter().flatten()));
    all.map(|c| c.name.as_str()).collect()
}

fn validate_rule(
    at: &str,
    rule: &PodFailurePolicyRule,
    containers: &BTreeSet<&str>,
    check: &mut Check,
) {
    let conditions = rule.on_pod_conditions.as_deref().unwrap_or_default();
    if let Some(codes) = &rule.on_exit_codes {
        validate_codes(&format!("{at}.onExitCodes"), codes, containers, check);
    }
    at_most(&format!("{at}.onPodConditions"), conditions.len(), RULES_MAX, check);
    for (i, condition) in conditions.iter().enumerate() {
        let at = format!("{at}.onPodConditions[{i}]");
        let kind = &condition.type_;
        check.text(&format!("{at}.type"), kind, names::qualified_name(kind));
        let status = condition.status.as_deref().unwrap_or_default();
        check.one_of(format!("{at}.status"), status, &["False", "True", "Unknown"]);
    }
    match (rule.on_exit_codes.is_some(), conditions.is_empty()) {
        (false, true) => {
            let text = "specifying one of OnExitCodes and OnPodConditions is required";
            check.invalid(at, rule, text);
        }
        (true, false) => {
            let text = "specifying both OnExitCodes and OnPodConditions is not supported";
            check.invalid(at, rule, text);
        }
        _ => {}
    }
}

fn validate_codes(
    at: &str,
    codes: &PodFailurePolicyOnExitCodesRequirement,
    containers: &BTreeSet<&str>,
    check: &mut Check,
) {
    let operators = ["In", "NotIn"];
    match codes.operator.as_str() {
        "" => check.required(format!("{at}.operator"), &format!("valid values: {operators:?}")),
        operator => check.one_of(format!("{at}.operator"), operator, &operators),
    }
    if let Some(name) = codes.container_name.as_deref().filter(|name| !containers.contains(name)) {
        let text = "must be one of the container or initContainer names in the pod template";
        check.invalid(format!("{at}.containerName"), name, text);
    }
    let field = format!("{at}.values");
    if codes.values.is_empty() {
        check.invalid(&field, &codes.values, "at least one value is required");
    }
    at_most(&field, codes.values.len(), CODES_MAX, check);
    let mut seen = BTreeSet::new();
    for (i, code) in codes.values.iter().enumerate() {
        if codes.operator == "In" && *code == 0 {
            check.invalid(format!("{field}[{i}]"), code, "must not be 0 for the In operator");
        }
        if !seen.insert(code) {
            check.duplicate(format!("{field}[{i}]"), code);
        }
    }
    if !codes.values.is_sorted() {
        check.invalid(field, &codes.values, "must be ordered");
    }
}

/// Validates the success policy of a Job with `completions` indexed pods.
pub(crate) fn validate_success(
    at: &str,
    policy: &SuccessPolicy,
    completions: i32,
    check: &mut Check,
) {
    let field = format!("{at}.rules");
    if policy.rules.is_empty() {
        let text = "at least one rules must be specified when the successPolicy is specified";
        check.required(&field, text);
    }
    at_most(&field, policy.rules.len(), RULES_MAX, check);
    for (i, rule) in policy.rules.iter().enumerate() {
        validate_success_rule(&format!("{field}[{i}]"), rule, completions, check);
    }
}

fn validate_success_rule(at: &str, rule: &SuccessPolicyRule, completions: i32, check: &mut Check) {
    if rule.succeeded_count.is_none() && rule.succeeded_indexes.is_none() {
        let text = "at least one of succeededCount or succeededIndexes must be specified";
        check.required(at, text);
    }
    let mut indexes = None;
    if let Some(text) = rule.succeeded_indexes.as_deref() {
        match count_indexes(text, completions) {
            Ok(count) => indexes = Some(count),
            Err(why) => {
                let why = format!("error parsing succeededIndexes: {why}");
                check.invalid(format!("{at}.succeededIndexes"), text, why);
                indexes = Some(0);
            }
        }
    }
    let Some(count) = rule.succeeded_count else { return };
    let field = format!("{at}.succeededCount");
    check.not_negative(&field, Some(i64::from(count)));
    if count > completions {
        let text = format!(
            "must be less than or equal to {completions} (the number of specified completions)"
        );
        check.invalid(&field, count, text);
    }
    if let Some(indexes) = indexes.filter(|indexes| count > *indexes) {
        let text = format!(
            "must be less than or equal to {indexes} (the number of indexes in the specified \
             succeededIndexes field)"
        );
        check.invalid(&field, count, text);
    }
}

/// The number of indexes in a text like `0,2-4`; each must be below `completions`, in ascending
/// order.
fn count_indexes(text: &str, completions: i32) -> Result<i32, String> {
    let (mut count, mut last) = (0, -1);
    for interval in text.split(',').filter(|_| !text.is_empty()) {
        let index = |text: &str| match text.parse::<i32>() {
            Ok(index) if index >= completions => Err(format!("too large index: {text:?}")),
            Ok(index) if index >= 0 => Ok(index),
            _ => Err(format!("cannot convert string to integer for index: {text:?}")),
        };
        let (first, end) = interval.split_once('-').unwrap_or((interval, interval));
        let (first, end) = (index(first)?, index(end)?);
        if first > end || first <= last {
            return Err(format!("non-increasing order, previous: {last}, current: {first}"));
        }
        (count, last) = (count + end - first + 1, end);
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indexes_must_be_ascending_and_below_completions() {
        let counts = [("", 0), ("3", 1), ("0,2-3", 3)];
        assert!(counts.iter().all(|(text, count)| count_indexes(text, 4) == Ok(*count)));
        for wrong in ["4", "2,1", "3-2", "1,1", "a", "-1", "1,"] {
            assert!(count_indexes(wrong, 4).is_err(), "{wrong}");
        }
    }
}
