//! The state of one pod.

use k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodCondition};
use kinds::{ailment, steady};
use model::Object;

/// The phase; `Pending` when the pod has no status yet.
pub fn phase(pod: &Pod) -> &str {
    pod.status.as_ref().and_then(|s| s.phase.as_deref()).unwrap_or("Pending")
}

/// Whether every container has terminated and none will restart.
pub fn is_over(pod: &Pod) -> bool {
    matches!(phase(pod), "Succeeded" | "Failed")
}

/// Whether the pod has not ended and is not being deleted.
pub fn is_active(object: &Object, pod: &Pod) -> bool {
    !is_over(pod) && !object.is_terminating()
}

/// The condition of a type.
pub fn condition<'a>(pod: &'a Pod, kind: &str) -> Option<&'a PodCondition> {
    pod.status.as_ref()?.conditions.as_ref()?.iter().find(|c| c.type_ == kind)
}

/// Whether the pod is ready for requests.
pub fn is_ready(pod: &Pod) -> bool {
    condition(pod, "Ready").is_some_and(|c| c.status == "True")
}

/// Whether a pod is ready or has succeeded.
pub(crate) fn is_fine(pod: &Pod) -> bool {
    phase(pod) == "Succeeded" || is_ready(pod)
}

/// The state of a pod, as `kubectl get pods` prints it under STATUS, and the reason in one
/// sentence.
///
/// The state is that of the first container that waits or has ended, init containers first; an init
/// container that succeeded does not count
/// (kubernetes.io/docs/concepts/workloads/pods/pod-lifecycle).
pub fn pod_state(pod: &Pod) -> (String, String) {
    if pod.metadata.deletion_timestamp.is_some() {
        return ("Terminating".to_owned(), String::new());
    }
    let Some(status) = &pod.status else { return ("Pending".to_owned(), String::new()) };
    if let Some(reason) = &status.reason {
        return (reason.clone(), status.message.clone().unwrap_or_default());
    }
    for init in status.init_container_statuses.iter().flatten() {
        if let Some((reason, message)) = container_state(init, true) {
            return (format!("Init:{reason}"), message);
        }
    }
    let containers = status.container_statuses.iter().flatten();
    if let Some(found) = containers.into_iter().find_map(|c| container_state(c, false)) {
        return found;
    }
    let phase = status.phase.clone().unwrap_or_else(|| "Pending".to_owned());
    let unscheduled = status.conditions.iter().flatten();
    let unscheduled = unscheduled
        .into_iter()
        .find(|c| c.type_ == "PodScheduled" && c.status == "False")
        .and_then(|c| c.message.clone());
    (phase, unscheduled.unwrap_or_default())
}

/// Like [`pod_state`], but stable while nothing changes: a crash loop is one state, regardless of
/// its back-off.
pub fn lasting_state(pod: &Pod) -> (String, String) {
    let status = pod.status.clone().unwrap_or_default();
    let deleted = pod.metadata.deletion_timestamp.is_some();
    let init = status.init_container_statuses.iter().flatten().map(|c| ("Init:", c));
    let main = status.container_statuses.iter().flatten().map(|c| ("", c));
    let ails = |(stage, c): (&str, &ContainerStatus)| {
        ailment(c).map(|found| (format!("{stage}{}", found.reason), found.message))
    };
    let over = status.phase.as_deref() == Some("Failed");
    match init.chain(main).find_map(ails).filter(|_| !deleted && status.reason.is_none()) {
        // The containers of a failed pod are not restarted.
        Some((word, message)) if over => (word.replace("Restarting", "Error"), message),
        Some(found) => found,
        None => {
            let (word, message) = pod_state(pod);
            (word, steady(&message))
        }
    }
}

/// Why a container does not run; `None` when the container runs, or is an init container that
/// succeeded.
fn container_state(container: &ContainerStatus, init: bool) -> Option<(String, String)> {
    let state = container.state.as_ref()?;
    if let Some(waiting) = &state.waiting {
        let reason = waiting.reason.clone().unwrap_or_else(|| "Waiting".to_owned());
        return Some((reason, waiting.message.clone().unwrap_or_default()));
    }
    let ended = state.terminated.as_ref()?;
    if init && ended.exit_code == 0 {
        return None;
    }
    let fallback = || format!("ExitCode:{}", ended.exit_code);
    let reason = ended.reason.clone().filter(|r| !r.is_empty()).unwrap_or_else(fallback);
    Some((reason, kinds::container_output::runtime_message(ended).to_owned()))
}
