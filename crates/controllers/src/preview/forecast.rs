//! The nodes on which the pods of a commit would run if it were applied now: places each workload's
//! new pods on the current nodes, without the pods that the commit removes.
//!
//! The forecast describes the end of the rollout. An update that removes no old pod before a new
//! one is ready must also fit its first pod alongside the old ones.

use std::collections::{BTreeMap, BTreeSet};

use admission::{Ledger, Refusal};
use canary::PodRoles;
use controller_core::revisions::same_template;
use controller_core::{
    batch,
    batch::controlled_by,
    pods,
    stateful_set::{claims_of, may_claim},
};
use delivery::{candidate::is_done, commit_policy};
use health::newest_pods;
use k8s_openapi::{
    api::{
        apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet},
        batch::v1::Job,
        core::v1::{
            Namespace, PersistentVolumeClaim, Pod, PodTemplateSpec, ReplicationController,
            Toleration,
        },
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use model::{GroupKind, Key, NodeName, Object, Timestamp};
use scheduler::Cluster;
use state::{DesiredObject, Ending, View};

use crate::{
    preview::forecast_storage::TrialStorage,
    storage::ephemeral,
    workloads::{
        daemon_set, deployment, pod_creation, revisions, rollout::share, stateful_set::identity,
    },
};

/// Maximum new pods placed in one forecast, because each placement checks all nodes; additional
/// pods are only counted.
const PODS_MAX: usize = 1000;

/// The forecast for the new pods of a commit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Forecast {
    /// The number of a workload's pods that a node would get.
    pub placed: BTreeMap<(Key, NodeName), u64>,
    /// The number of a workload's pods that would not run, with the reason.
    pub unplaced: BTreeMap<(Key, String), u64>,
    /// Pods that would be replaced, or deleted with their workload.
    pub ended: BTreeSet<Key>,
    /// The pods among `ended` that would be deleted with their workload.
    pub deleted: BTreeSet<Key>,
    /// The PVCs that StatefulSets would create with new, empty volumes.
    pub empty_claims: BTreeSet<Key>,
    /// The PVCs of deleted StatefulSets that would be retained with their data.
    pub retained_claims: BTreeSet<Key>,
}

/// The new pods of one workload, and the pods that would be deleted: those of another template, and
/// surplus ones.
struct Turnover {
    /// The workload as it would be.
    workload: Object,
    new: usize,
    pod: Pod,
    /// The node of each new pod, for workloads that choose the nodes.
    nodes: Vec<String>,
    /// The ordinal of each new pod of a StatefulSet.
    ordinals: Vec<i32>,
    replaced: Vec<Key>,
    surplus: Vec<Key>,
}

/// Places the new pods of a commit with the objects `wanted` and the deletions `deletes`.
pub fn forecast(view: &View, wanted: &[DesiredObject], deletes: &[Key], at: Timestamp) -> Forecast {
    let turnovers: Vec<Turnover> = wanted.iter().filter_map(|d| turnover(view, d)).collect();
    let deleted: BTreeSet<Key> = deletes.iter().flat_map(|key| below(view, key)).collect();
    let replaced = turnovers.iter().flat_map(|t| &t.replaced);
    let ended: BTreeSet<Key> = replaced.chain(&deleted).cloned().collect();
    let ending = view.list::<Pod>(None).map(|(o, _)| o).filter(|o| o.is_terminating());
    let surplus = turnovers.iter().flat_map(|t| &t.surplus);
    let gone: BTreeSet<Key> =
        ended.iter().chain(surplus).chain(ending.map(Object::key)).cloned().collect();
    let leaving: Vec<Key> = deletes.iter().chain(&gone).cloned().collect();
    let future = commit_policy::future(view, wanted, &leaving, at);
    let retained_claims = deletes.iter().flat_map(|key| retained(view, key, deletes)).collect();
    let mut trial = Trial {
        present: view,
        future: &future,
        ledger: Ledger::new(&future),
        cluster: Cluster::without(&future, &gone),
        storage: TrialStorage::new(&future, wanted, at),
        forecast: Forecast { ended, deleted, retained_claims, ..Forecast::default() },
    };
    let mut left = PODS_MAX;
    for turnover in &turnovers {
        let count = turnover.new.min(left);
        left -= count;
        trial.roll_out(turnover, count);
    }
    trial.forecast
}

