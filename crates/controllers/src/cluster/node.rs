//! Marks nodes that are unreachable or not ready, and sets their taints.
//!
//! The leader knows from its sessions which nodes are unreachable (`Inputs::last_contacts`). State
//! does not, because leases are not written to the Raft log. The resulting conditions and taints
//! are written once, and `controllers::cluster::eviction` evicts pods based on the taints.

use std::collections::{BTreeMap, BTreeSet};

use controller_core::{Controller, Inputs, ReconcileResult, batch::Batch, pods};
use k8s_openapi::{
    api::core::v1::{Node, NodeCondition, Pod, PodCondition, PodStatus, Taint},
    apimachinery::pkg::{api::resource::Quantity, apis::meta::v1::Time},
};
use kinds::node_fault::{NodeFault, RUNTIME_READY};
use model::{GroupKind, Key, NodeName, Object, Timestamp};
use state::{Change, View, has_agent};

use super::{
    agent_reports::is_extended,
    server_node::{ROLE, server_of},
};
use crate::survivors;

pub(crate) const NAME: &str = "node-controller";
const NOT_READY: &str = "node.kubernetes.io/not-ready";
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";
/// Conditions other than Ready, each with the taint that it causes when it is true.
const PRESSURES: [(&str, &str); 4] = [
    ("MemoryPressure", "node.kubernetes.io/memory-pressure"),
    ("DiskPressure", "node.kubernetes.io/disk-pressure"),
    ("PIDPressure", "node.kubernetes.io/pid-pressure"),
    ("NetworkUnavailable", "node.kubernetes.io/network-unavailable"),
];
/// The annotation with a node's conditions from before it became unreachable. They are restored
/// when the node reconnects and has not reported new ones.
const SAVED_CONDITIONS: &str = "node.mainstay.io/conditions-before-silence";
/// The initial taints of a node with a server. Tutorials remove one or the other before their first
/// pod, and kubectl fails when the taint is missing. On a node with an agent, the taints only make
/// pods prefer other nodes, so that a single-node cluster still runs pods.
const SERVER_TAINTS: [&str; 2] = [ROLE, "node-role.kubernetes.io/master"];
/// The annotation of nodes that were given these taints, so that taints removed by a user are not
/// added again.
const GIVEN: &str = "node.mainstay.io/role-taints";
const STATUS_UNKNOWN: &str = "NodeStatusUnknown";
/// The condition reason of a pod that is not ready because its node is unreachable.
const POD_NODE_NOT_READY: &str = health::NODE_NOT_READY;
/// The reason and the message of a running pod on an unreachable node. kubectl prints the reason in
/// place of the phase.
const POD_UNKNOWN: &str = "Unknown";
const POD_STALE: &str = "its node has stopped reporting";
/// The percentage of not-ready nodes at or above which no pod is evicted: a control plane or
/// network failure is then more likely than so many node failures (Kubernetes' unhealthy zone
/// threshold, for 3 or more nodes).
const DISRUPTED_PERCENT: usize = 55;

/// Seconds between reconciliations of an unreachable node, in case its return was missed
/// (Kubernetes' monitor period).
const MONITOR_SECONDS: i64 = 5;

/// Maintains the conditions and taints of every node.
pub(crate) const CONTROLLER: Controller = Controller { name: NAME, affected, all, reconcile };

fn all(view: &View) -> BTreeSet<Key> {
    view.of_kind(&GroupKind::of::<Node>(), None).map(|o| o.key().clone()).collect()
}

/// Evictions depend on the number of nodes that are ready, so a change of one node's readiness
/// affects all nodes.
fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    if !change.key.is::<Node>() {
        return BTreeSet::new();
    }
    let judged = |o: &Option<Object>| {
        let node = o.as_ref()?.view::<Node>()?;
        let held: Vec<Taint> =
            node_taints(node).iter().filter(|t| is_execute(t)).cloned().collect();
        Some((status_of(node, "Ready").map(str::to_owned), held))
    };
    if judged(&change.old) == judged(&change.new) {
        controller_core::still(&change.key, view)
    } else {
        all(view)
    }
}

