//! Rollbacks: automatic ones after a failed rollout, and those that a user asks for.
//! [`delivery::rollback`] builds them; here they are checked, committed and applied.

use std::time::Duration;

use apiserver::{CommitFailure, RollbackRequest, cli_routes::RollbackReport};
use delivery::{
    blocked,
    blocked::Obstacle,
    failure,
    repository::RepositoryView,
    rollback,
    rollback::{RevertError, Rollback},
    unpushed,
};
use leader::{Verdict, WriteKind};
use model::{CommitId, CommitName, Problem};
use report::PlanReport;
use state::View;

use super::{
    commit,
    commit::{LocalCommit, unavailable},
};
use crate::{
    apply::Webhooks, clock, error::Error, plan::preview::plan_of, source::SourceSync,
    status::status_writer, validate::candidate::ReadPurpose,
};

/// Seconds for finding the target of a rollback at the remote.
const RESOLVE_SECONDS_MAX: u64 = 30;

/// Time for which a rollback that is applied first waits for its push, to report it.
const PUSH_WAIT_MAX: Duration = Duration::from_secs(10);

/// A rollback that is stored in the mirror.
struct StoredRollback {
    commit: CommitId,
    rollback: Rollback,
}

impl SourceSync {
    /// Rolls back a commit whose rollout failed, without the remote. Returns whether that is
    /// settled; otherwise it is retried.
    pub(crate) async fn roll_back(&self, bad: &CommitName) -> bool {
        let mut result = self.try_roll_back(bad, false).await;
        // A new leader may not have fetched the commits yet.
        if matches!(result, Err(Error::MissingCommit(_))) && self.fetch().await.is_ok() {
            result = self.try_roll_back(bad, true).await;
        }
        let failed =
            |error: &Error| tracing::warn!(event = "rollback postponed", failed = %bad, %error);
        result.inspect_err(failed).is_ok()
    }

    async fn try_roll_back(&self, bad: &CommitName, has_fetched: bool) -> Result<(), Error> {
        let _lock = self.commit_lock.lock().await;
        let view = self.store.view();
        if rollback::due(&view, &self.name) != Some(bad) {
            return Ok(());
        }
        let name = bad.clone();
        let built = self.in_repository(&view, move |repository| {
            match repository.for_source(|source| rollback::automatic(source, &name)) {
                Ok(Some(rollback)) => {
                    let commit =
                        repository.commit_rollback(&rollback, &status_writer::committer())?;
                    Ok(Ok(Some(StoredRollback { commit, rollback })))
                }
                Err(RevertError::Repository(error)) if !repository.lacks_commit => {
                    Err(error.into())
                }
                Err(RevertError::Repository(error)) if !has_fetched => {
                    Err(Error::MissingCommit(error))
                }
                other => Ok(other.map(|_| None)),
            }
        });
        let error = match built.await?? {
            Ok(Some(stored)) => self.apply_rollback(&view, stored).await?.map(RevertError::Blocked),
            Ok(None) => return self.record(|view| failure::overtaken(view, bad)).await,
            Err(error) => Some(error),
        };
        let Some(error) = error else {
            tracing::warn!(event = "rolled back", failed = %bad);
            return Ok(());
        };
        let why = error.to_string();
        tracing::warn!(event = "rollback skipped", failed = %bad, why);
        self.record(|view| match &error {
            RevertError::Blocked(obstacle) => blocked::record(view, bad, obstacle),
            _ => failure::abandon(view, bad, &why),
        })
        .await
    }

    /// Checks an automatic rollback and makes it the head; returns the obstacle if it is not valid.
    async fn apply_rollback(
        &self,
        view: &View,
        StoredRollback { commit, rollback }: StoredRollback,
    ) -> Result<Option<Obstacle>, Error> {
        let candidate = self.build_candidate(&commit, view, clock::now(), ReadPurpose::Own).await?;
        if let Some(problem) = self.validate(view, &candidate).first() {
            return Ok(Some(rollback.rejected(problem)));
        }
        let entry = rollback.unpushed(&commit);
        let Some(commits) = unpushed::extended(view, &self.name, &rollback.parent, entry) else {
            return Ok(Some(rollback.rejected(&unpushed::too_many())));
        };
        let verdict = self.admit_unpushed(view, candidate, commits, Webhooks::IfReachable).await?;
        let record = self.store.view().commit_of(&self.name, &commit).cloned();
        let why = record.map(|record| record.status.message).unwrap_or_default();
        Ok((verdict != Verdict::Admitted).then(|| rollback.rejected(&why)))
    }

