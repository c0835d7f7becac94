//! The status of a Deployment: counts, conditions, and progress with its deadline.

use canary::{PodRole, RolloutStage};
use controller_core::{Inputs, condition::WAITING};
use k8s_openapi::api::apps::v1::{DeploymentCondition, DeploymentStatus, ReplicaSetStatus};
use model::Timestamp;

use super::deployment::{Progress, Rollout, Set};

const PROGRESSING: &str = "Progressing";
const AVAILABLE: &str = "NewReplicaSetAvailable";
const TIMED_OUT: &str = "ProgressDeadlineExceeded";

/// Seconds without progress after which a Deployment counts as stuck; `None` without a deadline.
fn deadline(rollout: &Rollout<'_>) -> Option<i64> {
    let seconds = rollout.deployment.spec.progress_deadline_seconds?;
    (seconds != i32::MAX).then(|| i64::from(seconds))
}

fn get<'a>(status: &'a DeploymentStatus, kind: &str) -> Option<&'a DeploymentCondition> {
    status.conditions.as_ref()?.iter().find(|c| c.type_.as_deref() == Some(kind))
}

fn remove(status: &mut DeploymentStatus, kind: &str) {
    if let Some(conditions) = &mut status.conditions {
        conditions.retain(|c| c.type_.as_deref() != Some(kind));
    }
}

/// A condition without its times.
struct ConditionFields<'a> {
    kind: &'a str,
    status: &'a str,
    reason: &'a str,
    message: String,
}

/// Sets a condition, unless its status and reason are unchanged.
fn set(status: &mut DeploymentStatus, says: ConditionFields<'_>, now: Timestamp) {
    let text = |c: &Option<String>| c.clone().unwrap_or_default();
    let before = get(status, says.kind);
    if before.is_some_and(|c| text(&c.status) == says.status && text(&c.reason) == says.reason) {
        return;
    }
    let same = before.filter(|c| text(&c.status) == says.status);
    let since = same.and_then(|c| c.last_transition_time.clone());
    put(status, says, since.unwrap_or_else(|| now.to_time()), now);
}

fn put(
    status: &mut DeploymentStatus,
    says: ConditionFields<'_>,
    since: k8s_openapi::apimachinery::pkg::apis::meta::v1::Time,
    now: Timestamp,
) {
    remove(status, says.kind);
    status.conditions.get_or_insert_default().push(DeploymentCondition {
        type_: Some(says.kind.to_owned()),
        status: Some(says.status.to_owned()),
        reason: Some(says.reason.to_owned()),
        message: Some(says.message),
        last_transition_time: Some(since),
        last_update_time: Some(now.to_time()),
    });
}

fn progressing<'a>(status: &'a str, reason: &'a str, message: String) -> ConditionFields<'a> {
    ConditionFields { kind: PROGRESSING, status, reason, message }
}

/// Writes the condition that a Deployment was paused or resumed; a timeout is not overwritten.
pub(super) fn note_pause(rollout: &mut Rollout<'_>) {
    if deadline(rollout).is_none() {
        return;
    }
    let reason = get(&rollout.status, PROGRESSING).and_then(|c| c.reason.clone());
    let (is, was) = (
        rollout.deployment.spec.paused == Some(true),
        reason.as_deref() == Some("DeploymentPaused"),
    );
    let (reason, message) = match reason.as_deref() {
        Some(TIMED_OUT) => return,
        _ if is && !was => ("DeploymentPaused", "Deployment is paused"),
        _ if !is && was => ("DeploymentResumed", "Deployment is resumed"),
        _ => return,
    };
    let says = progressing("Unknown", reason, message.to_owned());
    set(&mut rollout.status, says, rollout.inputs.now);
}

/// Suspends the progress deadline during a release, which has its own, and starts it again after.
/// An abort has the only reason for which `kubectl rollout status` fails.
pub(super) fn note_release(rollout: &mut Rollout<'_>) {
    let Rollout { status, stage, inputs, .. } = rollout;
    let was_released = status
        .conditions
        .iter()
        .flatten()
        .any(|one| one.reason.as_deref() == Some(canary::IN_PROGRESS));
    let says = match stage {
        RolloutStage::Held(_) => return,
        RolloutStage::Aborted(..) => {
            let message = "The release was aborted: see `mainstay canary status`.".to_owned();
            set(status, progressing("False", TIMED_OUT, message.clone()), inputs.now);
            let says = ConditionFields {
                kind: canary::ABORTED,
                status: "True",
                reason: canary::IN_PROGRESS,
                message,
            };
            return set(status, says, inputs.now);
        }
        RolloutStage::Testing(..) | RolloutStage::Switched(..) => {
            let message = "A canary or blue-green release is in progress.".to_owned();
            progressing("True", canary::IN_PROGRESS, message)
        }
        _ if was_released => {
            progressing("True", "CanaryEnded", "The release has ended.".to_owned())
        }
        _ => return,
    };
    remove(status, canary::ABORTED);
    set(status, says, inputs.now);
}

