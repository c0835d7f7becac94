//! The pushed branches that could be merged into the applied commit.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A pushed branch, with the plan for merging it into the applied commit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BranchLine {
    /// The name of the branch.
    pub name: String,
    /// The full id of the newest commit.
    pub commit: String,
    /// The first line of the newest commit's message.
    pub subject: String,
    /// The author of the newest commit.
    pub author: String,
    /// The time of the newest commit (RFC 3339).
    pub committed_at: String,
    /// The plan from the note on the latest commit. Absent until the cluster has planned the
    /// branch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<String>,
    /// The outcome of a merge, according to that plan.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verdict: Option<PlanVerdict>,
}

/// The outcome of merging a branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum PlanVerdict {
    /// The result would be applied.
    Accepted,
    /// The result has problems.
    Rejected,
    /// Git cannot merge the branch.
    Conflict,
}
