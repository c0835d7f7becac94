//! The rollout of a commit, and commits that are applied before they are pushed.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The rollout of a commit's changes: its hooks, and the workloads whose pod template or referenced
/// configuration it changed. Other workloads do not affect it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct CommitRollout {
    /// The state of the rollout.
    pub state: RolloutState,
    /// What the rollout is waiting for, or why it failed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The purpose of the commit.
    pub purpose: CommitPurpose,
    /// The full ID of the previously applied commit. Not set for the first commit of a source.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base: Option<String>,
    /// The full ID of a later commit that changed a workload before this rollout had finished
    /// updating it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub superseded_by: Option<String>,
    /// The hooks that have succeeded, as `Kind.group/namespace/name`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hooks: Vec<String>,
    /// The workloads with a PersistentVolumeClaim that had a ready pod of the new version. A
    /// rollback does not downgrade them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub upgraded: Vec<String>,
    /// The digest of the commit's objects, if an earlier rollout of the same objects failed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub retried_content: String,
}

/// The state of a rollout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RolloutState {
    /// A workload or hook of the commit is not ready yet.
    #[default]
    Progressing,
    /// All workloads of the commit became ready, and its hooks succeeded.
    Complete,
    /// A workload or hook of the commit failed, or missed the deadline.
    Failed,
    /// The commit in `supersededBy` determines the result.
    Superseded,
}

/// The purpose of a commit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum CommitPurpose {
    /// An ordinary change: it runs hooks, and is reverted when its rollout fails.
    #[default]
    Change,
    /// An operational write, such as `kubectl scale`: it runs no hooks and is never reverted.
    Operation,
    /// A rollback: it runs no hooks, deletes no data and is never reverted.
    Rollback,
}

/// Commits that are applied in the cluster but are not on the tracked branch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct UnpushedCommits {
    /// The full ID of the commit on the branch that they are based on.
    pub base: String,
    /// The commits, oldest first. The last one is the applied commit.
    pub commits: Vec<UnpushedCommit>,
    /// Why the last push failed; empty before the first attempt.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub why: String,
    /// Whether the repository rejected the push. A rejected push is not retried.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub rejected: bool,
    /// The branch to which the commits were pushed instead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proposed_on: Option<String>,
}

/// A commit that is not on the tracked branch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct UnpushedCommit {
    /// The full ID of the commit.
    pub id: String,
    /// The first line of the commit message.
    pub subject: String,
    /// For an automatic rollback, the full ID of the commit whose rollout failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reverts: Option<String>,
    /// Why the commit is pushed only on a user's request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held: Option<String>,
}
