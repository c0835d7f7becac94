//! The error returned to the client when an API write cannot be committed.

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
    /// The changed files would be invalid, or would not yield the desired object.
    Refused(Vec<Problem>),
    /// The remote denies the cluster's pushes.
    Forbidden(String),
    /// The cluster has reached its storage quota.
    OverQuota(String),
    /// The remote or the leader is unreachable.
    Unavailable(String),
}

impl CommitFailure {
    /// A transient failure.
    pub fn not_now(why: impl ToString) -> Self {
        Self::Unavailable(why.to_string())
    }
}
