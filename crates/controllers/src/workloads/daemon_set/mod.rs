//! DaemonSets: one pod on each suitable node.
//!
//! In: a DaemonSet, its pods, its versions and the nodes. Out: one step: first missing and surplus
//! pods, then the pods that an update replaces; and the status. `places` sorts the pods by node,
//! `step` has the rules of a step. Source:
//! kubernetes.io/docs/concepts/workloads/controllers/daemonset.

use std::collections::BTreeSet;

use controller_core::{
    Controller, Inputs, ReconcileResult,
    batch::Batch,
    condition::WAITING,
    pods,
    revisions::{REVISION_LABEL, revision_of},
};
use delivery::order;
use k8s_openapi::{
    api::{
        apps::v1::{ControllerRevision, DaemonSet, DaemonSetStatus},
        core::v1::{Namespace, Node, Pod, PodTemplateSpec},
    },
    apimachinery::pkg::apis::meta::v1::LabelSelector,
};
use model::{GroupKind, Key, Object, Timestamp};
use state::{Change, View};

use self::{
    places::{Place, places},
    step::{Limits, Work},
};
use super::{
    conditions::{recast, set_rejection_condition, set_waiting_condition},
    owners, pod_creation,
    replica_set::{REJECTED_RETRY_SECONDS, ruled_by},
    revisions,
    revisions::{Owner, Revisions},
};

mod places;
mod step;

pub(crate) use places::bind;

const NAME: &str = "daemonset-controller";
/// The label with the generation of a pod's template, for older clients.
const GENERATION_LABEL: &str = "pod-template-generation";
const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";
/// The annotation with the number of pods that failed on the node in a row before this one.
const FAILURES: &str = "daemonset.mainstay.io/failures";

/// Maintains one pod of every DaemonSet on each suitable node.
pub(crate) const CONTROLLER: Controller = Controller { name: NAME, affected, all, reconcile };

fn all(view: &View) -> BTreeSet<Key> {
    of_namespace(view, None)
}

fn of_namespace(view: &View, namespace: Option<&str>) -> BTreeSet<Key> {
    view.of_kind(&GroupKind::of::<DaemonSet>(), namespace).map(|o| o.key().clone()).collect()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    let mut found = touched(change, view);
    found.extend(order::waiters(change, view).into_iter().filter(|key| key.is::<DaemonSet>()));
    found
}

fn touched(change: &Change, view: &View) -> BTreeSet<Key> {
    let key = &change.key;
    if key.is::<DaemonSet>() {
        return controller_core::still(key, view);
    }
    if key.is::<Node>() {
        let same = shown(change.old.as_ref()) == shown(change.new.as_ref());
        return if same { BTreeSet::new() } else { all(view) };
    }
    if key.is::<Pod>() || key.is::<ControllerRevision>() {
        let selector = |set: &DaemonSet| -> LabelSelector { set.spec.selector.clone() };
        return owners::touched_by::<DaemonSet>(change, view, selector);
    }
    if key.is::<Namespace>() && controller_core::is_new(change) {
        return of_namespace(view, Some(&key.name));
    }
    ruled_by(change).map(|namespace| of_namespace(view, Some(namespace))).unwrap_or_default()
}

/// The properties of a node that decide whether a pod should run there.
fn shown(object: Option<&Object>) -> Option<impl PartialEq + use<>> {
    let node = object?.view::<Node>()?;
    let conditions = node.status.iter().flat_map(|s| s.conditions.iter().flatten());
    let ready = conditions.into_iter().find(|c| c.type_ == "Ready").map(|c| c.status.clone());
    let taints = node.spec.as_ref().and_then(|s| s.taints.clone());
    Some((node.metadata.labels.clone(), object?.is_terminating(), taints, ready))
}

fn reconcile(view: &View, key: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    let Some(object) = view.object(key) else { return ReconcileResult::default() };
    let Some(set) = object.view::<DaemonSet>() else { return ReconcileResult::default() };
    if object.is_terminating() || owners::is_closing(view, &key.namespace) {
        return ReconcileResult::default();
    }
    let mut batch = Batch::with_free_bytes(inputs.free_bytes);
    let mut status = set.status.clone().unwrap_or_default();
    let owner = Owner {
        object,
        selector: &set.spec.selector,
        template: &set.spec.template,
        collisions: status.collision_count.unwrap_or(0),
    };
    let wake_at = match revisions::sync(view, &owner, &mut batch) {
        Some(revisions) => {
            take_step(view, object, set, &revisions, &mut status, inputs, &mut batch)
        }
        None => {
            status.collision_count = Some(status.collision_count.unwrap_or(0) + 1);
            None
        }
    };
    if set.status.as_ref() != Some(&status) {
        batch.status(object, &status);
    }
    batch.into_result(wake_at)
}

