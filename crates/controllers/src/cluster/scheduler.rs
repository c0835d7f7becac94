//! Binds waiting pods to nodes, all in one pass, so that no two pods get the same free resources.

use std::collections::{BTreeMap, BTreeSet};

use controller_core::{Controller, Inputs, Note, ReconcileResult, batch::Batch, pods};
use delivery::order;
use k8s_openapi::api::{
    core::v1::{
        Namespace, Node, NodeStatus, PersistentVolume, PersistentVolumeClaim, Pod, PodCondition,
    },
    storage::v1::StorageClass,
};
use model::{GroupKind, Key, NodeName, Object, Timestamp};
use scheduler::{Cluster, Preemption, PreemptionCandidate, Why, may_preempt};
use state::{Change, Command, View};

use super::{eviction, pod_group};
use crate::{survivors, workloads::disruption};

pub(crate) const NAME: &str = "default-scheduler";
/// The condition reason of a pod that fits on no node.
const UNSCHEDULABLE: &str = "Unschedulable";
/// The reason and message of a pod that is evicted for a pod of higher priority.
const PREEMPTION_REASON: &str = "PreemptionByScheduler";
const PREEMPTION_MESSAGE: &str =
    "default-scheduler: preempting to accommodate a higher priority pod";

/// Binds pods to nodes. Its only object is the queue of waiting pods.
pub(crate) const CONTROLLER: Controller = Controller { name: NAME, affected, all, reconcile };

fn queue() -> BTreeSet<Key> {
    [Key::new(GroupKind::new(kinds::GROUP, "Queue"), "", "pods")].into()
}

fn all(_view: &View) -> BTreeSet<Key> {
    queue()
}

/// The queue, when the change may let a waiting pod start; else nothing.
fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    if view.pods_waiting().next().is_none() {
        return BTreeSet::new();
    }
    if order::waiters(change, view).iter().any(|key| key.is::<Pod>()) {
        return queue();
    }
    let storage = change.key.is::<PersistentVolumeClaim>()
        || change.key.is::<PersistentVolume>()
        || change.key.is::<StorageClass>();
    let matters = if storage || pod_group::is_group(&change.key) {
        true
    } else if change.key.is::<Node>() {
        of_node(change.old.as_ref()) != of_node(change.new.as_ref())
    } else if change.key.is::<Pod>() {
        let waits = change.new.as_ref().and_then(|o| Some(pods::node(o.view()?).is_none()));
        waits == Some(true) || of_pod(change.old.as_ref()) != of_pod(change.new.as_ref())
    } else if change.key.is::<Namespace>() {
        let labels = |o: &Option<Object>| o.as_ref().and_then(|o| o.meta().labels.clone());
        labels(&change.old) != labels(&change.new)
    } else {
        false
    };
    if matters { queue() } else { BTreeSet::new() }
}

/// The properties of a pod on a node that matter to waiting pods; `None` when the pod has ended.
fn of_pod(object: Option<&Object>) -> Option<(Option<&str>, Option<&model::Labels>, bool)> {
    let (object, pod) = (object?, object?.view::<Pod>()?);
    let seen = (pods::node(pod), object.meta().labels.as_ref(), object.is_terminating());
    (!pods::is_over(pod)).then_some(seen)
}

/// The fields of a node that the scheduler reads.
type NodeView = (
    Option<k8s_openapi::api::core::v1::NodeSpec>,
    Option<model::Labels>,
    bool,
    Option<Timestamp>,
    NodeStatus,
);

fn of_node(object: Option<&Object>) -> Option<NodeView> {
    let node = object?.view::<Node>()?;
    let status = node.status.clone().unwrap_or_default();
    let ready = status.conditions.into_iter().flatten().find(|c| c.type_ == "Ready");
    let kept = NodeStatus {
        allocatable: status.allocatable,
        images: status.images,
        volumes_in_use: status.volumes_in_use,
        phase: ready.map(|c| c.status),
        ..NodeStatus::default()
    };
    let (terminating, awaited) = (object?.is_terminating(), survivors::waits_until(object?));
    Some((node.spec.clone(), node.metadata.labels.clone(), terminating, awaited, kept))
}

fn reconcile(view: &View, _queue: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    plan_on(&mut Cluster::of(view), view, inputs)
}

