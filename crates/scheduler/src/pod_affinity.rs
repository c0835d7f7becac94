//! The effect of the running pods on a new pod: they exclude nodes, and change the scores of
//! others.
//!
//! The result is kept for similar pods, and updated for each pod that starts or ends.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    demand::PodDemand,
    filter,
    node::NodeState,
    node_index::{Heads, NodeIndex, PodEquivalenceClass, PodGroups},
    score::SCORE_MAX,
    terms::{Alike, Constraint, Neighbour},
    topology::Tally,
};

/// The weight of a node for a pod that must be near the new pod.
const NEAR_WEIGHT: i64 = 1;

/// The distribution of the pods that a constraint counts.
#[derive(Clone, Debug)]
struct Spread {
    constraint: Constraint,
    tally: Tally,
    /// Whether the constraint counts the new pod too.
    counts_itself: bool,
    /// The nodes whose pods count; `None` for all nodes.
    counted: Option<Vec<bool>>,
    /// The domains with at least one such node.
    domains: Vec<bool>,
    /// The lowest number of pods in any of these domains.
    least: i64,
}

/// The effect of all running pods on pods of one kind.
#[derive(Clone, Debug)]
pub(super) struct PodAffinityRules {
    pod: Arc<Neighbour>,
    /// For each affinity term of the pod, the pods that match all terms.
    near: Vec<Tally>,
    /// Whether the pod matches its own affinity terms.
    wants_its_like: bool,
    /// For each anti-affinity term of the pod, the pods that match the term.
    apart: Vec<Tally>,
    /// Pods whose anti-affinity excludes this pod, by the label of their term.
    closed: BTreeMap<String, Tally>,
    /// The preference for each domain, by its label.
    liked: BTreeMap<String, Tally>,
    hard: Vec<Spread>,
    soft: Vec<Spread>,
    /// Whether a node without the label of a soft constraint gets no score.
    needs_labels: bool,
}

impl PodAffinityRules {
    pub(super) fn of(
        demand: &PodDemand<'_>,
        pod: &Arc<Neighbour>,
        node_index: &NodeIndex,
        pod_groups: &PodGroups,
    ) -> Self {
        let tallies = |keys: &mut dyn Iterator<Item = &String>| -> Vec<Tally> {
            keys.map(|key| Tally::new(node_index.topology(key))).collect()
        };
        let (hard, soft): (Vec<_>, Vec<_>) =
            Constraint::all(demand.spec, pod).into_iter().partition(|c| c.is_hard);
        let spreads = |all: Vec<Constraint>| -> Vec<Spread> {
            let keys: Vec<String> = all.iter().map(|c| c.topology_key.clone()).collect();
            all.into_iter().map(|c| Spread::of(c, &keys, demand, pod, node_index)).collect()
        };
        let wants_its_like = pod.affinity.near.iter().all(|t| t.means(pod, &node_index.namespaces));
        let mut around = Self {
            wants_its_like,
            near: tallies(&mut pod.affinity.near.iter().map(|term| &term.topology_key)),
            apart: tallies(&mut pod.affinity.apart.iter().map(|term| &term.topology_key)),
            closed: BTreeMap::new(),
            liked: BTreeMap::new(),
            needs_labels: soft.iter().any(|c| matches!(c.alike, Alike::Selected(_))),
            hard: spreads(hard),
            soft: spreads(soft),
            pod: pod.clone(),
        };
        around.refresh(node_index, pod_groups);
        around
    }

    fn refresh(&mut self, node_index: &NodeIndex, pod_groups: &PodGroups) {
        let by_owner = |spread: &Spread| matches!(spread.constraint.alike, Alike::Owned(_));
        let is_modest = self.pod.affinity.is_empty() && self.spreads().all(by_owner);
        // There may be many groups, but only a few matter to a pod without constraints.
        let pod_groups: Vec<&PodEquivalenceClass> =
            if is_modest { pod_groups.around(&self.pod) } else { pod_groups.all().collect() };
        for crowd in pod_groups {
            crowd
                .on
                .iter()
                .for_each(|(node, heads)| self.count(node_index, &crowd.who, *node, *heads));
        }
        self.recount();
    }

    fn spreads(&self) -> impl Iterator<Item = &Spread> {
        self.hard.iter().chain(&self.soft)
    }

