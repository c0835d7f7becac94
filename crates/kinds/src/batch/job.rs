//! Jobs.

use k8s_openapi::{
    api::{
        batch::v1::{Job, JobSpec, JobStatus, PodFailurePolicy},
        core::v1::PodTemplateSpec,
    },
    apimachinery::pkg::apis::meta::v1::LabelSelector,
};
use model::{Labels, Selector};

use super::job_policy;
use crate::{
    Kind, Reason,
    core::pod::{defaults, spec},
    meta,
    meta::{field::Check, names},
};

/// The labels by which a Job finds its pods, and their older names.
pub(crate) const CONTROLLER_UID: &str = "batch.kubernetes.io/controller-uid";
pub(crate) const JOB_NAME: &str = "batch.kubernetes.io/job-name";
pub(crate) const OLD_CONTROLLER_UID: &str = "controller-uid";
pub(crate) const OLD_JOB_NAME: &str = "job-name";
const GENERATED: [&str; 4] = [CONTROLLER_UID, JOB_NAME, OLD_CONTROLLER_UID, OLD_JOB_NAME];
/// The default number of pods that may fail.
const BACKOFF_LIMIT: i32 = 6;
/// Maximum length of the name of an external controller.
const MANAGER_MAX: usize = 63;
/// Maximum parallelism of an indexed Job, and maximum number of failed indexes.
const INDEXES_MAX: i32 = 100_000;
/// The same limit for a Job with more than [`INDEXES_MAX`] pods and retries for each index.
const OF_MANY_MAX: i32 = 10_000;

impl Kind for Job {
    fn default_fields(&mut self) {
        let spec = self.spec.get_or_insert_default();
        if spec.completions.is_none() && spec.parallelism.is_none() {
            spec.completions = Some(1);
        }
        spec.parallelism.get_or_insert(1);
        let per_index = spec.backoff_limit_per_index.is_some();
        spec.backoff_limit.get_or_insert(if per_index { i32::MAX } else { BACKOFF_LIMIT });
        defaults::fill(&mut spec.completion_mode, "NonIndexed");
        spec.suspend.get_or_insert(false);
        spec.manual_selector.get_or_insert(false);
        let by_policy = spec.pod_failure_policy.is_some();
        let replacement = if by_policy { "Failed" } else { "TerminatingOrFailed" };
        defaults::fill(&mut spec.pod_replacement_policy, replacement);
        failure_policy(spec.pod_failure_policy.as_mut());
        defaults::template(&mut spec.template);
        if self.metadata.labels.as_ref().is_none_or(|l| l.is_empty()) {
            let labels = spec.template.metadata.as_ref().and_then(|m| m.labels.clone());
            self.metadata.labels = labels.filter(|l| !l.is_empty());
        }
        self.status.get_or_insert_default();
    }

    fn validate(&self, check: &mut Check) {
        let spec = self.spec.clone().unwrap_or_default();
        validate_spec("spec", &spec, check);
        if spec.scheduling.is_some() {
            // In Kubernetes this field needs a feature gate that is off by default.
            check.forbidden("spec.scheduling", "gang scheduling is not supported yet");
        }
        validate_name(self.metadata.name.as_deref().unwrap_or_default(), &spec, check);
        let labels = spec.template.metadata.as_ref().and_then(|m| m.labels.as_ref());
        match &spec.selector {
            None if spec.manual_selector == Some(true) => check.required("spec.selector", ""),
            None => {}
            Some(selector) if spec.manual_selector != Some(true) && is_generated(selector) => {}
            Some(selector) if spec.manual_selector != Some(true) => {
                check.invalid("spec.selector", selector, "`selector` not auto-generated");
            }
            Some(selector) => {
                meta::validate_selector("spec.selector", selector, check);
                let parsed = Selector::from_label_selector(selector);
                if parsed.is_ok_and(|s| !s.matches(labels)) {
                    let text = "`selector` does not match template `labels`";
                    check.invalid("spec.template.metadata.labels", labels, text);
                }
            }
        }
    }

    fn prepare_create(&mut self) {
        self.status = Some(JobStatus::default());
    }

    /// The file in Git does not have the labels that were added when the Job was created.
    fn prepare_adopt(&mut self, live: &Self) {
        let (Some(spec), Some(before)) = (&mut self.spec, &live.spec) else { return };
        if spec.manual_selector == Some(true) || spec.selector.is_some() {
            return;
        }
        spec.selector.clone_from(&before.selector);
        let template_labels = before.template.metadata.as_ref().and_then(|m| m.labels.as_ref());
        let generated_labels: Labels = GENERATED
            .into_iter()
            .filter_map(|name| Some((name.to_owned(), template_labels?.get(name)?.clone())))
            .collect();
        let labels = spec.template.metadata.get_or_insert_default().labels.get_or_insert_default();
        let shared = self.metadata.labels.as_ref().is_none_or(|own| own == labels);
        labels.extend(generated_labels);
        if shared {
            self.metadata.labels = Some(labels.clone());
        }
    }

