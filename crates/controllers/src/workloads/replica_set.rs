//! ReplicaSets and ReplicationControllers: a desired number of pods from one template.
//!
//! A ReplicationController is the older kind with the same purpose. As in Kubernetes, it is planned
//! as a ReplicaSet ([`Replicas`]).

use std::{
    borrow::Cow,
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use controller_core::{Controller, Inputs, ReconcileResult, batch::Batch, pods};
use delivery::order;
use k8s_openapi::{
    Metadata, Resource,
    api::{
        apps::v1::{Deployment, ReplicaSet, ReplicaSetSpec, ReplicaSetStatus},
        core::v1::{
            LimitRange, Namespace, Pod, ReplicationController, ReplicationControllerSpec,
            ResourceQuota, ServiceAccount,
        },
    },
    apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta},
};
use model::{GroupKind, Key, Object, Selector, Timestamp};
use serde::{Serialize, de::DeserializeOwned};
use state::{Change, View};

use super::{
    availability::Availability,
    conditions::{FAILURE, recast, set_rejection_condition},
    owners, pod_creation,
    pod_creation::{BURST_MAX, CreationResult, pod_of},
};

/// Seconds until rejected pods are retried, even if nothing in their namespace changed.
pub(super) const REJECTED_RETRY_SECONDS: i64 = 60;

/// Maintains the number of pods of every ReplicaSet.
pub(crate) const CONTROLLER: Controller = controller_of::<ReplicaSet>();

/// Maintains the number of pods of every ReplicationController.
pub(crate) const REPLICATION_CONTROLLER: Controller = controller_of::<ReplicationController>();

const fn controller_of<T: Replicas>() -> Controller {
    Controller { name: T::NAME, affected: affected::<T>, all: all::<T>, reconcile: plan::<T> }
}

/// A kind with a desired number of pods from one template.
pub(crate) trait Replicas:
    Resource + Metadata<Ty = ObjectMeta> + Clone + Serialize + DeserializeOwned + Send + Sync + 'static
{
    /// The name of the kind's controller.
    const NAME: &'static str;

    /// The object in the form of a ReplicaSet.
    fn as_set(&self) -> Cow<'_, ReplicaSet>;

    /// The status without the fields that the kind does not have.
    fn own_fields(status: ReplicaSetStatus) -> ReplicaSetStatus;
}

impl Replicas for ReplicaSet {
    const NAME: &'static str = "replicaset-controller";

    fn as_set(&self) -> Cow<'_, ReplicaSet> {
        Cow::Borrowed(self)
    }

    fn own_fields(status: ReplicaSetStatus) -> ReplicaSetStatus {
        status
    }
}

impl Replicas for ReplicationController {
    const NAME: &'static str = "replication-controller";

    fn as_set(&self) -> Cow<'_, ReplicaSet> {
        let ReplicationControllerSpec { min_ready_seconds, replicas, selector, template } =
            self.spec.clone().unwrap_or_default();
        let selector = LabelSelector { match_labels: selector, match_expressions: None };
        Cow::Owned(ReplicaSet {
            metadata: self.metadata.clone(),
            spec: ReplicaSetSpec { min_ready_seconds, replicas, selector, template },
            status: self.status.clone().map(|status| ReplicaSetStatus {
                replicas: status.replicas,
                fully_labeled_replicas: status.fully_labeled_replicas,
                ready_replicas: status.ready_replicas,
                available_replicas: status.available_replicas,
                terminating_replicas: None,
                observed_generation: status.observed_generation,
                conditions: recast(status.conditions),
            }),
        })
    }

    fn own_fields(status: ReplicaSetStatus) -> ReplicaSetStatus {
        ReplicaSetStatus { terminating_replicas: None, ..status }
    }
}

fn all<T: Replicas>(view: &View) -> BTreeSet<Key> {
    view.of_kind(&GroupKind::of::<T>(), None).map(|o| o.key().clone()).collect()
}

fn affected<T: Replicas>(change: &Change, view: &View) -> BTreeSet<Key> {
    let mut found = touched::<T>(change, view);
    found.extend(order::waiters(change, view).into_iter().filter(|key| key.is::<T>()));
    found
}

fn touched<T: Replicas>(change: &Change, view: &View) -> BTreeSet<Key> {
    if change.key.is::<T>() {
        return controller_core::still(&change.key, view);
    }
    if change.key.is::<Namespace>() && controller_core::is_new(change) {
        let kind = GroupKind::of::<T>();
        return view.of_kind(&kind, Some(&change.key.name)).map(|o| o.key().clone()).collect();
    }
    if !change.key.is::<Pod>() {
        return owners_to_retry::<T>(change, view);
    }
    let selector = |of: &T| of.as_set().spec.selector.clone();
    owners::touched_by::<T>(change, view, selector)
}

