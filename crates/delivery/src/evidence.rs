//! Collects diagnostics about failed workloads for the revert's commit message.
//!
//! They go to Git, so they have the output of containers only if the source asks for it, and only
//! from events, which the agent has redacted.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{ContainerStatus, Event, Pod};
use kinds::{
    GitSource,
    container_output::{runtime_message, without_output},
};
use model::{Key, Object, Problem};
use state::View;

use crate::health::newest_pods;

/// Maximum number of diagnostic lines for a failure, so that the revert message stays readable.
const EVIDENCE_MAX: usize = 20;

/// Maximum number of pods per workload to collect diagnostics from, since they fail in the same
/// way.
const PODS_MAX: usize = 2;

/// The diagnostics for a failure: the workloads' problems, their container terminations, and the
/// warning events of their pods.
pub(crate) fn evidence(view: &View, source: &str, failed: &[(&Key, &Problem)]) -> Vec<String> {
    let has_output =
        view.get::<GitSource>("", source).is_some_and(|one| one.spec.publish_container_output);
    let mut lines: Vec<String> = failed.iter().map(|(_, problem)| problem.to_string()).collect();
    for object in failed.iter().filter_map(|(key, _)| view.object(key)) {
        // The pods of the earlier version did not cause the failure.
        let newest = Some(crate::health::version(view, object)).filter(|pods| !pods.is_empty());
        for pod in newest.unwrap_or_else(|| newest_pods(view, object)).into_iter().take(PODS_MAX) {
            lines.extend(endings(pod));
            lines.extend(warnings(view, pod, has_output));
        }
    }
    let mut seen = BTreeSet::new();
    lines.retain(|line| seen.insert(line.clone()));
    lines.truncate(EVIDENCE_MAX);
    lines
}

/// The terminations of a pod's containers.
fn endings(object: &Object) -> Vec<String> {
    let status = object.view::<Pod>().and_then(|pod| pod.status.clone()).unwrap_or_default();
    let inits = status.init_container_statuses.into_iter().flatten();
    let all = inits.chain(status.container_statuses.into_iter().flatten());
    all.filter_map(|container| ending(&object.key().name, &container)).collect()
}

fn ending(pod: &str, container: &ContainerStatus) -> Option<String> {
    let ended = |state: &Option<k8s_openapi::api::core::v1::ContainerState>| {
        state.as_ref().and_then(|s| s.terminated.clone())
    };
    let ended = ended(&container.state).or_else(|| ended(&container.last_state))?;
    let words = runtime_message(&ended);
    let words = if words.is_empty() { String::new() } else { format!(": {}", words.trim_end()) };
    Some(format!(
        "pod {pod}, container {}: exit code {}, restarted {} times{words}",
        container.name, ended.exit_code, container.restart_count
    ))
}

/// The warnings about a pod.
fn warnings(view: &View, pod: &Object, has_output: bool) -> Vec<String> {
    let about = |event: &Event| {
        event.type_.as_deref() == Some("Warning")
            && event.involved_object.uid.as_deref() == Some(pod.uid())
    };
    let line = |event: &Event| {
        let often = match event.count.unwrap_or(1) {
            1 => String::new(),
            n => format!(" ({n} times)"),
        };
        let reason = event.reason.as_deref().unwrap_or_default();
        let message = event.message.as_deref().unwrap_or_default();
        let message = if has_output { message } else { without_output(reason, message) };
        format!("pod {}: {reason}: {message}{often}", pod.key().name)
    };
    let namespace = Some(pod.key().namespace.as_str());
    view.list::<Event>(namespace).filter(|(_, e)| about(e)).map(|(_, e)| line(e)).collect()
}
