//! The reason why a pod does not run, from the reports of its node and the scheduler.

use k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodCondition};
use kinds::{ailment, steady};
use model::Object;
use state::View;

use crate::{ownership::newest_pods, pod, value::WAITING};

/// The reason in the `Ready` condition of a pod whose node has stopped reporting.
pub const NODE_NOT_READY: &str = "NodeNotReady";

/// The reason why a pod does not run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cause {
    /// The reason in one word: `CrashLoopBackOff`, `Unschedulable`.
    pub reason: String,
    /// The container that has the problem, if one does.
    container: Option<String>,
    message: String,
    /// Whether something is wrong. Otherwise the pod is starting or waiting for its turn.
    pub(crate) is_fault: bool,
}

impl Cause {
    fn fault(reason: &str, message: &str) -> Self {
        let (reason, message) = (reason.to_owned(), message.to_owned());
        Self { reason, container: None, message, is_fault: true }
    }

    fn of_condition(condition: &PodCondition, default_reason: &str) -> Self {
        let reason = condition.reason.as_deref().unwrap_or(default_reason);
        Self::fault(reason, condition.message.as_deref().unwrap_or_default())
    }

    /// The cause as a sentence that stands alone.
    pub(crate) fn sentence(&self) -> String {
        match &self.container {
            Some(name) => join(&[&format!("container {name}"), &self.reason, &self.message]),
            None if self.message.is_empty() => self.reason.clone(),
            None => self.message.clone(),
        }
    }

    /// The cause in a pod as a sentence that follows the reason.
    pub(crate) fn details(&self, pod: &Object) -> String {
        let container = self.container.as_ref().map(|name| format!("container {name}"));
        let pod = format!("pod {}", pod.key().name);
        join(&[&pod, &container.unwrap_or_default(), &steady(&self.message)])
    }
}

fn join(parts: &[&str]) -> String {
    parts.iter().copied().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(": ")
}

/// The reason why a pod does not run; `None` when the pod is ready, has succeeded, or its
/// containers are still being created.
pub fn cause(pod: &Pod) -> Option<Cause> {
    if pod::is_fine(pod) {
        return None;
    }
    if let Some(condition) = pod::condition(pod, "PodScheduled").filter(|c| c.status == "False") {
        let cause = Cause::of_condition(condition, "Unschedulable");
        let is_fault = ![WAITING, "SchedulingGated"].contains(&cause.reason.as_str());
        return Some(Cause { is_fault, ..cause });
    }
    let status = pod.status.as_ref()?;
    let failure = |reason: &str| {
        Cause::fault(reason, status.message.as_deref().unwrap_or("the pod has failed"))
    };
    let has_failed = pod::phase(pod) == "Failed";
    // An eviction explains the exit codes of the containers, so it comes before them.
    if let Some(reason) = status.reason.as_deref().filter(|_| has_failed) {
        return Some(failure(reason));
    }
    // The last known states of the containers are not the cause while no newer ones are known.
    if status.reason.as_deref() == Some("Unknown") {
        return of_lost_node(pod).or_else(|| Some(failure("Unknown")));
    }
    let init = status.init_container_statuses.iter().flatten();
    let main = status.container_statuses.iter().flatten();
    if let Some(cause) = init.chain(main).find_map(of_container) {
        return Some(cause);
    }
    if has_failed {
        return Some(failure("Failed"));
    }
    of_lost_node(pod).or_else(|| of_readiness(pod))
}

fn of_container(container: &ContainerStatus) -> Option<Cause> {
    let ailment = ailment(container)?;
    let cause = Cause::fault(&ailment.reason, &ailment.message);
    Some(Cause { container: Some(container.name.clone()), ..cause })
}

fn of_lost_node(pod: &Pod) -> Option<Cause> {
    pod::condition(pod, "Ready").filter(|c| c.reason.as_deref() == Some(NODE_NOT_READY))?;
    let node = pod.spec.as_ref()?.node_name.as_deref()?;
    Some(Cause::fault(NODE_NOT_READY, &format!("its node {node} is not ready")))
}

/// The cause of a running pod that is not ready. It is a fault when the pod has lost its readiness
/// after its containers started; the node's clock gives both times.
fn of_readiness(pod: &Pod) -> Option<Cause> {
    let status = pod.status.as_ref().filter(|_| pod::phase(pod) == "Running")?;
    let unready =
        status.conditions.iter().flatten().find(|c| {
            matches!(c.type_.as_str(), "Ready" | "ContainersReady") && c.message.is_some()
        })?;
    let is_gated = unready.reason.as_deref() == Some("ReadinessGatesNotReady");
    let replica = pod::condition(pod, kinds::replication::POD_CONDITION)
        .filter(|c| is_gated && c.status == "False");
    let containers = status.container_statuses.iter().flatten();
    let starts = containers.filter_map(|c| c.state.as_ref()?.running.as_ref()?.started_at.as_ref());
    let times = starts.max().zip(unready.last_transition_time.as_ref());
    let is_fault = times.is_some_and(|(start, since)| since > start);
    Some(Cause { is_fault, ..Cause::of_condition(replica.unwrap_or(unready), "NotReady") })
}

/// The pod that best explains why a workload is not ready: the newest pod with a fault, or else the
/// newest one with any cause. A pod on a lost node counts even while it is being deleted, because
/// that deletion cannot finish. A failed pod counts only while no pod is active, because it may
/// remain long after its replacement.
pub(crate) fn of_workload<'a>(view: &'a View, object: &'a Object) -> Option<(&'a Object, Cause)> {
    let pods = newest_pods(view, object);
    let pods = || pods.iter().filter_map(|object| Some((*object, object.view::<Pod>()?)));
    let has_active = pods().any(|(object, pod)| pod::is_active(object, pod));
    let causes = pods().filter_map(|(object, pod)| {
        let cause = if pod::is_active(object, pod) {
            cause(pod)
        } else if pod::is_over(pod) {
            let is_ended_by_node = pod.status.as_ref().is_some_and(|s| s.reason.is_some());
            cause(pod).filter(|_| is_ended_by_node && !has_active && !object.is_terminating())
        } else {
            of_lost_node(pod)
        };
        Some((object, cause?))
    });
    causes.min_by_key(|(_, cause)| !cause.is_fault)
}