fn reconcile(view: &View, key: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    let Some((object, node)) = view.object(key).and_then(|o| Some((o, o.view::<Node>()?))) else {
        return ReconcileResult::default();
    };
    let mut node = node.clone();
    let mut batch = Batch::default();
    let silence = silence(&key.name, inputs);
    let mut wake_at = silence.next(inputs.now);
    if let Some(until) = survivors::end_of_wait(view, object, inputs) {
        match (until <= inputs.now, has_spoken(&node)) {
            (true, true) => node = survivors::arrived(&node),
            (true, false) => batch.delete(object),
            (false, _) => wake_at = wake_at.min(until),
        }
        if !has_spoken(&node) {
            // The agent has not reported any conditions yet.
            return batch.into_result(Some(until));
        }
    }
    match silence {
        Silence::Until(_)
            if object.annotation(SAVED_CONDITIONS).is_some()
                && inputs.unheard.contains(&NodeName::new(&key.name)) =>
        {
            wake_at = wake_at.min(inputs.now.plus_seconds(MONITOR_SECONDS));
        }
        Silence::Until(_) if object.annotation(SAVED_CONDITIONS).is_some() => {
            speak_again(view, object, &mut node, &mut batch, inputs)
        }
        Silence::Over if !is_unknown(&node) => {
            mark_unreachable(view, object, &mut node, &mut batch, inputs)
        }
        _ => {}
    }
    if is_server(object) {
        set_role_taints(view, object, &mut node);
    }
    let (taints, retry) = taints(view, object, &node, inputs);
    wake_at = retry.map_or(wake_at, |at| at.min(wake_at));
    if taints != node_taints(&node) {
        node.spec.get_or_insert_default().taints = Some(taints).filter(|t| !t.is_empty());
    }
    free_extended_resources(&mut node);
    let live = object.view::<Node>();
    if live.is_none_or(|live| live.spec != node.spec || live.metadata != node.metadata) {
        batch.update(object, &node);
    }
    if live.is_none_or(|live| live.status != node.status) {
        batch.status(object, &node.status);
    }
    batch.into_result(Some(wake_at))
}

/// Makes all extended resources of a node available to pods.
fn free_extended_resources(node: &mut Node) {
    let Some(status) = &mut node.status else { return };
    let extended = |amounts: &Option<BTreeMap<String, Quantity>>| {
        let mut amounts = amounts.clone().unwrap_or_default();
        amounts.retain(|name, _| is_extended(name));
        amounts
    };
    let all = extended(&status.capacity);
    if all != extended(&status.allocatable) {
        let free = status.allocatable.get_or_insert_default();
        free.retain(|name, _| !is_extended(name));
        free.extend(all);
    }
}

/// Whether a node is considered unreachable.
enum Silence {
    /// The node is reachable; without a new heartbeat, it becomes unreachable at this time.
    Until(Timestamp),
    /// The node is considered unreachable.
    Over,
}

impl Silence {
    /// The time to reconcile the node again.
    fn next(&self, now: Timestamp) -> Timestamp {
        match self {
            Self::Until(at) => *at,
            Self::Over => now.plus_seconds(MONITOR_SECONDS),
        }
    }
}

fn silence(name: &str, inputs: &Inputs<'_>) -> Silence {
    let last_contacts =
        inputs.last_contacts.get(&NodeName::new(name)).copied().unwrap_or(inputs.now);
    let limit = last_contacts.plus_seconds(inputs.timing.node_silence_seconds);
    if limit <= inputs.now { Silence::Over } else { Silence::Until(limit) }
}

fn is_server(object: &Object) -> bool {
    object.meta().labels.as_ref().is_some_and(|labels| labels.contains_key(ROLE))
}

