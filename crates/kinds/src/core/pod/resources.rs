//! The resources of containers and pods: amounts, devices, and their changes at run time.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::{
    api::core::v1::{ContainerResizePolicy, PodSpec, ResourceClaim, ResourceRequirements},
    apimachinery::pkg::api::resource::Quantity as Amount,
};
use model::Quantity;
use serde_json::Value;

use crate::{
    meta::{field::Check, names},
    usage,
};

/// The resources that a pod may request as a whole.
const OF_POD: [&str; 3] = ["cpu", "hugepages-", "memory"];

type Amounts = BTreeMap<String, Amount>;

/// The rule for the names of resources.
type NameRule = fn(&str, &str, &mut Check);

/// Validates the resources of a container; `claims` are those of its pod.
pub(crate) fn validate(
    at: &str,
    resources: &ResourceRequirements,
    claims: &BTreeSet<&str>,
    check: &mut Check,
) {
    validate_amounts(at, resources, resource_name, check);
    let used_claims = resources.claims.as_deref().unwrap_or_default();
    validate_claims(&format!("{at}.claims"), used_claims, claims, check);
}

/// Validates the resources that the runtime needs besides the containers.
pub(crate) fn validate_overhead(at: &str, overhead: &Amounts, check: &mut Check) {
    let limits = Some(overhead.clone());
    let resources = ResourceRequirements { limits, ..ResourceRequirements::default() };
    validate_amounts(at, &resources, resource_name, check);
}

/// Validates the resources of a pod as a whole.
pub(crate) fn validate_of_pod(
    at: &str,
    spec: &PodSpec,
    claims: &BTreeSet<&str>,
    check: &mut Check,
) {
    let Some(resources) = &spec.resources else { return };
    if spec.os.as_ref().is_some_and(|os| os.name == "windows") {
        return check.forbidden(at, "may not be set for a windows pod");
    }
    if let Some(used_claims) = &resources.claims {
        let text = "claims may not be set for Resources at pod-level";
        check.forbidden(format!("{at}.claims"), text);
        validate_claims(&format!("{at}.claims"), used_claims, claims, check);
    }
    validate_amounts(at, resources, name_of_pod, check);
    validate_shares(at, spec, resources, check);
}

/// Validates that the requests of a pod cover those of all its containers, and that no container
/// has a higher limit than the pod.
fn validate_shares(at: &str, spec: &PodSpec, pod: &ResourceRequirements, check: &mut Check) {
    let totals = together(spec);
    for (name, amount) in pod.requests.iter().flatten() {
        if let Some(together) = totals.get(name).filter(|t| **t > Quantity::of(amount)) {
            let text = format!(
                "must be greater than or equal to aggregate container requests of {together}"
            );
            check.invalid(format!("{at}.requests[{name}]"), &amount.0, text);
        }
    }
    for (i, c) in spec.containers.iter().enumerate() {
        let limits = c.resources.iter().flat_map(|r| r.limits.iter().flatten());
        for (name, limit) in limits {
            let most = pod.limits.as_ref().and_then(|limits| limits.get(name));
            if let Some(most) = most.filter(|most| Quantity::of(limit) > Quantity::of(most)) {
                let text = format!("must be less than or equal to pod limits of {}", most.0);
                check.invalid(format!("{at}.containers[{i}][{name}].limits"), &limit.0, text);
            }
        }
    }
}

/// The sum of the requests of all containers of a pod.
pub(crate) fn together(spec: &PodSpec) -> BTreeMap<String, Quantity> {
    let containers = PodSpec {
        containers: spec.containers.clone(),
        init_containers: spec.init_containers.clone(),
        ..PodSpec::default()
    };
    let value = serde_json::to_value(containers).unwrap_or(Value::Null);
    let all = usage::of_pod(&value, "requests");
    all.into_iter().map(|(name, amount)| (name, amount.quantity)).collect()
}

fn validate_amounts(at: &str, of: &ResourceRequirements, name_is: NameRule, check: &mut Check) {
    let empty = BTreeMap::new();
    let limits = of.limits.as_ref().unwrap_or(&empty);
    let requests = of.requests.as_ref().unwrap_or(&empty);
    for (name, amount) in limits {
        validate_amount(&format!("{at}.limits[{name}]"), name, amount, name_is, check);
    }
    for (name, amount) in requests {
        validate_amount(&format!("{at}.requests[{name}]"), name, amount, name_is, check);
        match limits.get(name) {
            Some(limit) if !overcommits(name) && Quantity::of(amount) != Quantity::of(limit) => {
                let text = format!("must be equal to {name} limit of {}", limit.0);
                check.invalid(format!("{at}.requests"), &amount.0, text);
            }
            Some(limit) if Quantity::of(amount) > Quantity::of(limit) => {
                let text = format!("must be less than or equal to {name} limit of {}", limit.0);
                check.invalid(format!("{at}.requests"), &amount.0, text);
            }
            None if !overcommits(name) => {
                let text = "Limit must be set for non overcommitable resources";
                check.required(format!("{at}.limits"), text);
            }
            _ => {}
        }
    }
    let has = |name: &str| limits.contains_key(name) || requests.contains_key(name);
    let huge = limits.keys().chain(requests.keys()).any(|n| n.starts_with(HUGE_PAGES));
    if huge && !has("cpu") && !has("memory") {
        check.forbidden(at, "HugePages require cpu or memory");
    }
}