impl Forecast {
    /// Adds the pods that would not fit during the steps of a release, when each of these
    /// Deployments runs that many beside all its replicas.
    pub fn add_canaries(
        &mut self,
        view: &View,
        wanted: &[DesiredObject],
        additional_pods: &[(Object, i32)],
        at: Timestamp,
    ) {
        if additional_pods.is_empty() {
            return;
        }
        let mut gone = BTreeSet::new();
        for (deployment, _) in additional_pods {
            let roles = PodRoles::in_workload(view, deployment.key());
            gone.extend(
                roles
                    .iter()
                    .flat_map(|(set, _)| view.owned_by(set.uid()))
                    .map(|pod| pod.key().clone()),
            );
        }
        let future = commit_policy::future(view, wanted, &Vec::from_iter(gone.iter().cloned()), at);
        let mut trial = Trial {
            present: view,
            future: &future,
            ledger: Ledger::new(&future),
            cluster: Cluster::without(&future, &gone),
            storage: TrialStorage::new(&future, wanted, at),
            forecast: Self::default(),
        };
        let mut left = PODS_MAX;
        for (workload, count) in additional_pods {
            let Some((template, _)) = template_and_replicas(view, workload) else { continue };
            let new = usize::try_from(*count).unwrap_or(0).min(left);
            left -= new;
            let (nodes, ordinals, replaced, surplus) = Default::default();
            let pod = pod_of(&template, workload);
            trial.roll_out(
                &Turnover {
                    workload: workload.clone(),
                    new,
                    pod,
                    nodes,
                    ordinals,
                    replaced,
                    surplus,
                },
                new,
            );
        }
        for ((key, why), count) in trial.forecast.unplaced {
            self.placed.retain(|(other, _), _| *other != key);
            let why = format!(
                "the canary would stall, because its steps need room beside the stable pods: {why}"
            );
            self.unplaced.insert((key, why), count);
        }
    }
}

/// The cluster after the commit, in which the new pods are placed one after the other.
struct Trial<'a> {
    present: &'a View,
    /// The cluster with the rules of the commit, and without the objects that leave.
    future: &'a View,
    ledger: Ledger<'a>,
    cluster: Cluster,
    storage: TrialStorage,
    forecast: Forecast,
}

/// The reason why a pod would not run.
enum Obstacle {
    /// The pod is rejected, or fits on no node.
    Pod(String),
    /// The pod fits only after old pods are removed, but they wait for it, so no pod is ever
    /// replaced.
    Update(String),
}