/// Gives a node with a server its taints, once. If the node also runs pods, it keeps them only
/// while no other node runs pods: otherwise pods would prefer the other nodes.
fn set_role_taints(view: &View, object: &Object, node: &mut Node) {
    let may_keep_away = !has_agent(node);
    let has_others = || server_of(object).is_some() && view.agent_nodes().nth(1).is_some();
    let mark = object.annotation(GIVEN).unwrap_or_default();
    let effect = if may_keep_away { "NoSchedule" } else { "PreferNoSchedule" };
    let mut taints = node_taints(node).to_vec();
    let new_mark = match mark {
        "" if may_keep_away || !has_others() => {
            for key in SERVER_TAINTS {
                if taints.iter().all(|taint| taint.key != key) {
                    let (key, effect) = (key.to_owned(), effect.to_owned());
                    taints.push(Taint { key, effect, ..Taint::default() });
                }
            }
            "given"
        }
        "given" if !may_keep_away && has_others() => {
            let is_given = |t: &Taint| SERVER_TAINTS.contains(&&*t.key) && t.effect == effect;
            taints.retain(|taint| !is_given(taint));
            "taken back"
        }
        _ => return,
    };
    node.spec.get_or_insert_default().taints = Some(taints).filter(|taints| !taints.is_empty());
    let annotations = node.metadata.annotations.get_or_insert_default();
    annotations.insert(GIVEN.to_owned(), new_mark.to_owned());
}

/// Whether the node's agent has reported its conditions.
fn has_spoken(node: &Node) -> bool {
    status_of(node, "Ready").is_some()
}

fn status_of<'a>(node: &'a Node, kind: &str) -> Option<&'a str> {
    let conditions = node.status.as_ref()?.conditions.as_ref()?;
    conditions.iter().find(|c| c.type_ == kind).map(|c| c.status.as_str())
}

/// Whether a node is considered unreachable.
pub(super) fn is_unknown(node: &Node) -> bool {
    let conditions = node.status.iter().flat_map(|s| s.conditions.iter().flatten());
    conditions
        .into_iter()
        .any(|c| c.type_ == "Ready" && c.reason.as_deref() == Some(STATUS_UNKNOWN))
}

/// Whether the last word of an unreachable node is that its container runtime does not answer. Its
/// agent cannot stop pods then.
pub(super) fn lacks_runtime(node: &Node) -> bool {
    let saved = node.metadata.annotations.as_ref().and_then(|all| all.get(SAVED_CONDITIONS));
    let saved: Vec<NodeCondition> =
        saved.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    let current = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    current.chain(&saved).any(|one| {
        one.type_ == RUNTIME_READY
            || one.reason.as_deref() == Some(NodeFault::RuntimeUnavailable.reason())
    })
}

/// Sets all conditions to Unknown and the node's pods to not ready, so that they get no requests.
fn mark_unreachable(
    view: &View,
    object: &Object,
    node: &mut Node,
    batch: &mut Batch,
    inputs: &Inputs<'_>,
) {
    let conditions = node.status.get_or_insert_default().conditions.get_or_insert_default();
    let before = serde_json::to_string(&conditions).unwrap_or_default();
    if !conditions.iter().any(|c| c.type_ == "Ready") {
        conditions.push(NodeCondition { type_: "Ready".to_owned(), ..NodeCondition::default() });
    }
    // The logs are still on the node's disk, and no other node may start without them.
    for condition in conditions.iter_mut().filter(|c| c.type_ != kinds::replication::NODE_CONDITION)
    {
        let since = (condition.status != "Unknown").then(|| inputs.now.to_time());
        condition.status = "Unknown".to_owned();
        condition.reason = Some(STATUS_UNKNOWN.to_owned());
        condition.message = Some("Kubelet stopped posting node status.".to_owned());
        condition.last_transition_time = since.or(condition.last_transition_time.take());
    }
    let annotations = node.metadata.annotations.get_or_insert_default();
    annotations.insert(SAVED_CONDITIONS.to_owned(), before);
    let message = format!("Node {} status is now: NodeNotReady", object.key().name);
    batch.event(object, NAME, "NodeNotReady", message);
    for (pod_object, pod) in pods_of(view, object).filter(|(_, pod)| !pods::is_over(pod)) {
        let mut status = pod.status.clone().unwrap_or_default();
        if status.phase.as_deref() == Some("Running") {
            (status.reason, status.message) = (Some(POD_UNKNOWN.into()), Some(POD_STALE.into()));
        }
        if pods::is_ready(pod) {
            set_ready(&mut status, "False", Some(POD_NODE_NOT_READY), inputs.now.to_time());
            batch.warning(pod_object, NAME, "NodeNotReady", "Node is not ready".to_owned());
        }
        update_status(pod_object, pod, &status, batch);
    }
}

