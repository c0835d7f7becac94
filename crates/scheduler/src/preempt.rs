//! Chooses the pods to evict from a node so that a pod of higher priority fits.
//!
//! The rules are those of Kubernetes
//! (kubernetes.io/docs/concepts/scheduling-eviction/pod-priority-preemption): evict only pods of
//! lower priority, no more than needed, on the node where this does the least harm.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use k8s_openapi::api::core::v1::{Pod, PodSpec};
use model::{NodeName, Object, Selector, Timestamp, fnv1a, fnv1a_from};
use state::View;

use super::{
    cluster::Cluster,
    demand::PodDemand,
    filter,
    node::{Load, NodeState},
    node_index::{Heads, NodeIndex},
    pod_affinity::PodAffinityRules,
    terms::Neighbour,
};

/// More than any priority, so that the sum for two pods is always greater than for one.
const ABOVE_EVERY_PRIORITY: i64 = 1 << 32;

/// The number of pods of a PodDisruptionBudget that may be evicted now.
#[derive(Clone, Debug)]
pub struct Budget {
    /// The namespace of the budget and its pods.
    pub namespace: String,
    /// The selector of the pods.
    pub selector: Selector,
    /// The number of pods that may be evicted.
    pub allowed: i32,
}

impl Budget {
    /// Whether the budget applies to the pod.
    pub fn guards(&self, pod: &Object) -> bool {
        self.namespace == *pod.key().namespace && self.selector.matches(pod.meta().labels.as_ref())
    }
}

/// A node that fits a pod once other pods are evicted.
#[derive(Debug)]
pub struct PreemptionCandidate<'a> {
    /// The node.
    pub node: NodeName,
    /// The pods to evict; empty when the pods that are already terminating free enough capacity.
    pub victims: Vec<&'a Object>,
}

/// A pod that could be evicted from its node.
struct Tenant<'a> {
    object: &'a Object,
    demand: PodDemand<'a>,
    who: Neighbour,
    priority: i32,
    since: Timestamp,
    leaving: bool,
}

impl Tenant<'_> {
    fn heads(&self) -> Heads {
        Heads::one(self.object.is_terminating())
    }
}

/// The pods that may be evicted for others. Evictions for one pod count for later pods.
pub struct Preemption<'a> {
    view: &'a View,
    /// The pods on each node that was considered, most important first.
    tenants: BTreeMap<NodeName, Vec<Tenant<'a>>>,
    budgets: Vec<Budget>,
}

/// Whether other pods may be evicted for a pod (`preemptionPolicy`).
pub fn may_preempt(spec: &PodSpec) -> bool {
    spec.preemption_policy.as_deref() != Some("Never")
}

impl<'a> Preemption<'a> {
    /// Starts with all pods of a View.
    pub fn of(view: &'a View, budgets: Vec<Budget>) -> Self {
        Self { view, tenants: BTreeMap::new(), budgets }
    }