    /// Counts pods that started on a node, or that ended when the number is negative.
    /// [`recount`](Self::recount) must follow before the counts are used.
    pub(super) fn count(
        &mut self,
        node_index: &NodeIndex,
        other: &Neighbour,
        node: usize,
        heads: Heads,
    ) {
        let (pod, namespaces) = (self.pod.clone(), &node_index.namespaces);
        let requirements_key = &pod.affinity;
        if requirements_key.near.iter().all(|term| term.means(other, namespaces)) {
            self.near.iter_mut().for_each(|tally| tally.add(node, heads.all));
        }
        for (term, tally) in requirements_key.apart.iter().zip(&mut self.apart) {
            if term.means(other, namespaces) {
                tally.add(node, heads.all);
            }
        }
        for term in other.affinity.apart.iter().filter(|term| term.means(&pod, namespaces)) {
            raise(&mut self.closed, node_index, &term.topology_key, node, heads.all);
        }
        let mut like = |weight: i64, key: &str| {
            raise(&mut self.liked, node_index, key, node, weight * heads.all);
        };
        for (weight, term) in &requirements_key.preferred {
            if term.means(other, namespaces) {
                like(*weight, &term.topology_key);
            }
        }
        for (weight, term) in &other.affinity.preferred {
            if term.means(&pod, namespaces) {
                like(*weight, &term.topology_key);
            }
        }
        for term in other.affinity.near.iter().filter(|term| term.means(&pod, namespaces)) {
            like(NEAR_WEIGHT, &term.topology_key);
        }
        for spread in self.hard.iter_mut().chain(&mut self.soft) {
            if spread.constraint.counts(other, &pod.namespace) {
                spread.add(node, heads.all - heads.leaving);
            }
        }
    }

    /// Updates the lowest numbers after a count.
    pub(super) fn recount(&mut self) {
        self.hard.iter_mut().for_each(Spread::recount);
    }

    /// Whether the running pods exclude any node for this pod.
    pub(super) fn closes_nodes(&self) -> bool {
        let required = self.near.len() + self.apart.len() + self.hard.len();
        required > 0 || !self.closed.is_empty()
    }

    /// The reason why the running pods exclude a node for this pod, in Kubernetes' words.
    pub(super) fn refusal(&self, node: usize) -> Option<&'static str> {
        if self.hard.iter().any(|spread| spread.tally.at(node).is_none()) {
            return Some(
                "node(s) didn't match pod topology spread constraints (missing required label)",
            );
        }
        if self.hard.iter().any(|spread| !spread.allows(node)) {
            return Some("node(s) didn't match pod topology spread constraints");
        }
        if !self.is_near(node) {
            return Some("node(s) didn't match pod affinity rules");
        }
        let is_taken = |tally: &Tally| tally.at(node).is_some_and(|pods| pods > 0);
        if self.apart.iter().any(is_taken) {
            return Some("node(s) didn't match pod anti-affinity rules");
        }
        if self.closed.values().any(is_taken) {
            return Some("node(s) didn't satisfy existing pods anti-affinity rules");
        }
        None
    }

    /// Whether the pods that this pod must be near run at the node. The first of several pods that
    /// must be near each other may run anywhere.
    fn is_near(&self, node: usize) -> bool {
        let is_there = |tally: &Tally| tally.at(node).is_some_and(|pods| pods > 0);
        let nobody = |tally: &Tally| tally.total == 0 && tally.at(node).is_some();
        let is_first = || self.wants_its_like && self.near.iter().all(nobody);
        self.near.iter().all(is_there) || is_first()
    }

    /// The preference of the running pods for each of these nodes, from 0 to 100; `None` when they
    /// have none.
    pub(super) fn likes(&self, nodes: &[usize]) -> Option<Vec<i64>> {
        let liked: Vec<&Tally> = self.liked.values().collect();
        if liked.is_empty() {
            return None;
        }
        let of = |node: &usize| liked.iter().filter_map(|tally| tally.at(*node)).sum::<i64>();
        let raw: Vec<i64> = nodes.iter().map(of).collect();
        let (least, most) = (raw.iter().min().copied()?, raw.iter().max().copied()?);
        let score =
            |raw: i64| if most == least { 0 } else { SCORE_MAX * (raw - least) / (most - least) };
        Some(raw.into_iter().map(score).collect())
    }

    /// How evenly the pods would be spread with this pod on each of these nodes, from 0 to 100;
    /// `None` without a constraint.
    pub(super) fn evenness(&self, nodes: &[usize]) -> Option<Vec<i64>> {
        if self.soft.is_empty() {
            return None;
        }
        let weights: Vec<i64> = self.soft.iter().map(|spread| spread.weight(nodes)).collect();
        let raw = |node: &usize| {
            let mut sum = 0;
            for (spread, weight) in self.soft.iter().zip(&weights) {
                match spread.tally.at(*node) {
                    Some(pods) => {
                        sum += pods * weight + (spread.constraint.skew_max - 1) * THOUSAND;
                    }
                    None if self.needs_labels => return None,
                    None => {}
                }
            }
            Some((sum + THOUSAND / 2) / THOUSAND)
        };
        let raw: Vec<Option<i64>> = nodes.iter().map(raw).collect();
        let (least, most) =
            (raw.iter().flatten().min().copied(), raw.iter().flatten().max().copied());
        let (least, most) = (least.unwrap_or(0), most.unwrap_or(0));
        let score =
            |raw: i64| if most == 0 { SCORE_MAX } else { SCORE_MAX * (most + least - raw) / most };
        Some(raw.into_iter().map(|raw| raw.map_or(0, score)).collect())
    }
}

