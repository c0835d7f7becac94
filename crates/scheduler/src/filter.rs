//! Finds the nodes that can take a pod, and explains in Kubernetes' words why the others cannot.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Node, NodeCondition, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PodSpec, Taint,
    Toleration,
};
use model::{Labels, Object, tolerates};

use super::{
    demand::PodDemand,
    node::{Load, NodeState},
    volumes,
};

const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";

/// Returns the reason, in Kubernetes' words, why a node does not take a pod.
type Filter = fn(&PodDemand<'_>, &NodeState) -> Option<String>;

/// The filters that depend only on the pod and the node, so that no eviction changes their result.
/// As in Kubernetes, the first filter that fails gives the reason.
const FILTERS: &[Filter] = &[is_cordoned, has_another_name, is_tainted, is_unlike, missing_volumes];

/// The reason why a node rejects a pod, regardless of the other pods there.
pub(super) fn refusal(demand: &PodDemand<'_>, node: &NodeState) -> Option<String> {
    FILTERS.iter().find_map(|filter| filter(demand, node))
}

fn is_cordoned(demand: &PodDemand<'_>, node: &NodeState) -> Option<String> {
    let cordon = || Taint {
        key: UNSCHEDULABLE.to_owned(),
        effect: "NoSchedule".to_owned(),
        ..Taint::default()
    };
    let is_closed = node.facts.unschedulable && !is_tolerated(demand, &cordon());
    is_closed.then(|| "node(s) were unschedulable".to_owned())
}

fn has_another_name(demand: &PodDemand<'_>, node: &NodeState) -> Option<String> {
    let other = demand.node_name().filter(|name| *name != node.name.as_str());
    other.map(|_| "node(s) didn't match the requested node name".to_owned())
}

fn is_tainted(demand: &PodDemand<'_>, node: &NodeState) -> Option<String> {
    let taint = untolerated(demand, node)?;
    let value = taint.value.as_deref().unwrap_or_default();
    Some(format!("node(s) had untolerated taint {{{}: {value}}}", taint.key))
}

fn is_unlike(demand: &PodDemand<'_>, node: &NodeState) -> Option<String> {
    let text = "node(s) didn't match Pod's node affinity/selector";
    (!matches_affinity(demand.spec, node)).then(|| text.to_owned())
}

fn missing_volumes(demand: &PodDemand<'_>, node: &NodeState) -> Option<String> {
    volumes::refusal(&demand.volumes, node)
}

/// Whether a node with this load has enough capacity for a pod.
pub(super) fn has_capacity(demand: &PodDemand<'_>, node: &NodeState, load: &Load) -> bool {
    let (requested, all, used) = (&demand.share.requests, &node.facts.allocatable, &load.requested);
    load.pods < node.facts.pods_max
        && !is_short(requested.cpu, all.cpu, used.cpu)
        && !is_short(requested.memory, all.memory, used.memory)
        && (requested.other.is_empty() && demand.share.ports.is_empty()
            || insufficient_resources(demand, node, load).is_empty())
}

/// The resources that are insufficient for a pod on a node with this load.
pub(super) fn insufficient_resources(
    demand: &PodDemand<'_>,
    node: &NodeState,
    load: &Load,
) -> Vec<String> {
    if demand.share.ports.iter().any(|port| load.ports.iter().any(|taken| taken.meets(port))) {
        return vec!["node(s) didn't have free ports for the requested pod ports".to_owned()];
    }
    let mut missing = Vec::new();
    if load.pods + 1 > node.facts.pods_max {
        missing.push("Too many pods".to_owned());
    }
    let (requested, all, used) = (&demand.share.requests, &node.facts.allocatable, &load.requested);
    if is_short(requested.cpu, all.cpu, used.cpu) {
        missing.push("Insufficient cpu".to_owned());
    }
    if is_short(requested.memory, all.memory, used.memory) {
        missing.push("Insufficient memory".to_owned());
    }
    let of = |amounts: &BTreeMap<String, i64>, name: &str| amounts.get(name).copied().unwrap_or(0);
    for (name, amount) in &requested.other {
        if is_short(*amount, of(&all.other, name), of(&used.other, name)) {
            missing.push(format!("Insufficient {name}"));
        }
    }
    missing
}

fn is_short(requested: i64, all: i64, used: i64) -> bool {
    requested > 0 && requested > all - used
}

fn is_tolerated(demand: &PodDemand<'_>, taint: &Taint) -> bool {
    demand.spec.tolerations.iter().flatten().any(|toleration| tolerates(toleration, taint))
}

/// Whether a node is suitable for a pod that runs on each suitable node (a DaemonSet's).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Eligibility {
    /// The pod should run there.
    Runs,
    /// A pod that is already there stays, but no new pod starts, because of a later taint.
    Stays,
    /// The pod must not run there.
    Not,
}