/// Writes the reason why the rollout waits, or removes it; returns whether the condition changed.
pub(super) fn note_wait(rollout: &mut Rollout<'_>, why: Option<&str>) -> bool {
    let before = get(&rollout.status, WAITING).and_then(|c| c.message.clone());
    if before.as_deref() == why {
        return false;
    }
    remove(&mut rollout.status, WAITING);
    if let Some(why) = why {
        let message = why.to_owned();
        let says = ConditionFields { kind: WAITING, status: "True", reason: "Ordered", message };
        put(&mut rollout.status, says, rollout.inputs.now.to_time(), rollout.inputs.now);
    }
    true
}

/// Writes the condition that a ReplicaSet with the template existed already. It replaces the
/// timeout of another ReplicaSet, which would count as the failure of a rollback.
pub(super) fn note_found(rollout: &mut Rollout<'_>, name: &str) {
    let is_aborted = matches!(rollout.stage, RolloutStage::Aborted(..));
    let is_stale = |condition: &DeploymentCondition| {
        let own = format!("ReplicaSet {name:?}");
        !is_aborted
            && condition.reason.as_deref() == Some(TIMED_OUT)
            && condition.message.as_ref().is_some_and(|message| !message.starts_with(&own))
    };
    if deadline(rollout).is_some() && get(&rollout.status, PROGRESSING).is_none_or(is_stale) {
        let message = format!("Found new replica set {name:?}");
        let says = progressing("True", "FoundNewReplicaSet", message);
        set(&mut rollout.status, says, rollout.inputs.now);
    }
}

/// Writes the condition that the ReplicaSet of the template was created.
pub(super) fn note_created(rollout: &mut Rollout<'_>, name: &str) {
    if deadline(rollout).is_some() && !matches!(rollout.stage, RolloutStage::Testing(..)) {
        let message = format!("Created new replica set {name:?}");
        let says = progressing("True", "NewReplicaSetCreated", message);
        set(&mut rollout.status, says, rollout.inputs.now);
    }
}

/// Whether `status` has all pods available and of the current template.
pub(super) fn is_complete(rollout: &Rollout<'_>, status: &DeploymentStatus) -> bool {
    let is = |n: Option<i32>| n.unwrap_or(0) == rollout.desired();
    is(status.updated_replicas)
        && is(status.replicas)
        && is(status.available_replicas)
        && status.observed_generation >= rollout.deployment.metadata.generation
}

/// Updates the status; returns the time at which the deadline passes.
pub(super) fn settle(rollout: &mut Rollout<'_>, progress: Progress) -> Option<Timestamp> {
    let before = rollout.deployment.status.clone().unwrap_or_default();
    let mut status = counted(rollout);
    if progress == Progress::Watched {
        watch(rollout, &before, &mut status);
        report_failures(rollout, &mut status);
    }
    rollout.status = status;
    let paused = rollout.deployment.spec.paused == Some(true);
    let current = get(&rollout.status, PROGRESSING).filter(|_| !paused)?;
    match current.reason.as_deref() {
        Some(AVAILABLE | TIMED_OUT) => None,
        // The deadline of a Deployment that waits may have passed without a timeout.
        _ => expiry(current, deadline(rollout)?, rollout.inputs)
            .filter(|at| *at > rollout.inputs.now),
    }
}

/// The time at which a condition is too old if no progress updates it.
fn expiry(condition: &DeploymentCondition, seconds: i64, inputs: &Inputs<'_>) -> Option<Timestamp> {
    Some(inputs.after_leader(Timestamp::from(condition.last_update_time.as_ref()?), seconds))
}

