//! Evaluates the rollout of a commit from its workloads and hooks.

use std::collections::BTreeSet;

use controller_core::{Inputs, condition::WAITING};
use kinds::{
    CommitPurpose, CommitRollout, CommitState, CommitStatus, HookPhase, OnFailure, RolloutState,
};
use model::{CommitName, Key, Object, Problem, Timestamp};
use state::{Ending, View};

use crate::{
    canaries, configuration_use, data_use, early_failure,
    early_failure::ReadinessForecast,
    failure,
    failure::FailedWorkload,
    health::{Waiting, has_pods, version},
    host_fault, revert_hooks,
    rollout::Membership,
};

/// A workload that is not ready, and the rollout that it belongs to.
pub(crate) struct Unready {
    pub(crate) waiting: Waiting,
    pub(crate) membership: Option<Membership>,
    /// Whether a fault of a host explains why it is not ready.
    pub(crate) waits_for_node: bool,
    /// The completed rollout with whose configuration it has been restarted.
    pub(crate) by_restart: Option<Membership>,
}

/// The deadline for a commit to become healthy. It starts again at the end of a release, and of a
/// wait for a node.
pub(crate) fn deadline(
    view: &View,
    source: &str,
    status: &CommitStatus,
    since: Timestamp,
    inputs: &Inputs<'_>,
) -> Timestamp {
    let seconds = status.deadline_seconds.unwrap_or(inputs.timing.commit_deadline_seconds);
    let resumed_at = status.rollout.as_ref().and_then(|rollout| rollout.resumed_at);
    let start = resumed_at.or(status.timings.admitted_at).map_or(since, Timestamp);
    let own = inputs.after_leader(start, seconds);
    let ended_at = (own <= inputs.now).then(|| canaries::ended_at(view, source)).flatten();
    ended_at.map_or(own, |at| own.max(inputs.after_leader(Timestamp(at), seconds)))
}

/// Updates the status of a commit whose rollout is in progress; returns the time of the next check.
pub(crate) fn update(
    view: &View,
    name: &CommitName,
    status: &mut CommitStatus,
    unready: &[Unready],
    inputs: &Inputs<'_>,
) -> Option<Timestamp> {
    let is_own = |one: &&Unready| one.membership.as_ref().is_some_and(|of| of.owner == name.id);
    let blocked = unready.iter().filter(is_own).filter(|one| one.waits_for_node);
    let blocked = BTreeSet::from_iter(blocked.map(|one| &one.waiting.key));
    host_fault::record(status.rollout.as_mut()?, !blocked.is_empty(), inputs.now);
    let deadline = deadline(view, &name.source, status, inputs.now, inputs);
    let rollout = status.rollout.as_mut()?;
    let mut members = Vec::new();
    for Unready { waiting, membership, .. } in unready {
        match membership {
            Some(member) if member.owner == name.id => members.push((waiting, member)),
            Some(member) if member.commits.contains(&name.id) => {
                rollout.superseded_by = Some(member.owner.to_string());
            }
            _ => {}
        }
    }
    record_hooks(view, name, rollout);
    data_use::record(view, name, rollout);
    if !members.is_empty() {
        configuration_use::record(view, name, rollout);
    }
    let Some((first, _)) = members.first() else {
        let is_superseded = rollout.superseded_by.is_some();
        rollout.state =
            if is_superseded { RolloutState::Superseded } else { RolloutState::Complete };
        rollout.message = String::new();
        if !is_superseded {
            rollout.started_images.clear();
        }
        return None;
    };
    let (mut failed, mut wake_at) = (Vec::new(), Some(deadline).filter(|at| *at > inputs.now));
    let may_fail = || members.iter().filter(|(waiting, _)| !blocked.contains(&waiting.key));
    let resumed_at = rollout.resumed_at.map(Timestamp);
    // A workload may have failed before its configuration was changed, perhaps to repair it.
    for (waiting, membership) in may_fail().filter(|(_, member)| !member.is_by_configuration) {
        match early_failure(view, waiting, membership, resumed_at, inputs) {
            Ok(workload) => failed.push(workload),
            Err(at) => wake_at = at.into_iter().chain(wake_at).min(),
        }
    }
    if failed.is_empty() && deadline <= inputs.now {
        // A workload that only waits for others has not failed itself, and a release has its own
        // deadlines. A custom resource starts no revert, not even through those that wait for it.
        let is_stuck = canaries::is_in_progress(view, &name.source)
            || unready.iter().any(|one| health::is_custom(&one.waiting.key.kind))
            || members.iter().any(|(waiting, _)| waiting.reason != WAITING);
        let late = may_fail().filter(|(waiting, _)| !is_stuck || !waiting.waits_for_others());
        failed =
            late.map(|(w, member)| FailedWorkload::new(w, member, "DeadlineExceeded")).collect();
    }
    if failed.is_empty() {
        rollout.message = with_more(&first.problem.message, members.len());
        return wake_at;
    }
    fail(view, name, status, &failed, members.len(), inputs.now);
    None
}