    fn validate_update(&self, live: &Self, check: &mut Check) {
        let (Some(before), Some(after)) = (&live.spec, &self.spec) else { return };
        validate_completions(before, after, check);
        check.immutable("spec.selector", &before.selector, &after.selector);
        check.immutable("spec.completionMode", &before.completion_mode, &after.completion_mode);
        let policy = "spec.podFailurePolicy";
        check.immutable(policy, &before.pod_failure_policy, &after.pod_failure_policy);
        let limit = (&before.backoff_limit_per_index, &after.backoff_limit_per_index);
        check.immutable("spec.backoffLimitPerIndex", limit.0, limit.1);
        check.immutable("spec.managedBy", &before.managed_by, &after.managed_by);
        check.immutable("spec.successPolicy", &before.success_policy, &after.success_policy);
        let is_idle = live.status.as_ref().is_none_or(|status| {
            let is_stopped = status
                .conditions
                .iter()
                .flatten()
                .any(|c| c.type_ == "Suspended" && c.status == "True");
            status.start_time.is_none() || is_stopped && status.active.unwrap_or(0) == 0
        });
        let waits = before.suspend == Some(true) && is_idle;
        let mut template = before.template.clone();
        if waits {
            steer(&mut template, &after.template);
        }
        check.immutable("spec.template", &template, &after.template);
    }
}

/// Validates the name of a Job: the name of an indexed pod is the Job's name with its index.
fn validate_name(name: &str, spec: &JobSpec, check: &mut Check) {
    if spec.manual_selector != Some(true) {
        // Each pod has the name of the Job as a label.
        check.text("spec.template.metadata.labels", name, names::label_value(name));
    }
    let indexed = spec.completion_mode.as_deref() == Some("Indexed");
    let Some(count) = spec.completions.filter(|count| *count > 0 && indexed) else { return };
    let last = format!("{name}-{}", count - 1);
    if !names::dns1123_label(&last).is_empty() {
        let text = format!("will not able to create pod with invalid DNS label: {last}");
        check.invalid("metadata.name", name, text);
    }
}

/// The default status of a pod condition in a failure rule is `True`.
pub(crate) fn failure_policy(policy: Option<&mut PodFailurePolicy>) {
    for rule in policy.into_iter().flat_map(|p| &mut p.rules) {
        for pattern in rule.on_pod_conditions.iter_mut().flatten() {
            defaults::fill(&mut pattern.status, "True");
        }
    }
}

/// Validates the spec of a Job, alone or in a CronJob's template.
pub(crate) fn validate_spec(at: &str, spec: &JobSpec, check: &mut Check) {
    for (field, number) in [
        ("parallelism", spec.parallelism.map(i64::from)),
        ("completions", spec.completions.map(i64::from)),
        ("activeDeadlineSeconds", spec.active_deadline_seconds),
        ("backoffLimit", spec.backoff_limit.map(i64::from)),
        ("ttlSecondsAfterFinished", spec.ttl_seconds_after_finished.map(i64::from)),
        ("backoffLimitPerIndex", spec.backoff_limit_per_index.map(i64::from)),
        ("maxFailedIndexes", spec.max_failed_indexes.map(i64::from)),
    ] {
        check.not_negative(format!("{at}.{field}"), number);
    }
    if spec.max_failed_indexes.is_some() && spec.backoff_limit_per_index.is_none() {
        let field = format!("{at}.backoffLimitPerIndex");
        check.required(field, "when maxFailedIndexes is specified");
    }
    if let Some(manager) = &spec.managed_by {
        let field = format!("{at}.managedBy");
        match manager.as_str() {
            "" => check.required(&field, ""),
            manager => check.text(&field, manager, names::domain_prefixed_path(manager)),
        }
        if manager.len() > MANAGER_MAX {
            let text = format!("Too long: may not be more than {MANAGER_MAX} bytes");
            check.error(field, Reason::TooLong, text);
        }
    }
    validate_mode(at, spec, check);
    if let Some(policy) = &spec.pod_replacement_policy {
        let policies = ["Failed", "TerminatingOrFailed"];
        check.one_of(format!("{at}.podReplacementPolicy"), policy, &policies);
    }
    let template = format!("{at}.template");
    spec::validate_any_template(&template, &spec.template, check);
    let pod = spec.template.spec.clone().unwrap_or_default();
    let restart = pod.restart_policy.unwrap_or_default();
    let field = format!("{template}.spec.restartPolicy");
    if restart == "Always" {
        check.required(&field, "valid values: \"OnFailure\", \"Never\"");
    }
    if let Some(policy) = &spec.pod_failure_policy {
        if restart == "OnFailure" {
            let text = "only \"Never\" is supported when podFailurePolicy is specified";
            check.invalid(&field, &restart, text);
        }
        job_policy::validate_failure(&format!("{at}.podFailurePolicy"), spec, policy, check);
    }
}