/// Checks whether a node is suitable for a pod of a DaemonSet. Other pods on the node do not count
/// here: they are considered when the pod is placed.
pub fn eligibility(object: &Object, node: &Node, spec: &PodSpec) -> Eligibility {
    let name = object.key().name.as_str();
    let labels = object.meta().labels.clone().unwrap_or_default();
    let elsewhere = spec.node_name.as_deref().is_some_and(|n| !n.is_empty() && n != name);
    if elsewhere || object.is_terminating() || !is_chosen(spec, name, &labels) {
        return Eligibility::Not;
    }
    let mut taints = node.spec.as_ref().and_then(|s| s.taints.clone()).unwrap_or_default();
    let conditions = node.status.as_ref().and_then(|s| s.conditions.as_deref());
    taints.extend(implied_taint(conditions, &taints));
    let tolerations = spec.tolerations.as_deref().unwrap_or_default();
    if first_untolerated(&taints, tolerations).is_none() {
        return Eligibility::Runs;
    }
    taints.retain(|taint| taint.effect == "NoExecute");
    match first_untolerated(&taints, tolerations) {
        None => Eligibility::Stays,
        Some(_) => Eligibility::Not,
    }
}

/// The first taint of a node that keeps the pod away.
pub(super) fn untolerated<'a>(demand: &PodDemand<'_>, node: &'a NodeState) -> Option<&'a Taint> {
    first_untolerated(&node.facts.taints, demand.spec.tolerations.as_deref().unwrap_or_default())
}

fn first_untolerated<'a>(taints: &'a [Taint], tolerations: &[Toleration]) -> Option<&'a Taint> {
    let keeps_away = |t: &&Taint| matches!(t.effect.as_str(), "NoSchedule" | "NoExecute");
    taints.iter().filter(keeps_away).find(|taint| !tolerations.iter().any(|t| tolerates(t, taint)))
}

/// The number of `PreferNoSchedule` taints that the pod does not tolerate.
pub(super) fn disliked(demand: &PodDemand<'_>, node: &NodeState) -> i64 {
    let soft = node.facts.taints.iter().filter(|t| t.effect == "PreferNoSchedule");
    let disliked = soft.filter(|taint| !is_tolerated(demand, taint));
    i64::try_from(disliked.count()).unwrap_or(i64::MAX)
}

/// The taint for a node that is not ready, if the node controller has not added it yet.
pub(super) fn implied_taint(
    conditions: Option<&[NodeCondition]>,
    taints: &[Taint],
) -> Option<Taint> {
    let ready = conditions.into_iter().flatten().find(|c| c.type_ == "Ready");
    let name = match ready.map(|c| c.status.as_str()) {
        Some("True") => return None,
        Some("Unknown") => "unreachable",
        _ => "not-ready",
    };
    let key = format!("node.kubernetes.io/{name}");
    let tainted = taints.iter().any(|t| t.key == key);
    (!tainted).then(|| Taint { key, effect: "NoSchedule".to_owned(), ..Taint::default() })
}