/// Undoes [`mark_unreachable`], except for conditions that the agent has reported since.
fn speak_again(
    view: &View,
    object: &Object,
    node: &mut Node,
    batch: &mut Batch,
    inputs: &Inputs<'_>,
) {
    let annotations = node.metadata.annotations.get_or_insert_default();
    let before = annotations.remove(SAVED_CONDITIONS).unwrap_or_default();
    let now = inputs.now.to_time();
    if is_unknown(node) {
        let conditions: Vec<NodeCondition> = serde_json::from_str(&before).unwrap_or_default();
        let dated =
            |c: NodeCondition| NodeCondition { last_transition_time: Some(now.clone()), ..c };
        let status = node.status.get_or_insert_default();
        status.conditions = Some(conditions.into_iter().map(dated).collect());
    }
    for (pod_object, pod) in pods_of(view, object) {
        let ready = pods::condition(pod, "Ready");
        let ours = ready.is_some_and(|c| c.reason.as_deref() == Some(POD_NODE_NOT_READY));
        let runs = pods::condition(pod, "ContainersReady").is_none_or(|c| c.status == "True");
        let mut status = pod.status.clone().unwrap_or_default();
        if status.message.take_if(|text| text == POD_STALE).is_some() {
            status.reason = None;
        }
        if ours && runs && !pods::is_over(pod) {
            set_ready(&mut status, "True", None, now.clone());
        }
        update_status(pod_object, pod, &status, batch);
    }
}

fn pods_of<'a>(view: &'a View, node: &Object) -> impl Iterator<Item = (&'a Object, &'a Pod)> {
    let name = NodeName::new(&node.key().name);
    let pods: Vec<_> = view.pods_on(&name).collect();
    pods.into_iter().filter_map(|o| Some((o, o.view::<Pod>()?)))
}

fn update_status(object: &Object, pod: &Pod, status: &PodStatus, batch: &mut Batch) {
    if pod.status.as_ref().is_some_and(|live| live != status) {
        batch.status(object, status);
    }
}

fn set_ready(pod_status: &mut PodStatus, status: &str, reason: Option<&str>, now: Time) {
    let conditions = pod_status.conditions.get_or_insert_default();
    let set = |c: &mut PodCondition| {
        c.status = status.to_owned();
        c.reason = reason.map(str::to_owned);
        c.message = None;
        c.last_transition_time = Some(now.clone());
    };
    conditions.iter_mut().filter(|c| c.type_ == "Ready").for_each(set);
}

pub(super) fn node_taints(node: &Node) -> &[Taint] {
    node.spec.as_ref().and_then(|s| s.taints.as_deref()).unwrap_or_default()
}

pub(super) fn is_execute(taint: &Taint) -> bool {
    taint.effect == "NoExecute"
}

/// Whether this controller maintains the taint; the taints of users stay as they are.
fn is_ours(taint: &Taint) -> bool {
    let condition = PRESSURES.iter().any(|(_, key)| *key == taint.key);
    condition || [NOT_READY, UNREACHABLE, UNSCHEDULABLE].contains(&taint.key.as_str())
}

