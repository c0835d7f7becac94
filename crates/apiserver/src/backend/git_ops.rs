//! The part of the backend that plans commits, and makes commits in the repository of the main
//! source.

use axum::{body::Bytes, http::HeaderMap};
use futures_util::{FutureExt, future::BoxFuture};
use model::{CommitFailure, CommitId, CommitName};
use report::{BranchLine, PlanReport};

use crate::{Draft, Failure, Peer, RollbackRequest, WriteRequest, cli_routes::RollbackReport};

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
