//! The scheduler's copy of the cluster, which follows the changes of State.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use k8s_openapi::api::core::v1::{Namespace, Node, Pod};
use model::{Key, NodeName, Object, Revision, fnv1a, fnv1a_from};
use state::View;

use super::{
    Why,
    demand::{PodDemand, Share},
    filter,
    node::{NodeFacts, NodeState},
    node_index::{Heads, NodeIndex, PodGroups, equivalence_key},
    pod_affinity::PodAffinityRules,
    score,
    score_cache::ScoreCache,
    terms::Neighbour,
    volumes::{ClaimUse, claims},
};

/// Maximum tied nodes for which the tie-break hashes the full names; with more nodes, that would
/// take longer than all other steps.
const DRAWN_BY_NAME_MAX: usize = 64;

/// A pod on a node.
#[derive(Clone, Debug)]
struct Placement {
    node: usize,
    share: Share,
    crowd: Arc<str>,
    who: Arc<Neighbour>,
    heads: Heads,
    priority: i32,
    /// The PVCs of the pod's volumes.
    claims: Vec<Key>,
}

impl PartialEq for Placement {
    fn eq(&self, other: &Self) -> bool {
        (self.node, self.heads, self.priority) == (other.node, other.heads, other.priority)
            && self.crowd == other.crowd
            && self.claims == other.claims
            && self.share == other.share
    }
}

/// The nodes and the pods on them. Pods that were placed with [`Cluster::assume`] count for later
/// pods.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    revision: Revision,
    pub(super) node_index: NodeIndex,
    pub(super) pod_groups: PodGroups,
    placed: BTreeMap<Key, Placement>,
    assumed: Vec<Placement>,
    priorities: BTreeMap<i32, usize>,
    pub(super) memory: ScoreCache,
    claims: ClaimUse,
}

impl Cluster {
    /// Reads all nodes and all pods on them.
    pub fn of(view: &View) -> Self {
        Self::without(view, &BTreeSet::new())
    }

    /// As [`Cluster::of`], but without the pods in `gone`.
    pub fn without(view: &View, gone: &BTreeSet<Key>) -> Self {
        let mut cluster = Self { revision: view.revision(), ..Self::default() };
        cluster.claims.follow(view);
        let objects = |kind| view.of_kind(&kind, None);
        let nodes = objects(model::GroupKind::of::<Node>());
        let namespaces = objects(model::GroupKind::of::<Namespace>());
        let pods = objects(model::GroupKind::of::<Pod>()).filter(|pod| !gone.contains(pod.key()));
        for object in nodes.chain(namespaces).chain(pods) {
            cluster.put(object.key(), Some(object));
        }
        cluster
    }

    /// Applies the changes since the last call, and removes assumed pods. The cost depends on the
    /// number of changes; everything is read again when the history is too short.
    pub fn follow(&mut self, view: &View) {
        self.take_back(0);
        let changes =
            view.changes_since(self.revision).filter(|_| self.revision <= view.revision());
        let Some(changes) = changes.filter(|_| self.revision != Revision::default()) else {
            *self = Self::of(view);
            return;
        };
        let matters = |key: &&Key| key.is::<Pod>() || key.is::<Node>() || key.is::<Namespace>();
        let keys: BTreeSet<&Key> = changes.map(|change| &change.key).filter(matters).collect();
        for key in keys {
            self.put(key, view.object(key));
        }
        self.revision = view.revision();
        self.claims.follow(view);
    }

    /// Reads the PVCs, volumes and StorageClasses of a view, and keeps the nodes and all pods.
    pub fn follow_storage(&mut self, view: &View) {
        self.claims.follow(view);
    }

    /// Updates one object; `None` when it was deleted.
    fn put(&mut self, key: &Key, object: Option<&Object>) {
        if key.is::<Pod>() {
            self.put_pod(key, object);
        } else if key.is::<Node>() {
            let facts = object.and_then(NodeFacts::of);
            if self.node_index.put(&NodeName::new(&key.name), facts) {
                self.memory.forget();
            }
        } else if key.is::<Namespace>() {
            let labels = object.map(|object| object.meta().labels.clone().unwrap_or_default());
            let before = match &labels {
                Some(labels) => {
                    self.node_index.namespaces.insert(key.name.to_string(), labels.clone())
                }
                None => self.node_index.namespaces.remove(&*key.name),
            };
            if before != labels {
                self.memory.forget();
            }
        }
    }