/// The objects whose rejected pods may be admitted after a change.
fn owners_to_retry<T: Replicas>(change: &Change, view: &View) -> BTreeSet<Key> {
    let waits = |of: &T| {
        let set = of.as_set();
        let status = set.status.as_ref();
        let conditions = status.and_then(|s| s.conditions.as_deref()).unwrap_or_default();
        conditions.iter().any(|c| c.type_.as_deref() == Some(FAILURE))
            || status.map_or(0, |s| s.replicas) < set.spec.replicas.unwrap_or(1)
    };
    let Some(namespace) = ruled_by(change) else { return BTreeSet::new() };
    let all = view.list::<T>(Some(namespace)).filter(|(_, of)| waits(of));
    all.map(|(object, _)| object.key().clone()).collect()
}

/// The namespace in which other rules apply to new pods after a change.
pub(super) fn ruled_by(change: &Change) -> Option<&str> {
    let of = &change.key;
    let rule = of.is::<ResourceQuota>() || of.is::<LimitRange>() || of.is::<ServiceAccount>();
    match () {
        () if of.is::<Namespace>() => Some(of.name.as_str()),
        () if rule => Some(of.namespace.as_str()),
        () => None,
    }
}

fn plan<T: Replicas>(view: &View, key: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    let Some(object) = view.object(key) else { return ReconcileResult::default() };
    let Some(typed) = object.view::<T>() else { return ReconcileResult::default() };
    let set = typed.as_set();
    let set = set.as_ref();
    let mut batch = Batch::with_free_bytes(inputs.free_bytes);
    let claimed = owners::claim::<Pod>(view, object, &set.spec.selector, &mut batch);
    let terminating = claimed.iter().filter(|(o, p)| o.is_terminating() && !pods::is_over(p));
    let terminating = count(terminating.count());
    let (refused, next_removal) = remove_rejected(&claimed, inputs.now, &mut batch);
    let mut active: Vec<_> =
        claimed.into_iter().filter(|(o, pod)| pods::is_active(o, pod)).collect();
    let mut made = CreationResult::default();
    if !object.is_terminating() && !owners::is_closing(view, &key.namespace) {
        let wanted = usize::try_from(set.spec.replicas.unwrap_or(1)).unwrap_or(0);
        let started = !active.is_empty() || set.status.as_ref().is_some_and(|s| s.replicas > 0);
        let held = match started {
            true => order::hold_back(view, object),
            false => order::hold(view, object),
        };
        let missing = wanted.saturating_sub(active.len() + refused);
        if held.is_some() {
            // The survivors run already, so the pods that they replace are created even while the
            // ReplicaSet waits.
            let missing = missing.min(inputs.survivors.of_set(view, key));
            made = create(view, object, T::NAME, set, missing, &mut batch);
        } else if missing > 0 {
            made = create(view, object, T::NAME, set, missing, &mut batch);
        } else if active.len() > wanted {
            let surplus = (active.len() - wanted).min(BURST_MAX);
            delete(view, object, T::NAME, &mut active, surplus, inputs.now, &mut batch);
        }
    }
    let (mut status, mut wake_at) =
        status(object, set, &active, made.count, terminating, inputs.now);
    if set_rejection_condition(&mut status.conditions, made.refused.as_ref(), inputs.now)
        && let Some(refused) = &made.refused
    {
        batch.warning(object, T::NAME, "FailedCreate", format!("Error creating: {refused}"));
    }
    // A Deployment records the availability of all its sets together.
    let is_alone = object.controller().is_none_or(|owner| !owner.kind.is::<Deployment>());
    let number = |n: i32| usize::try_from(n).unwrap_or(0);
    let needed = if is_alone { number(set.spec.replicas.unwrap_or(1)) } else { 0 };
    Availability::strict(needed, number(status.available_replicas.unwrap_or(0)))
        .record(&mut status.conditions, inputs.now);
    let retry = made.refused.map(|_| inputs.now.plus_seconds(REJECTED_RETRY_SECONDS));
    wake_at = wake_at.into_iter().chain(retry).chain(next_removal).min();
    let status = T::own_fields(status);
    if set.status.as_ref() != Some(&status) {
        batch.status(object, &status);
    }
    batch.into_result(wake_at)
}

/// Deletes the pods whose replacement is due after their nodes rejected them. Returns the number of
/// rejected pods that stay for now, and the time at which the next of them is deleted.
fn remove_rejected(
    pods: &[(&Object, Pod)],
    now: Timestamp,
    batch: &mut Batch,
) -> (usize, Option<Timestamp>) {
    let refused = pods.iter().filter(|(object, _)| !object.is_terminating());
    let refused = refused.filter_map(|(object, pod)| Some((*object, pods::replaced_at(pod)?)));
    let (due, waiting): (Vec<_>, Vec<_>) = refused.partition(|(_, at)| *at <= now);
    due.iter().take(BURST_MAX).for_each(|(object, _)| batch.delete(object));
    (waiting.len(), waiting.iter().map(|(_, at)| *at).min())
}

/// Creates the missing pods from the template.
fn create(
    view: &View,
    owner: &Object,
    name: &'static str,
    set: &ReplicaSet,
    missing: usize,
    batch: &mut Batch,
) -> CreationResult {
    let template = set.spec.template.clone().unwrap_or_default();
    let wanted = std::iter::repeat_n((), missing);
    let prefix = |(): &()| format!("{}-", owner.key().name);
    let pod = |(): &(), prefix: &str, name: &str| pod_of(&template, owner, prefix, name);
    pod_creation::make(view, owner, name, wanted, prefix, pod, batch)
}

