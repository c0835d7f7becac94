//! Caches how well nodes fit earlier pods, so that similar pods are placed quickly.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    demand::PodDemand,
    filter,
    node_fit::{NodeFit, requirements_key},
    node_index::{Heads, NodeIndex, PodGroups, equivalence_key},
    pod_affinity::PodAffinityRules,
    score,
    terms::{Neighbour, topology_keys},
};

/// Maximum kinds of pods that are cached (about 200 KiB each with 5,000 nodes); one more resets the
/// cache.
const KINDS_MAX: usize = 128;

/// Maximum pods that can start or terminate before the cache is reset.
const STEPS_MAX: usize = 8192;

/// A change of the number of pods on a node.
#[derive(Clone, Debug)]
struct Step {
    node: usize,
    who: Arc<Neighbour>,
    heads: Heads,
}

/// A cached value, with the number of steps that it includes.
#[derive(Clone, Debug)]
struct Memo<T> {
    value: T,
    steps: usize,
}

/// The effect of the running pods on a new pod, and the share of its images that each node has.
#[derive(Clone, Debug)]
pub(super) struct AffinityState {
    pub(super) around: PodAffinityRules,
    pub(super) locality: Option<Vec<i64>>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct ScoreCache {
    steps: Vec<Step>,
    standings: BTreeMap<String, Memo<NodeFit>>,
    outlooks: BTreeMap<String, Memo<AffinityState>>,
}

impl ScoreCache {
    /// Records that pods started or ended on a node; must be called for every such pod.
    pub(super) fn note(&mut self, node: usize, who: &Arc<Neighbour>, heads: Heads) {
        if self.steps.len() >= STEPS_MAX {
            self.forget();
        }
        if !self.standings.is_empty() {
            self.steps.push(Step { node, who: who.clone(), heads });
        }
    }

    /// Must be called when nodes or namespaces have changed.
    pub(super) fn forget(&mut self) {
        *self = Self::default();
    }

    /// How the nodes suit a pod now.
    pub(super) fn evaluate(
        &mut self,
        demand: &PodDemand<'_>,
        node_index: &mut NodeIndex,
        pod_groups: &PodGroups,
    ) -> (&NodeFit, &mut AffinityState) {
        let (requirements_key, signature) = (requirements_key(demand), PodSignature::of(demand));
        node_index.expect(topology_keys(demand.spec, &signature.who));
        let node_index = &*node_index;
        let is_full = |known: bool, number: usize| !known && number >= KINDS_MAX;
        if is_full(self.standings.contains_key(&requirements_key), self.standings.len())
            || is_full(self.outlooks.contains_key(&signature.name), self.outlooks.len())
        {
            self.forget();
        }
        let steps = self.steps.len();
        let node_fit = self.standings.entry(requirements_key).or_insert_with(|| {
            let value = NodeFit::of(demand, node_index);
            Memo { value, steps }
        });
        for step in &self.steps[node_fit.steps..] {
            node_fit.value.recheck_resources(demand, node_index, step.node);
        }
        let affinity_state = self.outlooks.entry(signature.name).or_insert_with(|| {
            let around = PodAffinityRules::of(demand, &signature.who, node_index, pod_groups);
            Memo {
                value: AffinityState { around, locality: score::locality(demand.spec, node_index) },
                steps,
            }
        });
        if affinity_state.steps < steps {
            for step in &self.steps[affinity_state.steps..] {
                affinity_state.value.around.count(node_index, &step.who, step.node, step.heads);
            }
            affinity_state.value.around.recount();
        }
        (node_fit.steps, affinity_state.steps) = (steps, steps);
        (&node_fit.value, &mut affinity_state.value)
    }
}

/// The signature of a pod: pods with the same signature have the same scheduling results.
struct PodSignature {
    name: String,
    who: Arc<Neighbour>,
}

impl PodSignature {
    fn of(demand: &PodDemand<'_>) -> Self {
        let who = Arc::new(Neighbour::of(demand.object, demand.spec));
        let mut name = equivalence_key(&who, demand.spec).to_string();
        let spec = demand.spec;
        if spec.topology_spread_constraints.is_some() || filter::selects_nodes(spec) {
            // The constraints only count nodes on which the pod may run.
            name.push_str(&requirements_key(demand));
            let spread = serde_json::to_string(&spec.topology_spread_constraints);
            name.push_str(&spread.unwrap_or_default());
        }
        for image in score::images(spec) {
            name.push('\n');
            name.push_str(&image);
        }
        Self { name, who }
    }
}
