//! What the writer hears when a write through the API does not become a commit.

use serde::{Deserialize, Serialize};

use super::Problem;

/// The reason why a write did not become a commit. The repository is unchanged then.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum CommitFailure {
    /// Another commit changed the same fields to other values.
    Conflict {
        /// The fields that both changed.
        fields: Vec<String>,
        /// The author and the id of the other commit.
        other: String,
    },
    /// The object is no longer in Git.
    Gone,
    /// The object is in Git already.
    Exists,
    /// The changed files would not be valid, or would not yield the wanted object.
    Refused(Vec<Problem>),
    /// The remote refuses the pushes of the cluster.
    Forbidden(String),
    /// The cluster has reached its storage quota.
    OverQuota(String),
    /// The remote or the leader does not answer.
    Unavailable(String),
}

impl CommitFailure {
    /// A failure that a later attempt may not have.
    pub fn not_now(why: impl ToString) -> Self {
        Self::Unavailable(why.to_string())
    }
}