/// Deletes the first `surplus` pods by [`rank`], and removes them from `active`.
fn delete(
    view: &View,
    owner: &Object,
    name: &'static str,
    active: &mut Vec<(&Object, Pod)>,
    surplus: usize,
    now: Timestamp,
    batch: &mut Batch,
) {
    let crowd = crowding(view, owner);
    active.sort_by_cached_key(|(object, pod)| rank(object, pod, &crowd, now));
    for (pod, _) in active.drain(..surplus) {
        batch.delete(pod);
        let message = format!("Deleted pod: {}", pod.key().name);
        batch.event(owner, name, "SuccessfulDelete", message);
    }
}

/// The number of pods of the same application on each node. All ReplicaSets of one Deployment are
/// one application.
fn crowding(view: &View, set: &Object) -> BTreeMap<String, usize> {
    let related: Vec<&Object> = match set.controller_uid() {
        Some(uid) => view.owned_by(uid).filter(|o| o.key().is::<ReplicaSet>()).collect(),
        None => vec![set],
    };
    let mut crowd = BTreeMap::new();
    for object in related.into_iter().flat_map(|set| view.owned_by(set.uid())) {
        if let Some(pod) = object.view::<Pod>().filter(|p| pods::is_active(object, p))
            && let Some(node) = pods::node(pod)
        {
            *crowd.entry(node.to_owned()).or_default() += 1;
        }
    }
    crowd
}

/// The sort key of a pod: pods that are deleted first sort first.
pub(super) type Rank = (bool, u8, bool, i32, Reverse<usize>, i64, Reverse<i32>, i64, String);

/// The order of Kubernetes: pods without a node, pending, not ready, with a lower deletion cost, on
/// a fuller node, ready for a shorter time, restarted more often, younger. Ages are compared as
/// powers of two, so that the youngest pod is not always the first.
pub(super) fn rank(
    object: &Object,
    pod: &Pod,
    crowd: &BTreeMap<String, usize>,
    now: Timestamp,
) -> Rank {
    let phase = match pods::phase(pod) {
        "Pending" => 0,
        "Unknown" => 1,
        _ => 2,
    };
    let cost = object.annotation("controller.kubernetes.io/pod-deletion-cost");
    let node = pods::node(pod);
    let ready_for = pods::ready_since(pod).map_or(0, |since| magnitude(since, now));
    let born = object.meta().creation_timestamp.as_ref().map_or(now, Timestamp::from);
    (
        node.is_some(),
        phase,
        pods::is_ready(pod),
        cost.and_then(|c| c.parse().ok()).unwrap_or(0),
        Reverse(node.and_then(|n| crowd.get(n)).copied().unwrap_or(0)),
        ready_for,
        Reverse(restarts(pod)),
        magnitude(born, now),
        object.uid().to_owned(),
    )
}

fn restarts(pod: &Pod) -> i32 {
    let statuses = pod.status.iter().flat_map(|s| s.container_statuses.iter().flatten());
    statuses.map(|c| c.restart_count).max().unwrap_or(0)
}

/// The power of two of an age in milliseconds.
fn magnitude(since: Timestamp, now: Timestamp) -> i64 {
    let age = now.since(since).as_millis();
    if age == 0 { -1 } else { i64::from(age.ilog2()) }
}

/// The status after this step, and the time at which the next ready pod becomes available.
fn status(
    object: &Object,
    set: &ReplicaSet,
    active: &[(&Object, Pod)],
    created: usize,
    terminating: i32,
    now: Timestamp,
) -> (ReplicaSetStatus, Option<Timestamp>) {
    let min_ready = set.spec.min_ready_seconds.unwrap_or(0);
    let template = set.spec.template.as_ref().and_then(|t| t.metadata.as_ref());
    let labels = template.and_then(|m| m.labels.clone()).unwrap_or_default();
    let full = Selector::from_labels(&labels);
    let labeled = |(_, pod): &&(&Object, Pod)| full.matches(pod.metadata().labels.as_ref());
    let times: Vec<Timestamp> =
        active.iter().filter_map(|(_, pod)| pods::available_from(pod, min_ready)).collect();
    let available = times.iter().filter(|at| **at <= now).count();
    let wake_at = times.iter().filter(|at| **at > now).min().copied();
    let before = set.status.as_ref();
    let status = ReplicaSetStatus {
        replicas: count(active.len() + created),
        fully_labeled_replicas: nonzero(active.iter().filter(labeled).count() + created),
        ready_replicas: nonzero(times.len()),
        available_replicas: nonzero(available),
        terminating_replicas: Some(terminating),
        observed_generation: object.meta().generation,
        conditions: before.and_then(|s| s.conditions.clone()),
    };
    (status, wake_at)
}

fn count(n: usize) -> i32 {
    i32::try_from(n).unwrap_or(i32::MAX)
}

fn nonzero(n: usize) -> Option<i32> {
    (n > 0).then(|| count(n))
}
