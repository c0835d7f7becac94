//! mainstay's own kinds: `GitSource` (a source that the cluster follows), `Commit` (a commit and
//! its state) and `Freeze` (a period without changes).
//!
//! In: manifests from Git, and objects that the cluster writes. Out: types with documented fields,
//! and the mistakes in a value. Called by `typed` and the registry. Never here: the reaction to
//! these objects.

use k8s_openapi::{
    ClusterResourceScope, Metadata, Resource, apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

mod commit;
pub(crate) mod commit_counts;
mod freeze;
mod git_source;
pub(crate) mod order;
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
pub use rollout::{CommitPurpose, CommitRollout, RolloutState, UnpushedCommit, UnpushedCommits};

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

/// The type of a receiver of notices.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum NoticeKind {
    /// Commit statuses of GitHub; `url` is the repository in its API
    /// (`https://api.github.com/repos/<owner>/<name>`).
    Github,
    /// Commit statuses of GitLab; `url` is the project in its API
    /// (`https://gitlab.example.org/api/v4/projects/<id>`).
    Gitlab,
    /// Commit statuses of Gitea and Forgejo; `url` is the repository in its API
    /// (`https://gitea.example.org/api/v1/repos/<owner>/<name>`).
    Gitea,
    /// Build statuses of Bitbucket Cloud; `url` is the repository in its API
    /// (`https://api.bitbucket.org/2.0/repositories/<workspace>/<name>`).
    Bitbucket,
    /// Commit statuses of Azure DevOps; `url` is the repository in its API
    /// (`https://dev.azure.com/<organization>/<project>/_apis/git/repositories/<name>`).
    AzureDevops,
    /// A webhook at `url`, which gets JSON in mainstay's own format.
    Webhook,
    /// A chat (Slack, Mattermost and similar), which gets one line of text at `url`.
    Slack,
}