/// Plans with a `cluster` that has the same state as the View.
pub(crate) fn plan_on(cluster: &mut Cluster, view: &View, inputs: &Inputs<'_>) -> ReconcileResult {
    let mut waiting: Vec<(&Object, &Pod)> = view
        .pods_waiting()
        .filter_map(|o| Some((o, o.view::<Pod>()?)))
        .filter(|(object, pod)| pods::is_active(object, pod) && is_ours(pod))
        .collect();
    if waiting.is_empty() {
        return ReconcileResult::default();
    }
    waiting.sort_by_key(|(object, pod)| order(object, pod));
    let mut plan = ReconcileResult::default();
    let mut failed: BTreeMap<&str, (&Pod, Why)> = BTreeMap::new();
    let mut preemption: Option<Preemption<'_>> = None;
    let mut offers = survivors::Offers::of(view, inputs.survivors);
    let waits = survivors::Waits::of(view, inputs);
    plan.wake_at = waits.next();
    let mut groups = BTreeSet::new();
    for &(object, pod) in &waiting {
        if let Some((node, survivor)) = offers.take(object) {
            cluster.assume(object, node);
            plan.commands.extend(survivors::keep(view, object, node, survivor));
            continue;
        }
        if let Some(why) = order::hold(view, object) {
            explain(
                object,
                pod,
                Wait::new(controller_core::condition::WAITING, why),
                inputs.now,
                &mut plan,
            );
            continue;
        }
        // A changed pod of a StatefulSet must not run beside the pod that it replaces. On the same
        // node it starts once that pod has ended.
        if let Some(node) = inputs.survivors.node_of(view, object.key()) {
            cluster.assume(object, node);
            bind(object, node, &mut plan);
            continue;
        }
        if let Some(wait) = waits.with(object) {
            let wait = Wait::new(survivors::WAITING, wait.why.clone());
            explain(object, pod, wait, inputs.now, &mut plan);
            continue;
        }
        if let Some(group) = pod_group::group_of(object) {
            // The first pod of a group in the queue places all pods of the group.
            if groups.insert(group.clone()) {
                let is_member = |(other, _): &&(&Object, &Pod)| {
                    pod_group::group_of(other).as_ref() == Some(&group)
                        && order::hold(view, other).is_none()
                };
                let members = waiting.iter().filter(is_member).copied().collect();
                place_group(cluster, view, &group, members, inputs.now, &mut plan);
            }
            continue;
        }
        // The cluster only gets fuller during a pass, so a pod that fits on no node will not fit
        // later in the pass. Pods of one template are therefore tried once.
        let owner = object.controller_uid();
        let known = owner.and_then(|uid| failed.get(uid)).filter(|(other, _)| is_alike(other, pod));
        if let Some((_, why)) = known {
            explain(object, pod, Wait::insufficient_resources(pod, why), inputs.now, &mut plan);
            continue;
        }
        let why = match cluster.place(object) {
            Ok(node) => {
                cluster.assume(object, &node);
                bind(object, &node, &mut plan);
                continue;
            }
            Err(why) => why,
        };
        let preemption = preemption
            .get_or_insert_with(|| Preemption::of(view, disruption::budgets(view, inputs.now)));
        if let Some(room) = preemption.find_preemption(cluster, object) {
            // Later pods in the queue must not take this capacity.
            cluster.assume(object, &room.node);
            preempt(object, pod, &why, room, inputs.now, &mut plan);
            continue;
        }
        explain(object, pod, Wait::insufficient_resources(pod, &why), inputs.now, &mut plan);
        if let Some(uid) = owner {
            failed.insert(uid, (pod, why));
        }
    }
    plan
}

/// Binds the pods of a group that fit on nodes, if together with the group's running pods they
/// reach the minimum; otherwise binds none of them. No pod is preempted for a group.
fn place_group(
    cluster: &mut Cluster,
    view: &View,
    group: &Key,
    members: Vec<(&Object, &Pod)>,
    now: Timestamp,
    plan: &mut ReconcileResult,
) {
    let (assumed, running) = (cluster.assumed(), pod_group::placed(view, group));
    let mut nodes = Vec::new();
    for (object, _) in &members {
        let node = cluster.place(object);
        if let Ok(node) = &node {
            cluster.assume(object, node);
        }
        nodes.push(node);
    }
    let room = running + nodes.iter().filter(|node| node.is_ok()).count();
    let all = running + members.len();
    let name = format!("PodGroup {}/{}", group.namespace, group.name);
    let why = match pod_group::least(view, group) {
        None => Some(format!("{name} not found; its pods are waiting for it.")),
        Some(least) if all < least => {
            Some(format!("{name} requires {least} pods to start together, but has only {all}."))
        }
        Some(least) if room < least => {
            let why = nodes.iter().find_map(|node| node.as_ref().err());
            let why = why.map(ToString::to_string).unwrap_or_default();
            Some(format!(
                "{name} requires {least} pods to start together, but only {room} can be scheduled: {why}"
            ))
        }
        Some(_) => None,
    };
    if let Some(why) = why {
        cluster.take_back(assumed);
        for (object, pod) in members {
            explain(object, pod, Wait::new(UNSCHEDULABLE, why.clone()), now, plan);
        }
        return;
    }
    for ((object, pod), node) in members.into_iter().zip(nodes) {
        match node {
            Ok(node) => bind(object, &node, plan),
            Err(why) => explain(object, pod, Wait::insufficient_resources(pod, &why), now, plan),
        }
    }
}

