//! Jobs: pods run until enough of them have succeeded.
//!
//! Input: a Job, its pods and the time. Output: pods to create and delete, the Job's status, and
//! the requeue time (a backoff, a deadline, or a finished Job's TTL). `sync` performs one step,
//! `end` decides whether the Job has finished, `make` creates the pods, and `indexes` has the sets
//! of completion indexes.
//!
//! Each pod is counted once: one Raft log entry counts the pod and removes its finalizer. No pod is
//! counted twice, none is lost when a user deletes it, and `uncountedTerminatedPods` is always
//! empty. This module has no timers and does not touch pods of other owners. Source:
//! kubernetes.io/docs/concepts/workloads/controllers/job.

use std::collections::BTreeSet;

use controller_core::{Controller, Inputs, ReconcileResult, batch::Batch};
use delivery::order;
use k8s_openapi::api::{
    batch::v1::{Job, JobStatus},
    core::v1::{Namespace, Pod},
};
use model::{GroupKind, Key, Object, Selector, Timestamp};
use state::{Change, View};

mod end;
mod indexes;
mod make;
mod sync;

pub(super) use end::ended_at;

pub(super) const NAME: &str = "job-controller";

/// The finalizer of pods that have not been counted yet.
const TRACKING: &str = "batch.kubernetes.io/job-tracking";
/// The controller of a Job without `managedBy`.
const MANAGER: &str = "kubernetes.io/job-controller";

/// Runs every Job, and releases pods that no Job counts. So its objects are Jobs and such pods.
pub(crate) const CONTROLLER: Controller = Controller { name: NAME, affected, all, reconcile };

fn all(view: &View) -> BTreeSet<Key> {
    let jobs = view.of_kind(&GroupKind::of::<Job>(), None).map(|o| o.key().clone());
    let pods = view.of_kind(&GroupKind::of::<Pod>(), None).filter(|o| is_stray(view, o));
    jobs.chain(pods.map(|o| o.key().clone())).collect()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    let mut found = touched(change, view);
    found.extend(order::waiters(change, view).into_iter().filter(|key| key.is::<Job>()));
    found
}

fn touched(change: &Change, view: &View) -> BTreeSet<Key> {
    if change.key.is::<Job>() {
        let gone = change.old.iter().filter(|old| {
            change.new.as_ref().is_none_or(|new| new.uid() != old.uid() || is_over(new))
        });
        let strays = gone.flat_map(|job| view.dependents_of(job.uid()));
        let strays = strays.filter(|o| is_stray(view, o)).map(|o| o.key().clone());
        return controller_core::still(&change.key, view).into_iter().chain(strays).collect();
    }
    if change.key.is::<Namespace>() && controller_core::is_new(change) {
        let kind = GroupKind::of::<Job>();
        return view.of_kind(&kind, Some(&change.key.name)).map(|o| o.key().clone()).collect();
    }
    if !change.key.is::<Pod>() {
        return BTreeSet::new();
    }
    let versions = [&change.old, &change.new].into_iter().flatten();
    let mut found: BTreeSet<Key> = versions.flat_map(|pod| owners_of(pod, view)).collect();
    if change.new.as_ref().is_some_and(|pod| is_stray(view, pod)) {
        found.insert(change.key.clone());
    }
    found
}

/// The Job that controls a pod, or the Jobs that would adopt it.
fn owners_of(pod: &Object, view: &View) -> Vec<Key> {
    if pod.controller_uid().is_some() {
        return owner_of(pod, view).map(|job| job.key().clone()).into_iter().collect();
    }
    let labels = pod.meta().labels.as_ref();
    let names = |job: &Job| {
        let selector = job.spec.as_ref().and_then(|spec| spec.selector.as_ref());
        selector.is_some_and(|selector| {
            Selector::from_label_selector(selector)
                .is_ok_and(|s| !s.is_empty() && s.matches(labels))
        })
    };
    let jobs = view.list::<Job>(Some(&pod.key().namespace));
    jobs.filter(|(_, job)| names(job)).map(|(object, _)| object.key().clone()).collect()
}

fn owner_of<'a>(pod: &Object, view: &'a View) -> Option<&'a Object> {
    let owner = pod.controller().filter(|owner| owner.kind == GroupKind::of::<Job>())?;
    let job = view.object(&Key::of::<Job>(&pod.key().namespace, &owner.name))?;
    (job.uid() == owner.uid).then_some(job)
}

fn is_tracked(pod: &Object) -> bool {
    pod.meta().finalizers.iter().flatten().any(|name| name == TRACKING)
}

/// Whether a pod still has to be counted, but its Job was deleted or has ended.
fn is_stray(view: &View, pod: &Object) -> bool {
    is_tracked(pod) && owner_of(pod, view).is_none_or(is_over)
}

/// Whether a Job has succeeded or failed.
fn is_over(job: &Object) -> bool {
    job.view::<Job>().and_then(|job| job.status.as_ref()).is_some_and(|s| finished_at(s).is_some())
}

/// The time at which a Job ended.
fn finished_at(status: &JobStatus) -> Option<Timestamp> {
    let mut conditions = status.conditions.iter().flatten();
    let over = conditions
        .find(|c| c.status == "True" && matches!(c.type_.as_str(), "Complete" | "Failed"))?;
    Some(over.last_transition_time.as_ref().map(Timestamp::from).unwrap_or_default())
}

fn reconcile(view: &View, key: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    let Some(object) = view.object(key) else { return ReconcileResult::default() };
    if key.is::<Pod>() {
        return if is_stray(view, object) { let_go(object) } else { ReconcileResult::default() };
    }
    let Some(job) = object.view::<Job>() else { return ReconcileResult::default() };
    let Some(spec) = &job.spec else { return ReconcileResult::default() };
    if spec.managed_by.as_deref().is_some_and(|by| by != MANAGER) {
        return ReconcileResult::default();
    }
    if let Some(at) = job.status.as_ref().and_then(finished_at) {
        let expires = spec.ttl_seconds_after_finished.map(|s| at.plus_seconds(i64::from(s)));
        return expire(object, expires, inputs.now);
    }
    sync::step(view, object, job, spec, inputs)
}

/// Deletes a finished Job at the end of its lifetime.
fn expire(job: &Object, at: Option<Timestamp>, now: Timestamp) -> ReconcileResult {
    let Some(at) = at.filter(|_| !job.is_terminating()) else { return ReconcileResult::default() };
    if at > now {
        return ReconcileResult { wake_at: Some(at), ..ReconcileResult::default() };
    }
    let mut batch = Batch::default();
    batch.delete(job);
    batch.into_result(None)
}

fn let_go(object: &Object) -> ReconcileResult {
    let mut batch = Batch::default();
    if let Some(pod) = object.view::<Pod>() {
        batch.update(object, &untracked(pod));
    }
    batch.into_result(None)
}

/// The pod without the finalizer that keeps it until it is counted.
fn untracked(pod: &Pod) -> Pod {
    let mut pod = pod.clone();
    let finalizers = &mut pod.metadata.finalizers;
    if let Some(list) = finalizers {
        list.retain(|name| name != TRACKING);
    }
    *finalizers = finalizers.take().filter(|list| !list.is_empty());
    pod
}