    /// Updates one pod, including an assumed one; `None` when it was deleted.
    pub(super) fn put_pod(&mut self, key: &Key, object: Option<&Object>) {
        let placement = object.and_then(|pod| {
            let node = pod.view::<Pod>()?.spec.as_ref()?.node_name.as_deref()?;
            self.placement(pod, &NodeName::new(node)).filter(|_| !node.is_empty())
        });
        if self.placed.get(key) == placement.as_ref() {
            return;
        }
        if let Some(before) = self.placed.remove(key) {
            self.count(&before, -1);
        }
        if let Some(placement) = placement {
            self.count(&placement, 1);
            self.placed.insert(key.clone(), placement);
        }
    }

    /// Counts a pod as running on a node. Ended pods need nothing.
    pub fn assume(&mut self, pod: &Object, node: &NodeName) {
        if let Some(placement) = self.placement(pod, node) {
            self.count(&placement, 1);
            self.assumed.push(placement);
        }
    }

    /// The number of assumed pods, for [`take_back`](Self::take_back).
    pub fn assumed(&self) -> usize {
        self.assumed.len()
    }

    /// Removes all assumed pods after the first `kept`.
    pub fn take_back(&mut self, kept: usize) {
        for placement in self.assumed.split_off(kept.min(self.assumed.len())) {
            self.count(&placement, -1);
        }
    }

    fn placement(&mut self, pod: &Object, node: &NodeName) -> Option<Placement> {
        if state::is_part_pod(pod) {
            return None;
        }
        let phase = pod.view::<Pod>().and_then(|p| p.status.as_ref()?.phase.as_deref());
        let demand =
            PodDemand::of(pod).filter(|_| !matches!(phase, Some("Succeeded" | "Failed")))?;
        let who = Arc::new(Neighbour::of(pod, demand.spec));
        self.node_index.expect(who.affinity.keys());
        Some(Placement {
            node: self.node_index.place_of(node),
            crowd: equivalence_key(&who, demand.spec),
            who,
            heads: Heads::one(pod.is_terminating()),
            priority: demand.spec.priority.unwrap_or(0),
            claims: claims(pod.key(), demand.spec).map(|claim| claim.key).collect(),
            share: demand.share,
        })
    }

    /// Adds a pod to the counts (`sign` is 1) or removes it (-1).
    fn count(&mut self, placement: &Placement, sign: i64) {
        let Placement { node, share, crowd, who, heads, priority, claims } = placement;
        let NodeState { name, load, .. } = &mut self.node_index.nodes[*node];
        let number = self.priorities.entry(*priority).or_default();
        let heads = if sign > 0 {
            load.add(share);
            claims.iter().for_each(|claim| self.claims.add(claim, name));
            *number += 1;
            *heads
        } else {
            load.remove(share);
            claims.iter().for_each(|claim| self.claims.remove(claim, name));
            *number -= 1;
            heads.negated()
        };
        if *number == 0 {
            self.priorities.remove(priority);
        }
        self.pod_groups.add(crowd, who, *node, heads);
        self.memory.note(*node, who, heads);
    }

    /// Whether any pod has a lower priority than this one.
    pub fn has_lower(&self, pod: &Object) -> bool {
        let spec = pod.view::<Pod>().and_then(|pod| pod.spec.as_ref());
        let priority = spec.and_then(|spec| spec.priority).unwrap_or(0);
        self.priorities.first_key_value().is_some_and(|(lowest, _)| *lowest < priority)
    }

