//! The `mainstay.io` kinds: `GitSource` (a source that the cluster tracks), `Commit` (a commit and
//! its state) and `Freeze` (a period without changes).
//!
//! Input: manifests from Git, and objects that the cluster writes. Output: types with documented
//! fields, and validation errors. Called by `typed` and the registry. Not here: reconciling
//! these objects.

use k8s_openapi::{
    ClusterResourceScope, Metadata, Resource, apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub mod canary;
mod commit;
pub(crate) mod commit_counts;
mod freeze;
mod git_source;
pub(crate) mod health_check;
pub mod helm;
pub(crate) mod order;
pub mod replication;
mod rollout;
pub(crate) mod unit;

pub use commit::{
    Commit, CommitChanges, CommitFailure, CommitHold, CommitSpec, CommitState, CommitStatus,
    CommitTimings, RestoredVolume, RevertState,
};
pub use freeze::{Freeze, FreezeSpec};
pub use git_source::{
    GitReference, GitSource, GitSourceJudged, GitSourceSpec, GitSourceStatus, OnFailure,
    PathDeadline, PruneSpec, VerifyMode, VerifySpec,
};
pub use rollout::{
    BlockedRollback, CommitPurpose, CommitRollout, DroppedCommit, RolloutState, UnpushedCommit,
    UnpushedCommits,
};

/// The group of mainstay's own kinds.
pub const GROUP: &str = "mainstay.io";
/// The version of mainstay's own kinds.
pub const API_VERSION: &str = "mainstay.io/v1";

/// Implements for one of mainstay's own types the traits that `k8s_openapi` gives Kubernetes'
/// types.
macro_rules! own_kind {
    ($type:ident, $kind:literal, $plural:literal) => {
        impl Resource for $type {
            const API_VERSION: &'static str = API_VERSION;
            const GROUP: &'static str = GROUP;
            const KIND: &'static str = $kind;
            const VERSION: &'static str = "v1";
            const URL_PATH_SEGMENT: &'static str = $plural;
            type Scope = ClusterResourceScope;
        }

        impl Metadata for $type {
            type Ty = ObjectMeta;
            fn metadata(&self) -> &ObjectMeta {
                &self.metadata
            }
            fn metadata_mut(&mut self) -> &mut ObjectMeta {
                &mut self.metadata
            }
        }

        impl $type {
            /// An object with this name and default values.
            pub fn named(name: &str) -> Self {
                Self {
                    api_version: API_VERSION.to_owned(),
                    kind: $kind.to_owned(),
                    metadata: ObjectMeta { name: Some(name.to_owned()), ..Default::default() },
                    ..Default::default()
                }
            }
        }
    };
}

own_kind!(Commit, "Commit", "commits");
own_kind!(GitSource, "GitSource", "gitsources");
own_kind!(Freeze, "Freeze", "freezes");

/// The type of a notification receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum NoticeKind {
    /// GitHub commit statuses. `url` is the API URL of the repository
    /// (`https://api.github.com/repos/<owner>/<name>`).
    Github,
    /// GitLab commit statuses. `url` is the API URL of the project
    /// (`https://gitlab.example.org/api/v4/projects/<id>`).
    Gitlab,
    /// Gitea and Forgejo commit statuses. `url` is the API URL of the repository
    /// (`https://gitea.example.org/api/v1/repos/<owner>/<name>`).
    Gitea,
    /// Bitbucket Cloud build statuses. `url` is the API URL of the repository
    /// (`https://api.bitbucket.org/2.0/repositories/<workspace>/<name>`).
    Bitbucket,
    /// Azure DevOps commit statuses. `url` is the API URL of the repository
    /// (`https://dev.azure.com/<organization>/<project>/_apis/git/repositories/<name>`).
    AzureDevops,
    /// A generic webhook at `url` that receives JSON in mainstay's format.
    Webhook,
    /// A chat service (Slack, Mattermost or similar) that receives one line of text at `url`.
    Slack,
}
