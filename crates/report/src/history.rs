//! The commits that the cluster has seen.

use std::cmp::Reverse;

use kinds::{BlockedRollback, Commit, CommitChanges, CommitFailure, CommitState, GitSource};
use model::{CommitId, Problem};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use state::View;

use super::{
    cluster::moment,
    crashes::{self, Crash},
    steps::{CommitStep, steps},
};

/// One line of `mainstay history`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CommitLine {
    /// The full id of the commit.
    pub commit: String,
    /// The state of the commit.
    pub state: CommitState,
    /// Whether this is the applied commit of its source.
    pub running: bool,
    /// The reason for the state, in one word.
    pub reason: String,
    /// The reason for the state, in one sentence.
    pub message: String,
    /// The author of the commit.
    pub author: String,
    /// The first line of the commit's message.
    pub subject: String,
    /// How many objects the commit changed relative to the previous commit.
    pub changes: CommitChanges,
    /// When the commit was first seen at the remote (RFC 3339).
    pub seen_at: Option<String>,
    /// When the commit was accepted (RFC 3339).
    pub admitted_at: Option<String>,
    /// Time from acceptance until the commit was healthy, in milliseconds.
    pub healthy_after_ms: Option<i64>,
    /// The problems for which the commit was rejected.
    pub problems: Vec<Problem>,
    /// Warnings for the commit's author. A commit with warnings is still accepted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Problem>,
    /// The author's e-mail address.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub email: String,
    /// The signer and the key, when the source verifies signatures.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed_by: Option<String>,
    /// The full ids of the commit's parents.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parents: Vec<String>,
    /// The stages of the commit, from creation to a healthy cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<CommitStep>,
    /// The failure of the rollout, after which the cluster returned to an earlier commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<CommitFailure>,
    /// The rollback that waits for a person to decide, if the rollout failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked_rollback: Option<BlockedRollback>,
    /// For an applied commit that is not pushed yet: the pushed commit that it is based on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pushed_base: Option<String>,
    /// Whether the commit is `Held` because it lacks an input, and not by a freeze.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub waiting: bool,
    /// Whether the commit is the latest of its source, and `mainstay approve` would apply it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub can_approve: bool,
    /// The containers that crashed during the rollout.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub crashes: Vec<Crash>,
    /// The lines of the failure's evidence that are not about these crashes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_evidence: Vec<String>,
}

/// Every commit of a source that the cluster has seen, the newest first.
pub fn history(view: &View, source: &str) -> Vec<CommitLine> {
    let all = view.commits_of(source);
    let mut commits: Vec<(CommitId, &Commit)> = all.map(|(name, _, c)| (name.id, c)).collect();
    commits.sort_by_key(|(_, commit)| {
        let timings = &commit.status.timings;
        Reverse((timings.seen_at.or(timings.admitted_at), commit.spec.committed_at))
    });
    let running = view.head_of(source).map(|head| &head.commit);
    let latest =
        view.get::<GitSource>("", source).and_then(|one| one.status.observed_commit.as_deref());
    let line = |(id, commit): (CommitId, &Commit)| CommitLine {
        can_approve: latest == Some(id.as_str()) && commit.status.awaits_approval(),
        ..line(view, source, &id, commit, running == Some(&id))
    };
    commits.into_iter().map(line).collect()
}

/// The word for a state, as the API writes it.
pub fn state_word(state: CommitState) -> &'static str {
    match state {
        CommitState::Admitted => "Admitted",
        CommitState::Progressing => "Progressing",
        CommitState::Healthy => "Healthy",
        CommitState::Degraded => "Degraded",
        CommitState::Refused => "Refused",
        CommitState::Superseded => "Superseded",
        CommitState::Held => "Held",
    }
}

fn line(view: &View, source: &str, id: &CommitId, commit: &Commit, running: bool) -> CommitLine {
    let (spec, status) = (&commit.spec, &commit.status);
    let timings = &status.timings;
    let healthy = timings.healthy_at.zip(timings.admitted_at).map(|(end, start)| end - start);
    let (crashes, other_evidence) = crashes::of_commit(view, source, id, status);
    CommitLine {
        running,
        crashes,
        other_evidence,
        waiting: status.is_waiting(),
        can_approve: false,
        commit: id.to_string(),
        state: status.state,
        reason: status.reason.clone(),
        message: status.message.clone(),
        author: spec.author.clone(),
        subject: spec.subject.clone(),
        changes: status.changes.clone(),
        seen_at: timings.seen_at.map(moment),
        admitted_at: timings.admitted_at.map(moment),
        healthy_after_ms: healthy,
        problems: status.problems.clone(),
        warnings: status.warnings.clone(),
        email: spec.email.clone(),
        signed_by: spec.signed_by.clone(),
        parents: spec.parents.clone(),
        steps: steps(commit),
        failure: status.failure.clone(),
        pushed_base: status.unpushed.as_ref().filter(|_| running).map(|all| all.base.clone()),
        blocked_rollback: status.pending_rollback().cloned(),
    }
}