/// The status with the counts of the ReplicaSets, and whether enough pods are available. Pods
/// without traffic are neither ready nor available.
fn counted(rollout: &Rollout<'_>) -> DeploymentStatus {
    let serving = || rollout.sets.iter().filter(|set| rollout.role(set).gets_traffic());
    let sum = |field: fn(&ReplicaSetStatus) -> i32| -> i32 {
        serving().map(|set| field(&set.counts())).sum()
    };
    // Clients take a rollout for complete when all replicas are updated.
    let replicas = rollout.sets.iter().map(|set| match (rollout.stage, rollout.role(set)) {
        (RolloutStage::Switched(..), PodRole::Standby) => 0,
        (RolloutStage::Testing(_, member), _) if set.name() == member.stable => {
            set.counts().replicas.max(set.size())
        }
        _ => set.counts().replicas,
    });
    let terminating = rollout.sets.iter().filter_map(|set| set.counts().terminating_replicas);
    let present = |n: i32| (n != 0).then_some(n);
    let available = sum(|s| s.available_replicas.unwrap_or(0));
    let wanted: i32 = serving().map(Set::size).sum();
    let updated = rollout.new.map_or(0, |i| rollout.sets[i].counts().replicas);
    let mut status = DeploymentStatus {
        observed_generation: rollout.deployment.metadata.generation,
        replicas: present(replicas.sum()),
        updated_replicas: present(updated),
        ready_replicas: present(sum(|s| s.ready_replicas.unwrap_or(0))),
        available_replicas: present(available),
        unavailable_replicas: present((wanted - available).max(0)),
        terminating_replicas: Some(terminating.sum()),
        collision_count: rollout.status.collision_count,
        conditions: rollout.status.conditions.clone(),
    };
    let unavailable = rollout.limits.unavailable_of(rollout.desired());
    let enough = available >= rollout.desired() - unavailable;
    let (answer, reason, text) = match enough {
        true => ("True", "MinimumReplicasAvailable", "Deployment has minimum availability."),
        false => (
            "False",
            "MinimumReplicasUnavailable",
            "Deployment does not have minimum availability.",
        ),
    };
    let says =
        ConditionFields { kind: "Available", status: answer, reason, message: text.to_owned() };
    set(&mut status, says, rollout.inputs.now);
    // When `maxUnavailable` covers all replicas, `Available` is true without a single pod.
    if enough && available == 0 && rollout.desired() > 0 {
        let (reason, message) = ("NoReplicasAvailable", "No pod is available.".to_owned());
        let says = ConditionFields { kind: health::UNAVAILABLE, status: "True", reason, message };
        set(&mut status, says, rollout.inputs.now);
    } else {
        remove(&mut status, health::UNAVAILABLE);
    }
    status
}

/// Updates the condition of progress by a comparison with the status `before`.
fn watch(rollout: &Rollout<'_>, before: &DeploymentStatus, status: &mut DeploymentStatus) {
    let Some(seconds) = deadline(rollout) else {
        remove(status, PROGRESSING);
        return;
    };
    let current = get(status, PROGRESSING).cloned();
    let reason = current.as_ref().and_then(|c| c.reason.as_deref());
    let was_complete = status.replicas == status.updated_replicas && reason == Some(AVAILABLE);
    if was_complete {
        return;
    }
    let subject = match rollout.new {
        Some(new) => format!("ReplicaSet {:?}", rollout.sets[new].name()),
        None => {
            let name = rollout.deployment.metadata.name.clone().unwrap_or_default();
            format!("Deployment {name:?}")
        }
    };
    if is_complete(rollout, status) {
        let message = format!("{subject} has successfully progressed.");
        set(status, progressing("True", AVAILABLE, message), rollout.inputs.now);
    } else if has_progressed(before, status) {
        let message = format!("{subject} is progressing.");
        let since = current
            .filter(|c| c.status.as_deref() == Some("True"))
            .and_then(|c| c.last_transition_time);
        let says = progressing("True", "ReplicaSetUpdated", message);
        put(
            status,
            says,
            since.unwrap_or_else(|| rollout.inputs.now.to_time()),
            rollout.inputs.now,
        );
    } else if has_timed_out(current.as_ref(), seconds, rollout.inputs) {
        let message = format!("{subject} has timed out progressing.");
        set(status, progressing("False", TIMED_OUT, message), rollout.inputs.now);
    }
}

fn has_timed_out(current: Option<&DeploymentCondition>, seconds: i64, inputs: &Inputs<'_>) -> bool {
    let Some(current) = current else { return false };
    match current.reason.as_deref() {
        Some(TIMED_OUT) => true,
        // The rollout is complete, so a later failure does not mean that it is stuck.
        Some(AVAILABLE) => false,
        _ => expiry(current, seconds, inputs).is_some_and(|at| at <= inputs.now),
    }
}

fn has_progressed(before: &DeploymentStatus, after: &DeploymentStatus) -> bool {
    let old = |s: &DeploymentStatus| s.replicas.unwrap_or(0) - s.updated_replicas.unwrap_or(0);
    let more = |field: fn(&DeploymentStatus) -> Option<i32>| {
        field(after).unwrap_or(0) > field(before).unwrap_or(0)
    };
    more(|s| s.updated_replicas)
        || old(after) < old(before)
        || more(|s| s.ready_replicas)
        || more(|s| s.available_replicas)
}

/// Copies a failure condition of the ReplicaSets, the new ReplicaSet's first.
fn report_failures(rollout: &Rollout<'_>, status: &mut DeploymentStatus) {
    const KIND: &str = "ReplicaFailure";
    let new = rollout.new.map(|i| &rollout.sets[i]);
    let failure = new.into_iter().chain(&rollout.sets).find_map(|set| {
        let conditions = set.counts().conditions.unwrap_or_default();
        conditions
            .into_iter()
            .find(|c| c.type_.as_deref() == Some(KIND) && c.status.as_deref() == Some("True"))
    });
    match failure {
        None => remove(status, KIND),
        Some(failure) => {
            let reason = failure.reason.unwrap_or_default();
            let message = failure.message.unwrap_or_default();
            let says = ConditionFields { kind: KIND, status: "True", reason: &reason, message };
            set(status, says, rollout.inputs.now);
        }
    }
}
