//! The part of the backend that plans commits and creates them in the sources' repositories.

use axum::{body::Bytes, http::HeaderMap};
use futures_util::{FutureExt, future::BoxFuture};
use model::{CommitFailure, CommitId, CommitName, Key};
use report::{BranchLine, PlanReport, manifest::ManifestReport};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{Failure, Peer};

/// Plans commits and creates them in the sources' repositories.
pub trait GitOpsBackend: Send + Sync {
    /// Whether `commit` is an ancestor of `of`, or the same commit. False when this server does not
    /// have one of the commits.
    fn contains(&self, of: CommitName, commit: CommitId) -> BoxFuture<'_, bool>;

    /// The effect of a revision of the source's repository, either as is or merged into the applied
    /// commit.
    fn plan(
        &self,
        source: String,
        revision: String,
        merged: bool,
    ) -> BoxFuture<'_, Result<PlanReport, Failure>>;

    /// The changes of a commit relative to its parent.
    fn difference(&self, commit: CommitName) -> BoxFuture<'_, Result<PlanReport, Failure>> {
        let text = format!("the files of commit {commit} are not available on this server");
        std::future::ready(Err(Failure::not_found(text))).boxed()
    }

    /// The pushed branches of a source that could be merged into the applied commit, with their
    /// plans.
    fn branches(&self, _source: String) -> BoxFuture<'_, Result<Vec<BranchLine>, Failure>> {
        std::future::ready(Ok(Vec::new())).boxed()
    }

    /// The effect of an incoming push to the source's repository, from `old` (`None` for a new
    /// branch) to `new`; `pack` contains the objects missing from `old`.
    fn receive(
        &self,
        old: Option<CommitId>,
        new: CommitId,
        pack: Bytes,
    ) -> BoxFuture<'_, Result<PlanReport, Failure>>;

    /// The effect of files in a working tree, either as is or merged into the applied commit. `new`
    /// is a commit that only the client has, and `pack` contains the objects missing from `old`.
    fn compare(
        &self,
        source: String,
        old: Option<CommitId>,
        new: CommitId,
        pack: Bytes,
        merged: bool,
    ) -> BoxFuture<'_, Result<PlanReport, Failure>>;

    /// Previews or performs a rollback of a source.
    fn rollback(&self, request: RollbackRequest) -> BoxFuture<'_, Result<RollbackReport, Failure>>;

    /// Merges a revision into the desired branch: fast-forward if possible, otherwise with a merge
    /// commit authored by `who`. Returns the new head of the branch.
    fn promote(
        &self,
        request: PromoteRequest,
        who: Peer,
    ) -> BoxFuture<'_, Result<CommitId, Failure>>;

    /// Fetches a source now, and evaluates its latest commit again if that is rejected or waiting.
    /// Returns once the result is in this server's View.
    fn sync(&self, _source: String) -> BoxFuture<'_, Result<(), Failure>> {
        std::future::ready(Err(Failure::unavailable("this server has no repository"))).boxed()
    }

    /// Commits Prometheus, Alertmanager and Grafana. Returns the new head of the branch.
    fn enable_monitoring(
        &self,
        _request: MonitoringRequest,
        _who: Peer,
    ) -> BoxFuture<'_, Result<CommitId, Failure>> {
        std::future::ready(Err(Failure::unavailable("this server has no repository"))).boxed()
    }

    /// Approves the head of the desired branch, which is awaiting manual approval, by adding an
    /// empty commit on top. Returns that commit's id.
    fn approve(
        &self,
        commit: CommitName,
        reason: String,
        who: Peer,
    ) -> BoxFuture<'_, Result<CommitId, Failure>> {
        let text = format!("{} cannot approve {commit} here: {reason}", who.user);
        std::future::ready(Err(Failure::conflict(text))).boxed()
    }

    /// Turns a write into a commit: edits the file, verifies that no other object changes, then
    /// pushes and applies the commit. Returns the commit once it is in this server's View, or the
    /// head if the files already have the written content.
    fn commit(&self, request: WriteRequest) -> BoxFuture<'_, Result<CommitId, CommitFailure>>;

    /// The effect of a write on the object's file; nothing is pushed.
    fn draft(&self, request: WriteRequest) -> BoxFuture<'_, Result<Draft, CommitFailure>>;

    /// The manifest of an object in Git, unless `kubectl apply` has a current record.
    fn pushed_manifest(&self, _key: Key) -> BoxFuture<'_, Result<Option<Value>, Failure>> {
        std::future::ready(Ok(None)).boxed()
    }

    /// The fields of an object's manifest in the applied commit, if this server has that commit.
    /// The fields that the manifest of an object sets; `None` if this server cannot read it.
    fn written_fields(&self, _key: Key) -> BoxFuture<'_, Option<kinds::ownership::WrittenFields>> {
        std::future::ready(None).boxed()
    }

    /// Takes what a ServiceAccount has committed out of Git, and keeps it in the cluster.
    fn disown(
        &self,
        _request: DisownRequest,
        _who: Peer,
    ) -> BoxFuture<'_, Result<DisownReport, Failure>> {
        std::future::ready(Err(Failure::unavailable("this server has no repository"))).boxed()
    }

    /// The manifest of an object in the applied commit, with the origins of its fields.
    fn manifest(&self, _key: Key) -> BoxFuture<'_, Result<Option<ManifestReport>, Failure>> {
        std::future::ready(Ok(None)).boxed()
    }

    /// Handles a push webhook from a Git host; returns whether the pushed repository is a source.
    /// The signature is checked before the body is parsed.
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
    /// The writer's client and the verb: `kubectl/v1.33.2 (patch)`.
    pub via: String,
    /// Whether the commit replaces values of the file that differ from the live object.
    #[serde(default)]
    pub adopt: bool,
}

