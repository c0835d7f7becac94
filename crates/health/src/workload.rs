//! The health of a workload of any kind.

use canary::RolloutStage;
use k8s_openapi::api::{batch::v1::Job, core::v1::Pod};
use model::{Object, Timestamp};
use state::View;

use crate::{
    cause::{self, cause},
    custom, job, pod, record, release,
    replicas::Replicas,
    value::{Health, Shortfall},
};

/// How a workload or a custom resource falls short of its desired state; `None` when it does not,
/// and for other objects.
pub fn shortfall(view: &View, object: &Object) -> Option<Shortfall> {
    if object.is_terminating() {
        let unavailable_since = deletion_requested_at(object);
        return Some(Shortfall { unavailable_since, ..Shortfall::in_progress("is being deleted") });
    }
    if custom::is_custom(&object.key().kind) {
        return custom::shortfall(view, object);
    }
    let cause = || {
        let (pod, cause) = cause::of_workload(view, object)?;
        Some(format!("pod {}: {}", pod.key().name, cause.sentence()))
    };
    match Replicas::of(object) {
        Some(replicas) => release::shortfall(view, object, replicas.shortfall(cause), cause),
        None => match object.view::<Job>() {
            Some(job) => job::shortfall(job, cause),
            None => of_pod(object.view()?),
        },
    }
}

/// The `deletionTimestamp` is the end of the grace period, not its start.
fn deletion_requested_at(object: &Object) -> Option<Timestamp> {
    let meta = object.meta();
    let end = Timestamp::from(meta.deletion_timestamp.as_ref()?);
    Some(end.plus_seconds(meta.deletion_grace_period_seconds.unwrap_or(0).saturating_neg()))
}

fn of_pod(pod: &Pod) -> Option<Shortfall> {
    if pod::is_fine(pod) {
        return None;
    }
    let shortfall = match cause(pod) {
        Some(cause) => {
            let text = cause.sentence();
            Shortfall { reason: cause.reason, ..Shortfall::in_progress(text) }
        }
        None => Shortfall::in_progress(format!("is {}", pod::phase(pod))),
    };
    let failed = pod::phase(pod) == "Failed";
    Some(Shortfall { failed, unavailable_since: unready_since(pod), ..shortfall })
}

/// A pod that no node has reported yet has been unready since its creation.
fn unready_since(pod: &Pod) -> Option<Timestamp> {
    let reported = pod::condition(pod, "Ready").and_then(|c| c.last_transition_time.as_ref());
    reported.or(pod.metadata.creation_timestamp.as_ref()).map(Timestamp::from)
}

/// The health of a workload that has pods, by its own status; `None` for other objects.
pub(crate) fn of_status(object: &Object) -> Option<Health> {
    let replicas = Replicas::of(object).map(|replicas| replicas.health());
    replicas.or_else(|| object.view().map(job::health))
}

/// Replaces the reason of a workload by that of a pod with a fault.
pub(crate) fn with_pods(view: &View, object: &Object, own: Health) -> Health {
    if let Some(pod) = object.view::<Pod>() {
        return of_single_pod(pod, own);
    }
    let own = match RolloutStage::of(view, object) {
        RolloutStage::Held(unreadable) => {
            let reason = record::UNREADABLE.to_owned();
            let message = record::hold(unreadable).text;
            return Health { settled: false, is_faulty: true, reason, message, ..own };
        }
        RolloutStage::Ordinary | RolloutStage::Replacing(..) => own,
        _ => release::health(view, object, shortfall(view, object), own),
    };
    let is_failed_job = own.is_faulty && object.key().is::<Job>();
    if own.settled || is_failed_job {
        return own;
    }
    match cause::of_workload(view, object).filter(|(_, cause)| cause.is_fault) {
        Some((pod, cause)) => {
            let message = cause.details(pod);
            Health { is_faulty: true, reason: cause.reason, message, ..own }
        }
        None => own,
    }
}

fn of_single_pod(pod: &Pod, own: Health) -> Health {
    let fault = cause(pod).filter(|cause| cause.is_fault);
    let (state, message) = pod::lasting_state(pod);
    // A pod that runs to completion does not serve anything.
    let policy = pod.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref());
    let is_down = !own.settled && policy.is_none_or(|policy| policy == "Always");
    let own = Health {
        is_faulty: fault.is_some(),
        unavailable_since: unready_since(pod).filter(|_| is_down),
        ..own
    };
    match fault.filter(|_| matches!(state.as_str(), "Pending" | "Running")) {
        Some(cause) => Health { message: cause.sentence(), reason: cause.reason, ..own },
        None => Health { reason: state, message, ..own },
    }
}
