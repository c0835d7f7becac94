//! The nodes grouped by the value of a label, and a number for each group.

use std::{collections::BTreeMap, sync::Arc};

use super::node::NodeState;

/// The nodes grouped by the value of one label into domains: zones, racks or single nodes.
#[derive(Clone, Debug)]
pub(super) struct Topology {
    /// The domain of each node; `None` for a node without the label.
    of_node: Vec<Option<u32>>,
    /// The number of domains.
    pub(super) domains: usize,
}

impl Topology {
    pub(super) fn of(key: &str, nodes: &[NodeState]) -> Self {
        let mut numbers: BTreeMap<&str, u32> = BTreeMap::new();
        let mut of_node = Vec::with_capacity(nodes.len());
        for node in nodes {
            let value = node.facts.labels.get(key);
            let next = u32::try_from(numbers.len()).unwrap_or(u32::MAX);
            of_node.push(value.map(|value| *numbers.entry(value).or_insert(next)));
        }
        Self { of_node, domains: numbers.len() }
    }

    /// The domain of a node.
    pub(super) fn domain(&self, node: usize) -> Option<usize> {
        self.of_node.get(node).copied().flatten().map(|domain| domain as usize)
    }
}

/// A number for each domain.
#[derive(Clone, Debug)]
pub(super) struct Tally {
    pub(super) topology: Arc<Topology>,
    counts: Vec<i64>,
    /// The sum over all domains.
    pub(super) total: i64,
}

impl Tally {
    pub(super) fn new(topology: Arc<Topology>) -> Self {
        let counts = vec![0; topology.domains];
        Self { topology, counts, total: 0 }
    }

    /// The number for the domain of a node; `None` for a node without a domain.
    pub(super) fn at(&self, node: usize) -> Option<i64> {
        self.topology.domain(node).map(|domain| self.counts[domain])
    }

    /// Adds to the number for the domain of a node.
    pub(super) fn add(&mut self, node: usize, number: i64) {
        if let Some(domain) = self.topology.domain(node) {
            self.counts[domain] += number;
            self.total += number;
        }
    }

    /// The lowest number among some domains.
    pub(super) fn least(&self, among: &[bool]) -> Option<i64> {
        let counts = self.counts.iter().zip(among);
        counts.filter(|(_, counts)| **counts).map(|(count, _)| *count).min()
    }
}
