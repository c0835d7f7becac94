//! The pods and Jobs that the status branch shows. Short-lived ones are omitted.

use health::{controller, pods_of};
use k8s_openapi::{
    Resource as _,
    api::batch::v1::{CronJob, Job},
};
use model::Object;
use state::{Ending, View};

/// The pods of a workload, without terminating pods.
pub(super) fn staying_pods_of<'a>(view: &'a View, object: &'a Object) -> Vec<&'a Object> {
    let mut pods = pods_of(view, object);
    pods.retain(|pod| pod.key() == object.key() || !pod.is_terminating());
    pods
}

fn controller_kind(object: &Object) -> Option<&str> {
    let mut owners = object.meta().owner_references.iter().flatten();
    owners.find(|owner| owner.controller == Some(true)).map(|owner| owner.kind.as_str())
}

/// Whether a Job created the pod. Such a pod terminates on its own, and only its Job's file lists
/// it.
pub(super) fn is_of_job(pod: &Object) -> bool {
    controller_kind(pod) == Some(Job::KIND)
}

/// Whether an object is a Job or pod of a CronJob run that has not failed, or a pod of a deleted
/// Job. Runs are frequent, so successful ones should not clutter the branch; nor should the pods
/// that represent mainstay's components.
pub(super) fn is_quiet(view: &View, object: &Object) -> bool {
    if kinds::is_part_pod(object) {
        return true;
    }
    let job = match controller_kind(object) {
        Some(CronJob::KIND) => Some(object),
        Some(Job::KIND) => controller(view, object),
        _ => return false,
    };
    job.is_none_or(|job| controller_kind(job) == Some(CronJob::KIND) && !has_failed(job))
}

fn has_failed(job: &Object) -> bool {
    Ending::of(job) == Some(Ending::Failed)
}

/// The pods of a CronJob's failed runs.
pub(super) fn failed_runs<'a>(view: &'a View, cron: &'a Object) -> Vec<&'a Object> {
    health::failed_runs(view, cron).flat_map(|job| staying_pods_of(view, job)).collect()
}
