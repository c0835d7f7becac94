//! Plans commits and creates them in the sources' repositories.

use std::sync::Arc;

use apiserver::{
    CommitFailure, DisownReport, DisownRequest, Draft, Failure, GitOpsBackend, Peer,
    PromoteRequest, RollbackRequest, WriteRequest, cli_routes::RollbackReport,
};
use axum::{body::Bytes, http::HeaderMap};
use futures_util::{FutureExt, future::BoxFuture};
use git::hook::HookMessage;
use gitops::{PlanMode, SourceSync, cancel_on_drop};
use kinds::GitSource;
use model::{CommitId, CommitName, MAIN_SOURCE};
use report::{BranchLine, PlanReport, manifest::ManifestReport};

use super::Backend;
use crate::http::leader_client::{
    SyncScope, forward_commit, forward_draft, forward_rollback, forward_sync,
};

impl GitOpsBackend for Backend {
    fn contains(&self, of: CommitName, commit: CommitId) -> BoxFuture<'_, bool> {
        async move {
            let Ok(repository) = self.repository(&of.source) else { return false };
            of.id == commit || repository.contains(of.id, commit).await
        }
        .boxed()
    }

    fn plan(
        &self,
        source: String,
        revision: String,
        merged: bool,
    ) -> BoxFuture<'_, Result<PlanReport, Failure>> {
        cancel_on_drop(async move { self.planner(&source)?.plan_revision(revision, merged).await })
            .boxed()
    }

    fn difference(&self, commit: CommitName) -> BoxFuture<'_, Result<PlanReport, Failure>> {
        cancel_on_drop(async move {
            let found =
                self.source(&commit.source)?.difference(&commit.id, &self.store.view()).await;
            found.map_err(|e| Failure::unavailable(e.to_string()))
        })
        .boxed()
    }

    fn branches(&self, source: String) -> BoxFuture<'_, Result<Vec<BranchLine>, Failure>> {
        async move {
            // The plans of a branch are about all units, which other users may own.
            let found = self.top_level(&source)?.branches().await;
            found.map_err(|e| Failure::unavailable(e.to_string()))
        }
        .boxed()
    }

    fn receive(
        &self,
        old: Option<CommitId>,
        new: CommitId,
        pack: Bytes,
    ) -> BoxFuture<'_, Result<PlanReport, Failure>> {
        cancel_on_drop(self.main_source.plan_pack(old, new, pack, PlanMode::Pushed)).boxed()
    }

    fn compare(
        &self,
        source: String,
        old: Option<CommitId>,
        new: CommitId,
        pack: Bytes,
        merged: bool,
    ) -> BoxFuture<'_, Result<PlanReport, Failure>> {
        let look = if merged { PlanMode::Merged } else { PlanMode::Drafted };
        cancel_on_drop(async move { self.planner(&source)?.plan_pack(old, new, pack, look).await })
            .boxed()
    }

    fn rollback(&self, request: RollbackRequest) -> BoxFuture<'_, Result<RollbackReport, Failure>> {
        self.roll_back(request).boxed()
    }

    fn promote(
        &self,
        request: PromoteRequest,
        who: Peer,
    ) -> BoxFuture<'_, Result<CommitId, Failure>> {
        let PromoteRequest { source, revision, commit } = request;
        self.sync_after(
            async move { self.top_level(&source)?.promote(revision, commit, who).await },
        )
        .boxed()
    }

    fn sync(&self, source: String) -> BoxFuture<'_, Result<(), Failure>> {
        self.sync_again(source).boxed()
    }

    fn enable_monitoring(
        &self,
        request: apiserver::MonitoringRequest,
        who: Peer,
    ) -> BoxFuture<'_, Result<CommitId, Failure>> {
        self.sync_after(self.main_source.enable_monitoring(request, who)).boxed()
    }

    fn approve(
        &self,
        commit: CommitName,
        reason: String,
        who: Peer,
    ) -> BoxFuture<'_, Result<CommitId, Failure>> {
        self.sync_after(async move {
            self.repository(&commit.source)?.approve(commit, reason, who).await
        })
        .boxed()
    }

    fn commit(&self, request: WriteRequest) -> BoxFuture<'_, Result<CommitId, CommitFailure>> {
        self.create_commit(request).boxed()
    }

    fn draft(&self, request: WriteRequest) -> BoxFuture<'_, Result<Draft, CommitFailure>> {
        self.draft_commit(request).boxed()
    }

    fn pushed_manifest(
        &self,
        key: model::Key,
    ) -> BoxFuture<'_, Result<Option<serde_json::Value>, Failure>> {
        async move {
            let view = self.store.view();
            let Some(origin) = view.origin(&key) else { return Ok(None) };
            let found = self.source(&origin.source)?.pushed_manifest(key, &view).await;
            found.map_err(|e| Failure::unavailable(e.to_string()))
        }
        .boxed()
    }

    fn written_fields(
        &self,
        key: model::Key,
    ) -> BoxFuture<'_, Option<kinds::ownership::WrittenFields>> {
        async move {
            let view = self.store.view();
            self.source(&view.origin(&key)?.source).ok()?.written_fields(key, &view).await
        }
        .boxed()
    }

    fn disown(
        &self,
        request: DisownRequest,
        who: Peer,
    ) -> BoxFuture<'_, Result<DisownReport, Failure>> {
        async move {
            let report = self.source(&request.source)?.disown(request, who, self).await?;
            self.nudge.send(SyncScope::All);
            Ok(report)
        }
        .boxed()
    }

    fn manifest(&self, key: model::Key) -> BoxFuture<'_, Result<Option<ManifestReport>, Failure>> {
        cancel_on_drop(async move {
            let view = self.store.view();
            let Some(origin) = view.origin(&key) else { return Ok(None) };
            let found = self.source(&origin.source)?.manifest(key, &view).await;
            found.map_err(|e| Failure::unavailable(e.to_string()))
        })
        .boxed()
    }

    fn hook(&self, headers: HeaderMap, body: Bytes) -> BoxFuture<'_, Result<bool, Failure>> {
        std::future::ready(self.handle_hook(&headers, &body)).boxed()
    }
}

