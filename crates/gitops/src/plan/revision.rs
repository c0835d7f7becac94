//! Plans a revision that a user names, or a commit that a client sends as a pack.

use std::time::Duration;

use apiserver::Failure;
use axum::body::Bytes;
use model::CommitId;
use report::PlanReport;

use crate::{
    error::api_failure,
    plan::{
        preview,
        preview::{PlanMode, Preview},
    },
    source::SourceSync,
};

/// The time limit of a push or a fetch while a user waits.
pub(crate) const GIT_TIMEOUT: Duration = Duration::from_secs(60);

impl SourceSync {
    /// Plans a revision: as it is, or merged into the applied commit.
    pub async fn plan_revision(
        &self,
        revision: String,
        merged: bool,
    ) -> Result<PlanReport, Failure> {
        let commit = self.resolve(revision).await?;
        self.plan_commit(commit, if merged { PlanMode::Merged } else { PlanMode::Pushed }).await
    }

    /// The plan of a commit that is not complete in the mirror: `pack` has the missing objects.
    pub async fn plan_pack(
        &self,
        old: Option<CommitId>,
        new: CommitId,
        pack: Bytes,
        mode: PlanMode,
    ) -> Result<PlanReport, Failure> {
        let mirror = self.mirror.clone();
        let take = move || {
            if let Some(old) = old.filter(|old| !mirror.has(old).unwrap_or(false)) {
                mirror.fetch(GIT_TIMEOUT)?;
                if !mirror.has(&old)? {
                    return Err(git::Error::Unknown { commit: old.to_string() });
                }
            }
            mirror.take_pack(&pack)
        };
        let taken = tokio::task::spawn_blocking(take).await;
        taken.map_err(|e| Failure::internal(e.to_string()))?.map_err(|e| api_failure(&e))?;
        self.plan_commit(new, mode).await
    }

    /// Plans the commit that a write would make.
    pub(crate) async fn plan_draft(&self, commit: CommitId) -> Result<PlanReport, Failure> {
        self.plan_commit(commit, PlanMode::Drafted).await
    }

    pub(crate) async fn plan_commit(
        &self,
        commit: CommitId,
        mode: PlanMode,
    ) -> Result<PlanReport, Failure> {
        let view = self.store.view();
        let seen = self.preview(&commit, &view, mode).await;
        let mut plan = match seen.map_err(|e| Failure::unavailable(e.to_string()))? {
            Preview::Contained => PlanReport::default(),
            Preview::Conflict(files) => preview::conflict(files),
            Preview::Plan(plan) => *plan,
        };
        plan.commit = Some(commit.to_string());
        Ok(plan)
    }

    /// Whether `earlier` is `later` or one of its ancestors; false if the mirror lacks one of them.
    pub async fn contains(&self, later: CommitId, earlier: CommitId) -> bool {
        let mirror = self.mirror.clone();
        let answer =
            tokio::task::spawn_blocking(move || mirror.reader()?.contains(&later, &earlier));
        matches!(answer.await, Ok(Ok(true)))
    }

    /// Whether a commit contains the applied one.
    pub(crate) async fn is_applied_in(&self, tip: &CommitId) -> bool {
        match self.applied_commit(&self.store.view()) {
            Some(applied) => self.contains(tip.clone(), applied).await,
            None => false,
        }
    }

    /// The commit for a user's input: a full id, an abbreviation, or a branch or tag of the remote.
    pub async fn resolve(&self, revision: String) -> Result<CommitId, Failure> {
        let mirror = self.mirror.clone();
        let found =
            tokio::task::spawn_blocking(move || mirror.resolve(&revision, GIT_TIMEOUT)).await;
        found.map_err(|e| Failure::internal(e.to_string()))?.map_err(|e| api_failure(&e))
    }
}
