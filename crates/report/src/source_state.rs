//! The state of a source or unit in one word, with its reason.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kinds::{CommitState, CommitStatus, GitSource};
use model::Problem;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use state::View;

use crate::cluster::{id_of, latest_of};

/// The reason of the condition `Ready` while a source waits for those in its `dependsOn`.
const DEPENDENCY_NOT_READY: &str = "DependencyNotReady";

/// The state of a source, a unit or a Helm release. Later states need more attention.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub enum ApplicationState {
    /// The latest commit is applied, and all its objects are ready.
    Healthy,
    /// The source is not synced, because `spec.suspend` is set.
    Suspended,
    /// No commit has been evaluated yet.
    #[default]
    Unknown,
    /// The latest commit is rolling out.
    Progressing,
    /// A freeze blocks the latest commit.
    Frozen,
    /// The latest commit lacks an input, and continues when it arrives.
    Waiting,
    /// The repository cannot be fetched.
    Unreachable,
    /// The latest commit has problems, and is not applied.
    Rejected,
    /// The rollout of the latest commit failed, or a workload is down.
    Degraded,
}

impl ApplicationState {
    /// Every state.
    pub const ALL: [Self; 9] = [
        Self::Healthy,
        Self::Suspended,
        Self::Unknown,
        Self::Progressing,
        Self::Frozen,
        Self::Waiting,
        Self::Unreachable,
        Self::Rejected,
        Self::Degraded,
    ];

    fn of(status: &CommitStatus) -> Self {
        match status.state {
            CommitState::Held if status.is_frozen() => Self::Frozen,
            CommitState::Held => Self::Waiting,
            CommitState::Refused => Self::Rejected,
            CommitState::Healthy if !status.has_earlier_faults() => Self::Healthy,
            CommitState::Healthy | CommitState::Degraded => Self::Degraded,
            CommitState::Admitted | CommitState::Progressing | CommitState::Superseded => {
                Self::Progressing
            }
        }
    }
}

impl std::fmt::Display for ApplicationState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{self:?}")
    }
}

/// The state of a source or unit, and its commits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct SourceState {
    /// The state. For a source with units, that of the unit that needs the most attention.
    pub state: ApplicationState,
    /// The reason for the state, in one word.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The reason for the state, in one sentence.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The full ID of the latest commit, even if it is not applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub latest_commit: Option<String>,
    /// The full ID of the applied commit. A source with units has none: each unit has its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub applied_commit: Option<String>,
}

/// A state with its reason and its message.
type Cause<'a> = (ApplicationState, &'a str, String);

/// The state of the source or unit with this name.
pub fn source_state(view: &View, name: &str) -> SourceState {
    let Some(source) = view.get::<GitSource>("", name) else { return SourceState::default() };
    let (state, reason, message) = cause(view, name, source);
    let latest = latest_of(view, name).and_then(id_of);
    SourceState {
        state,
        reason: reason.to_owned(),
        message,
        latest_commit: latest.or_else(|| source.status.observed_commit.clone()),
        applied_commit: view.head_of(name).map(|head| head.commit.to_string()),
    }
}

fn cause<'a>(view: &'a View, name: &'a str, source: &'a GitSource) -> Cause<'a> {
    let of = |state, condition: &'a Condition| {
        (state, condition.reason.as_str(), condition.message.clone())
    };
    if source.spec.suspend {
        return (ApplicationState::Suspended, "Suspended", "spec.suspend is set".to_owned());
    }
    if source.parent().is_some() && source.metadata.deletion_timestamp.is_some() {
        let message = "its directory was removed, and its objects are kept while they may have moved to another unit";
        return (ApplicationState::Waiting, "WaitingForUnit", message.to_owned());
    }
    let parent = source.parent().and_then(|parent| view.get::<GitSource>("", parent));
    let mut fetches = [Some(source), parent]
        .into_iter()
        .flatten()
        .filter_map(|one| condition(one, "SourceReady"));
    if let Some(failed) = fetches.find(|condition| condition.status == "False") {
        return of(ApplicationState::Unreachable, failed);
    }
    let ready = condition(source, "Ready");
    if let Some(waiting) = ready.filter(|ready| ready.reason == DEPENDENCY_NOT_READY) {
        return of(ApplicationState::Waiting, waiting);
    }
    if source.spec.is_by_unit() {
        return cause_of_units(view, name, source);
    }
    match latest_of(view, name).map(|commit| &commit.status) {
        Some(status) => (ApplicationState::of(status), &status.reason, message_of(status)),
        None if parent.is_some() => (
            ApplicationState::Progressing,
            "Rendering",
            "its first commit is being rendered".to_owned(),
        ),
        None => Cause::default(),
    }
}

/// The message of a commit; for a rejected one, its first problem.
fn message_of(status: &CommitStatus) -> String {
    let has_problems = status.state == CommitState::Refused && !status.problems.is_empty();
    if has_problems { first_of(&status.problems) } else { status.message.clone() }
}

fn first_of(problems: &[Problem]) -> String {
    let first = problems.first().map(ToString::to_string).unwrap_or_default();
    if problems.len() > 1 { format!("{first} (and {} more)", problems.len() - 1) } else { first }
}

/// The problems of a source's latest commit outside its units, or else the cause of the unit that
/// needs the most attention.
fn cause_of_units<'a>(view: &'a View, name: &'a str, source: &'a GitSource) -> Cause<'a> {
    let status = &source.status;
    let Some(observed) = &status.observed_commit else { return Cause::default() };
    let is_evaluated =
        status.refused_commit.as_ref().or(status.admitted_commit.as_ref()) == Some(observed);
    if is_evaluated && !status.problems.is_empty() {
        return (ApplicationState::Rejected, "Invalid", first_of(&status.problems));
    }
    let own = match is_evaluated {
        true => (ApplicationState::Healthy, "Healthy", String::new()),
        false => (
            ApplicationState::Progressing,
            "Progressing",
            "its units are syncing the latest commit".to_owned(),
        ),
    };
    units_of(view, name).fold(own, |worst, (name, unit)| match cause(view, name, unit) {
        (state, ..) if state <= worst.0 => worst,
        (state, _, message) if message.is_empty() => (state, "UnitsNotReady", name.to_owned()),
        (state, _, message) => (state, "UnitsNotReady", format!("{name}: {message}")),
    })
}

/// The units of a source.
pub(crate) fn units_of<'a>(
    view: &'a View,
    source: &'a str,
) -> impl Iterator<Item = (&'a str, &'a GitSource)> {
    let all = view.list::<GitSource>(None).map(|(object, unit)| (object.key().name.as_str(), unit));
    all.filter(move |(_, unit)| unit.parent() == Some(source))
}

fn condition<'a>(source: &'a GitSource, kind: &str) -> Option<&'a Condition> {
    source.status.conditions.iter().find(|condition| condition.type_ == kind)
}
