//! The part of the backend that plans commits, and makes commits in the repository of the main
//! source.

use axum::{body::Bytes, http::HeaderMap};
use futures_util::{FutureExt, future::BoxFuture};
use model::{CommitFailure, CommitId, CommitName, Key};
use report::{BranchLine, PlanReport};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{Failure, Peer};

/// Plans commits, and makes commits in the repository of the main source.
pub trait GitOpsBackend: Send + Sync {
    /// Whether `commit` is an ancestor of `of`, or the same commit. False when this server does not
    /// have one of the commits.
    fn contains(&self, of: CommitName, commit: CommitId) -> BoxFuture<'_, bool>;

    /// The effect of a revision of the source's repository: as it is, or merged into the running
    /// commit.
    fn plan(&self, revision: String, merged: bool) -> BoxFuture<'_, Result<PlanReport, Failure>>;

    /// What a commit of the main source changed against its parent.
    fn difference(&self, commit: CommitId) -> BoxFuture<'_, Result<PlanReport, Failure>> {
        let text = format!("this server has no files of {commit}");
        std::future::ready(Err(Failure::not_found(text))).boxed()
    }

    /// The pushed branches that could be merged into what runs, with their plans.
    fn branches(&self) -> BoxFuture<'_, Result<Vec<BranchLine>, Failure>> {
        std::future::ready(Ok(Vec::new())).boxed()
    }

    /// The effect of a push that is on its way to the source's repository: from `old` (`None` when
    /// the branch is new) to `new`; `pack` has the objects that `old` lacks.
    fn receive(
        &self,
        old: Option<CommitId>,
        new: CommitId,
        pack: Bytes,
    ) -> BoxFuture<'_, Result<PlanReport, Failure>>;

    /// The effect of files in a working tree: `new` is a commit that only the client has, and
    /// `pack` has the objects that `old` lacks; as it is, or merged into the running commit.
    fn compare(
        &self,
        old: Option<CommitId>,
        new: CommitId,
        pack: Bytes,
        merged: bool,
    ) -> BoxFuture<'_, Result<PlanReport, Failure>>;

    /// Previews or performs a rollback of the main source.
    fn rollback(&self, request: RollbackRequest) -> BoxFuture<'_, Result<RollbackReport, Failure>>;

    /// Brings a revision into the desired branch: fast-forward if possible, otherwise by a merge
    /// whose author is `who`. Returns the newest commit of the branch.
    fn promote(&self, revision: String, who: Peer) -> BoxFuture<'_, Result<CommitId, Failure>>;

    /// Lets the newest commit of the desired branch through, which waits for the word of a person,
    /// by an empty commit on top of it. Returns the commit's id.
    fn approve(
        &self,
        commit: CommitId,
        reason: String,
        who: Peer,
    ) -> BoxFuture<'_, Result<CommitId, Failure>> {
        let text = format!("{} cannot approve {commit} here: {reason}", who.user);
        std::future::ready(Err(Failure::conflict(text))).boxed()
    }

    /// Turns a write into a commit: edits the file, proves that no other object changes, pushes the
    /// commit and admits it. Returns the commit once this server's View shows it, or the head when
    /// the files already have the written content.
    fn commit(&self, request: WriteRequest) -> BoxFuture<'_, Result<CommitId, CommitFailure>>;

    /// The effect of a write on the object's file; nothing is pushed.
    fn draft(&self, request: WriteRequest) -> BoxFuture<'_, Result<Draft, CommitFailure>>;

    /// Handles the message of a Git host about a push; returns whether the pushed repository is a
    /// source. The signature is checked before the body is parsed.
    fn hook(&self, headers: HeaderMap, body: Bytes) -> BoxFuture<'_, Result<bool, Failure>>;
}

/// A write that should become a commit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WriteRequest {
    /// The key of the object.
    pub key: Key,
    /// The manifest that the writer saw; absent for a new object.
    pub before: Option<Value>,
    /// The wanted manifest; absent for a deletion.
    pub after: Option<Value>,
    /// The name of the writer.
    pub author: String,
    /// The program of the writer, and the verb: `kubectl/v1.33.2 (patch)`.
    pub via: String,
    /// Whether the commit replaces values of the file that differ from the live object.
    #[serde(default)]
    pub adopt: bool,
}

/// The change that a write would make to a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Draft {
    /// The path in the repository.
    pub file: String,
    /// The difference, as `git diff` shows it.
    pub patch: String,
}

/// A rollback that a person asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RollbackRequest {
    /// The commit to return to; by default the last one whose rollout succeeded.
    pub revision: Option<String>,
    /// The running commit for which the person saw the preview; with another one, nothing happens.
    pub head: Option<String>,
    /// Whether only the preview is wanted.
    pub dry_run: bool,
    /// The name of the person.
    pub user: String,
}

/// The answer to a rollback or a promotion.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RollbackReport {
    /// The full id of the new commit; of the running commit when none was made.
    pub commit: String,
    /// The full id of the commit whose files the rollback restores.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// The first line of the rollback's commit message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// The changes that the rollback makes in the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<PlanReport>,
    /// The reason why there is nothing to roll back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nothing_to_do: Option<String>,
    /// What happens instead of a new commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notice: Option<String>,
    /// Whether the commit runs and is not pushed yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unpushed: bool,
}