impl Backend {
    fn source(&self, name: &str) -> Result<Arc<SourceSync>, Failure> {
        self.nudge.sources.sync_of(&self.main_source, name)
    }

    fn repository(&self, name: &str) -> Result<Arc<SourceSync>, Failure> {
        self.nudge.sources.repository_of(&self.main_source, name)
    }

    fn planner(&self, name: &str) -> Result<Arc<SourceSync>, Failure> {
        self.nudge.sources.planner_of(&self.main_source, name)
    }

    /// As [`repository`](Self::repository), but refuses a unit.
    fn top_level(&self, name: &str) -> Result<Arc<SourceSync>, Failure> {
        let view = self.store.view();
        match view.get::<GitSource>("", name).and_then(GitSource::parent) {
            Some(parent) => Err(Failure::bad_request(format!(
                "{name} is a unit, which has no branches of its own: use source {parent}"
            ))),
            None => self.repository(name),
        }
    }

    /// Syncs a source now, on the leader.
    async fn sync_again(&self, source: String) -> Result<(), Failure> {
        let result = if self.store.is_leader() {
            // The task continues if the client disconnects.
            let (main, sources) = (self.main_source.clone(), self.nudge.sources.clone());
            let task = tokio::spawn(async move { sources.sync_again(&main, &source).await });
            task.await.map_err(|e| Failure::internal(e.to_string()))?
        } else {
            let (tls, leader) = (self.agent_tls.borrow().clone(), self.leader()?);
            forward_sync(tls, &leader, &source).await.map_err(|e| no_response(&e))?
        };
        result.map_err(|failure| failure_of("sync", failure))?;
        self.store.barrier().await.map(drop).map_err(|e| Failure::unavailable(e.to_string()))
    }

    fn leader(&self) -> Result<raft::Member, Failure> {
        let leader = self.store.roles().borrow().leader.clone();
        leader.ok_or_else(|| Failure::unavailable("no leader is elected"))
    }

