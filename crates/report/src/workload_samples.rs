//! The kube-state-metrics series for StatefulSets, DaemonSets, Jobs, CronJobs and PVCs.

use health::count;
use k8s_openapi::{
    api::{
        apps::v1::{DaemonSet, StatefulSet},
        batch::v1::{CronJob, Job},
        core::v1::PersistentVolumeClaim,
    },
    apimachinery::pkg::apis::meta::v1::Time,
};
use model::{Object, Quantity, Timestamp};
use state::View;

use super::sample::{Sample, flag, number};

/// Adds the samples of all objects of these kinds.
pub(super) fn add(view: &View, out: &mut Vec<Sample>) {
    view.list(None).for_each(|(object, set)| stateful_set(set, &mut Series { object, out }));
    view.list(None).for_each(|(object, set)| daemon_set(set, &mut Series { object, out }));
    view.list(None).for_each(|(object, typed)| job(typed, &mut Series { object, out }));
    view.list(None).for_each(|(object, cron)| cron_job(cron, &mut Series { object, out }));
    view.list(None).for_each(|(object, typed)| claim(typed, &mut Series { object, out }));
}

/// The samples of one object; their first labels are its namespace and name.
struct Series<'a> {
    object: &'a Object,
    out: &'a mut Vec<Sample>,
}

impl Series<'_> {
    fn labelled(&mut self, name: &str, more: &[&str], value: f64) {
        let key = self.object.key();
        let labels = [&[key.namespace.as_str(), key.name.as_str()], more].concat();
        self.out.push(Sample::new(name, &labels, value));
    }

    fn value(&mut self, name: &str, value: f64) {
        self.labelled(name, &[], value);
    }

    fn count(&mut self, name: &str, n: impl Into<Option<i32>>) {
        self.value(name, number(count(n.into())));
    }

    fn generation(&mut self, name: &str, generation: Option<i64>) {
        self.value(name, generation.unwrap_or(0) as f64);
    }

    /// A time that is not set has no series.
    fn time(&mut self, name: &str, time: Option<&Time>) {
        if let Some(time) = time {
            self.value(name, (Timestamp::from(time).0 / 1000) as f64);
        }
    }
}

fn stateful_set(set: &StatefulSet, series: &mut Series<'_>) {
    let status = set.status.clone().unwrap_or_default();
    series.generation("kube_statefulset_metadata_generation", set.metadata.generation);
    series.generation("kube_statefulset_status_observed_generation", status.observed_generation);
    series.count("kube_statefulset_replicas", set.spec.replicas.unwrap_or(1));
    series.count("kube_statefulset_status_replicas", status.replicas);
    series.count("kube_statefulset_status_replicas_available", status.available_replicas);
    series.count("kube_statefulset_status_replicas_current", status.current_replicas);
    series.count("kube_statefulset_status_replicas_ready", status.ready_replicas);
    series.count("kube_statefulset_status_replicas_updated", status.updated_replicas);
    for (name, revision) in [
        ("kube_statefulset_status_current_revision", &status.current_revision),
        ("kube_statefulset_status_update_revision", &status.update_revision),
    ] {
        revision.iter().for_each(|revision| series.labelled(name, &[revision], 1.0));
    }
}

fn daemon_set(set: &DaemonSet, series: &mut Series<'_>) {
    let status = set.status.clone().unwrap_or_default();
    series.generation("kube_daemonset_metadata_generation", set.metadata.generation);
    series.generation("kube_daemonset_status_observed_generation", status.observed_generation);
    series.count("kube_daemonset_status_current_number_scheduled", status.current_number_scheduled);
    series.count("kube_daemonset_status_desired_number_scheduled", status.desired_number_scheduled);
    series.count("kube_daemonset_status_number_available", status.number_available);
    series.count("kube_daemonset_status_number_misscheduled", status.number_misscheduled);
    series.count("kube_daemonset_status_number_ready", status.number_ready);
    series.count("kube_daemonset_status_number_unavailable", status.number_unavailable);
    series.count("kube_daemonset_status_updated_number_scheduled", status.updated_number_scheduled);
}

