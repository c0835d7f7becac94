//! The conditions that a pod sets for other pods: affinity, anti-affinity and spreading.
//!
//! Source: kubernetes.io/docs/concepts/scheduling-eviction/assign-pod-node and
//! topology-spread-constraints.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::{
    api::core::v1::{PodAffinityTerm, PodSpec, TopologySpreadConstraint, WeightedPodAffinityTerm},
    apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement},
};
use model::{Labels, Object, Selector};

/// The label of a Node with its zone.
pub const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// The labels and skews with which Kubernetes spreads pods without constraints.
const SPREAD_BY_DEFAULT: [(&str, i64); 2] = [("kubernetes.io/hostname", 3), (ZONE_LABEL, 5)];

/// The labels whose topologies matter to a pod.
pub(super) fn topology_keys<'a>(
    spec: &'a PodSpec,
    pod: &'a Neighbour,
) -> impl Iterator<Item = &'a str> {
    let spread = spec.topology_spread_constraints.iter().flatten();
    let by_default = SPREAD_BY_DEFAULT.into_iter().map(|(key, _)| key);
    by_default.chain(spread.map(|c| &*c.topology_key)).chain(pod.affinity.keys())
}

/// The labels of each namespace.
pub(super) type Namespaces = BTreeMap<String, Labels>;

/// The facts about a pod that matter to other pods.
#[derive(Clone, Debug)]
pub(super) struct Neighbour {
    pub(super) namespace: String,
    /// The uid of the pod's controller; empty for a pod without one.
    pub(super) owner: String,
    pub(super) labels: Labels,
    pub(super) affinity: Affinity,
}

/// The pods that a pod must or prefers to be near, and those that it must or prefers to avoid.
#[derive(Clone, Debug, Default)]
pub(super) struct Affinity {
    pub(super) near: Vec<Term>,
    pub(super) apart: Vec<Term>,
    /// The preferences with their weights; a negative weight means that the pod prefers to avoid
    /// the others.
    pub(super) preferred: Vec<(i64, Term)>,
}

/// A selection of pods, and the label whose value the nodes of both pods must share.
#[derive(Clone, Debug)]
pub(super) struct Term {
    pub(super) topology_key: String,
    /// `None` matches no pod.
    selector: Option<Selector>,
    namespaces: BTreeSet<String>,
    namespace_selector: Option<Selector>,
}

impl Neighbour {
    pub(super) fn of(object: &Object, spec: &PodSpec) -> Self {
        let labels = object.meta().labels.clone().unwrap_or_default();
        let namespace = object.key().namespace.to_string();
        Self {
            affinity: Affinity::of(spec, &namespace, &labels),
            owner: object.controller_uid().unwrap_or_default().to_owned(),
            namespace,
            labels,
        }
    }
}

