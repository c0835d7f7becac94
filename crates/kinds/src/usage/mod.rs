//! The usage of objects: the amounts that containers request, and the part that a ResourceQuota
//! counts (kubernetes.io/docs/concepts/policy/resource-quotas).
//!
//! Input: objects and a quota's spec. Output: [`Amounts`]. Called by admission, which rejects
//! objects that exceed a quota, and by the controller that maintains a quota's status. Never reads
//! State: the caller provides the objects.

mod amounts;
mod names;

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{ResourceQuotaSpec, ScopedResourceSelectorRequirement};
use serde_json::{Value, json};

pub use amounts::{Amount, Amounts, add, containers, of_pod, read};
pub use names::COMPUTE;
use names::{BARE, OF_CLASS, OF_SERVICES, STORAGE};
pub(super) use names::{computed, is_count, is_standard};

use model::{GroupKind, Object};

use super::{Kinds, is_part_pod};

/// The bounds of a quota.
pub fn hard(spec: &ResourceQuotaSpec) -> Amounts {
    let texts = spec.hard.iter().flatten();
    texts.map(|(name, text)| (name.clone(), Amount::read(&json!(text)))).collect()
}

/// The kinds whose objects count for at least one name in `hard`.
pub fn counted_kinds(kinds: &Kinds, hard: &Amounts) -> BTreeSet<GroupKind> {
    hard.keys().filter_map(|name| kind_of(kinds, name)).collect()
}

/// The usage of a quota by all objects of its namespace. Resources that are not counted are
/// skipped.
pub fn used<'a>(
    kinds: &Kinds,
    spec: &ResourceQuotaSpec,
    hard: &Amounts,
    objects: impl Iterator<Item = &'a Object>,
) -> Amounts {
    let mut used: Amounts = hard.keys().map(|name| (name.clone(), Amount::default())).collect();
    for object in objects {
        add(&mut used, &share(kinds, spec, hard, object));
    }
    used
}

/// The usage of a quota by one stored object: none if the object is out of scope, has terminated,
/// or only represents a mainstay component.
pub fn share(kinds: &Kinds, spec: &ResourceQuotaSpec, hard: &Amounts, object: &Object) -> Amounts {
    if is_part_pod(object) {
        return Amounts::new();
    }
    let value = object.value();
    match is_over(&value) || !in_scope(spec, object, &value) {
        true => Amounts::new(),
        false => counted(kinds, object, &value, hard),
    }
}

/// The amounts by which a change of an object raises the usage of a quota.
pub fn growth(
    kinds: &Kinds,
    spec: &ResourceQuotaSpec,
    hard: &Amounts,
    before: &Object,
    after: &Object,
) -> Amounts {
    // A manifest has no status, but the pod that it changes has ended all the same.
    if is_over(&before.value()) {
        return Amounts::new();
    }
    let had = share(kinds, spec, hard, before);
    let more = |(name, amount): (String, Amount)| {
        let excess = amount.above(had.get(&name).copied().unwrap_or_default())?;
        Some((name, excess))
    };
    share(kinds, spec, hard, after).into_iter().filter_map(more).collect()
}

/// The status of a quota.
pub fn status(hard: &Amounts, used: &Amounts) -> Value {
    let text = |amounts: &Amounts| -> BTreeMap<String, String> {
        amounts.iter().map(|(name, amount)| (name.clone(), amount.to_string())).collect()
    };
    json!({ "hard": text(hard), "used": text(used) })
}

/// The kind whose objects count under a name.
fn kind_of(kinds: &Kinds, name: &str) -> Option<GroupKind> {
    let plural = match name.strip_prefix("count/") {
        Some(counted) => counted,
        None if OF_SERVICES.contains(&name) => "services",
        None if name == STORAGE || name.contains(OF_CLASS) => "persistentvolumeclaims",
        None if BARE.contains(&name) => name,
        None => "pods",
    };
    let (plural, group) = plural.split_once('.').unwrap_or((plural, ""));
    let mut found = kinds.iter().filter(|info| info.plural == plural && info.group == group);
    found.next().map(|info| info.group_kind())
}

/// The counted usage of one object, when the object is in scope.
pub fn counted(kinds: &Kinds, object: &Object, value: &Value, hard: &Amounts) -> Amounts {
    let Some(info) = kinds.lookup(&object.key().kind) else { return Amounts::new() };
    let one = Amount::units(1);
    let mut adds = Amounts::from([(format!("count/{}", info.resource()), one)]);
    if info.group.is_empty() && BARE.contains(&info.plural.as_str()) {
        adds.insert(info.plural.to_string(), one);
    }
    match (info.group.as_str(), info.plural.as_str()) {
        ("", "pods") => adds.extend(compute(&value["spec"])),
        ("", "persistentvolumeclaims") => {
            let storage = &value["spec"]["resources"]["requests"]["storage"];
            adds.insert(STORAGE.to_owned(), Amount::read(storage));
            let legacy = object.annotation("volume.beta.kubernetes.io/storage-class");
            if let Some(class) = legacy.or(value["spec"]["storageClassName"].as_str()) {
                adds.insert(format!("{class}{OF_CLASS}{STORAGE}"), Amount::read(storage));
                adds.insert(format!("{class}{OF_CLASS}persistentvolumeclaims"), one);
            }
        }
        ("", "services") => adds.extend(of_service(&value["spec"])),
        _ => {}
    }
    adds.retain(|name, amount| hard.contains_key(name) && !amount.is_zero());
    adds
}