/// The change that a write would make to a file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Draft {
    /// The path in the repository.
    pub file: String,
    /// The difference, as `git diff` shows it.
    pub patch: String,
    /// The source whose repository would get the commit.
    pub source: String,
    /// The first line of the commit message.
    pub subject: String,
    /// The effect on the cluster.
    pub plan: Option<PlanReport>,
}

/// A request to commit Prometheus, Alertmanager and Grafana.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MonitoringRequest {
    /// The new directory, below that of the source.
    pub path: String,
}

/// A request to merge a revision into the desired branch of a source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PromoteRequest {
    /// The name of the source.
    pub source: String,
    /// A branch, a tag or a commit.
    pub revision: String,
    /// The commit that the user reviewed; if the revision names another one now, nothing happens.
    pub commit: Option<CommitId>,
}

/// A rollback requested by a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RollbackRequest {
    /// The source to roll back; by default the main source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// Instead of `revision`: the start of the ID of a commit whose automatic rollback was blocked,
    /// or the empty string for the latest such commit. Only the commits at fault are reverted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed: Option<String>,
    /// The commit to return to; by default the last one whose rollout succeeded.
    pub revision: Option<String>,
    /// The applied commit that the user previewed against; if a different one is applied now,
    /// nothing happens.
    pub head: Option<String>,
    /// Whether only the preview is wanted.
    pub dry_run: bool,
    /// The name of the user.
    pub user: String,
}

/// The result of a rollback or promotion.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RollbackReport {
    /// The full ID of the new commit, or of the applied commit if none was created.
    pub commit: String,
    /// The source that the rollback or approval is for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// The full IDs of the commits that the rollback reverts, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reverts: Vec<String>,
    /// The full ID of the commit whose files the rollback restores.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// The first line of the rollback's commit message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// The changes that the rollback makes in the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<PlanReport>,
    /// Why there is nothing to roll back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nothing_to_do: Option<String>,
    /// The action taken instead of creating a commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notice: Option<String>,
    /// Whether the rollback changes files outside the source's directory, such as a shared base.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub changes_shared_files: bool,
    /// Whether the commit is applied but not pushed yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unpushed: bool,
}

/// The ServiceAccount whose commits leave a source.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DisownRequest {
    /// The namespace of the ServiceAccount.
    pub namespace: String,
    /// The name of the ServiceAccount.
    pub account: String,
    /// The name of the source.
    pub source: String,
    /// Whether to only report what would change.
    #[serde(default)]
    pub dry_run: bool,
}

/// The result of `mainstay disown`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DisownReport {
    /// The full commit ID. Omitted for a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// The objects that leave Git, as a whole or with the fields that the account has set.
    pub objects: Vec<String>,
    /// The objects that stay as they are, because removing the account's commits would change them.
    pub skipped: Vec<String>,
    /// The files that are changed or deleted.
    pub files: Vec<String>,
}