impl Trial<'_> {
    /// Places the first `count` new pods of a workload; the others are only counted.
    fn roll_out(&mut self, turnover: &Turnover, count: usize) {
        let key = turnover.workload.key();
        for number in 0..count {
            match self.place(turnover, number) {
                Ok(node) => *self.forecast.placed.entry((key.clone(), node)).or_default() += 1,
                Err(Obstacle::Pod(why)) => self.unplaced(key, why, 1),
                Err(Obstacle::Update(why)) => {
                    self.forecast.ended.retain(|pod| !turnover.replaced.contains(pod));
                    self.assume_old_pods(turnover);
                    return self.unplaced(key, why, turnover.new);
                }
            }
        }
        if turnover.new > count {
            let why = format!("not evaluated: a forecast schedules at most {PODS_MAX} pods");
            self.unplaced(key, why, turnover.new - count);
        }
    }

    fn unplaced(&mut self, workload: &Key, why: String, pods: usize) {
        *self.forecast.unplaced.entry((workload.clone(), why)).or_default() += pods as u64;
    }

    fn place(&mut self, turnover: &Turnover, number: usize) -> Result<NodeName, Obstacle> {
        let pod = self.create(turnover, number).map_err(|why| Obstacle::Pod(why.to_string()))?;
        self.storage.prepare(&pod);
        self.cluster.follow_storage(self.storage.view());
        let node = self.node_for(&pod);
        let node = node.map_err(|why| Obstacle::Pod(self.storage.obstacle(&pod).unwrap_or(why)))?;
        let is_first_update = number == 0 && !turnover.replaced.is_empty();
        if let Some(advice) = surge_advice(&turnover.workload).filter(|_| is_first_update) {
            let kept = self.cluster.assumed();
            self.assume_old_pods(turnover);
            let beside_old = self.node_for(&pod);
            self.cluster.take_back(kept);
            beside_old.map_err(|why| {
                Obstacle::Update(format!("{why} The update would stall: {advice}"))
            })?;
        }
        self.cluster.assume(&pod, &node);
        self.storage.assume(&pod, &node);
        Ok(node)
    }

    /// Creates a new pod and its PVCs, as their controllers would.
    fn create(&mut self, turnover: &Turnover, number: usize) -> Result<Object, Refusal> {
        let mut pod = named(&turnover.pod, number);
        if let (Some(node), Some(spec)) = (turnover.nodes.get(number), &mut pod.spec) {
            daemon_set::bind(spec, node);
        }
        let workload = &turnover.workload;
        if let Some((set, ordinal)) =
            workload.view::<StatefulSet>().zip(turnover.ordinals.get(number))
        {
            let member = identity::pod(workload, set, *ordinal, &set.spec.template, "");
            (pod.metadata.name, pod.spec) = (member.metadata.name, member.spec);
            for claim in claims_of(workload, set, *ordinal) {
                self.create_claim(claim)?;
            }
        }
        let pod = pod_creation::admitted(self.future, &pod, &mut self.ledger)?;
        for claim in ephemeral::missing_claims(self.storage.view(), &pod) {
            self.storage.put(&batch::object(&claim));
        }
        Ok(pod)
    }

    /// Creates a PVC of a StatefulSet unless it exists.
    fn create_claim(&mut self, mut claim: PersistentVolumeClaim) -> Result<(), Refusal> {
        // A set that does not exist yet has no uid for a reference.
        claim.metadata.owner_references = None;
        let key = batch::object(&claim).key().clone();
        if self.storage.view().object(&key).is_none() {
            self.storage.put(&pod_creation::admitted(self.future, &claim, &mut self.ledger)?);
            if self.storage.starts_empty(&key) {
                self.forecast.empty_claims.insert(key);
            }
        }
        Ok(())
    }

    /// Counts the pods that an update replaces as running. A Deployment that shrinks removes its
    /// surplus first.
    fn assume_old_pods(&mut self, turnover: &Turnover) {
        let is_daemon = turnover.workload.key().is::<DaemonSet>();
        let count = if is_daemon { turnover.replaced.len() } else { turnover.new };
        for pod in turnover.replaced.iter().take(count).filter_map(|key| self.present.object(key)) {
            fixed_node(pod).iter().for_each(|node| self.cluster.assume(pod, node));
        }
    }

    /// The node that would run a pod, or the scheduler's message.
    fn node_for(&mut self, pod: &Object) -> Result<NodeName, String> {
        let Some(node) = fixed_node(pod) else {
            return self.cluster.place(pod).map_err(|why| why.to_string());
        };
        let refusals = self.cluster.refusals(&unscheduled(pod));
        match refusals.into_iter().find(|(name, _)| *name == node) {
            Some((_, why)) if why.is_empty() => Ok(node),
            Some((_, why)) => Err(format!("node {node} would reject the pod: {why}.")),
            None => Err(format!("node {node} does not exist.")),
        }
    }
}

