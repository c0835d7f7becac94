//! The times at which all pods of a commit were scheduled, and at which all had started.

use controller_core::pods;
use k8s_openapi::api::{batch::v1::Job, core::v1::Pod};
use kinds::{CommitTimings, HookPhase, order};
use model::{CommitName, Object, Timestamp};
use state::View;

use crate::health;

/// Records when all pods of the applied commit were first scheduled, and when all had first
/// started. A commit that starts no pods gets both timestamps immediately.
pub(crate) fn note(view: &View, head: &CommitName, timings: &mut CommitTimings, now: Timestamp) {
    if timings.scheduled_at.is_none() && all(view, head, is_scheduled) {
        timings.scheduled_at = Some(now.0);
    }
    if timings.scheduled_at.is_some() && timings.running_at.is_none() && all(view, head, has_run) {
        timings.running_at = Some(now.0);
    }
}

/// Whether every workload that the commit changed has all its pods, and `is` holds for all of them.
fn all(view: &View, head: &CommitName, is: fn(&Pod) -> bool) -> bool {
    let kinds = kinds::workloads();
    let changed = kinds.iter().flat_map(|kind| view.origins_of(kind));
    let changed = changed.filter(|(_, origin)| {
        origin.commit == head.id && origin.source == head.source && origin.ended.is_none()
    });
    let mut objects = changed.map(|(key, _)| view.object(key));
    objects.all(|object| object.is_some_and(|o| waits_for_failure(o) || are(view, o, is)))
}

/// Whether an object only starts when its commit fails.
fn waits_for_failure(object: &Object) -> bool {
    order(object).hook.is_some_and(|hook| hook.phase == HookPhase::SyncFail)
}

/// Whether a workload has its desired number of pods, and `is` holds for all of them.
fn are(view: &View, object: &Object, is: fn(&Pod) -> bool) -> bool {
    let newest = health::version(view, object);
    let all = || newest.iter().filter_map(|o| o.view::<Pod>()).all(is);
    if object.key().is::<Pod>() {
        return all();
    }
    has_pods(object, newest.len()) && all()
}

fn has_pods(object: &Object, there: usize) -> bool {
    let count = i64::try_from(there).unwrap_or(i64::MAX);
    if let Some(has) = health::has_pods(object, count) {
        return has;
    }
    let Some(job) = object.view::<Job>() else { return true };
    let is_suspended = job.spec.as_ref().and_then(|spec| spec.suspend) == Some(true);
    let has_ended = job.status.as_ref().is_some_and(|status| status.completion_time.is_some());
    is_suspended || has_ended || there > 0
}

fn is_scheduled(pod: &Pod) -> bool {
    pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_some())
}

fn has_run(pod: &Pod) -> bool {
    matches!(pods::phase(pod), "Running" | "Succeeded" | "Failed")
}