fn compute(spec: &Value) -> Amounts {
    let mut found = Amounts::new();
    for (which, amounts) in
        [("requests", of_pod(spec, "requests")), ("limits", of_pod(spec, "limits"))]
    {
        for (name, amount) in amounts {
            if which == "requests" && COMPUTE.contains(&name.as_str()) {
                found.insert(name.clone(), amount);
            }
            found.insert(format!("{which}.{name}"), amount);
        }
    }
    found
}

fn of_service(spec: &Value) -> Amounts {
    let balanced = spec["type"] == "LoadBalancer";
    let ports = spec["ports"].as_array().map_or(0, Vec::len);
    let ports = i64::try_from(ports).unwrap_or(i64::MAX);
    let node_ports = match spec["type"].as_str() {
        Some("NodePort") => ports,
        Some("LoadBalancer") if spec["allocateLoadBalancerNodePorts"] != false => ports,
        _ => 0,
    };
    Amounts::from([
        ("services.loadbalancers".to_owned(), Amount::units(balanced.into())),
        ("services.nodeports".to_owned(), Amount::units(node_ports)),
    ])
}

/// Whether an object is a terminated pod, which uses no resources.
fn is_over(value: &Value) -> bool {
    value["kind"] == "Pod"
        && matches!(value["status"]["phase"].as_str(), Some("Succeeded" | "Failed"))
}

/// Whether a quota applies to an object.
pub fn in_scope(spec: &ResourceQuotaSpec, object: &Object, value: &Value) -> bool {
    let scopes = spec.scopes.iter().flatten().map(|scope| requirement(scope));
    let selected = spec.scope_selector.iter().flat_map(|s| s.match_expressions.iter().flatten());
    let all: Vec<_> = scopes.chain(selected.cloned()).collect();
    let kind_of_scope = |scope: &ScopedResourceSelectorRequirement| match scope.scope_name.as_str()
    {
        "VolumeAttributesClass" => GroupKind::new("", "PersistentVolumeClaim"),
        _ => GroupKind::new("", "Pod"),
    };
    all.iter().all(|scope| {
        object.key().kind == kind_of_scope(scope) && holds(scope, &value["spec"], &value["status"])
    })
}

fn requirement(scope: &str) -> ScopedResourceSelectorRequirement {
    ScopedResourceSelectorRequirement {
        scope_name: scope.to_owned(),
        operator: "Exists".to_owned(),
        values: None,
    }
}

fn holds(scope: &ScopedResourceSelectorRequirement, spec: &Value, status: &Value) -> bool {
    let ends = spec["activeDeadlineSeconds"].as_i64().is_some();
    let best_effort = || {
        let lists = ["containers", "initContainers"];
        let mut all = lists.iter().flat_map(|list| containers(spec, list));
        let asks = |container: &Value, which: &str| {
            let of = read(&container["resources"][which]);
            ["cpu", "memory"].iter().any(|name| of.get(*name).is_some_and(|a| !a.is_zero()))
        };
        !all.any(|container| asks(container, "requests") || asks(container, "limits"))
    };
    match scope.scope_name.as_str() {
        "Terminating" => ends,
        "NotTerminating" => !ends,
        "BestEffort" => best_effort(),
        "NotBestEffort" => !best_effort(),
        "PriorityClass" => has_class(scope, &spec["priorityClassName"]),
        "VolumeAttributesClass" => {
            // While its class changes, a PVC counts for the old one and the new one.
            let mut classes = vec![
                &spec["volumeAttributesClassName"],
                &status["currentVolumeAttributesClassName"],
                &status["modifyVolumeStatus"]["targetVolumeAttributesClassName"],
            ];
            classes.retain(|class| class.as_str().is_some_and(|name| !name.is_empty()));
            classes.extend(classes.is_empty().then_some(&Value::Null));
            classes.iter().any(|class| has_class(scope, class))
        }
        "CrossNamespacePodAffinity" => has_cross_namespace_affinity(spec),
        _ => false,
    }
}

fn has_class(scope: &ScopedResourceSelectorRequirement, class: &Value) -> bool {
    let class = class.as_str().unwrap_or_default();
    let named = scope.values.iter().flatten().any(|value| value == class);
    match scope.operator.as_str() {
        "In" => named,
        "NotIn" => !named,
        "Exists" => !class.is_empty(),
        _ => class.is_empty(),
    }
}

/// Whether a term of a pod's affinity or anti-affinity selects namespaces.
fn has_cross_namespace_affinity(spec: &Value) -> bool {
    let selects = |term: &Value| {
        term["namespaces"].as_array().is_some_and(|all| !all.is_empty())
            || !term["namespaceSelector"].is_null()
    };
    ["podAffinity", "podAntiAffinity"].iter().any(|kind| {
        let terms = |list: &str| spec["affinity"][kind][list].as_array().into_iter().flatten();
        terms("requiredDuringSchedulingIgnoredDuringExecution").any(selects)
            || terms("preferredDuringSchedulingIgnoredDuringExecution")
                .any(|one| selects(&one["podAffinityTerm"]))
    })
}