    /// Previews or performs the rollback of this source that a user asks for. Leader only.
    pub(crate) async fn rollback(
        &self,
        request: RollbackRequest,
    ) -> Result<RollbackReport, CommitFailure> {
        self.may_write()?;
        let target = self.resolve_target(request.revision.clone()).await?;
        let lock = self.lock_commits().await?;
        if self.is_main() {
            self.catch_up().await;
        }
        let view = self.store.view();
        let head = view.head_of(&self.name).map(|head| head.commit.clone());
        let head = head
            .ok_or_else(|| CommitFailure::Forbidden("no commit has been applied yet".to_owned()))?;
        // The user's decision was based on a specific applied commit, so the rollback is never
        // previewed or made on another.
        if request.head.as_ref().is_some_and(|shown| shown != head.as_str()) {
            return Err(moved());
        }
        let source = Some(self.name.clone());
        let mut report = RollbackReport { commit: head.to_string(), source, ..Default::default() };
        if target.is_none() && request.failed.is_none() {
            if let Some(other) = rollback::other_source(&view).filter(|_| request.source.is_none())
            {
                return Err(CommitFailure::Forbidden(format!(
                    "the main source is healthy, and source {other} is waiting for a rollback: name \
                     the source with --source {other} or --source main"
                )));
            }
            let mut pending = unpushed::of(&view, &self.name).into_iter().flat_map(|p| &p.commits);
            if pending.any(|commit| commit.held.is_some()) {
                if let Some(base) = unpushed::base(&view, &self.name) {
                    report.changes_shared_files = self.leaves_directory(&view, base, &head).await?;
                }
                return self.release_held(report, &request).await;
            }
        }
        let (parent, failed) = (head.clone(), request.failed.clone());
        let build = move |source: &mut RepositoryView<'_>| {
            if let Some(prefix) = failed {
                let bad = rollback::failed_commit(source.view, source.source, &prefix)?;
                return Ok((None, rollback::of_failed(source, &parent, &bad)?));
            }
            let target =
                target.map_or_else(|| rollback::default_target(source.view, source.source), Ok)?;
            Ok((Some(target.to_string()), rollback::to_commit(source, &parent, &target)?))
        };
        let StoredRollback { commit, rollback } =
            match self.build_manual(&view, &request.user, build).await? {
                Ok((target, stored)) => {
                    report.target = target;
                    stored
                }
                Err(why) => return Ok(RollbackReport { nothing_to_do: Some(why), ..report }),
            };
        let plan = self.plan_manual(&view, &commit, &rollback).await.map_err(unavailable)?;
        report.changes_shared_files = self.leaves_directory(&view, head.clone(), &commit).await?;
        report.subject = rollback.message.lines().next().map(str::to_owned);
        report.reverts = rollback.commits.iter().map(CommitId::to_string).collect();
        if request.dry_run {
            return Ok(RollbackReport { plan: Some(plan), ..report });
        }
        if !plan.problems.is_empty() {
            return Err(CommitFailure::Refused(plan.problems));
        }
        let local = LocalCommit { entry: rollback.unpushed(&commit), id: commit };
        report.commit = self.deliver_rollback(&head, local).await?.to_string();
        drop(lock);
        report.unpushed = !self.is_pushed().await;
        Ok(RollbackReport { plan: Some(plan), ..report })
    }

    /// Whether two commits differ outside the source's directory.
    async fn leaves_directory(
        &self,
        view: &View,
        from: CommitId,
        to: &CommitId,
    ) -> Result<bool, CommitFailure> {
        let to = to.clone();
        let found = self.in_repository(view, move |repository| {
            repository.for_source(|source| rollback::outside_directory(source, &from, &to))
        });
        let found = found.await.map_err(unavailable)?;
        found.map(|why| why.is_some()).map_err(|error| unavailable(error.into()))
    }

    async fn resolve_target(
        &self,
        revision: Option<String>,
    ) -> Result<Option<CommitId>, CommitFailure> {
        let Some(revision) = revision else { return Ok(None) };
        let (view, within) = (self.store.view(), Duration::from_secs(RESOLVE_SECONDS_MAX));
        let resolved =
            self.in_repository(&view, move |r| r.mirror.resolve(&revision, within)).await;
        resolved.map_err(unavailable)?.map(Some).map_err(|error| unavailable(error.into()))
    }

    /// Lets the source push the automatic rollback that is applied and held.
    async fn release_held(
        &self,
        mut report: RollbackReport,
        request: &RollbackRequest,
    ) -> Result<RollbackReport, CommitFailure> {
        report.notice =
            Some(format!("{:.7} is already applied and only needs to be pushed", report.commit));
        if !request.dry_run {
            self.record(|view| unpushed::released(view, &self.name)).await.map_err(unavailable)?;
            report.unpushed = true;
        }
        Ok(report)
    }

    /// Makes a manual rollback the head. The main source pushes it first if it can; the loops of
    /// other sources push it afterwards, as they do an automatic one.
    async fn deliver_rollback(
        &self,
        head: &CommitId,
        local: LocalCommit,
    ) -> Result<CommitId, CommitFailure> {
        if !self.is_main() {
            let id = local.id.clone();
            return self.apply(head, local).await.map(|_| id);
        }
        let make = |_: View, parent: Option<CommitId>| {
            let is_current = parent.as_ref() == Some(head);
            std::future::ready(if is_current { Ok(Some(local.clone())) } else { Err(moved()) })
        };
        self.deliver(WriteKind::Operation, make).await
    }

    /// Whether the source has no unpushed commits, after a first attempt to push them.
    async fn is_pushed(&self) -> bool {
        let is_tried = |view: &View| {
            self.is_main() && leader::is_unreachable(view)
                || unpushed::next_push(view, &self.name).is_none()
                || unpushed::of(view, &self.name).is_some_and(|all| !all.why.is_empty())
        };
        let mut views = self.store.views();
        let tried = async { views.wait_for(is_tried).await.is_ok() };
        let is_known = tokio::time::timeout(PUSH_WAIT_MAX, tried).await == Ok(true);
        is_known && unpushed::of(&self.store.view(), &self.name).is_none()
    }

    /// Builds and stores a manual rollback; the inner error says why there is nothing to do.
    async fn build_manual<T: Send + 'static>(
        &self,
        view: &View,
        user: &str,
        build: impl FnOnce(&mut RepositoryView<'_>) -> Result<(T, Rollback), RevertError>
        + Send
        + 'static,
    ) -> Result<Result<(T, StoredRollback), String>, CommitFailure> {
        let author = commit::author(user, clock::now());
        let built =
            self.in_repository(view, move |repository| match repository.for_source(build) {
                Ok((more, rollback)) => {
                    let commit = repository.commit_rollback(&rollback, &author);
                    let commit = commit.map_err(|error| unavailable(error.into()))?;
                    Ok(Ok((more, StoredRollback { commit, rollback })))
                }
                Err(RevertError::Impossible(why)) => Ok(Err(why)),
                Err(RevertError::Blocked(obstacle)) => {
                    Err(CommitFailure::Forbidden(obstacle.to_string()))
                }
                Err(RevertError::Repository(error)) => Err(unavailable(error.into())),
            });
        built.await.map_err(unavailable)?
    }

    async fn plan_manual(
        &self,
        view: &View,
        commit: &CommitId,
        rollback: &Rollback,
    ) -> Result<PlanReport, Error> {
        let mut candidate =
            self.build_candidate(commit, view, clock::now(), ReadPurpose::Plan).await?;
        candidate.problems = self.validate(view, &candidate);
        candidate.warnings.extend(rollback.warnings.iter().cloned());
        candidate.warnings.extend(rollback.retained.iter().map(|key| Problem {
            message: format!("{key} is removed from Git and retained in the cluster"),
            ..Problem::default()
        }));
        let (view, namespaces) = (view.clone(), self.spec.namespaces.clone());
        Ok(tokio::task::spawn_blocking(move || {
            plan_of(&view, candidate, &namespaces, clock::now())
        })
        .await?)
    }
}

fn moved() -> CommitFailure {
    let why = "another commit was applied in the meantime: review the rollback again";
    CommitFailure::Forbidden(why.to_owned())
}