    /// Creates a commit, on the leader: here or through a request to it.
    async fn create_commit(&self, request: WriteRequest) -> Result<CommitId, CommitFailure> {
        let not_now = |why: String| CommitFailure::Unavailable(why);
        let leader = self.store.roles().borrow().leader.clone();
        let commit = if self.store.is_leader() {
            let (main, sources) = (self.main_source.clone(), self.nudge.sources.clone());
            // The task continues if the client disconnects: an unfinished commit would never be
            // applied.
            let made = tokio::spawn(async move { sources.commit(&main, request).await });
            made.await.map_err(|e| not_now(e.to_string()))??
        } else {
            let leader = leader.ok_or_else(|| not_now("no leader is elected".to_owned()))?;
            let tls = self.agent_tls.borrow().clone();
            let answer = forward_commit(tls, &leader, &request).await;
            answer.map_err(|e| not_now(format!("the leader did not respond: {e:#}")))??
        };
        self.store.barrier().await.map_err(|e| not_now(e.to_string()))?;
        Ok(commit)
    }

    /// As [`create_commit`](Self::create_commit), but only computes the commit.
    async fn draft_commit(&self, request: WriteRequest) -> Result<Draft, CommitFailure> {
        let not_now = |why: String| CommitFailure::Unavailable(why);
        if self.store.is_leader() {
            return self.nudge.sources.draft(&self.main_source, request).await;
        }
        let leader = self.store.roles().borrow().leader.clone();
        let leader = leader.ok_or_else(|| not_now("no leader is elected".to_owned()))?;
        let tls = self.agent_tls.borrow().clone();
        let answer = forward_draft(tls, &leader, &request).await;
        answer.map_err(|e| not_now(format!("the leader did not respond: {e:#}")))?
    }

    /// Previews or performs a rollback, on the leader.
    async fn roll_back(&self, mut request: RollbackRequest) -> Result<RollbackReport, Failure> {
        let is_main = request.source.as_deref().is_none_or(|source| source == MAIN_SOURCE);
        if let Some(revision) = request.revision.take_if(|_| is_main) {
            request.revision = Some(self.main_source.resolve(revision).await?.to_string());
        }
        let result = if self.store.is_leader() {
            // The task continues if the client disconnects.
            let (main, sources) = (self.main_source.clone(), self.nudge.sources.clone());
            let task = tokio::spawn(async move { sources.rollback(&main, request).await });
            task.await.map_err(|e| Failure::internal(e.to_string()))?
        } else {
            let (tls, leader) = (self.agent_tls.borrow().clone(), self.leader()?);
            forward_rollback(tls, &leader, &request).await.map_err(|e| no_response(&e))?
        };
        self.nudge.send(SyncScope::All);
        result.map_err(|failure| failure_of("rollback", failure))
    }

    /// Waits for a push, and requests a sync if it succeeded.
    async fn sync_after(
        &self,
        push: impl Future<Output = Result<CommitId, Failure>>,
    ) -> Result<CommitId, Failure> {
        let commit = push.await?;
        self.nudge.send(SyncScope::All);
        Ok(commit)
    }

    fn handle_hook(&self, headers: &HeaderMap, body: &Bytes) -> Result<bool, Failure> {
        let secret = self.hook_secret.as_deref().ok_or_else(|| {
            Failure::not_found("no webhook is configured; set source.hookSecretFile to a file with a shared secret")
        })?;
        let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let reference = self.mirror.followed();
        match git::hook::verify(secret, header, body, reference.as_deref()) {
            HookMessage::Desired => {
                self.nudge.send(SyncScope::All);
                Ok(true)
            }
            HookMessage::Branch => {
                self.nudge.send(SyncScope::Branches);
                Ok(true)
            }
            HookMessage::OtherRef => {
                // Another source may follow that branch.
                self.nudge.send(SyncScope::Sources);
                Ok(false)
            }
            HookMessage::Unsigned => {
                Err(Failure::unauthorized("the webhook request is not signed"))
            }
            HookMessage::Forged => {
                Err(Failure::forbidden("the signature does not match the secret"))
            }
            HookMessage::Oversized => Err(Failure::bad_request("the webhook payload is too large")),
        }
    }
}

fn no_response(error: &anyhow::Error) -> Failure {
    Failure::unavailable(format!("the leader did not respond: {error:#}"))
}

fn failure_of(action: &str, failure: CommitFailure) -> Failure {
    match failure {
        CommitFailure::Refused(problems) => {
            Failure::invalid(format!("the {action} would be rejected"), problems)
        }
        CommitFailure::Unavailable(why) => Failure::unavailable(why),
        CommitFailure::Forbidden(why) | CommitFailure::OverQuota(why) => Failure::conflict(why),
        other => Failure::internal(format!("{other:?}")),
    }
}