/// The taints that the node should have, and the time to reconcile it again when a taint is
/// delayed.
fn taints(
    view: &View,
    object: &Object,
    node: &Node,
    inputs: &Inputs<'_>,
) -> (Vec<Taint>, Option<Timestamp>) {
    let before = node_taints(node);
    let mut wanted: Vec<(&str, &str)> = Vec::new();
    let bad = match status_of(node, "Ready") {
        Some("True") => None,
        Some("Unknown") => Some(UNREACHABLE),
        _ => Some(NOT_READY),
    };
    let mut retry = None;
    if let Some(key) = bad {
        wanted.push((key, "NoSchedule"));
        match may_evict(view, object, inputs) {
            Ok(()) => wanted.push((key, "NoExecute")),
            Err(at) => retry = at,
        }
    }
    if node.spec.as_ref().is_some_and(|s| s.unschedulable == Some(true)) {
        wanted.push((UNSCHEDULABLE, "NoSchedule"));
    }
    let pressed = |kind: &str| status_of(node, kind) == Some("True");
    wanted.extend(PRESSURES.iter().filter(|(k, _)| pressed(k)).map(|(_, t)| (*t, "NoSchedule")));
    let is_wanted = |t: &Taint| wanted.contains(&(t.key.as_str(), t.effect.as_str()));
    let mut taints: Vec<Taint> =
        before.iter().filter(|t| !is_ours(t) || is_wanted(t)).cloned().collect();
    for (key, effect) in wanted {
        if !taints.iter().any(|t| t.key == key && t.effect == effect) {
            let (key, effect) = (key.to_owned(), effect.to_owned());
            let time_added = Some(inputs.now.to_time());
            taints.push(Taint { key, effect, value: None, time_added });
        }
    }
    (taints, retry)
}

/// Whether the pods of a not-ready node may be evicted now: never while most nodes are not ready,
/// and otherwise one node at a time. The error has the time to check again.
fn may_evict(view: &View, object: &Object, inputs: &Inputs<'_>) -> Result<(), Option<Timestamp>> {
    let nodes: Vec<(&Object, &Node)> = view.agent_nodes().collect();
    let bad = nodes.iter().filter(|(o, n)| is_suspect(o, n, inputs)).count();
    let all_bad = bad >= nodes.len();
    if all_bad || bad > 2 && bad * 100 >= nodes.len() * DISRUPTED_PERCENT {
        return Err(None);
    }
    let added = |n: &Node| {
        let ours = node_taints(n).iter().filter(|t| is_execute(t) && is_ours(t));
        ours.filter_map(|t| t.time_added.as_ref()).map(Timestamp::from).max()
    };
    if object.view::<Node>().is_some_and(|n| added(n).is_some()) {
        return Ok(());
    }
    let others = || nodes.iter().filter(|(o, _)| o.key() != object.key());
    let interval = inputs.timing.eviction_interval_seconds;
    let last = others().filter_map(|(_, n)| added(n)).max();
    let free_at = last.map(|at| at.plus_seconds(interval)).filter(|at| *at > inputs.now);
    if free_at.is_some() {
        return Err(free_at);
    }
    let waits = |o: &Object, n: &Node| {
        let silent = matches!(silence(&o.key().name, inputs), Silence::Over);
        added(n).is_none() && (silent || status_of(n, "Ready") != Some("True"))
    };
    match others().any(|(o, n)| o.key() < object.key() && waits(o, n)) {
        true => Err(Some(inputs.now.plus_seconds(interval))),
        false => Ok(()),
    }
}

/// Whether a node is not ready, or has sent no heartbeat for half of the unreachable timeout. Nodes
/// with a common failure drop out within seconds of each other, and the first of them must not lose
/// its pods before the others are counted.
fn is_suspect(object: &Object, node: &Node, inputs: &Inputs<'_>) -> bool {
    let last_contacts = inputs.last_contacts.get(&NodeName::new(&object.key().name)).copied();
    let half = inputs.timing.node_silence_seconds.max(2) / 2;
    let unheard = last_contacts.is_some_and(|at| at.plus_seconds(half) <= inputs.now);
    unheard || status_of(node, "Ready") != Some("True")
}
