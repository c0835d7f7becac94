//! Rollbacks: automatic ones after a failed rollout, and those that a user asks for.
//! [`delivery::rollback`] builds them; here they are checked, committed and applied.

use std::time::Duration;

use apiserver::{CommitFailure, RollbackRequest, cli_routes::RollbackReport};
use delivery::{
    failure, rollback,
    rollback::{RevertError, Rollback},
    rollback_preview, unpushed,
};
use kinds::UnpushedCommit;
use leader::{Verdict, WriteKind};
use model::{CommitId, CommitName, Problem};
use report::PlanReport;
use state::{MAIN_SOURCE, View};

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

/// A manual rollback that is stored in the mirror.
struct ManualRollback {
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
        let (known, name) = (view.clone(), bad.clone());
        let built = self.in_repository(&view, move |repository| {
            match rollback::automatic(repository, &known, &name) {
                Ok(Some(rollback)) => {
                    let commit =
                        repository.commit_rollback(&rollback, &status_writer::committer())?;
                    Ok(Ok(Some((commit, rollback))))
                }
                Ok(None) => Ok(Ok(None)),
                Err(RevertError::Impossible(why)) => Ok(Err(why)),
                Err(RevertError::Repository(error)) if !repository.lacks_commit => {
                    Err(error.into())
                }
                Err(RevertError::Repository(error)) if has_fetched => Ok(Err(error.to_string())),
                Err(RevertError::Repository(error)) => Err(Error::MissingCommit(error)),
            }
        });
        let obstacle = match built.await?? {
            Ok(Some((commit, rollback))) => self.apply_rollback(&view, &commit, rollback).await?,
            Ok(None) => return self.record(|view| failure::overtaken(view, bad)).await,
            Err(why) => Some(why),
        };
        let Some(why) = obstacle else {
            tracing::warn!(event = "rolled back", failed = %bad);
            return Ok(());
        };
        tracing::warn!(event = "rollback skipped", failed = %bad, why);
        self.record(|view| failure::abandon(view, bad, &why)).await
    }

    /// Checks an automatic rollback and makes it the head; returns the reason if it is not valid.
    async fn apply_rollback(
        &self,
        view: &View,
        commit: &CommitId,
        rollback: Rollback,
    ) -> Result<Option<String>, Error> {
        let mut candidate =
            self.build_candidate(commit, view, clock::now(), ReadPurpose::Own).await?;
        if let Some(problem) = self.validate(view, &candidate).first() {
            return Ok(Some(format!("its revert would be rejected: {problem}")));
        }
        let entry = rollback.unpushed(commit);
        let Some(commits) = unpushed::extended(view, &self.name, &rollback.parent, entry) else {
            return Ok(Some(unpushed::too_many()));
        };
        candidate.warnings.extend(rollback.left_out);
        let verdict =
            self.admit_unpushed(view, candidate, commits, Vec::new(), Webhooks::IfReachable);
        let is_admitted = verdict.await? == Verdict::Admitted;
        Ok((!is_admitted).then(|| format!("its revert {} was rejected", commit.short())))
    }

    /// Previews or performs the rollback that a user asks for. Leader only.
    pub async fn rollback(
        &self,
        request: RollbackRequest,
    ) -> Result<RollbackReport, CommitFailure> {
        self.may_write()?;
        let target = match request.revision.clone() {
            Some(revision) => {
                let within = Duration::from_secs(RESOLVE_SECONDS_MAX);
                let resolve = self
                    .in_repository(&self.store.view(), move |r| r.mirror.resolve(&revision, within))
                    .await;
                Some(resolve.map_err(unavailable)?.map_err(|error| unavailable(error.into()))?)
            }
            None => None,
        };
        let _lock = self.lock_commits().await?;
        self.catch_up().await;
        let view = self.store.view();
        let head = view.head().map(|head| head.commit.clone());
        let head = head.ok_or_else(|| CommitFailure::Forbidden("no commit runs yet".to_owned()))?;
        let mut report = RollbackReport { commit: head.to_string(), ..RollbackReport::default() };
        let pending = unpushed::of(&view, MAIN_SOURCE);
        if target.is_none() && pending.is_some_and(|p| p.commits.iter().any(|c| c.held.is_some())) {
            report.notice =
                Some(format!("{} is already applied and only needs to be pushed", head.short()));
            if !request.dry_run {
                self.record(|view| unpushed::released(view, MAIN_SOURCE))
                    .await
                    .map_err(unavailable)?;
                report.unpushed = true;
            }
            return Ok(report);
        }
        let built = match target.map_or_else(|| rollback::default_target(&view), Ok) {
            Ok(target) => {
                report.target = Some(target.to_string());
                self.build_manual(&view, &head, &target, &request.user).await?
            }
            Err(why) => Err(why.to_string()),
        };
        let ManualRollback { commit, rollback } = match built {
            Ok(built) => built,
            Err(why) => return Ok(RollbackReport { nothing_to_do: Some(why), ..report }),
        };
        let plan = self.plan_manual(&view, &commit, &rollback).await.map_err(unavailable)?;
        report.subject = rollback.message.lines().next().map(str::to_owned);
        if request.dry_run {
            return Ok(RollbackReport { plan: Some(plan), ..report });
        }
        if !plan.problems.is_empty() {
            return Err(CommitFailure::Refused(plan.problems));
        }
        // The user's decision was based on a specific applied commit, so the rollback is never made
        // on another.
        let entry: UnpushedCommit = rollback.unpushed(&commit);
        let shown = request.head.unwrap_or_else(|| head.to_string());
        let make = |_: View, parent: Option<CommitId>| {
            let local = LocalCommit { id: commit.clone(), entry: entry.clone() };
            let is_current = parent.as_ref() == Some(&head) && shown == head.as_str();
            std::future::ready(if is_current { Ok(Some(local)) } else { Err(moved()) })
        };
        report.commit = self.deliver(WriteKind::Operation, make).await?.to_string();
        report.unpushed = unpushed::of(&self.store.view(), MAIN_SOURCE).is_some();
        Ok(RollbackReport { plan: Some(plan), ..report })
    }

    /// Builds a manual rollback; the inner error says why there is nothing to do.
    async fn build_manual(
        &self,
        view: &View,
        head: &CommitId,
        target: &CommitId,
        user: &str,
    ) -> Result<Result<ManualRollback, String>, CommitFailure> {
        let (known, head, target) = (view.clone(), head.clone(), target.clone());
        let author = commit::author(user, clock::now());
        let built = self.in_repository(view, move |repository| {
            match rollback::manual(repository, &known, &head, &target) {
                Ok(rollback) => {
                    let commit = repository.commit_rollback(&rollback, &author)?;
                    Ok(Ok(ManualRollback { commit, rollback }))
                }
                Err(RevertError::Impossible(why)) => Ok(Err(why)),
                Err(RevertError::Repository(error)) => Err(Error::from(error)),
            }
        });
        built.await.and_then(|built| built).map_err(unavailable)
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
        candidate.warnings.extend(rollback.warnings.iter().chain(&rollback.left_out).cloned());
        candidate.warnings.extend(rollback_preview::downgrades(view, &candidate.wanted));
        candidate.warnings.extend(rollback.retained.iter().map(|key| Problem {
            message: format!("{key} is removed from Git and retained in the cluster"),
            ..Problem::default()
        }));
        let view = view.clone();
        Ok(tokio::task::spawn_blocking(move || plan_of(&view, candidate, clock::now())).await?)
    }
}

fn moved() -> CommitFailure {
    let why = "another commit was applied in the meantime: review the rollback again";
    CommitFailure::Forbidden(why.to_owned())
}