    /// The node on which a pod fits after evicting the fewest and least important pods. `None` when
    /// no eviction would help.
    pub fn find_preemption(
        &mut self,
        cluster: &mut Cluster,
        pod: &Object,
    ) -> Option<PreemptionCandidate<'a>> {
        let demand = cluster.demand(pod)?.ok().filter(|demand| may_preempt(demand.spec))?;
        if !cluster.has_lower(pod) {
            return None;
        }
        let Cluster { node_index, pod_groups, memory, .. } = cluster;
        let (_, affinity_state) = memory.evaluate(&demand, node_index, pod_groups);
        let node_index = &*node_index;
        let status = pod.view::<Pod>()?.status.as_ref();
        let nominated = status.and_then(|status| status.nominated_node_name.as_deref());
        let draw =
            |node: &NodeName| fnv1a_from(fnv1a(pod.uid().as_bytes()), node.as_str().as_bytes());
        let open = node_index.living().filter(|(_, node)| filter::refusal(&demand, node).is_none());
        let options = open.filter_map(|(at, node)| {
            self.find_tenants(&node.name);
            let load = node.load.clone();
            let trial = Trial { node_index, at, node, load, around: &mut affinity_state.around };
            let cost = self.cost(&demand, trial)?;
            // A pod keeps the node for which it waits; otherwise each attempt would evict pods of
            // another node.
            let elsewhere = nominated != Some(node.name.as_str());
            Some((cost.rank(), elsewhere, draw(&node.name), node, cost.victims))
        });
        let best = options.min_by(|a, b| (&a.0, a.1, a.2).cmp(&(&b.0, b.1, b.2)))?;
        let (.., node, victims) = best;
        Some(PreemptionCandidate {
            node: node.name.clone(),
            victims: self.evict(&node.name, &victims),
        })
    }

    fn find_tenants(&mut self, node: &NodeName) {
        if !self.tenants.contains_key(node) {
            let mut tenants: Vec<_> = self.view.pods_on(node).filter_map(tenant).collect();
            tenants.sort_by_key(|t| (Reverse(t.priority), t.since, t.object.key()));
            self.tenants.insert(node.clone(), tenants);
        }
    }

    /// The cost of preemption on one node; `None` when evicting all lower-priority pods would not
    /// be enough.
    fn cost(&self, demand: &PodDemand<'_>, mut trial: Trial<'_>) -> Option<Cost> {
        let priority = demand.spec.priority.unwrap_or(0);
        let tenants = self.tenants.get(&trial.node.name)?;
        let lower: Vec<(usize, &Tenant<'_>)> =
            tenants.iter().enumerate().filter(|(_, t)| t.priority < priority).collect();
        if lower.is_empty() {
            return None;
        }
        lower.iter().for_each(|(_, tenant)| trial.remove(tenant));
        let cost = trial.fits(demand).then(|| self.cheapest(demand, &mut trial, &lower));
        let victims = cost.iter().flat_map(|cost| &cost.victims);
        let gone = victims.map(|at| &tenants[*at]);
        let left = lower.iter().filter(|(_, tenant)| tenant.leaving).map(|(_, tenant)| *tenant);
        match &cost {
            Some(_) => gone.chain(left).for_each(|tenant| trial.add(tenant)),
            None => lower.iter().for_each(|(_, tenant)| trial.add(tenant)),
        }
        trial.around.recount();
        cost
    }

    /// Starts without the pods of lower priority, and keeps as many of them as possible.
    fn cheapest(
        &self,
        demand: &PodDemand<'_>,
        trial: &mut Trial<'_>,
        lower: &[(usize, &Tenant<'_>)],
    ) -> Cost {
        let staying: Vec<_> = lower.iter().copied().filter(|(_, tenant)| !tenant.leaving).collect();
        let guarded = self.beyond_budgets(&staying);
        // Keep the pods that budgets protect first, then the more important ones.
        let (first, then): (Vec<_>, Vec<_>) =
            staying.into_iter().partition(|(at, _)| guarded.contains(at));
        let mut cost = Cost::default();
        for (at, tenant) in first.into_iter().chain(then) {
            trial.add(tenant);
            if !trial.fits(demand) {
                trial.remove(tenant);
                cost.add(at, tenant, guarded.contains(&at));
            }
        }
        cost
    }

    /// The pods whose eviction would exceed a budget, if the pods before them are evicted too.
    fn beyond_budgets(&self, tenants: &[(usize, &Tenant<'_>)]) -> BTreeSet<usize> {
        let mut left: Vec<i32> = self.budgets.iter().map(|budget| budget.allowed).collect();
        let mut beyond = BTreeSet::new();
        for (at, tenant) in tenants {
            for (budget, left) in self.budgets.iter().zip(&mut left) {
                if budget.guards(tenant.object) {
                    *left -= 1;
                    if *left < 0 {
                        beyond.insert(*at);
                    }
                }
            }
        }
        beyond
    }

    /// Marks pods as terminating and subtracts them from their budgets.
    fn evict(&mut self, node: &NodeName, victims: &[usize]) -> Vec<&'a Object> {
        let Some(tenants) = self.tenants.get_mut(node) else { return Vec::new() };
        let mut evicted = Vec::new();
        for at in victims {
            let tenant = &mut tenants[*at];
            tenant.leaving = true;
            for budget in self.budgets.iter_mut().filter(|b| b.guards(tenant.object)) {
                budget.allowed -= 1;
            }
            evicted.push(tenant.object);
        }
        evicted
    }
}

/// A node as it would be without some of its pods.
struct Trial<'a> {
    node_index: &'a NodeIndex,
    at: usize,
    node: &'a NodeState,
    load: Load,
    /// Shared data, which must be restored after the trial.
    around: &'a mut PodAffinityRules,
}

impl Trial<'_> {
    fn add(&mut self, tenant: &Tenant<'_>) {
        self.load.add(&tenant.demand.share);
        self.around.count(self.node_index, &tenant.who, self.at, tenant.heads());
    }

    fn remove(&mut self, tenant: &Tenant<'_>) {
        self.load.remove(&tenant.demand.share);
        self.around.count(self.node_index, &tenant.who, self.at, tenant.heads().negated());
    }

    fn fits(&mut self, demand: &PodDemand<'_>) -> bool {
        self.around.recount();
        filter::has_capacity(demand, self.node, &self.load)
            && self.around.refusal(self.at).is_none()
    }
}

/// The cost of evictions on one node.
#[derive(Debug, Default)]
struct Cost {
    /// The indices of the victims among the node's pods.
    victims: Vec<usize>,
    /// The number of victims whose eviction exceeds a budget.
    beyond_budgets: usize,
    priority_max: Option<i32>,
    priority_sum: i64,
    /// The start time of the oldest of the most important victims.
    oldest: Option<Timestamp>,
}

impl Cost {
    /// Adds a victim. Victims come in order of falling importance, those that budgets protect
    /// first.
    fn add(&mut self, at: usize, tenant: &Tenant<'_>, guarded: bool) {
        self.victims.push(at);
        self.beyond_budgets += usize::from(guarded);
        self.priority_sum += i64::from(tenant.priority) + ABOVE_EVERY_PRIORITY;
        let priority = Some(tenant.priority);
        if priority > self.priority_max {
            (self.priority_max, self.oldest) = (priority, Some(tenant.since));
        } else if priority == self.priority_max {
            self.oldest = self.oldest.min(Some(tenant.since));
        }
    }

    /// The rank in the order of Kubernetes' scheduler; the lowest is the best.
    fn rank(&self) -> (usize, Option<i32>, i64, usize, Reverse<Option<Timestamp>>) {
        let Self { victims, beyond_budgets, priority_max, priority_sum, oldest } = self;
        (*beyond_budgets, *priority_max, *priority_sum, victims.len(), Reverse(*oldest))
    }
}

/// The tenant for a pod; `None` for ended pods, which use nothing.
fn tenant(object: &Object) -> Option<Tenant<'_>> {
    let pod = object.view::<Pod>()?;
    let status = pod.status.as_ref();
    if matches!(status.and_then(|s| s.phase.as_deref()), Some("Succeeded" | "Failed")) {
        return None;
    }
    let started = status.and_then(|s| s.start_time.as_ref());
    let since = started.or(pod.metadata.creation_timestamp.as_ref());
    let demand = PodDemand::of(object)?;
    Some(Tenant {
        object,
        who: Neighbour::of(object, demand.spec),
        demand,
        priority: pod.spec.as_ref()?.priority.unwrap_or(0),
        since: since.map(Timestamp::from).unwrap_or_default(),
        leaving: object.is_terminating(),
    })
}