/// A pod that names its node, without the rules that only the scheduler applies. Its node still
/// checks ports, resources and labels.
fn unscheduled(object: &Object) -> Object {
    let mut pod = object.view::<Pod>().cloned().unwrap_or_default();
    let spec = pod.spec.get_or_insert_default();
    let all = Toleration { operator: Some("Exists".to_owned()), ..Toleration::default() };
    (spec.tolerations, spec.topology_spread_constraints) = (Some(vec![all]), None);
    if let Some(affinity) = &mut spec.affinity {
        (affinity.pod_affinity, affinity.pod_anti_affinity) = (None, None);
    }
    batch::object(&pod)
}

/// How to change a workload whose update removes no old pod before a new one is ready; `None` for
/// other workloads.
pub(super) fn surge_advice(workload: &Object) -> Option<&'static str> {
    if let Some(deployment) = workload.view::<Deployment>() {
        let limits = deployment::limits(&deployment.spec);
        return (limits.max_surge > 0 && limits.max_unavailable == 0).then_some(
            "old pods stop only when a new one is ready. Set \
             spec.strategy.rollingUpdate.maxUnavailable: 1, or spec.strategy.type: Recreate",
        );
    }
    let strategy = workload.view::<DaemonSet>()?.spec.update_strategy.as_ref()?;
    let surge = strategy.rolling_update.as_ref()?.max_surge.as_ref()?;
    (strategy.type_.as_deref() != Some("OnDelete") && share(Some(surge), 1, true) > 0).then_some(
        "old pods stop only when a new one is ready. In spec.updateStrategy.rollingUpdate, set \
         maxSurge: 0 and maxUnavailable: 1",
    )
}

/// The PVCs that are retained when a StatefulSet is deleted; empty for other objects.
fn retained(view: &View, key: &Key, deletes: &[Key]) -> Vec<Key> {
    let set = view.object(key).and_then(Object::view::<StatefulSet>);
    let namespace = Key::of::<Namespace>("", &key.namespace);
    let Some(set) = set.filter(|_| !deletes.contains(&namespace)) else { return Vec::new() };
    let claims = view.list::<PersistentVolumeClaim>(Some(&key.namespace)).map(|(claim, _)| claim);
    let own = claims.filter(|claim| may_claim(set, &claim.key().name));
    let staying = own.filter(|claim| claim.owners().is_empty() && !deletes.contains(claim.key()));
    staying.map(|claim| claim.key().clone()).collect()
}

/// The node that a pod's spec names.
fn fixed_node(pod: &Object) -> Option<NodeName> {
    pods::node(pod.view::<Pod>()?).map(NodeName::new)
}

