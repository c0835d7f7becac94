//! Remembers how nodes suit earlier pods, so that similar pods are placed at once.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    demand::PodDemand,
    filter,
    land::{Crowds, Heads, Land, crowd_name},
    score,
    standing::{Standing, wishes},
    surroundings::Surroundings,
    terms::{Neighbour, topology_keys},
};

/// Most kinds of pods that are remembered (about 200 KiB each with 5,000 nodes); for one more, the
/// memory starts anew.
const KINDS_MAX: usize = 128;

/// Most pods that may start or end before the memory starts anew.
const STEPS_MAX: usize = 8192;

/// A change of the number of pods on a node.
#[derive(Clone, Debug)]
struct Step {
    node: usize,
    who: Arc<Neighbour>,
    heads: Heads,
}

/// A remembered value, with the number of steps that it includes.
#[derive(Clone, Debug)]
struct Memo<T> {
    value: T,
    steps: usize,
}

/// The effect of the running pods on a new pod, and the share of its images that each node has.
#[derive(Clone, Debug)]
pub(super) struct Outlook {
    pub(super) around: Surroundings,
    pub(super) locality: Option<Vec<i64>>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Memory {
    steps: Vec<Step>,
    standings: BTreeMap<String, Memo<Standing>>,
    outlooks: BTreeMap<String, Memo<Outlook>>,
}

impl Memory {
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
    pub(super) fn look(
        &mut self,
        demand: &PodDemand<'_>,
        land: &mut Land,
        crowds: &Crowds,
    ) -> (&Standing, &mut Outlook) {
        let (wishes, kin) = (wishes(demand), Kin::of(demand));
        land.expect(topology_keys(demand.spec, &kin.who));
        let land = &*land;
        let is_full = |known: bool, number: usize| !known && number >= KINDS_MAX;
        if is_full(self.standings.contains_key(&wishes), self.standings.len())
            || is_full(self.outlooks.contains_key(&kin.name), self.outlooks.len())
        {
            self.forget();
        }
        let steps = self.steps.len();
        let standing = self.standings.entry(wishes).or_insert_with(|| {
            let value = Standing::of(demand, land);
            Memo { value, steps }
        });
        for step in &self.steps[standing.steps..] {
            standing.value.look_again(demand, land, step.node);
        }
        let outlook = self.outlooks.entry(kin.name).or_insert_with(|| {
            let around = Surroundings::of(demand, &kin.who, land, crowds);
            Memo { value: Outlook { around, locality: score::locality(demand.spec, land) }, steps }
        });
        if outlook.steps < steps {
            for step in &self.steps[outlook.steps..] {
                outlook.value.around.count(land, &step.who, step.node, step.heads);
            }
            outlook.value.around.recount();
        }
        (standing.steps, outlook.steps) = (steps, steps);
        (&standing.value, &mut outlook.value)
    }
}

/// The group of a pod: pods of one group have the same outlook.
struct Kin {
    name: String,
    who: Arc<Neighbour>,
}

impl Kin {
    fn of(demand: &PodDemand<'_>) -> Self {
        let who = Arc::new(Neighbour::of(demand.object, demand.spec));
        let mut name = crowd_name(&who, demand.spec).to_string();
        let spec = demand.spec;
        if spec.topology_spread_constraints.is_some() || filter::selects_nodes(spec) {
            // The constraints only count nodes on which the pod may run.
            name.push_str(&wishes(demand));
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
