//! The health of Jobs and CronJobs.

use k8s_openapi::api::batch::v1::{CronJob, Job, JobCondition};
use model::Object;
use state::{Ending, View};

use crate::value::{Health, Shortfall, WAITING, count, progress};

fn condition<'a>(job: &'a Job, kind: &str) -> Option<&'a JobCondition> {
    let mut all = job.status.as_ref()?.conditions.iter().flatten();
    all.find(|c| c.type_ == kind && c.status == "True")
}

fn failure(job: &Job) -> Option<&JobCondition> {
    condition(job, "Failed").or_else(|| condition(job, "FailureTarget"))
}

fn text(field: &Option<String>) -> &str {
    field.as_deref().unwrap_or_default()
}

/// A Job is at its desired state when it has succeeded, and while it is suspended. `cause` gives
/// the reason of a pod that does not run.
pub(crate) fn shortfall(job: &Job, cause: impl FnOnce() -> Option<String>) -> Option<Shortfall> {
    if condition(job, "Complete").is_some() {
        return None;
    }
    if let Some(failed) = failure(job) {
        let message = format!("has failed: {}", text(&failed.message));
        return Some(Shortfall::failure(text(&failed.reason), message));
    }
    if let Some(waiting) = condition(job, WAITING) {
        return Some(Shortfall::waiting(text(&waiting.message)));
    }
    if condition(job, "Suspended").is_some() {
        return None;
    }
    let done = count(job.status.as_ref().and_then(|status| status.succeeded));
    let mut message = match job.spec.as_ref().and_then(|spec| spec.completions) {
        Some(wanted) => format!("{done} of {wanted} pods have succeeded"),
        None => format!("{done} pods have succeeded"),
    };
    let failed = count(job.status.as_ref().and_then(|status| status.failed));
    message.extend((failed > 0).then(|| format!(", {failed} failed")));
    message.extend(cause().map(|cause| format!("; {cause}")));
    Some(Shortfall::in_progress(message))
}

/// The parts of a Job are its completions; a Job without a number of completions needs one pod that
/// succeeds.
pub(crate) fn health(job: &Job) -> Health {
    let desired = count(job.spec.as_ref().and_then(|spec| spec.completions).or(Some(1)));
    let is_done = condition(job, "Complete").is_some();
    let succeeded = count(job.status.as_ref().and_then(|status| status.succeeded));
    let ready = if is_done { desired } else { succeeded.min(desired) };
    let shortfall = shortfall(job, || None);
    let (reason, message) = match (&shortfall, failure(job)) {
        (Some(_), Some(failed)) => (text(&failed.reason), text(&failed.message)),
        (Some(waiting), None) if waiting.reason == WAITING => (WAITING, waiting.text.as_str()),
        (None, _) if !is_done => ("Suspended", ""),
        _ => (progress(is_done), ""),
    };
    Health {
        settled: shortfall.is_none(),
        is_faulty: shortfall.as_ref().is_some_and(|shortfall| shortfall.failed),
        ..Health::new(ready, desired, reason, message)
    }
}

/// The Jobs of a CronJob that have failed.
pub fn failed_runs<'a>(view: &'a View, cron: &'a Object) -> impl Iterator<Item = &'a Object> {
    view.owned_by(cron.uid()).filter(|job| Ending::of(job) == Some(Ending::Failed))
}

/// The fault of a CronJob that has not succeeded since a run failed.
pub(crate) fn failed_last_run(view: &View, object: &Object) -> Option<Health> {
    let run = failed_runs(view, object).max_by_key(|job| job.meta().creation_timestamp.clone())?;
    let status = object.view::<CronJob>()?.status.as_ref();
    let succeeded = status.and_then(|status| status.last_successful_time.as_ref());
    if succeeded > run.meta().creation_timestamp.as_ref() {
        return None;
    }
    let why = run.view::<Job>().and_then(failure).map_or("", |failed| text(&failed.message));
    Some(Health::fault("LastRunFailed", &format!("Job {} has failed: {why}", run.key().name)))
}