/// Evicts pods to make room for a pod of higher priority, which waits for their node.
fn preempt(
    object: &Object,
    pod: &Pod,
    why: &Why,
    candidate: PreemptionCandidate<'_>,
    now: Timestamp,
    plan: &mut ReconcileResult,
) {
    let PreemptionCandidate { node, victims } = candidate;
    let mut batch = Batch::default();
    for victim in victims {
        let Some(of) = victim.view::<Pod>() else { continue };
        // The message names the pod by its uid, because a user who may read one of the pods may not
        // be allowed to read the other.
        let message = format!("Preempted by pod {} on node {node}", object.uid());
        batch.event(victim, NAME, "Preempted", message);
        eviction::evict(victim, of, PREEMPTION_REASON, PREEMPTION_MESSAGE, now, &mut batch);
    }
    let message = format!("{why} Preempting lower-priority pods on node {node}.");
    let wait = Wait { reason: UNSCHEDULABLE, message, node: Some(node) };
    explain_with(batch, object, pod, wait, now, plan);
}

/// Whether two pods of one owner have the same requirements.
fn is_alike(one: &Pod, other: &Pod) -> bool {
    one.spec == other.spec && one.metadata.labels == other.metadata.labels
}

/// Whether the pod is for this scheduler and has no gates.
fn is_ours(pod: &Pod) -> bool {
    let Some(spec) = &pod.spec else { return false };
    let gated = spec.scheduling_gates.as_ref().is_some_and(|gates| !gates.is_empty());
    !gated && matches!(spec.scheduler_name.as_deref(), None | Some("" | "default-scheduler"))
}

/// The order of the queue: pods of higher priority first, then the pods that have waited longest.
fn order<'a>(object: &'a Object, pod: &Pod) -> (std::cmp::Reverse<i32>, Timestamp, &'a Key) {
    let priority = pod.spec.as_ref().and_then(|s| s.priority).unwrap_or(0);
    let born = object.meta().creation_timestamp.as_ref().map_or(Timestamp(0), Timestamp::from);
    (std::cmp::Reverse(priority), born, object.key())
}

fn bind(pod: &Object, node: &model::NodeName, plan: &mut ReconcileResult) {
    let key = pod.key();
    let (pod_key, uid, node) = (key.clone(), pod.uid().to_owned(), node.clone());
    let mut batch = Batch::default();
    let message = format!("Successfully assigned {}/{} to {node}", key.namespace, key.name);
    batch.event(pod, NAME, "Scheduled", message);
    plan.commands.push(Command::Bind { pod: pod_key, uid, node });
    plan.commands.extend(batch.into_commands());
}

/// The reason why a pod waits.
struct Wait {
    reason: &'static str,
    message: String,
    /// The node on which other pods are evicted for this pod.
    node: Option<NodeName>,
}

impl Wait {
    fn new(reason: &'static str, message: String) -> Self {
        Self { reason, message, node: None }
    }

    /// The pod fits on no node, and preemption cannot help.
    fn insufficient_resources(pod: &Pod, why: &Why) -> Self {
        let polite = pod.spec.as_ref().is_some_and(|spec| !may_preempt(spec));
        let more = if polite { POLITE } else { "" };
        Self::new(UNSCHEDULABLE, format!("{why}{more}"))
    }
}

/// The suffix of Kubernetes' message for a pod whose policy forbids preemption.
const POLITE: &str = " preemption: not eligible due to preemptionPolicy=Never.";

fn explain(object: &Object, pod: &Pod, wait: Wait, now: Timestamp, plan: &mut ReconcileResult) {
    explain_with(Batch::default(), object, pod, wait, now, plan);
}

/// Writes the reason why a pod waits, together with the changes in `batch`; writes nothing when the
/// pod has the same reason already.
fn explain_with(
    mut batch: Batch,
    object: &Object,
    pod: &Pod,
    wait: Wait,
    now: Timestamp,
    plan: &mut ReconcileResult,
) {
    let Wait { reason, message, node } = wait;
    let before = pods::condition(pod, "PodScheduled");
    let nominated = pod.status.as_ref().and_then(|s| s.nominated_node_name.as_deref());
    let is_unchanged = before
        .is_some_and(|c| c.status == "False" && c.message.as_deref() == Some(message.as_str()))
        && before.and_then(|c| c.observed_generation) == pod.metadata.generation
        && nominated == node.as_ref().map(NodeName::as_str);
    if !is_unchanged {
        let same = before.filter(|c| c.status == "False");
        let since = same.and_then(|c| c.last_transition_time.clone());
        let condition = PodCondition {
            type_: "PodScheduled".to_owned(),
            status: "False".to_owned(),
            reason: Some(reason.to_owned()),
            message: Some(message.clone()),
            observed_generation: pod.metadata.generation,
            last_transition_time: Some(since.unwrap_or_else(|| now.to_time())),
            ..PodCondition::default()
        };
        let mut status = pod.status.clone().unwrap_or_default();
        status.nominated_node_name = node.map(|node| node.to_string());
        let conditions = status.conditions.get_or_insert_default();
        conditions.retain(|c| c.type_ != "PodScheduled");
        conditions.push(condition);
        batch.status(object, &status);
        match reason {
            UNSCHEDULABLE => batch.warning(object, NAME, "FailedScheduling", message.clone()),
            _ => batch.event(object, NAME, reason, message.clone()),
        }
    }
    plan.commands.extend(batch.into_commands());
    let (about, reason) = (object.key().clone(), reason.to_owned());
    plan.notes.push(Note { about, reason, message });
}
