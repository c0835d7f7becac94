//! Jobs and CronJobs.

use k8s_openapi::api::batch::v1::{CronJob, Job, JobSpec, JobStatus};
use model::{Object, Timestamp};
use serde_json::Value;

use super::{
    AGE, CONTAINERS, Column, IMAGES, NAME, SELECTOR,
    age::{age, ago, since},
    text::{NONE, name, selector, template},
};

pub(crate) const JOB: [Column; 8] = [
    NAME,
    Column::text("Status", "Status of the Job."),
    Column::text("Completions", "Number of succeeded pods out of the desired completions."),
    Column::text("Duration", "Run time of the Job."),
    AGE,
    CONTAINERS,
    IMAGES,
    SELECTOR,
];
pub(crate) const CRON_JOB: [Column; 10] = [
    NAME,
    Column::text("Schedule", "Schedule in cron format."),
    Column::text("Timezone", "The time zone of the schedule."),
    Column::flag("Suspend", "Whether the CronJob is suspended."),
    Column::number("Active", "Number of running Jobs."),
    Column::text("Last Schedule", "Time since a Job was last scheduled."),
    AGE,
    CONTAINERS,
    IMAGES,
    SELECTOR,
];

pub(crate) fn job(object: &Object, now: Timestamp) -> Option<Vec<Value>> {
    let job: &Job = object.view()?;
    let spec = job.spec.as_ref()?;
    let status = job.status.clone().unwrap_or_default();
    let [containers, images] = template(Some(&spec.template));
    Some(vec![
        name(object),
        state(object, &status).into(),
        completions(spec, &status).into(),
        duration(&status, now).into(),
        age(object, now),
        containers,
        images,
        selector(spec.selector.as_ref()).into(),
    ])
}

/// The state of a Job: the first condition of the list that is true.
fn state(object: &Object, status: &JobStatus) -> &'static str {
    let is = |wanted: &&&str| {
        let conditions = status.conditions.iter().flatten();
        conditions.into_iter().any(|c| c.type_ == **wanted && c.status == "True")
    };
    let later = ["Suspended", "FailureTarget", "SuccessCriteriaMet"];
    if let Some(ended) = ["Complete", "Failed"].iter().find(is) {
        return ended;
    }
    if object.is_terminating() {
        return "Terminating";
    }
    later.iter().find(is).map_or("Running", |state| state)
}

/// `1/3`, or `1/1 of 3` for a Job that ends with its first pod.
fn completions(spec: &JobSpec, status: &JobStatus) -> String {
    let done = status.succeeded.unwrap_or(0);
    match (spec.completions, spec.parallelism.unwrap_or(0)) {
        (Some(wanted), _) => format!("{done}/{wanted}"),
        (None, parallel) if parallel > 1 => format!("{done}/1 of {parallel}"),
        (None, _) => format!("{done}/1"),
    }
}

fn duration(status: &JobStatus, now: Timestamp) -> String {
    let failed = status.conditions.iter().flatten().find(|c| c.type_ == "Failed");
    let failed =
        failed.filter(|c| c.status == "True").and_then(|c| c.last_transition_time.as_ref());
    let end = status.completion_time.as_ref().or(failed).map_or(now, Timestamp::from);
    status.start_time.as_ref().map_or_else(String::new, |start| since(start.into(), end))
}

pub(crate) fn cron_job(object: &Object, now: Timestamp) -> Option<Vec<Value>> {
    let job: &CronJob = object.view()?;
    let spec = &job.spec;
    let status = job.status.clone().unwrap_or_default();
    let of_jobs = spec.job_template.spec.as_ref();
    let [containers, images] = template(of_jobs.map(|s| &s.template));
    let suspend = match spec.suspend {
        Some(true) => "True",
        Some(false) => "False",
        None => "<unset>",
    };
    let last = status.last_schedule_time.as_ref();
    Some(vec![
        name(object),
        spec.schedule.as_str().into(),
        spec.time_zone.as_deref().unwrap_or(NONE).into(),
        suspend.into(),
        status.active.map_or(0, |a| a.len()).into(),
        last.map_or_else(|| NONE.to_owned(), |t| ago(Some(t), now)).into(),
        age(object, now),
        containers,
        images,
        selector(of_jobs.and_then(|s| s.selector.as_ref())).into(),
    ])
}
