//! Whether a commit, or a later commit, is healthy: the condition of `mainstay wait`.

use health::{of_status as health, pod_state, pods_of};
use k8s_openapi::api::core::v1::Pod;
use kinds::{Commit, CommitState, RolloutState};
use model::{CommitId, CommitName, Object, Problem};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use state::View;

use super::{
    cluster::{running_of, short},
    commit_message::reason_beside,
    history::state_word,
    unhealthy::{HealthLine, unhealthy},
};

/// Maximum lines about objects that are not healthy yet.
const LINES_MAX: usize = 20;

/// The outcome of a wait so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum WaitOutcome {
    /// The commit may still become healthy.
    #[default]
    Pending,
    /// The commit, or a later commit, is healthy.
    Healthy,
    /// The commit was rejected or failed, or a later commit replaced it and failed.
    Failed,
}

/// The result of a wait for a commit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WaitReport {
    /// The full id of the commit that the wait is for.
    pub commit: String,
    /// The outcome of the wait so far.
    pub outcome: WaitOutcome,
    /// The full id of the commit that decided the outcome: the commit that the wait is for, or a
    /// later one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The state of that commit, in one sentence.
    pub message: String,
    /// The problems for which the commit was rejected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
    /// The objects that are not healthy yet, a line for each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waiting: Vec<String>,
}

/// The state of a wait for `commit`. `follows` says whether the head of the source contains
/// `commit` although the cluster has not seen `commit` itself (it was pushed together with later
/// commits): Git knows that, a View does not.
pub fn wait_on(view: &View, commit: &CommitName, follows: bool) -> WaitReport {
    let wanted = view.commit(commit);
    let head = running_of(view, &commit.source)
        .filter(|head| follows || wanted.is_some_and(|a| !is_before(head, a)));
    let mut report = match (wanted, head) {
        (Some(wanted), _) if has_failed(wanted) => report_of(wanted, WaitOutcome::Failed),
        (Some(wanted), _) if wanted.status.state == CommitState::Healthy => {
            report_of(wanted, WaitOutcome::Healthy)
        }
        (_, Some(head)) if head.status.state == CommitState::Healthy => {
            report_of(head, WaitOutcome::Healthy)
        }
        (_, Some(head)) if has_failed(head) => report_of(head, WaitOutcome::Failed),
        (_, Some(head)) => report_of(head, WaitOutcome::Pending),
        (Some(wanted), None) => report_of(wanted, WaitOutcome::Pending),
        (None, None) => WaitReport {
            message: format!("{} has not been seen at the source yet", commit.id.short()),
            ..WaitReport::default()
        },
    };
    let is_by_head =
        || view.head_of(&commit.source).map(|head| head.commit.to_string()) == report.by;
    if report.outcome == WaitOutcome::Healthy
        && is_by_head()
        && let Some(down) = first_down(view, &commit.source)
    {
        // The commit is degraded only after a while, unless the workload recovers.
        (report.outcome, report.message) = (WaitOutcome::Pending, down.sentence());
    }
    if report.outcome != WaitOutcome::Healthy && head.is_some() {
        report.waiting = unsettled(view, &commit.source);
    }
    report.commit = commit.id.to_string();
    report
}

/// A workload of a source that is down.
fn first_down(view: &View, source: &str) -> Option<HealthLine> {
    let is_own = |object: &Object| {
        view.origin_in(source, object.key()).is_some() && !view.is_hook(object.key())
    };
    unhealthy(view, is_own).into_iter().find(HealthLine::is_down)
}

