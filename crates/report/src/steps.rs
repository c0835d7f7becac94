//! The steps of a commit, from its author to a healthy cluster.

use kinds::{Commit, CommitState};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::cluster::moment;

/// One step of a commit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CommitStep {
    /// The name of the step: `Committed`, `Fetched`, `Admitted`, `Scheduled`, `Running`, `Healthy`,
    /// or the reason why the commit stopped: `Refused`, `Held`, `Degraded`, `TakenBack`,
    /// `Superseded`.
    pub name: String,
    /// The state of the step.
    pub state: StepState,
    /// When the step finished (RFC 3339).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
}

/// The state of a step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum StepState {
    /// The step is complete.
    Done,
    /// The commit is at this step.
    Current,
    /// The commit failed at this step.
    Failed,
    /// The commit has not reached this step yet.
    #[default]
    Next,
}

/// The steps of a commit, in their order.
pub(super) fn steps(commit: &Commit) -> Vec<CommitStep> {
    let (spec, status) = (&commit.spec, &commit.status);
    let times = &status.timings;
    let committed = (spec.committed_at > 0).then_some(spec.committed_at);
    let mut steps = vec![
        step("Committed", StepState::Done, committed),
        step("Fetched", StepState::Done, times.seen_at),
    ];
    match status.state {
        CommitState::Refused => steps.push(step("Refused", StepState::Failed, times.failed_at)),
        CommitState::Held => {
            steps.push(step("Held", StepState::Current, None));
            steps.extend(
                ["Scheduled", "Running", "Healthy"].map(|name| step(name, StepState::Next, None)),
            );
        }
        state => {
            steps.push(step("Admitted", StepState::Done, times.admitted_at));
            let taken_back = status.failure.is_some();
            rollout(commit, taken_back || is_over(state), &mut steps);
            if taken_back {
                steps.push(step("TakenBack", StepState::Failed, times.failed_at));
            } else if state == CommitState::Degraded {
                steps.push(step("Degraded", StepState::Failed, times.failed_at));
            } else if state == CommitState::Superseded && times.healthy_at.is_none() {
                steps.push(step("Superseded", StepState::Done, None));
            }
        }
    }
    steps
}

/// Whether this state is final.
fn is_over(state: CommitState) -> bool {
    matches!(state, CommitState::Degraded | CommitState::Superseded | CommitState::Healthy)
}

/// The steps between acceptance and a healthy commit. A commit in a final state lists only the
/// steps that it completed.
fn rollout(commit: &Commit, is_over: bool, steps: &mut Vec<CommitStep>) {
    let times = &commit.status.timings;
    let all = [
        ("Scheduled", times.scheduled_at),
        ("Running", times.running_at),
        ("Healthy", times.healthy_at),
    ];
    let mut state = StepState::Current;
    for (name, at) in all {
        if at.is_some() {
            steps.push(step(name, StepState::Done, at));
        } else if !is_over {
            steps.push(step(name, std::mem::replace(&mut state, StepState::Next), None));
        }
    }
}

fn step(name: &str, state: StepState, at: Option<i64>) -> CommitStep {
    CommitStep { name: name.to_owned(), state, at: at.map(exact_moment) }
}

/// A time with its milliseconds: most steps take less than a second.
fn exact_moment(at: i64) -> String {
    let second = moment(at);
    format!("{}.{:03}Z", second.trim_end_matches('Z'), at.rem_euclid(1_000))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// `Fetched Admitted (Scheduled) …Running`: a step that is over, the current one, the next one.
    fn words(status: serde_json::Value) -> String {
        let commit: Commit = serde_json::from_value(json!({
            "apiVersion": "mainstay.io/v1", "kind": "Commit", "metadata": { "name": "c" },
            "spec": { "committedAt": 1 }, "status": status,
        }))
        .unwrap();
        let word = |step: CommitStep| match step.state {
            StepState::Done => step.name,
            StepState::Current => format!("({})", step.name),
            StepState::Failed => format!("!{}", step.name),
            StepState::Next => format!("…{}", step.name),
        };
        steps(&commit).into_iter().map(word).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn timestamp_is_formatted_with_milliseconds() {
        assert_eq!(exact_moment(1_795_219_200_045), "2026-11-21T00:00:00.045Z");
    }

    #[test]
    fn commit_steps_show_the_current_stage() {
        let times = json!({ "seenAt": 2, "admittedAt": 3, "scheduledAt": 4 });
        assert_eq!(
            words(json!({ "state": "Progressing", "timings": times })),
            "Committed Fetched Admitted Scheduled (Running) …Healthy"
        );
        assert_eq!(
            words(json!({ "state": "Superseded", "timings": times })),
            "Committed Fetched Admitted Scheduled Superseded"
        );
        assert_eq!(
            words(json!({ "state": "Degraded", "timings": times, "failure": { "good": "a" } })),
            "Committed Fetched Admitted Scheduled !TakenBack"
        );
        assert_eq!(words(json!({ "state": "Refused" })), "Committed Fetched !Refused");
        assert_eq!(
            words(json!({ "state": "Held" })),
            "Committed Fetched (Held) …Scheduled …Running …Healthy"
        );
        let times = json!({ "scheduledAt": 4, "runningAt": 5, "healthyAt": 6 });
        let healthy = "Committed Fetched Admitted Scheduled Running Healthy";
        assert_eq!(words(json!({ "state": "Healthy", "timings": times })), healthy);
        assert_eq!(
            words(json!({ "state": "Degraded", "timings": times })),
            format!("{healthy} !Degraded")
        );
    }
}