const HUGE_PAGES: &str = "hugepages-";

/// Whether the resource needs no domain in its name.
fn standard(name: &str) -> bool {
    matches!(name, "cpu" | "memory" | "ephemeral-storage") || name.starts_with(HUGE_PAGES)
}

/// Whether the resource belongs to Kubernetes, and not to a device.
fn native(name: &str) -> bool {
    !name.contains('/') || name.contains("kubernetes.io/")
}

/// Whether the limits of a resource may be higher than the requests.
fn overcommits(name: &str) -> bool {
    native(name) && !name.starts_with(HUGE_PAGES)
}

/// Validates the name of a resource of a container.
pub(crate) fn resource_name(field: &str, name: &str, check: &mut Check) {
    plain_name(field, name, check);
    if !name.contains('/') && !standard(name) {
        check.invalid(field, name, "must be a standard resource for containers");
    }
}

/// Validates the name of a resource in a list of limits.
pub(crate) fn plain_name(field: &str, name: &str, check: &mut Check) {
    let rules = names::qualified_name(name);
    let known = name.contains('/') || standard(name) || usage::is_standard(name);
    if rules.is_empty() && !known && name != "storage" {
        check.invalid(field, name, "must be a standard resource type or fully qualified");
    }
    check.text(field, name, rules);
}

fn name_of_pod(field: &str, name: &str, check: &mut Check) {
    let rules = names::qualified_name(name);
    let known = name.contains('/') || standard(name) || usage::is_standard(name);
    if !rules.is_empty() {
        check.text(field, name, rules);
    } else if !known && name != "storage" {
        check.invalid(field, name, "must be a standard resource type or fully qualified");
    } else if !matches!(name, "cpu" | "memory") && !name.starts_with(HUGE_PAGES) {
        check.not_supported(field, name, &OF_POD);
    }
}

fn validate_amount(field: &str, name: &str, amount: &Amount, name_is: NameRule, check: &mut Check) {
    name_is(field, name, check);
    let value = Quantity::of(amount);
    if value.is_negative() {
        check.invalid(field, &amount.0, "must be greater than or equal to 0");
    }
    let whole = value == Quantity::units(value.as_units());
    if !native(name) && !whole {
        check.invalid(field, &amount.0, "must be an integer");
    }
    if let Some(page) = name.strip_prefix(HUGE_PAGES) {
        let page = Quantity::parse(page).unwrap_or_default().as_units();
        if page == 0 || value.as_units() % page != 0 {
            let text = format!("{} is not positive integer multiple of {name}", amount.0);
            check.invalid(field, &amount.0, text);
        }
    }
    let bytes = matches!(name, "memory" | "ephemeral-storage");
    if bytes && !whole {
        let text = format!("fractional byte value {:?} is invalid, must be an integer", amount.0);
        check.warn(field, text);
    }
}

/// Validates the device claims of a container: each names a claim of the pod, or one request of a
/// claim.
fn validate_claims(
    at: &str,
    used_claims: &[ResourceClaim],
    known: &BTreeSet<&str>,
    check: &mut Check,
) {
    let mut seen: BTreeSet<(&str, &str)> = BTreeSet::new();
    for (i, claim) in used_claims.iter().enumerate() {
        let (at, name) = (format!("{at}[{i}]"), claim.name.as_str());
        let request = claim.request.as_deref().unwrap_or_default();
        if name.is_empty() {
            check.required(at, "");
            continue;
        }
        if !request.is_empty() {
            check.text(&format!("{at}.request"), request, names::dns1123_label(request));
        }
        let whole = seen.contains(&(name, ""));
        let parts = seen.iter().filter(|(of, _)| *of == name).count();
        match request {
            _ if whole => check.duplicate(&at, name),
            "" => (0..parts).for_each(|_| check.duplicate(&at, name)),
            _ if seen.contains(&(name, request)) => {
                check.duplicate(&at, format!("{name}/{request}"));
            }
            _ => {}
        }
        seen.insert((name, request));
        if !known.contains(name) {
            let names: Vec<&str> = known.iter().copied().collect();
            let which = match names.as_slice() {
                [] => " which is empty".to_owned(),
                names => format!(": {}", names.join(", ")),
            };
            let text = format!("must be one of the names in pod.spec.resourceClaims{which}");
            let detail = format!("Not found: {name:?}: {text}");
            check.error(at, crate::Reason::NotFound, detail);
        }
    }
}

/// Validates the resize policy of a container.
pub(crate) fn validate_resizing(
    at: &str,
    policies: &[ContainerResizePolicy],
    restart: &str,
    check: &mut Check,
) {
    let mut seen = BTreeSet::new();
    for (i, policy) in policies.iter().enumerate() {
        let (name, then) = (policy.resource_name.as_str(), policy.restart_policy.as_str());
        if !seen.insert(name) {
            check.duplicate(format!("{at}[{i}]"), name);
        }
        for (value, known) in
            [(name, ["cpu", "memory"]), (then, ["NotRequired", "RestartContainer"])]
        {
            match value {
                "" => check.required(at, ""),
                value => check.one_of(at, value, &known),
            }
        }
        if restart == "Never" && then != "NotRequired" {
            let text = "must be 'NotRequired' when pod `restartPolicy` is 'Never'";
            check.invalid(at, then, text);
        }
    }
}