fn job(job: &Job, series: &mut Series<'_>) {
    let (spec, status) =
        (job.spec.clone().unwrap_or_default(), job.status.clone().unwrap_or_default());
    series.labelled("kube_job_info", &[], 1.0);
    match job.metadata.owner_references.as_deref().unwrap_or_default() {
        [] => series.labelled("kube_job_owner", &["", "", ""], 1.0),
        owners => {
            for owner in owners {
                let is_controller = (owner.controller == Some(true)).to_string();
                series.labelled("kube_job_owner", &[&owner.kind, &owner.name, &is_controller], 1.0);
            }
        }
    }
    spec.completions.into_iter().for_each(|n| series.count("kube_job_spec_completions", n));
    spec.parallelism.into_iter().for_each(|n| series.count("kube_job_spec_parallelism", n));
    series.count("kube_job_status_active", status.active);
    series.count("kube_job_status_succeeded", status.succeeded);
    series.time("kube_job_status_start_time", status.start_time.as_ref());
    series.time("kube_job_status_completion_time", status.completion_time.as_ref());
    let condition = |kind: &str| status.conditions.iter().flatten().find(|c| c.type_ == kind);
    let reason = condition("Failed").and_then(|c| c.reason.as_deref()).unwrap_or_default();
    let is_flag = ["BackoffLimitExceeded", "DeadlineExceeded", "Evicted"].contains(&reason);
    let failed = if is_flag { 1 } else { count(status.failed) };
    series.labelled("kube_job_status_failed", &[reason], number(failed));
    for (name, kind) in [("kube_job_complete", "Complete"), ("kube_job_failed", "Failed")] {
        let Some(condition) = condition(kind) else { continue };
        for state in ["true", "false", "unknown"] {
            series.labelled(name, &[state], flag(condition.status.eq_ignore_ascii_case(state)));
        }
    }
}

fn cron_job(cron: &CronJob, series: &mut Series<'_>) {
    let (spec, status) = (&cron.spec, cron.status.clone().unwrap_or_default());
    let policy = spec.concurrency_policy.as_deref().unwrap_or("Allow");
    let zone = spec.time_zone.as_deref().unwrap_or("local");
    series.labelled("kube_cronjob_info", &[&spec.schedule, policy, zone], 1.0);
    series.value("kube_cronjob_spec_suspend", flag(spec.suspend == Some(true)));
    let active = status.active.as_ref().map_or(0, Vec::len);
    series.value("kube_cronjob_status_active", number(active as u64));
    series.time("kube_cronjob_status_last_schedule_time", status.last_schedule_time.as_ref());
    series.time("kube_cronjob_status_last_successful_time", status.last_successful_time.as_ref());
}

fn claim(claim: &PersistentVolumeClaim, series: &mut Series<'_>) {
    let spec = claim.spec.clone().unwrap_or_default();
    let info = [&spec.storage_class_name, &spec.volume_name, &spec.volume_mode];
    let info = info.map(|text| text.as_deref().unwrap_or_default());
    series.labelled("kube_persistentvolumeclaim_info", &info, 1.0);
    let modes: std::collections::BTreeSet<&String> = spec.access_modes.iter().flatten().collect();
    for mode in modes {
        series.labelled("kube_persistentvolumeclaim_access_mode", &[mode], 1.0);
    }
    if let Some(size) = spec.resources.as_ref().and_then(|r| r.requests.as_ref()?.get("storage")) {
        let bytes = Quantity::of(size).as_units() as f64;
        series.value("kube_persistentvolumeclaim_resource_requests_storage_bytes", bytes);
    }
    let current = claim.status.as_ref().and_then(|s| s.phase.as_deref()).unwrap_or("Pending");
    for phase in ["Bound", "Lost", "Pending"] {
        series.labelled(
            "kube_persistentvolumeclaim_status_phase",
            &[phase],
            flag(phase == current),
        );
    }
}