/// A message about the first of `count` workloads.
pub(crate) fn with_more(message: &str, count: usize) -> String {
    match count {
        0 | 1 => message.to_owned(),
        count => format!("{message} (and {} more)", count - 1),
    }
}

/// The failure of a workload that will not become ready, or else the time of its next check. What
/// happened during a wait for a node, which ended at `resumed_at`, does not count.
pub(crate) fn early_failure<'a>(
    view: &View,
    waiting: &'a Waiting,
    membership: &'a Membership,
    resumed_at: Option<Timestamp>,
    inputs: &Inputs<'_>,
) -> Result<FailedWorkload<'a>, Option<Timestamp>> {
    if waiting.failed && (resumed_at.is_none() || waiting.is_aborted()) {
        return Ok(FailedWorkload::new(waiting, membership, &waiting.reason));
    }
    // Until its controller has started the rollout, the pods are those of the version before.
    let has_started =
        |object: &&Object| waiting.reason != WAITING && has_pods(object, i64::MAX) != Some(false);
    let object = view.object(&waiting.key).filter(has_started).ok_or(None)?;
    let mut pods = version(view, object);
    pods.retain(|pod| resumed_at.is_none_or(|at| !host_fault::may_have_affected(pod, at)));
    match early_failure::outlook(view, &pods, inputs) {
        ReadinessForecast::Open(at) => Err(at),
        ReadinessForecast::Unrecoverable { reason, text } => {
            let mut workload = FailedWorkload::new(waiting, membership, &reason);
            workload.problem.message += &format!("; {text}");
            Ok(workload)
        }
    }
}

pub(crate) fn fail(
    view: &View,
    name: &CommitName,
    status: &mut CommitStatus,
    failed: &[FailedWorkload<'_>],
    unready: usize,
    now: Timestamp,
) {
    let (Some(first), Some(rollout)) = (failed.first(), &mut status.rollout) else { return };
    rollout.state = RolloutState::Failed;
    rollout.message = with_more(&first.problem.message, unready);
    if let Some(advice) =
        revert_hooks::advice(view, name, rollout, failed.iter().map(|one| one.key))
    {
        rollout.message += &format!("; {advice}");
        status.warnings.insert(0, Problem { message: advice, ..Problem::default() });
    }
    let may_revert = rollout.purpose == CommitPurpose::Change;
    let has_base = rollout.base.is_some();
    status.state = CommitState::Degraded;
    status.reason.clone_from(&first.reason);
    status.message.clone_from(&rollout.message);
    let problems = failed.iter().map(|workload| workload.problem.clone());
    status.problems = problems.take(failure::PROBLEMS_MAX).collect();
    status.timings.failed_at.get_or_insert(now.0);
    status.failure = may_revert.then(|| failure::of(view, name, status, failed)).flatten();
    if let Some(message) = failure::message(name, status) {
        status.message = message;
    } else if may_revert && has_base && failure::policy(view, name, status) != OnFailure::Ignore {
        let why = "no failed workload has an earlier known-good version";
        status.warnings.insert(0, failure::skipped(&name.id, why));
    }
}

/// The objects of a source whose rollout includes a commit.
fn is_of(view: &View, name: &CommitName, key: &Key) -> bool {
    view.origin_in(&name.source, key).is_some_and(|origin| origin.rollouts.contains(&name.id))
}

fn record_hooks(view: &View, name: &CommitName, rollout: &mut CommitRollout) {
    for key in view.hooks().filter(|key| is_of(view, name, key)) {
        let object = view.object(key);
        let hook = object.map(|object| kinds::order(object).hook);
        let is_other = hook.is_some_and(|hook| hook.is_none_or(|h| h.phase == HookPhase::SyncFail));
        let ending = object.map_or_else(|| view.origin(key)?.ended, Ending::of);
        if ending == Some(Ending::Succeeded) && !is_other && !rollout.hooks.contains(&key.to_path())
        {
            rollout.hooks.push(key.to_path());
        }
    }
}