    /// The needs of a pod, or the reason why no node can provide its volumes.
    pub(super) fn demand<'a>(&self, pod: &'a Object) -> Option<Result<PodDemand<'a>, String>> {
        let demand = PodDemand::of(pod)?;
        Some(self.claims.needs(pod).map(|volumes| PodDemand { volumes, ..demand }))
    }

    /// The reason why each node rejects a pod, by node; the text is empty for a node that can run
    /// the pod.
    pub fn refusals(&mut self, pod: &Object) -> Vec<(NodeName, String)> {
        let Some(demand) = self.demand(pod) else { return Vec::new() };
        let mut refusals: Vec<_> = match &demand {
            Ok(demand) => {
                let (_, affinity_state) =
                    self.memory.evaluate(demand, &mut self.node_index, &self.pod_groups);
                let living = self.node_index.living();
                let refusal = |(at, node): (usize, &NodeState)| {
                    (
                        node.name.clone(),
                        reasons(demand, at, node, &affinity_state.around).join(", "),
                    )
                };
                living.map(refusal).collect()
            }
            Err(why) => {
                self.node_index.living().map(|(_, node)| (node.name.clone(), why.clone())).collect()
            }
        };
        refusals.sort();
        refusals
    }

    /// The best node for a pod; a hash of the pod's uid chooses among nodes with the same score.
    pub fn place(&mut self, pod: &Object) -> Result<NodeName, Why> {
        let demand = match self.demand(pod) {
            Some(Ok(demand)) => demand,
            Some(Err(reason)) => {
                return Err(Why {
                    nodes: self.node_index.living().count(),
                    reasons: [(reason, 0)].into(),
                });
            }
            None => return Err(Why::default()),
        };
        let (node_fit, affinity_state) =
            self.memory.evaluate(&demand, &mut self.node_index, &self.pod_groups);
        let around = &affinity_state.around;
        let (mut nodes, mut scores): (Vec<usize>, Vec<i64>) = match around.closes_nodes() {
            true => node_fit.fitting().filter(|(at, _)| around.refusal(*at).is_none()).unzip(),
            false => node_fit.fitting().unzip(),
        };
        score::compare(&nodes, &mut scores, node_fit, affinity_state);
        let Some(most) = scores.iter().max() else {
            return Err(why(&demand, &self.node_index, around));
        };
        let mut of_nodes = scores.iter();
        nodes.retain(|_| of_nodes.next() == Some(most));
        let drawn = draw(pod.uid(), &self.node_index, &nodes);
        drawn.map(|node| self.node_index.nodes[node].name.clone()).ok_or_else(Why::default)
    }
}

/// Chooses one of the nodes by a hash that differs for each pod and node.
fn draw(uid: &str, node_index: &NodeIndex, nodes: &[usize]) -> Option<usize> {
    let pod = fnv1a(uid.as_bytes());
    let by_name = |node: &usize| fnv1a_from(pod, node_index.nodes[*node].name.as_str().as_bytes());
    let by_hash = |node: &usize| {
        let mixed = (pod ^ node_index.hashes[*node]).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        mixed ^ (mixed >> 32)
    };
    let nodes = nodes.iter().copied();
    if nodes.len() <= DRAWN_BY_NAME_MAX {
        nodes.max_by_key(by_name)
    } else {
        nodes.max_by_key(by_hash)
    }
}

/// The reasons why a node cannot run a pod; empty when it can. The first filter that fails gives
/// the reason, as in Kubernetes.
fn reasons(
    demand: &PodDemand<'_>,
    at: usize,
    node: &NodeState,
    around: &PodAffinityRules,
) -> Vec<String> {
    if let Some(why) = filter::refusal(demand, node) {
        return vec![why];
    }
    let missing = filter::insufficient_resources(demand, node, &node.load);
    if missing.is_empty() {
        around.refusal(at).map(str::to_owned).into_iter().collect()
    } else {
        missing
    }
}

fn why(demand: &PodDemand<'_>, node_index: &NodeIndex, around: &PodAffinityRules) -> Why {
    let mut why = Why::default();
    for (at, node) in node_index.living() {
        why.nodes += 1;
        for reason in reasons(demand, at, node, around) {
            *why.reasons.entry(reason).or_default() += 1;
        }
    }
    why
}