/// Whether the node has the labels that `nodeSelector` and required affinity ask for.
pub(super) fn matches_affinity(spec: &PodSpec, node: &NodeState) -> bool {
    is_chosen(spec, node.name.as_str(), &node.facts.labels)
}

fn is_chosen(spec: &PodSpec, name: &str, labels: &Labels) -> bool {
    if is_of_windows(spec) && labels.get("kubernetes.io/os").is_none_or(|os| os != "windows") {
        return false;
    }
    let selected = spec.node_selector.iter().flatten();
    if !selected.into_iter().all(|(k, v)| labels.get(k) == Some(v)) {
        return false;
    }
    let affinity = spec.affinity.as_ref().and_then(|a| a.node_affinity.as_ref());
    let required =
        affinity.and_then(|a| a.required_during_scheduling_ignored_during_execution.as_ref());
    required.is_none_or(|r| is_selected(r, name, labels))
}

fn is_of_windows(spec: &PodSpec) -> bool {
    spec.os.as_ref().is_some_and(|os| os.name == "windows")
}

/// Whether a pod is restricted to certain nodes by labels.
pub(super) fn selects_nodes(spec: &PodSpec) -> bool {
    let affinity = spec.affinity.as_ref().and_then(|a| a.node_affinity.as_ref());
    spec.node_selector.as_ref().is_some_and(|labels| !labels.is_empty())
        || is_of_windows(spec)
        || affinity.is_some_and(|a| a.required_during_scheduling_ignored_during_execution.is_some())
}

/// The sum of the weights of preferred terms that the node meets.
pub(super) fn preferred(demand: &PodDemand<'_>, node: &NodeState) -> i64 {
    let affinity = demand.spec.affinity.as_ref().and_then(|a| a.node_affinity.as_ref());
    let terms = affinity
        .and_then(|a| a.preferred_during_scheduling_ignored_during_execution.as_ref())
        .into_iter()
        .flatten();
    terms.filter(|t| matches_term(&t.preference, node)).map(|t| i64::from(t.weight)).sum()
}

/// Whether one of the terms matches a node.
pub(super) fn is_selected(selector: &NodeSelector, name: &str, labels: &Labels) -> bool {
    selector.node_selector_terms.iter().any(|term| matches(term, name, labels))
}

fn matches_term(term: &NodeSelectorTerm, node: &NodeState) -> bool {
    matches(term, node.name.as_str(), &node.facts.labels)
}

/// A term without any requirement matches no node.
fn matches(term: &NodeSelectorTerm, name: &str, node_labels: &Labels) -> bool {
    let labels = term.match_expressions.as_deref().unwrap_or_default();
    let fields = term.match_fields.as_deref().unwrap_or_default();
    let label = |r: &NodeSelectorRequirement| node_labels.get(&r.key).map(String::as_str);
    let field = |r: &NodeSelectorRequirement| (r.key == "metadata.name").then_some(name);
    !(labels.is_empty() && fields.is_empty())
        && labels.iter().all(|r| meets(r, label(r)))
        && fields.iter().all(|r| meets(r, field(r)))
}

fn meets(requirement: &NodeSelectorRequirement, value: Option<&str>) -> bool {
    let values = requirement.values.as_deref().unwrap_or_default();
    let among = |v: &str| values.iter().any(|one| one == v);
    let compare = |holds: fn(&i64, &i64) -> bool| {
        let own = value.and_then(|v| v.parse().ok());
        let bound = values.first().and_then(|v| v.parse().ok());
        matches!((own, bound), (Some(own), Some(bound)) if holds(&own, &bound))
    };
    match requirement.operator.as_str() {
        "In" => value.is_some_and(among),
        "NotIn" => !value.is_some_and(among),
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        "Gt" => compare(i64::gt),
        "Lt" => compare(i64::lt),
        _ => false,
    }
}
