//! The nodes with their topologies, the namespaces, and the running pods, grouped by similarity.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::{Arc, OnceLock},
};

use k8s_openapi::api::core::v1::PodSpec;
use model::{NodeName, fnv1a};

use super::{
    node::{NodeFacts, NodeState},
    terms::{Namespaces, Neighbour},
    topology::Topology,
};

/// The nodes, with an index by name.
#[derive(Clone, Debug, Default)]
pub(super) struct NodeIndex {
    pub(super) nodes: Vec<NodeState>,
    /// The hashes of the nodes' names.
    pub(super) hashes: Vec<u64>,
    index: BTreeMap<NodeName, usize>,
    pub(super) namespaces: Namespaces,
    /// The nodes that have each image, with the size of the image.
    pub(super) images: BTreeMap<String, BTreeMap<usize, i64>>,
    /// The topologies by the label that defines them; each is computed when it is first needed.
    topologies: BTreeMap<String, OnceLock<Arc<Topology>>>,
}

impl NodeIndex {
    /// The existing nodes, with their indexes.
    pub(super) fn living(&self) -> impl Iterator<Item = (usize, &NodeState)> {
        self.nodes.iter().enumerate().filter(|(_, node)| node.is_there)
    }

    /// Stores the present facts of a node, or `None` for a deleted node. Returns whether they
    /// differ from the earlier ones.
    pub(super) fn put(&mut self, name: &NodeName, facts: Option<NodeFacts>) -> bool {
        if facts.is_none() && !self.index.contains_key(name) {
            return false;
        }
        let at = self.place_of(name);
        let node = &mut self.nodes[at];
        let is_there = facts.is_some();
        let facts = facts.unwrap_or_default();
        if (node.is_there, &node.facts) == (is_there, &facts) {
            return false;
        }
        for (image, bytes) in &facts.images {
            self.images.entry(image.clone()).or_default().insert(at, *bytes);
        }
        for image in node.facts.images.keys().filter(|image| !facts.images.contains_key(*image)) {
            if let Some(holders) = self.images.get_mut(image) {
                holders.remove(&at);
            }
        }
        (node.is_there, node.facts) = (is_there, facts);
        self.images.retain(|_, holders| !holders.is_empty());
        self.topologies.values_mut().for_each(|topology| *topology = OnceLock::new());
        true
    }

    /// The index of a node, which is created when it does not exist: pods may name future nodes. An
    /// index is never given to another node.
    pub(super) fn place_of(&mut self, name: &NodeName) -> usize {
        if let Some(at) = self.index.get(name) {
            return *at;
        }
        self.nodes.push(NodeState::missing(name));
        self.hashes.push(fnv1a(name.as_str().as_bytes()));
        self.index.insert(name.clone(), self.nodes.len() - 1);
        self.nodes.len() - 1
    }

    /// Keeps the topologies of these labels from now on.
    pub(super) fn expect<'a>(&mut self, keys: impl Iterator<Item = &'a str>) {
        for key in keys {
            if !self.topologies.contains_key(key) {
                self.topologies.insert(key.to_owned(), OnceLock::new());
            }
        }
    }

    pub(super) fn topology(&self, key: &str) -> Arc<Topology> {
        let make = || Arc::new(Topology::of(key, &self.nodes));
        self.topologies.get(key).map_or_else(make, |kept| kept.get_or_init(make).clone())
    }
}

/// A number of pods.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Heads {
    pub(super) all: i64,
    /// The number of these pods that are being deleted.
    pub(super) leaving: i64,
}

impl Heads {
    pub(super) fn one(leaving: bool) -> Self {
        Self { all: 1, leaving: i64::from(leaving) }
    }

    pub(super) fn negated(self) -> Self {
        Self { all: -self.all, leaving: -self.leaving }
    }
}

/// Pods with the same effect on other pods, by node.
#[derive(Clone, Debug)]
pub(super) struct PodEquivalenceClass {
    pub(super) who: Arc<Neighbour>,
    pub(super) on: BTreeMap<usize, Heads>,
}

/// All pods that have a node.
#[derive(Clone, Debug, Default)]
pub(super) struct PodGroups {
    /// By [`equivalence_key`].
    all: BTreeMap<Arc<str>, PodEquivalenceClass>,
    /// The groups whose pods set constraints for other pods.
    choosy: BTreeSet<Arc<str>>,
}

impl PodGroups {
    pub(super) fn add(&mut self, name: &Arc<str>, who: &Arc<Neighbour>, node: usize, heads: Heads) {
        let crowd = self
            .all
            .entry(name.clone())
            .or_insert_with(|| PodEquivalenceClass { who: who.clone(), on: BTreeMap::new() });
        let there = crowd.on.entry(node).or_default();
        there.all += heads.all;
        there.leaving += heads.leaving;
        if *there == Heads::default() {
            crowd.on.remove(&node);
        }
        if crowd.on.is_empty() {
            self.all.remove(name);
            self.choosy.remove(name);
        } else if !who.affinity.is_empty() {
            self.choosy.insert(name.clone());
        }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &PodEquivalenceClass> {
        self.all.values()
    }

    /// All groups that can matter to a pod whose constraints concern only pods of the same owner.
    pub(super) fn around(&self, pod: &Neighbour) -> Vec<&PodEquivalenceClass> {
        let prefix = owner_prefix(&pod.namespace, &pod.owner);
        let is_own = |name: &str| !pod.owner.is_empty() && name.starts_with(&prefix);
        let own = self.all.range::<str, _>((Bound::Included(&*prefix), Bound::Unbounded));
        let own = own.take_while(|(name, _)| is_own(name)).map(|(_, crowd)| crowd);
        let others = self.choosy.iter().filter(|name| !is_own(name));
        own.chain(others.filter_map(|name| self.all.get(name))).collect()
    }
}

fn owner_prefix(namespace: &str, owner: &str) -> String {
    format!("{namespace}\n{owner}\n")
}

/// The name of a pod's group: pods with the same effect on other pods have the same name.
pub(super) fn equivalence_key(pod: &Neighbour, spec: &PodSpec) -> Arc<str> {
    let mut name = owner_prefix(&pod.namespace, &pod.owner);
    for (label, value) in &pod.labels {
        for part in [label, "=", value, "\n"] {
            name.push_str(part);
        }
    }
    if !pod.affinity.is_empty() {
        let affinity = spec.affinity.as_ref();
        let affinity = affinity.map(|a| (&a.pod_affinity, &a.pod_anti_affinity));
        name.push_str(&serde_json::to_string(&affinity).unwrap_or_default());
    }
    name.into()
}