/// The state of a wait for only the rollout of `commit`. `carrier` is the later commit with which
/// it was applied, if it was pushed together with others.
pub fn wait_on_rollout(
    view: &View,
    commit: &CommitName,
    carrier: Option<&CommitName>,
) -> WaitReport {
    let successor = |earlier: &&Commit| {
        let rollout =
            earlier.status.rollout.as_ref().filter(|r| r.state == RolloutState::Superseded)?;
        let later =
            view.commit_of(&commit.source, &CommitId::parse(rollout.superseded_by.as_deref()?)?);
        later.filter(|later| is_before(earlier, later))
    };
    let first = view.commit(carrier.unwrap_or(commit));
    let decisive = std::iter::successors(first, successor).last();
    let Some((decisive, rollout)) = decisive.and_then(|c| Some((c, c.status.rollout.as_ref()?)))
    else {
        // The commit is unknown, rejected or held, or an earlier release applied it.
        return wait_on(view, commit, carrier.is_some());
    };
    let (outcome, text) = match rollout.state {
        RolloutState::Complete => (WaitOutcome::Healthy, "is complete".to_owned()),
        RolloutState::Progressing if rollout.message.is_empty() => {
            (WaitOutcome::Pending, "has started".to_owned())
        }
        RolloutState::Progressing => {
            (WaitOutcome::Pending, format!("is waiting for {}", rollout.message))
        }
        RolloutState::Failed if decisive.status.failure.is_some() => {
            (WaitOutcome::Failed, format!("failed: {}", decisive.status.message))
        }
        RolloutState::Failed => (WaitOutcome::Failed, format!("failed: {}", rollout.message)),
        RolloutState::Superseded => (WaitOutcome::Failed, "was superseded".to_owned()),
    };
    let mut report = report_of(decisive, outcome);
    let by = report.by.as_deref().map(short).unwrap_or_default();
    report.message = format!("the rollout of {by} {text}");
    if outcome != WaitOutcome::Failed {
        report.problems = Vec::new();
    }
    WaitReport { commit: commit.id.to_string(), ..report }
}

/// Whether a commit was rejected or did not become healthy within its deadline. A revert that
/// repairs the cluster does not change that: the user who deployed the commit must learn of the
/// failure. A commit that was healthy once may recover, so it has not failed.
fn has_failed(commit: &Commit) -> bool {
    let timings = &commit.status.timings;
    match commit.status.state {
        CommitState::Refused => true,
        CommitState::Degraded => timings.failed_at.is_some(),
        _ => false,
    }
}

/// Whether the cluster saw `commit` before `other`.
fn is_before(commit: &Commit, other: &Commit) -> bool {
    let seen = |c: &Commit| {
        let timings = &c.status.timings;
        (timings.seen_at.or(timings.admitted_at), timings.admitted_at, c.spec.committed_at)
    };
    commit.metadata.name != other.metadata.name && seen(commit) < seen(other)
}

fn report_of(commit: &Commit, outcome: WaitOutcome) -> WaitReport {
    let status = &commit.status;
    let name = commit.metadata.name.clone().unwrap_or_default();
    let id = CommitName::parse(&name).map_or(name, |name| name.id.to_string());
    let mut message = format!("{} is {}", short(&id), state_word(status.state).to_lowercase());
    message += &reason_beside(status.state, &status.reason);
    if !status.message.is_empty() {
        message += &format!(": {}", status.message);
    }
    WaitReport {
        outcome,
        message,
        problems: status.problems.clone(),
        by: Some(id),
        ..WaitReport::default()
    }
}

/// The objects of a source that are not healthy, each with the state of one failing pod.
fn unsettled(view: &View, source: &str) -> Vec<String> {
    let owned = view.origins_in(source).filter_map(|(key, _)| view.object(key));
    let unsettled = owned.filter(|o| !health(o).settled).take(LINES_MAX);
    unsettled.map(|object| unsettled_line(view, object)).collect()
}

fn unsettled_line(view: &View, object: &Object) -> String {
    let health = health(object);
    let mut line = format!("{} {} {}", object.key(), health.ratio(), health.reason);
    if !health.message.is_empty() {
        line += &format!(": {}", health.message);
    }
    let pods = pods_of(view, object);
    let pods = pods.iter().filter(|o| !health::of_status(o).settled && !o.is_terminating());
    let states = pods.filter_map(|o| Some((o, pod_state(o.view::<Pod>()?))));
    // A pod with a message helps more than a pod that merely runs and is not ready yet.
    if let Some((pod, (state, message))) = states.max_by_key(|(_, (_, message))| message.len()) {
        let not_ready = if state == "Running" { ", not ready" } else { "" };
        line += &format!("; pod {} {state}{not_ready}", pod.key().name);
        if !message.is_empty() && message != health.message {
            line += &format!(": {message}");
        }
    }
    line
}