/// Validates the fields that need indexed pods, and thus `completionMode: Indexed`.
fn validate_mode(at: &str, spec: &JobSpec, check: &mut Check) {
    let mode = spec.completion_mode.as_deref().unwrap_or("NonIndexed");
    check.one_of(format!("{at}.completionMode"), mode, &["Indexed", "NonIndexed"]);
    if mode == "Indexed" {
        return match spec.completions {
            None => {
                check.required(format!("{at}.completions"), "when completion mode is Indexed");
            }
            Some(completions) => validate_indexes(at, spec, completions, check),
        };
    }
    let text = "requires indexed completion mode";
    if let Some(limit) = spec.backoff_limit_per_index {
        check.invalid(format!("{at}.backoffLimitPerIndex"), limit, text);
    }
    if let Some(most) = spec.max_failed_indexes {
        check.invalid(format!("{at}.maxFailedIndexes"), most, text);
    }
    if let Some(policy) = &spec.success_policy {
        check.invalid(format!("{at}.successPolicy"), policy, text);
    }
}

/// Validates the parallelism and the number of failed indexes of an indexed Job.
fn validate_indexes(at: &str, spec: &JobSpec, completions: i32, check: &mut Check) {
    let many = completions > INDEXES_MAX && spec.backoff_limit_per_index.is_some();
    let most = if many { OF_MANY_MAX } else { INDEXES_MAX };
    let (parallel, failed) = (spec.parallelism, spec.max_failed_indexes);
    for (field, value) in [("parallelism", parallel), ("maxFailedIndexes", failed)] {
        if let Some(value) = value.filter(|value| *value > most) {
            let text = format!("must be less than or equal to {most} with {completions} pods");
            check.invalid(format!("{at}.{field}"), value, text);
        }
    }
    let field = format!("{at}.maxFailedIndexes");
    match failed {
        Some(failed) if failed > completions => {
            check.invalid(field, failed, "must be less than or equal to completions");
        }
        None if many => {
            let text = format!("must be specified when completions is above {INDEXES_MAX}");
            check.required(field, &text);
        }
        _ => {}
    }
    if let Some(policy) = &spec.success_policy {
        job_policy::validate_success(&format!("{at}.successPolicy"), policy, completions, check);
    }
}

/// `completions` may change only for indexed Jobs, and only together with `parallelism`.
fn validate_completions(before: &JobSpec, after: &JobSpec, check: &mut Check) {
    let indexed = after.completion_mode.as_deref() == Some("Indexed");
    let together = after.completions == after.parallelism && after.completions.is_some();
    if !(indexed && together) {
        check.immutable("spec.completions", &before.completions, &after.completions);
    }
}

/// Copies the scheduling fields and resources, which may still change while a Job is suspended.
fn steer(template: &mut PodTemplateSpec, new: &PodTemplateSpec) {
    let (meta, new_meta) = (template.metadata.get_or_insert_default(), new.metadata.as_ref());
    meta.labels = new_meta.and_then(|m| m.labels.clone());
    meta.annotations = new_meta.and_then(|m| m.annotations.clone());
    if let (Some(spec), Some(new)) = (&mut template.spec, &new.spec) {
        spec.node_selector.clone_from(&new.node_selector);
        spec.affinity.clone_from(&new.affinity);
        spec.tolerations.clone_from(&new.tolerations);
        spec.scheduling_gates.clone_from(&new.scheduling_gates);
        let old = spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten());
        for (old, new) in old.zip(new.containers.iter().chain(new.init_containers.iter().flatten()))
        {
            old.resources.clone_from(&new.resources);
        }
    }
}

/// Whether a selector contains no more than the UID of its Job.
fn is_generated(selector: &LabelSelector) -> bool {
    let mut labels = selector.match_labels.iter().flatten();
    selector.match_expressions.as_ref().is_none_or(Vec::is_empty)
        && labels.all(|(name, _)| name == CONTROLLER_UID)
}