/// The pods that a change of an object adds and removes; `None` when there are none.
fn turnover(view: &View, desired: &DesiredObject) -> Option<Turnover> {
    let key = desired.object.key().clone();
    let live = view.object(&key);
    if is_done(view, desired) {
        return None;
    }
    let next = match live {
        Some(live) => match view.kinds().adopt(live, &desired.object) {
            Ok(next) => next,
            // The new Job replaces the live one.
            Err(_) if key.is::<Job>() => desired.object.clone(),
            Err(_) => return None,
        },
        None => desired.object.clone(),
    };
    if live.is_some_and(|live| Ending::of(live).is_some() && live.uid() == next.uid()) {
        return None;
    }
    if let Some(pod) = next.view::<Pod>() {
        let pod = Pod { status: None, ..pod.clone() };
        let (nodes, ordinals, replaced, surplus) = Default::default();
        let turnover = Turnover { workload: next, new: 1, pod, nodes, ordinals, replaced, surplus };
        return live.is_none().then_some(turnover);
    }
    let ask = |object: &Object| template_and_replicas(view, object);
    let (template, replicas) = ask(&next)?;
    // When the manifest sets no replica count, users and autoscalers choose it.
    let scaled = live.filter(|_| desired.origin.open).and_then(ask);
    let wanted = scaled.map_or(replicas, |(_, number)| number);
    let running = live.map(|live| newest_pods(view, live)).unwrap_or_default();
    let active =
        running.into_iter().filter(|o| o.view::<Pod>().is_some_and(|p| pods::is_active(o, p)));
    let is_rolled = is_rolled(live, &next);
    let stays =
        |pod: &&Object| !is_rolled || is_kept(&next, pod) || is_of_template(view, pod, &template);
    let (mut staying, replaced): (Vec<&Object>, Vec<&Object>) = active.partition(stays);
    let surplus = staying.split_off(staying.len().min(wanted));
    let keys = |pods: Vec<&Object>| pods.into_iter().map(|pod| pod.key().clone()).collect();
    let pod = pod_of(&template, &next);
    let new = wanted - staying.len();
    let mut nodes = match next.key().is::<DaemonSet>() {
        true => daemon_set::nodes(view, &template),
        false => Vec::new(),
    };
    let on = |pod: &&Object| pod.view::<Pod>().and_then(pods::node).map(str::to_owned);
    let taken: BTreeSet<String> = staying.iter().filter_map(on).collect();
    nodes.retain(|node| !taken.contains(node));
    let (replaced, surplus) = (keys(replaced), keys(surplus));
    let ordinals = free_ordinals(&next, &staying, new);
    Some(Turnover { workload: next, new, pod, nodes, ordinals, replaced, surplus })
}

/// The first `count` ordinals of a StatefulSet that no remaining pod has; empty for other
/// workloads.
fn free_ordinals(workload: &Object, staying: &[&Object], count: usize) -> Vec<i32> {
    let Some(set) = workload.view::<StatefulSet>() else { return Vec::new() };
    let start = set.spec.ordinals.as_ref().and_then(|ordinals| ordinals.start).unwrap_or(0);
    let taken: BTreeSet<&str> = staying.iter().map(|pod| pod.key().name.as_str()).collect();
    let is_free = |n: &i32| !taken.contains(format!("{}-{n}", workload.key().name).as_str());
    (start..i32::MAX).filter(is_free).take(count.min(PODS_MAX)).collect()
}

/// Whether an update skips a StatefulSet pod because its ordinal is below the partition.
fn is_kept(set: &Object, pod: &Object) -> bool {
    let Some(set) = set.view::<StatefulSet>() else { return false };
    let rolling = set.spec.update_strategy.as_ref().and_then(|s| s.rolling_update.as_ref());
    let start = set.spec.ordinals.as_ref().and_then(|ordinals| ordinals.start).unwrap_or(0);
    let from = start.saturating_add(rolling.and_then(|r| r.partition).unwrap_or(0));
    let number = pod.key().name.rsplit_once('-').and_then(|(_, n)| n.parse::<i32>().ok());
    number.is_some_and(|number| number < from)
}

/// Whether a pod already has this template, for example after a revert during a rollout.
fn is_of_template(view: &View, pod: &Object, template: &PodTemplateSpec) -> bool {
    if revisions::is_of(view, pod, template) {
        return true;
    }
    let owner = pod.controller().filter(|owner| owner.kind == GroupKind::of::<ReplicaSet>());
    let set = owner.and_then(|owner| view.get::<ReplicaSet>(&pod.key().namespace, &owner.name));
    set.is_some_and(|set| same_template(set, template))
}