/// Creates and deletes the next pods, and updates the status; returns the time of the next step.
fn take_step(
    view: &View,
    object: &Object,
    set: &DaemonSet,
    revisions: &Revisions<'_>,
    status: &mut DaemonSetStatus,
    inputs: &Inputs<'_>,
    batch: &mut Batch,
) -> Option<Timestamp> {
    let now = inputs.now;
    let claimed = owners::claim::<Pod>(view, object, &set.spec.selector, batch);
    let (places, lost) = places(view, set, claimed, revisions.hash(), now);
    let started = places.iter().flat_map(|place| &place.pods).any(|pod| pod.is_new);
    let held = match started {
        true => order::hold_back(view, object),
        false => order::hold(view, object),
    };
    let desired = places.iter().filter(|place| place.should_run).count();
    let limits = Limits::of(set, desired);
    let mut work = match held {
        // A waiting set only gets the pods that survivors already run.
        Some(_) => step::survivors(&places, inputs.survivors.of_set(view, object.key())),
        None => step::next(&places, limits, now),
    };
    work.deletes.extend(lost);
    let wake_at = places.iter().filter_map(|place| place.next_wake_at(now)).min();
    let refused = carry_out(view, object, set, revisions.hash(), &work, batch);
    count(status, object, &places);
    let mut conditions = recast(status.conditions.take());
    if set_rejection_condition(&mut conditions, refused.as_ref(), now)
        && let Some(refused) = &refused
    {
        batch.warning(object, NAME, "FailedCreate", format!("Error creating: {refused}"));
    }
    if set_waiting_condition(&mut conditions, held.as_deref(), now)
        && let Some(why) = held
    {
        batch.event(object, NAME, WAITING, why);
    }
    step::availability(&places, limits).record(&mut conditions, now);
    status.conditions = recast(conditions);
    let live = places.iter().flat_map(|place| &place.pods).map(|pod| revision_of(pod.object));
    revisions.clean_up(set.spec.revision_history_limit, &live.collect(), batch);
    let retry = refused.map(|_| now.plus_seconds(REJECTED_RETRY_SECONDS));
    wake_at.into_iter().chain(retry).min()
}

/// Deletes and creates pods; returns the reason if a pod was rejected.
fn carry_out(
    view: &View,
    object: &Object,
    set: &DaemonSet,
    hash: &str,
    work: &Work<'_>,
    batch: &mut Batch,
) -> Option<admission::Refusal> {
    for pod in &work.deletes {
        if batch.is_full() {
            break;
        }
        let name = &pod.key().name;
        match pod.view::<Pod>().map(pods::phase) {
            Some("Failed") => {
                let node = pod.view::<Pod>().and_then(pods::node).unwrap_or_default();
                let text =
                    format!("Found failed daemon pod {name} on node {node}, will try to kill it");
                batch.warning(object, NAME, "FailedDaemonPod", text);
            }
            _ => batch.event(object, NAME, "SuccessfulDelete", format!("Deleted pod: {name}")),
        }
        batch.delete(pod);
    }
    let mut template = set.spec.template.clone();
    let labels = template.metadata.get_or_insert_default().labels.get_or_insert_default();
    labels.insert(REVISION_LABEL.to_owned(), hash.to_owned());
    if let Some(generation) = object.annotation(TEMPLATE_GENERATION) {
        labels.insert(GENERATION_LABEL.to_owned(), generation.to_owned());
    }
    let prefix = |_: &step::Creation<'_>| format!("{}-", object.key().name);
    let pod = |of: &step::Creation<'_>, prefix: &str, name: &str| {
        let mut pod = pod_creation::pod_of(&template, object, prefix, name);
        places::bind(pod.spec.get_or_insert_default(), of.node);
        if of.failures > 0 {
            let annotations = pod.metadata.annotations.get_or_insert_default();
            annotations.insert(FAILURES.to_owned(), of.failures.to_string());
        }
        pod
    };
    let creates = work.creates.iter().copied();
    pod_creation::make(view, object, NAME, creates, prefix, pod, batch).refused
}

/// Counts the pods for the status, as they were before this step.
fn count(status: &mut DaemonSetStatus, object: &Object, places: &[Place<'_>]) {
    let number = |is: &dyn Fn(&Place<'_>) -> bool| {
        i32::try_from(places.iter().filter(|place| is(place)).count()).unwrap_or(i32::MAX)
    };
    // Only the oldest pod of each node counts.
    let runs = |is: fn(&places::DaemonPod<'_>) -> bool| {
        number(&|place| place.should_run && place.pods.first().is_some_and(is))
    };
    let desired = number(&|place| place.should_run);
    let available = runs(|pod| pod.is_available);
    let some = |n: i32| Some(n).filter(|n| *n > 0);
    status.desired_number_scheduled = desired;
    status.current_number_scheduled = runs(|_| true);
    status.number_misscheduled = number(&|place| !place.should_run && !place.pods.is_empty());
    status.number_ready = runs(|pod| pod.is_ready);
    status.number_available = some(available);
    status.number_unavailable = some(desired - available);
    status.updated_number_scheduled = some(runs(|pod| pod.is_new));
    status.observed_generation = object.meta().generation;
}

/// The nodes on which pods of this template would run.
pub(crate) fn nodes(view: &View, template: &PodTemplateSpec) -> Vec<String> {
    let mut spec = template.spec.clone().unwrap_or_default();
    places::tolerate(&mut spec);
    let nodes = view.agent_nodes().filter(|_| kinds::networking::plugin::of(&spec).is_none());
    let takes = |(object, node): &(&Object, &Node)| {
        scheduler::eligibility(object, node, &spec) == scheduler::Eligibility::Runs
    };
    nodes.filter(takes).map(|(object, _)| object.key().name.to_string()).collect()
}
