//! Evicts pods that do not tolerate a node's `NoExecute` taints, and removes pods whose termination
//! no agent will report: their node was deleted, or it has been unreachable for so long that its
//! agent has stopped them automatically ([`roster`]). The latter applies only to StatefulSet pods,
//! because their successors wait for the removal.

use std::collections::BTreeSet;

use controller_core::{Controller, Inputs, ReconcileResult, batch::Batch, pods};
use k8s_openapi::api::core::v1::{
    Node, PersistentVolume, PersistentVolumeClaim, Pod, PodCondition,
};
use model::{GroupKind, Key, NodeName, Object, Timestamp, leaves_at};
use scheduler::volumes::claims;
use state::{Change, View};

use super::{
    node::{is_execute, is_unknown, lacks_runtime, node_taints},
    roster,
};
use crate::storage::volume::is_directory_volume;

const NAME: &str = "taint-eviction-controller";

/// Evicts pods. Its objects are the nodes, including deleted nodes that still have pods.
pub(crate) const CONTROLLER: Controller = Controller { name: NAME, affected, all, reconcile };

fn all(view: &View) -> BTreeSet<Key> {
    let nodes = view.of_kind(&GroupKind::of::<Node>(), None).map(|o| o.key().clone());
    let of_pods = view.list::<Pod>(None).filter_map(|(_, pod)| of_pod(pod));
    nodes.chain(of_pods).collect()
}

fn of_pod(pod: &Pod) -> Option<Key> {
    pods::node(pod).map(|node| Key::of::<Node>("", node))
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    if change.key.is::<Node>() {
        return [change.key.clone()].into();
    }
    if !change.key.is::<Pod>() {
        return BTreeSet::new();
    }
    let node = change.new.as_ref().and_then(|o| of_pod(o.view::<Pod>()?));
    let matters = |key: &Key| {
        let node = view.object(key).and_then(|o| o.view::<Node>());
        node.is_none_or(|n| is_unknown(n) || node_taints(n).iter().any(is_execute))
    };
    node.into_iter().filter(matters).collect()
}

fn reconcile(view: &View, key: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    let mut batch = Batch::default();
    let mut wake_at: Option<Timestamp> = None;
    let node = view.object(key).and_then(|o| o.view::<Node>());
    for object in view.pods_on(&NodeName::new(&key.name)) {
        let Some(pod) = object.view::<Pod>() else { continue };
        let Some(node) = node else {
            // No agent can report the termination of this pod.
            batch.delete_after(object, Some(0));
            continue;
        };
        if object.is_terminating() {
            if has_local_volume(view, object, pod) {
                // The pod can run only on this node, so its agent does not stop it while
                // disconnected.
                continue;
            }
            let Some(mut at) = fenced_from(object, node, key, inputs) else { continue };
            if at <= inputs.now {
                let stopped_at = match lacks_runtime(node) {
                    true => Err(NO_RUNTIME),
                    false => outvoted_at(view, key, inputs).ok_or(NO_MAJORITY),
                };
                at = stopped_at.unwrap_or_else(|why| {
                    explain_wait(object, pod, key, why, inputs.now, &mut batch);
                    inputs.now.plus_seconds(roster::RECHECK_SECONDS)
                });
            }
            if at <= inputs.now {
                let message = format!("Node {} is unreachable and has stopped the pod", key.name);
                batch.event(object, NAME, "Fenced", message);
                batch.delete_after(object, Some(0));
            } else {
                wake_at = Some(wake_at.map_or(at, |w| w.min(at)));
            }
            continue;
        }
        match leaves_at(pod, node, |since, seconds| inputs.after(since, seconds)) {
            Some(at) if at <= inputs.now => {
                let key = object.key();
                let message = format!("Marking for deletion Pod {}/{}", key.namespace, key.name);
                batch.event(object, NAME, "TaintManagerEviction", message);
                evict(object, pod, TAINT_REASON, TAINT_MESSAGE, inputs.now, &mut batch);
            }
            Some(at) => wake_at = Some(wake_at.map_or(at, |w| w.min(at))),
            None => {}
        }
    }
    batch.into_result(wake_at)
}

