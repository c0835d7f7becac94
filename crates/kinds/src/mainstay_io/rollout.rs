//! The rollout of a commit, and commits that run before they are pushed.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The rollout of what a commit changed: the workloads whose pod template or referenced
/// configuration it changed, and its hooks. Other workloads do not affect it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct CommitRollout {
    /// The progress of the rollout.
    pub state: RolloutState,
    /// What the rollout waits for, or why it failed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The purpose of the commit.
    pub purpose: CommitPurpose,
    /// The full id of the commit that ran before; absent for the first commit of a source.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base: Option<String>,
    /// The full id of a later commit that changed a workload before this rollout had finished it.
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

/// The progress of a rollout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RolloutState {
    /// A workload or hook of the commit is not ready yet.
    #[default]
    Progressing,
    /// All workloads of the commit became ready, and its hooks succeeded.
    Complete,
    /// A workload or hook of the commit failed, or missed the deadline.
    Failed,
    /// The result is that of the commit in `supersededBy`.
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

/// Commits that the cluster runs and that are not on the followed branch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct UnpushedCommits {
    /// The full id of the commit of the branch on which they are based.
    pub base: String,
    /// The commits, oldest first. The last one is the running commit.
    pub commits: Vec<UnpushedCommit>,
    /// Why the last push failed; empty before the first attempt.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub why: String,
    /// Whether the repository rejected the push, which is then not repeated.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub rejected: bool,
    /// The branch to which the commits were pushed instead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proposed_on: Option<String>,
}

/// One commit that is not on the followed branch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct UnpushedCommit {
    /// The full id of the commit.
    pub id: String,
    /// The first line of the commit's message.
    pub subject: String,
    /// For an automatic rollback: the full id of the commit whose rollout failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reverts: Option<String>,
    /// Why the commit is only pushed when a person asks for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held: Option<String>,
}