/// The template and the replica count of a workload.
pub(super) fn template_and_replicas(
    view: &View,
    workload: &Object,
) -> Option<(PodTemplateSpec, usize)> {
    if let Some(spec) = workload.view::<Job>().and_then(|job| job.spec.as_ref()) {
        let parallel = if spec.suspend == Some(true) { 0 } else { spec.parallelism.unwrap_or(1) };
        let number = spec.completions.map_or(parallel, |all| all.min(parallel));
        return Some((spec.template.clone(), usize::try_from(number).unwrap_or_default()));
    }
    let (template, replicas) = if let Some(deployment) = workload.view::<Deployment>() {
        (Some(deployment.spec.template.clone()), deployment.spec.replicas)
    } else if let Some(set) = workload.view::<ReplicaSet>() {
        (set.spec.template.clone(), set.spec.replicas)
    } else if let Some(set) = workload.view::<DaemonSet>() {
        let template = set.spec.template.clone();
        let nodes = daemon_set::nodes(view, &template).len();
        return Some((template, nodes));
    } else if let Some(set) = workload.view::<StatefulSet>() {
        (Some(set.spec.template.clone()), set.spec.replicas)
    } else {
        let spec = workload.view::<ReplicationController>()?.spec.clone()?;
        (spec.template, spec.replicas)
    };
    Some((template?, usize::try_from(replicas.unwrap_or(1)).unwrap_or_default()))
}

/// Whether a change replaces all pods of a workload. A ReplicaSet keeps its pods, and so do a
/// paused Deployment and a set whose pods users delete by hand.
fn is_rolled(live: Option<&Object>, next: &Object) -> bool {
    if next.key().is::<Job>() {
        return live.is_some_and(|live| live.uid() != next.uid());
    }
    let template = |object: &Object| {
        let deployment = object.view::<Deployment>().filter(|d| d.spec.paused != Some(true));
        let rolls = |kind: Option<&str>| kind != Some("OnDelete");
        let stateful = object.view::<StatefulSet>().filter(|set| {
            rolls(set.spec.update_strategy.as_ref().and_then(|s| s.type_.as_deref()))
        });
        let daemons = object.view::<DaemonSet>().filter(|set| {
            rolls(set.spec.update_strategy.as_ref().and_then(|s| s.type_.as_deref()))
        });
        let template = deployment.map(|d| &d.spec.template);
        let template = template.or_else(|| stateful.map(|set| &set.spec.template));
        template.or_else(|| daemons.map(|set| &set.spec.template)).cloned()
    };
    match (live.map(template), template(next)) {
        (Some(was), Some(is)) => was != Some(is),
        _ => false,
    }
}

fn pod_of(template: &PodTemplateSpec, owner: &Object) -> Pod {
    let meta = template.metadata.clone().unwrap_or_default();
    let mut controller = controlled_by(owner);
    if controller.uid.is_empty() {
        // The scheduler spreads the pods of one owner, so a workload that does not exist yet needs
        // an id too.
        controller.uid = owner.key().to_string();
    }
    Pod {
        metadata: ObjectMeta {
            namespace: Some(owner.key().namespace.to_string()),
            labels: meta.labels,
            annotations: meta.annotations,
            owner_references: Some(vec![controller]),
            ..ObjectMeta::default()
        },
        spec: template.spec.clone(),
        ..Pod::default()
    }
}

/// One of a workload's new pods. Its id follows from its name, so that the same commit has the same
/// forecast.
fn named(pod: &Pod, number: usize) -> Pod {
    let mut pod = pod.clone();
    let owner =
        pod.metadata.owner_references.iter().flatten().next().map(|owner| owner.name.clone());
    if let Some(owner) = owner {
        pod.metadata.name = Some(format!("{owner}-{number}"));
    }
    let (namespace, name) = (&pod.metadata.namespace, &pod.metadata.name);
    let uid = format!("{}/{}", namespace.as_deref().unwrap_or(""), name.as_deref().unwrap_or(""));
    pod.metadata.uid = Some(uid);
    pod
}

/// The pods that are deleted with an object, without those that are already being deleted.
fn below(view: &View, key: &Key) -> Vec<Key> {
    let pods = match view.object(key) {
        Some(_) if key.is::<Namespace>() => {
            view.list::<Pod>(Some(&key.name)).map(|(pod, _)| pod).collect()
        }
        Some(object) => newest_pods(view, object),
        None => Vec::new(),
    };
    pods.into_iter().filter(|pod| !pod.is_terminating()).map(|pod| pod.key().clone()).collect()
}