impl Affinity {
    fn of(spec: &PodSpec, namespace: &str, labels: &Labels) -> Self {
        let Some(affinity) = &spec.affinity else { return Self::default() };
        let term = |term: &PodAffinityTerm| Term::of(term, namespace, labels);
        let (near, apart) = (affinity.pod_affinity.as_ref(), affinity.pod_anti_affinity.as_ref());
        let weighed = |sign: i64| {
            move |preferred: &WeightedPodAffinityTerm| {
                (
                    sign * i64::from(preferred.weight),
                    Term::of(&preferred.pod_affinity_term, namespace, labels),
                )
            }
        };
        let required = |terms: Option<&Vec<PodAffinityTerm>>| -> Vec<Term> {
            terms.into_iter().flatten().map(term).collect()
        };
        let wanted = near
            .and_then(|a| a.preferred_during_scheduling_ignored_during_execution.as_ref())
            .into_iter()
            .flatten()
            .map(weighed(1));
        let unwanted = apart
            .and_then(|a| a.preferred_during_scheduling_ignored_during_execution.as_ref())
            .into_iter()
            .flatten()
            .map(weighed(-1));
        Self {
            near: required(
                near.and_then(|a| a.required_during_scheduling_ignored_during_execution.as_ref()),
            ),
            apart: required(
                apart.and_then(|a| a.required_during_scheduling_ignored_during_execution.as_ref()),
            ),
            preferred: wanted.chain(unwanted).collect(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.near.is_empty() && self.apart.is_empty() && self.preferred.is_empty()
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &str> {
        let preferred = self.preferred.iter().map(|(_, term)| term);
        self.near.iter().chain(&self.apart).chain(preferred).map(|term| &*term.topology_key)
    }
}

impl Term {
    fn of(term: &PodAffinityTerm, namespace: &str, labels: &Labels) -> Self {
        let mut namespaces: BTreeSet<String> = term.namespaces.iter().flatten().cloned().collect();
        let namespace_selector = term.namespace_selector.as_ref();
        if namespaces.is_empty() && namespace_selector.is_none() {
            namespaces.insert(namespace.to_owned());
        }
        let (same, other) = (term.match_label_keys.as_ref(), term.mismatch_label_keys.as_ref());
        Self {
            topology_key: term.topology_key.clone(),
            selector: selector(term.label_selector.as_ref(), same, other, labels),
            namespaces,
            namespace_selector: namespace_selector
                .and_then(|selector| Selector::from_label_selector(selector).ok()),
        }
    }

    /// Whether the term selects a pod.
    pub(super) fn means(&self, pod: &Neighbour, namespaces: &Namespaces) -> bool {
        let by_labels = |selector: &Selector| selector.matches(namespaces.get(&pod.namespace));
        (self.namespaces.contains(&pod.namespace)
            || self.namespace_selector.as_ref().is_some_and(by_labels))
            && self.selector.as_ref().is_some_and(|selector| selector.matches(Some(&pod.labels)))
    }
}

/// A selector with the labels that `matchLabelKeys` and `mismatchLabelKeys` add: the pod's own
/// values.
fn selector(
    selector: Option<&LabelSelector>,
    same: Option<&Vec<String>>,
    other: Option<&Vec<String>>,
    labels: &Labels,
) -> Option<Selector> {
    let mut selector = selector?.clone();
    for (keys, operator) in [(same, "In"), (other, "NotIn")] {
        let own = keys.into_iter().flatten().filter_map(|key| labels.get_key_value(key));
        let added = own.map(|(key, value)| LabelSelectorRequirement {
            key: key.clone(),
            operator: operator.to_owned(),
            values: Some(vec![value.clone()]),
        });
        selector.match_expressions.get_or_insert_default().extend(added);
    }
    Selector::from_label_selector(&selector).ok()
}

/// The pods that a constraint counts, all in the namespace of its pod.
#[derive(Clone, Debug)]
pub(super) enum Alike {
    /// The pods that match the selector; without a selector, none.
    Selected(Option<Selector>),
    /// The pods of the same owner.
    Owned(String),
}

/// A limit for the uneven distribution of similar pods over the domains of a label.
#[derive(Clone, Debug)]
pub(super) struct Constraint {
    pub(super) topology_key: String,
    /// The number of pods by which a domain may exceed the domain with the fewest.
    pub(super) skew_max: i64,
    /// With fewer domains than this, the lowest number counts as zero.
    pub(super) domains_min: usize,
    /// Whether the constraint excludes nodes, rather than only preferring others.
    pub(super) is_hard: bool,
    /// Whether to count nodes that the pod's own selector or affinity excludes.
    pub(super) ignores_affinity: bool,
    /// Whether to count nodes whose taints the pod does not tolerate.
    pub(super) ignores_taints: bool,
    pub(super) alike: Alike,
}

impl Constraint {
    fn of(constraint: &TopologySpreadConstraint, labels: &Labels) -> Self {
        let keys = constraint.match_label_keys.as_ref();
        let domains_min = constraint.min_domains.unwrap_or(1);
        Self {
            topology_key: constraint.topology_key.clone(),
            skew_max: i64::from(constraint.max_skew),
            domains_min: usize::try_from(domains_min).unwrap_or(1),
            is_hard: constraint.when_unsatisfiable == "DoNotSchedule",
            ignores_affinity: constraint.node_affinity_policy.as_deref() == Some("Ignore"),
            ignores_taints: constraint.node_taints_policy.as_deref() != Some("Honor"),
            alike: Alike::Selected(selector(
                constraint.label_selector.as_ref(),
                keys,
                None,
                labels,
            )),
        }
    }

    /// The constraints of a pod. Without any, those of Kubernetes' defaults for pods with an owner:
    /// soft constraints over nodes and zones.
    pub(super) fn all(spec: &PodSpec, pod: &Neighbour) -> Vec<Self> {
        let own = spec.topology_spread_constraints.as_deref().unwrap_or_default();
        if !own.is_empty() {
            return own.iter().map(|constraint| Self::of(constraint, &pod.labels)).collect();
        }
        if pod.owner.is_empty() {
            return Vec::new();
        }
        let soft = |(topology_key, skew_max): (&str, i64)| Self {
            topology_key: topology_key.to_owned(),
            skew_max,
            domains_min: 1,
            is_hard: false,
            ignores_affinity: false,
            ignores_taints: true,
            alike: Alike::Owned(pod.owner.clone()),
        };
        SPREAD_BY_DEFAULT.map(soft).into()
    }

    /// Whether the constraint of a pod in `namespace` counts a pod.
    pub(super) fn counts(&self, pod: &Neighbour, namespace: &str) -> bool {
        pod.namespace == namespace
            && match &self.alike {
                Alike::Selected(selector) => {
                    selector.as_ref().is_some_and(|selector| selector.matches(Some(&pod.labels)))
                }
                Alike::Owned(owner) => pod.owner == *owner,
            }
    }
}