/// The scale for fractional weights.
const THOUSAND: i64 = 1000;

fn raise(
    of: &mut BTreeMap<String, Tally>,
    node_index: &NodeIndex,
    key: &str,
    node: usize,
    number: i64,
) {
    if let Some(tally) = of.get_mut(key) {
        return tally.add(node, number);
    }
    let mut tally = Tally::new(node_index.topology(key));
    tally.add(node, number);
    of.insert(key.to_owned(), tally);
}

impl Spread {
    /// `keys` are the labels of all constraints that act together: a node needs every one of them
    /// to count.
    fn of(
        constraint: Constraint,
        keys: &[String],
        demand: &PodDemand<'_>,
        pod: &Neighbour,
        node_index: &NodeIndex,
    ) -> Self {
        let tally = Tally::new(node_index.topology(&constraint.topology_key));
        let is_default = matches!(constraint.alike, Alike::Owned(_));
        let all_count = is_default && !filter::selects_nodes(demand.spec);
        let counts = |node: &NodeState| {
            node.is_there
                && (is_default || keys.iter().all(|key| node.facts.labels.contains_key(key)))
                && (constraint.ignores_affinity || filter::matches_affinity(demand.spec, node))
                && (constraint.ignores_taints || filter::untolerated(demand, node).is_none())
        };
        let counted: Option<Vec<bool>> =
            (!all_count).then(|| node_index.nodes.iter().map(counts).collect());
        let mut domains = Vec::new();
        if constraint.is_hard {
            domains = vec![false; tally.topology.domains];
            let places = counted.iter().flatten().enumerate().filter(|(_, counts)| **counts);
            for domain in places.filter_map(|(node, _)| tally.topology.domain(node)) {
                domains[domain] = true;
            }
        }
        let counts_itself = constraint.counts(pod, &pod.namespace);
        Self { constraint, tally, counts_itself, counted, domains, least: 0 }
    }

    fn add(&mut self, node: usize, pods: i64) {
        if self.counted.as_ref().is_none_or(|counted| counted.get(node) == Some(&true)) {
            self.tally.add(node, pods);
        }
    }

    fn recount(&mut self) {
        let domains = self.domains.iter().filter(|counts| **counts).count();
        let least = self.tally.least(&self.domains).unwrap_or(0);
        self.least = if domains < self.constraint.domains_min { 0 } else { least };
    }

    /// Whether a further pod on a node stays within the skew.
    fn allows(&self, node: usize) -> bool {
        let pods = self.tally.at(node).unwrap_or(0) + i64::from(self.counts_itself);
        pods - self.least <= self.constraint.skew_max
    }

    /// The weight of the constraint, in thousandths: it grows with the number of domains among the
    /// nodes.
    fn weight(&self, nodes: &[usize]) -> i64 {
        let mut seen = vec![false; self.tally.topology.domains];
        for domain in nodes.iter().filter_map(|node| self.tally.topology.domain(*node)) {
            seen[domain] = true;
        }
        let domains = seen.into_iter().filter(|seen| *seen).count();
        ((domains as f64 + 2.0).ln() * THOUSAND as f64).round() as i64
    }
}