/// Whether a pod has a volume that is a directory on its node.
fn has_local_volume(view: &View, object: &Object, pod: &Pod) -> bool {
    let spec = pod.spec.iter();
    spec.flat_map(|spec| claims(object.key(), spec)).any(|claim| {
        let claim = view.get::<PersistentVolumeClaim>(&claim.key.namespace, &claim.key.name);
        let name = claim.and_then(|claim| claim.spec.as_ref()?.volume_name.as_deref());
        name.and_then(|name| view.get::<PersistentVolume>("", name))
            .is_some_and(is_directory_volume)
    })
}

/// The time by which an unreachable node has stopped a terminating pod, unless witnesses have
/// renewed its lease; `None` when only the node can confirm that the pod has terminated.
fn fenced_from(object: &Object, node: &Node, key: &Key, inputs: &Inputs<'_>) -> Option<Timestamp> {
    let heard = inputs.last_contacts.get(&NodeName::new(&key.name)).copied().unwrap_or(inputs.now);
    let is_fenced = pods::is_single(object) && is_unknown(node);
    is_fenced.then(|| heard.plus_seconds(pods::FENCED_SECONDS))
}

/// The time from which witnesses cannot have renewed the node's lease; `None` while they can.
fn outvoted_at(view: &View, key: &Key, inputs: &Inputs<'_>) -> Option<Timestamp> {
    let node = view.object(key)?;
    let previous = roster::outvoted_in_previous_at(view, node, inputs)?;
    Some(previous.max(roster::outvoted_at(view, node, inputs)?))
}

/// Why a node may not have stopped a pod.
#[derive(Clone, Copy)]
struct NotFenced {
    reason: &'static str,
    text: &'static str,
}

const NO_MAJORITY: NotFenced = NotFenced {
    reason: "NoMajority",
    text: "too few other nodes are connected to the servers to rule that out",
};

const NO_RUNTIME: NotFenced = NotFenced {
    reason: "RuntimeUnavailable",
    text: "its agent cannot stop pods while Docker does not answer",
};

/// Records once, as a condition and an event, why a pod on an unreachable node is not replaced.
fn explain_wait(
    object: &Object,
    pod: &Pod,
    node: &Key,
    why: NotFenced,
    now: Timestamp,
    batch: &mut Batch,
) {
    const CONDITION: &str = "Fenced";
    let NotFenced { reason, text } = why;
    if pods::condition(pod, CONDITION).is_some() {
        return;
    }
    let message = format!(
        "Node {name} is unreachable and may still be running the pod: {text}. If the node is powered \
         off, run `kubectl delete node {name}`",
        name = node.name
    );
    let mut status = pod.status.clone().unwrap_or_default();
    status.conditions.get_or_insert_default().push(PodCondition {
        type_: CONDITION.to_owned(),
        status: "False".to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.clone()),
        last_transition_time: Some(now.to_time()),
        ..PodCondition::default()
    });
    batch.status(object, &status);
    batch.warning(object, NAME, reason, message);
}

/// The reason and message of a pod that is evicted because of a taint.
const TAINT_REASON: &str = "DeletionByTaintManager";
const TAINT_MESSAGE: &str = "Taint manager: deleting due to NoExecute taint";

/// Deletes a pod because of its node or another pod, and adds a condition with the reason.
pub(super) fn evict(
    object: &Object,
    pod: &Pod,
    reason: &str,
    message: &str,
    now: Timestamp,
    batch: &mut Batch,
) {
    let mut status = pod.status.clone().unwrap_or_default();
    let conditions = status.conditions.get_or_insert_default();
    conditions.retain(|c| c.type_ != "DisruptionTarget");
    conditions.push(PodCondition {
        type_: "DisruptionTarget".to_owned(),
        status: "True".to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        last_transition_time: Some(now.to_time()),
        ..PodCondition::default()
    });
    batch.status(object, &status);
    batch.delete(object);
}
