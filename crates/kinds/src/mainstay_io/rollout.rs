//! The rollout of a commit, and commits that are applied before they are pushed.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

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
    /// The workloads with data that had a ready pod of the new version. An automatic rollback does
    /// not change them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub upgraded: Vec<String>,
    /// For each workload with data, the images with which its containers started during the
    /// rollout. An automatic rollback does not change a workload that started a new image.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub started_images: BTreeMap<String, BTreeSet<String>>,
    /// The ConfigMaps and Secrets of this commit that a ready pod may have read. An automatic
    /// rollback does not remove the keys that were added to them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub used_configuration: BTreeSet<String>,
    /// The workloads that this commit scaled to zero before the rollout of an earlier commit had
    /// finished. That rollout still waits for them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub scaled_to_zero: Vec<String>,
    /// The workloads whose configuration this commit changed, and that have not started a working
    /// pod with it yet. If such a pod fails, the failure is attributed to this commit.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub not_restarted: Vec<String>,
    /// The workloads and custom resources that were not ready before this commit, and that it did
    /// not change. They do not degrade it.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub earlier_faults: BTreeSet<String>,
    /// The IDs of the commits that this commit reverts, or that commits applied with it revert.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reverts: Vec<String>,
    /// Why the failed rollout was not rolled back automatically.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked: Option<BlockedRollback>,
    /// The digest of the commit's objects, if an earlier rollout of the same objects failed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub retried_content: String,
    /// Whether a workload waits for a node with a fault, and so cannot fail the rollout.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub waits_for_node: bool,
    /// When that wait last ended, in milliseconds since the Unix epoch. The deadline starts again
    /// then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resumed_at: Option<i64>,
}

/// A rollback that is not safe to make automatically, so that a person has to decide.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BlockedRollback {
    /// Whether the decision is still open: a failed workload has neither recovered nor been changed
    /// by a later commit.
    pub pending: bool,
    /// The object that prevents the rollback, as `Kind.group/namespace/name`. Not set if the revert
    /// is invalid as a whole.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub object: String,
    /// A human-readable explanation, with the command that reverts the commits at fault.
    pub message: String,
    /// The full IDs of the faulty commits that were accepted, oldest first.
    pub commits: Vec<String>,
    /// The workloads that failed and the configuration that they refer to.
    pub objects: Vec<String>,
    /// The namespaces to which the rollback is limited, because only hooks with that scope failed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<String>,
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

/// An unpushed commit that the cluster dropped, because the branch takes precedence.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DroppedCommit {
    /// The full ID of the commit.
    pub id: String,
    /// The first line of the commit message.
    pub subject: String,
    /// The full ID of the commit on the branch that it conflicts with.
    pub conflicts_with: String,
    /// When the commit was dropped, in milliseconds since the Unix epoch.
    pub dropped_at: i64,
}

impl fmt::Display for DroppedCommit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "unpushed commit {:.7} ({}) was dropped: it conflicts with {:.7}, and the branch takes \
             precedence; repeat the change if it is still needed",
            self.id, self.subject, self.conflicts_with
        )
    }
}
