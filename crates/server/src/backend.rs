//! The server's implementation of the API's interface.

use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use apiserver::{
    Check, CommitFailure, Draft, Failure, Peer, RollbackRequest, WriteRequest,
    cli_routes::RollbackReport, webhooks::WebhookCaller,
};
use axum::{
    body::{Body, Bytes},
    http::{HeaderMap, Request, Response, StatusCode, Uri},
};
use controllers::cluster::{mirror_pod, mirror_pod::Process, rebalance::rebalance, server_node};
use futures_util::{FutureExt, future::BoxFuture};
use git::{Mirror, hook::HookMessage};
use gitops::{Opener, PlanMode};
use k8s_openapi::api::{
    admissionregistration::v1::WebhookClientConfig,
    core::v1::{Node, Pod},
};
use model::{CommitId, CommitName, Key, NodeName, Object, Timestamp};
use raft::{FSYNC_BUCKETS_SECONDS, FsyncTimes, ProposeError, ReadError};
use report::{
    BranchLine, LogFacts, MoveLine, NodeVerdict, ObstacleLine, PlanReport, RebalanceReport, Sample,
    Spread,
};
use rustls::ClientConfig;
use scheduler::Cluster;
use serde_json::Value;
use state::{Command, Outcome, View};
use tokio::sync::watch;

use super::{
    Store,
    certificates::keys::Keys,
    clock,
    extension_client::ExtensionClient,
    leader_tasks::{
        controller_manager::DriverStats,
        dispatch::Dispatch,
        presence,
        presence::{NodePages, PAGES_PATH},
    },
    notifications::NotifyStats,
    nudge::Nudge,
    settings::Settings,
};
use crate::{
    http::{
        leader_client::{News, ask_commit, ask_draft, ask_rollback},
        node_client::{ask_in_time, ask_node},
    },
    membership::silence::{
        ImpairedServers, LeaderSilence, losses_tolerated, printed_member, with_silence,
    },
    webhooks::Caller,
};

/// The parts of the server that the API uses.
pub(super) struct Backend {
    pub(super) store: Store,
    pub(super) leader_silence: LeaderSilence,
    pub(super) impaired: ImpairedServers,
    pub(super) importer: Arc<gitops::SourceSync>,
    pub(super) mirror: Arc<Mirror>,
    pub(super) nudge: Nudge,
    pub(super) agents: Dispatch,
    pub(super) opener: Opener,
    pub(super) exports: Arc<gitops::StatusWriterStats>,
    pub(super) notices: Arc<NotifyStats>,
    pub(super) drives: Arc<DriverStats>,
    pub(super) hook_secret: Option<Vec<u8>>,
    pub(super) agent_tls: watch::Receiver<Arc<ClientConfig>>,
    pub(super) audit: apiserver::Audit,
    pub(super) keys: watch::Receiver<Arc<Keys>>,
    pub(super) settings: Arc<Settings>,
    pub(super) pages: NodePages,
    pub(super) extensions: ExtensionClient,
    pub(super) catalog: watch::Receiver<Arc<apiserver::Catalog>>,
}

impl WebhookCaller for Backend {
    fn call<'a>(
        &'a self,
        client: &'a WebhookClientConfig,
        question: &'a Value,
        limit: Duration,
    ) -> BoxFuture<'a, Result<Value, String>> {
        async move { Caller { store: self.store.clone() }.call(client, question, limit).await }
            .boxed()
    }
}

impl apiserver::Backend for Backend {
    fn views(&self) -> watch::Receiver<View> {
        self.store.views()
    }

    fn log(&self) -> LogFacts {
        let metrics = self.store.node().metrics();
        let role = self.store.roles().borrow().clone();
        let members = self.store.members().into_iter().map(|m| printed_member(&m, None));
        LogFacts {
            server: format!("{:016x}", metrics.id),
            role: if role.is_leader { "leader" } else { "follower" }.to_owned(),
            leader: role.leader.map(|l| format!("{:016x}", l.id)),
            term: metrics.term,
            last_log_index: metrics.last_log_index.unwrap_or_default(),
            applied_index: metrics.applied_index.unwrap_or_default(),
            members: members.collect(),
            losses_tolerated: None,
        }
    }

    fn servers(&self) -> BoxFuture<'_, LogFacts> {
        let facts = with_silence(&self.store, &self.leader_silence, self.log());
        facts.then(|facts| self.impaired.mark(&self.store, facts)).boxed()
    }

    fn checks(&self) -> BoxFuture<'_, Vec<Check>> {
        let metrics = self.store.node().metrics();
        let full = "the disk is full: free space in the data directory".to_owned();
        let healing = "a damaged part of the log is fetched again".to_owned();
        let checks = async move {
            let servers = with_silence(&self.store, &self.leader_silence, self.log()).await;
            vec![
                Check { name: "leader", failed: servers.unwritable() },
                Check { name: "disk", failed: metrics.storage_full.then_some(full) },
                Check { name: "log", failed: metrics.healing_index.is_some().then_some(healing) },
                Check { name: "sealed", failed: self.opener.failure() },
            ]
        };
        checks.boxed()
    }

    fn now(&self) -> Timestamp {
        clock::now()
    }

    fn samples(&self) -> Vec<Sample> {
        let metrics = self.store.node().metrics();
        let count = |n: &std::sync::atomic::AtomicU64| n.load(Ordering::Relaxed) as f64;
        let imports = self.importer.stats();
        let round = count(&self.drives.round_micros) / 1e6;
        let older_keys = self.store.node().needs_older_keys();
        let mut samples = vec![
            Sample::new("mainstay_driver_oversized_objects", &[], count(&self.drives.oversized)),
            Sample::new("mainstay_driver_round_seconds", &[], round),
            Sample::new("mainstay_driver_rounds_total", &[], count(&self.drives.rounds)),
            Sample::new("mainstay_export_commits_total", &["done"], count(&self.exports.commits)),
            Sample::new(
                "mainstay_export_commits_total",
                &["failed"],
                count(&self.exports.failures),
            ),
            Sample::new("mainstay_notify_deliveries_total", &["done"], count(&self.notices.done)),
            Sample::new(
                "mainstay_notify_deliveries_total",
                &["failed"],
                count(&self.notices.failed),
            ),
            Sample::new(
                "mainstay_notify_deliveries_total",
                &["dropped"],
                count(&self.notices.dropped),
            ),
            Sample::new("mainstay_source_fetches_total", &["done"], count(&imports.answers)),
            Sample::new("mainstay_source_fetches_total", &["failed"], count(&imports.failures)),
            Sample::new("mainstay_agents_connected", &[], self.agents.sessions() as f64),
            Sample::new("mainstay_raft_disk_slow", &[], metrics.disk_slow.into()),
            Sample::new("mainstay_raft_older_keys_needed", &[], older_keys.into()),
            Sample::new("mainstay_raft_storage_full", &[], metrics.storage_full.into()),
            Sample::new("mainstay_state_quota_bytes", &[], self.store.quota().bytes as f64),
            fsyncs(&metrics.fsync),
        ];
        let tolerated = losses_tolerated(&self.store);
        samples.extend(
            tolerated.map(|n| Sample::new("mainstay_raft_losses_tolerated", &[], n as f64)),
        );
        let free = self.store.node().free_bytes().ok();
        samples
            .extend(free.map(|n| Sample::new("mainstay_raft_disk_available_bytes", &[], n as f64)));
        samples.extend(self.agents.samples());
        samples.extend(self.settings.active().issuers.samples());
        samples.extend(self.settings.samples());
        for (kind, count) in self.importer.drift_corrections() {
            let count = count as f64;
            samples.push(Sample::new("mainstay_drift_corrections_total", &[&kind], count));
        }
        for (peer, seen) in &metrics.peers {
            let peer = format!("{peer:016x}");
            let lag = seen.lag_entries as f64;
            samples.push(Sample::new("mainstay_raft_peer_lag_entries", &[&peer], lag));
        }
        samples
    }

    fn verdicts(&self, view: &View, pod: &Object) -> Vec<NodeVerdict> {
        Cluster::of(view)
            .refusals(pod)
            .into_iter()
            .map(|(node, reason)| NodeVerdict { node: node.to_string(), reason })
            .collect()
    }

    fn moves(&self, view: &View, singles: bool) -> RebalanceReport {
        let found = rebalance(view, singles, self.now());
        let moves = found.moves.into_iter().map(|one| MoveLine {
            namespace: one.pod.namespace.to_string(),
            pod: one.pod.name.to_string(),
            uid: one.uid,
            workload: one.workload.to_string(),
            from: one.from.to_string(),
            to: one.to.to_string(),
        });
        let obstacles = found.obstacles.into_iter().map(|one| ObstacleLine {
            namespace: one.pod.namespace.to_string(),
            pod: one.pod.name.to_string(),
            node: one.node.to_string(),
            reason: one.reason,
        });
        RebalanceReport {
            moves: moves.collect(),
            obstacles: obstacles.collect(),
            unready: found.unready.iter().map(ToString::to_string).collect(),
        }
    }

    fn contains(&self, of: CommitName, commit: CommitId) -> BoxFuture<'_, bool> {
        let mirror = match of.is_main() {
            true => Some(self.mirror.clone()),
            false => self.nudge.sources.mirror(&of.source),
        };
        let Some(mirror) = mirror else { return async { false }.boxed() };
        let ask = move || mirror.reader()?.contains(&of.id, &commit);
        let answer = tokio::task::spawn_blocking(ask);
        async move { matches!(answer.await, Ok(Ok(true))) }.boxed()
    }

    fn plan(&self, revision: String, merged: bool) -> BoxFuture<'_, Result<PlanReport, Failure>> {
        self.importer.plan_revision(revision, merged).boxed()
    }

    fn difference(&self, commit: CommitId) -> BoxFuture<'_, Result<PlanReport, Failure>> {
        async move {
            let found = self.importer.difference(&commit, &self.store.view()).await;
            found.map_err(|e| Failure::unavailable(e.to_string()))
        }
        .boxed()
    }

    fn branches(&self) -> BoxFuture<'_, Result<Vec<BranchLine>, Failure>> {
        let head = self.store.view().head().map(|head| head.commit.clone());
        let found = gitops::branches(self.mirror.clone(), head, self.store.is_leader());
        async move { found.await.map_err(|e| Failure::unavailable(e.to_string())) }.boxed()
    }

    fn receive(
        &self,
        old: Option<CommitId>,
        new: CommitId,
        pack: Bytes,
    ) -> BoxFuture<'_, Result<PlanReport, Failure>> {
        self.importer.plan_pack(old, new, pack, PlanMode::Pushed).boxed()
    }

    fn compare(
        &self,
        old: Option<CommitId>,
        new: CommitId,
        pack: Bytes,
        merged: bool,
    ) -> BoxFuture<'_, Result<PlanReport, Failure>> {
        let look = if merged { PlanMode::Merged } else { PlanMode::Drafted };
        self.importer.plan_pack(old, new, pack, look).boxed()
    }

    fn rollback(&self, request: RollbackRequest) -> BoxFuture<'_, Result<RollbackReport, Failure>> {
        self.roll_back(request).boxed()
    }

    fn promote(&self, revision: String, who: Peer) -> BoxFuture<'_, Result<CommitId, Failure>> {
        self.sync_after(self.importer.promote(revision, who)).boxed()
    }

    fn approve(
        &self,
        commit: CommitId,
        reason: String,
        who: Peer,
    ) -> BoxFuture<'_, Result<CommitId, Failure>> {
        self.sync_after(self.importer.approve(commit, reason, who)).boxed()
    }

    fn commit(&self, request: WriteRequest) -> BoxFuture<'_, Result<CommitId, CommitFailure>> {
        self.make_commit(request).boxed()
    }

    fn draft(&self, request: WriteRequest) -> BoxFuture<'_, Result<Draft, CommitFailure>> {
        self.draft_commit(request).boxed()
    }

    fn hook(&self, headers: HeaderMap, body: Bytes) -> BoxFuture<'_, Result<bool, Failure>> {
        std::future::ready(self.judge(&headers, &body)).boxed()
    }

    fn propose(&self, commands: Vec<Command>) -> BoxFuture<'_, Result<Vec<Outcome>, Failure>> {
        async move { self.store.forward(commands).await.map_err(|e| not_proposed(&e)) }.boxed()
    }

    fn barrier(&self) -> BoxFuture<'_, Result<(), Failure>> {
        async move {
            let unavailable = |e: ReadError| {
                Failure::unavailable(format!("cannot confirm the newest state: {e}"))
            };
            self.store.barrier().await.map_err(unavailable)
        }
        .boxed()
    }

    fn writes(&self) -> apiserver::Writes {
        super::writes(self.settings.active().config.writes)
    }

    fn audit(&self) -> apiserver::Audit {
        self.audit.clone()
    }

    fn opened(&self, object: &Object) -> Object {
        self.opener.open(object)
    }

    fn needs_resealing(&self, object: &Object) -> bool {
        self.opener.keyring().needs_resealing(object)
    }

    fn recipients(&self) -> Vec<String> {
        self.opener.recipients()
    }

    fn random(&self) -> u128 {
        rand::random()
    }

    fn sign_token(&self, claims: &[u8]) -> Result<String, Failure> {
        let key = self.keys.borrow().token_key.clone();
        key.sign(claims).map_err(|e| Failure::internal(e.to_string()))
    }

    fn open_token(&self, token: &str) -> Option<Vec<u8>> {
        self.keys.borrow().open_token(token, clock::now())
    }

    fn log_in<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Option<apiserver::User>> {
        async move { self.settings.active().issuers.log_in(token).await }.boxed()
    }

    fn token_keys(&self) -> Vec<Value> {
        self.keys.borrow().public_token_keys(clock::now())
    }

    fn ask(
        &self,
        node: NodeName,
        request: Request<Body>,
    ) -> BoxFuture<'_, Result<Response<Body>, Failure>> {
        async move { self.ask_machine(&self.store.view(), node, request).await }.boxed()
    }

    fn ask_extension<'a>(
        &'a self,
        server: &'a kinds::ExtensionServer,
        request: Request<Body>,
    ) -> BoxFuture<'a, Result<Response<Body>, Failure>> {
        self.extensions.send(server, request).boxed()
    }

    fn catalog(&self) -> Arc<apiserver::Catalog> {
        self.catalog.borrow().clone()
    }

    fn own_page(&self, request: Request<Body>) -> BoxFuture<'_, Result<Response<Body>, Failure>> {
        presence::page(&self.pages, request).boxed()
    }
}

/// The answer for a write that did not reach the log.
fn not_proposed(error: &ProposeError) -> Failure {
    match error {
        ProposeError::TooLarge { .. } => Failure::of(
            StatusCode::PAYLOAD_TOO_LARGE,
            "RequestEntityTooLarge",
            format!("the write does not fit the log: {error}"),
        ),
        ProposeError::NoRoom(why) => {
            Failure::of(StatusCode::INSUFFICIENT_STORAGE, "InsufficientStorage", why.clone())
        }
        ProposeError::Busy => Failure::too_many(error.to_string()),
        ProposeError::Uncertain | ProposeError::Stopped(_) => Failure::timeout(
            "the lead changed, and it is not known whether this was written: look before you \
             repeat it",
        ),
        _ => Failure::unavailable(error.to_string()),
    }
}

impl Backend {
    /// Creates a commit, on the leader: here or through a request to it.
    async fn make_commit(&self, request: WriteRequest) -> Result<CommitId, CommitFailure> {
        let not_now = |why: String| CommitFailure::Unavailable(why);
        let leader = self.store.roles().borrow().leader.clone();
        let commit = if self.store.is_leader() {
            let importer = self.importer.clone();
            // The task continues if the client disconnects: an unfinished commit would never be
            // admitted.
            let made = tokio::spawn(async move { importer.commit(request).await });
            made.await.map_err(|e| not_now(e.to_string()))??
        } else {
            let leader = leader.ok_or_else(|| not_now("no server leads".to_owned()))?;
            let tls = self.agent_tls.borrow().clone();
            let answer = ask_commit(tls, &leader, &request).await;
            answer.map_err(|e| not_now(format!("the leader did not answer: {e:#}")))??
        };
        self.store.barrier().await.map_err(|e| not_now(e.to_string()))?;
        Ok(commit)
    }

    /// As [`make_commit`](Self::make_commit), but only computes the commit.
    async fn draft_commit(&self, request: WriteRequest) -> Result<Draft, CommitFailure> {
        let not_now = |why: String| CommitFailure::Unavailable(why);
        if self.store.is_leader() {
            return self.importer.draft(request).await;
        }
        let leader = self.store.roles().borrow().leader.clone();
        let leader = leader.ok_or_else(|| not_now("no server leads".to_owned()))?;
        let tls = self.agent_tls.borrow().clone();
        let answer = ask_draft(tls, &leader, &request).await;
        answer.map_err(|e| not_now(format!("the leader did not answer: {e:#}")))?
    }

    /// Previews or performs a rollback, on the leader.
    async fn roll_back(&self, mut request: RollbackRequest) -> Result<RollbackReport, Failure> {
        if let Some(revision) = request.revision.take() {
            request.revision = Some(self.importer.resolve(revision).await?.to_string());
        }
        let result = if self.store.is_leader() {
            // The task continues if the client disconnects.
            let importer = self.importer.clone();
            let task = tokio::spawn(async move { importer.rollback(request).await });
            task.await.map_err(|e| Failure::internal(e.to_string()))?
        } else {
            let leader = self.store.roles().borrow().leader.clone();
            let leader = leader.ok_or_else(|| Failure::unavailable("no server leads"))?;
            let tls = self.agent_tls.borrow().clone();
            let answer = ask_rollback(tls, &leader, &request).await;
            answer.map_err(|e| Failure::unavailable(format!("the leader did not answer: {e:#}")))?
        };
        self.nudge.send(News::All);
        result.map_err(|failure| match failure {
            CommitFailure::Refused(problems) => {
                Failure::invalid("the rollback would be rejected", problems)
            }
            CommitFailure::Unavailable(why) => Failure::unavailable(why),
            CommitFailure::Forbidden(why) | CommitFailure::OverQuota(why) => Failure::conflict(why),
            other => Failure::internal(format!("{other:?}")),
        })
    }

    /// Waits for a push, and requests a sync if it succeeded.
    async fn sync_after(
        &self,
        push: impl Future<Output = Result<CommitId, Failure>>,
    ) -> Result<CommitId, Failure> {
        let commit = push.await?;
        self.nudge.send(News::All);
        Ok(commit)
    }

    fn judge(&self, headers: &HeaderMap, body: &Bytes) -> Result<bool, Failure> {
        let secret = self.hook_secret.as_deref().ok_or_else(|| {
            Failure::not_found("no hook is set up; set source.hookSecretFile to a shared secret")
        })?;
        let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let reference = self.mirror.followed();
        match git::hook::judge(secret, header, body, reference.as_deref()) {
            HookMessage::Look => {
                self.nudge.send(News::All);
                Ok(true)
            }
            HookMessage::Branch => {
                self.nudge.send(News::Branches);
                Ok(true)
            }
            HookMessage::Elsewhere => {
                // Another source may follow that branch.
                self.nudge.send(News::Sources);
                Ok(false)
            }
            HookMessage::Unsigned => {
                Err(Failure::unauthorized("the delivery carries no signature"))
            }
            HookMessage::Forged => Err(Failure::forbidden("the signature does not fit the secret")),
            HookMessage::Oversized => Err(Failure::bad_request("the delivery is too large")),
        }
    }
}

impl Backend {
    /// Sends a request to the process that answers for a machine: its agent, or its server if the
    /// machine has no agent. The log of a part of mainstay comes from the process of that part.
    async fn ask_machine(
        &self,
        view: &View,
        node: NodeName,
        request: Request<Body>,
    ) -> Result<Response<Body>, Failure> {
        let (process, mut request) = match part_log(view, &request) {
            Some((process, path)) => {
                let mut of_part = Request::new(Body::empty());
                *of_part.uri_mut() = path;
                (process, of_part)
            }
            None => (process_of(view, &node), request),
        };
        let tls = self.agent_tls.borrow().clone();
        if process == Process::Agent {
            return ask_node(view, tls, node, request).await;
        }
        let Some(address) = self.server_address(view, &node)? else {
            return presence::page(&self.pages, request).await;
        };
        let path = format!("{PAGES_PATH}{}", request.uri());
        let wrong = |_| Failure::bad_request(format!("{path:?} is not a path"));
        *request.uri_mut() = path.parse().map_err(wrong)?;
        ask_in_time(tls, &node, address, request).await
    }

    /// The address of a node's server; `None` for this server.
    fn server_address(&self, view: &View, node: &NodeName) -> Result<Option<SocketAddr>, Failure> {
        let object = view.object(&Key::of::<Node>("", node.as_str()));
        let id = object.and_then(server_node::server_of);
        if id == Some(self.store.id()) {
            return Ok(None);
        }
        let member = self.store.members().into_iter().find(|member| Some(member.id) == id);
        let address = member.and_then(|member| member.address.parse().ok());
        let gone = || Failure::unavailable(format!("no server runs on {node} any more"));
        address.map(Some).ok_or_else(gone)
    }
}

/// The process that answers for a machine.
fn process_of(view: &View, node: &NodeName) -> Process {
    match view.get::<Node>("", node.as_str()).is_none_or(state::has_agent) {
        true => Process::Agent,
        false => Process::Server,
    }
}

/// For the pod of a part of mainstay: the process with that part's log, and the path of the log.
fn part_log(view: &View, request: &Request<Body>) -> Option<(Process, Uri)> {
    let mut words = request.uri().path().strip_prefix("/containerLogs/")?.split('/');
    let pod = Key::of::<Pod>(words.next()?, words.next()?);
    let part = mirror_pod::part_of(view.object(&pod)?)?;
    let query = request.uri().query().unwrap_or_default();
    let path = format!("{}{}?{query}", mirror_pod::LOGS_PATH, part.name);
    Some((part.process, path.parse().ok()?))
}

/// The times of the log's fsyncs. The log counts each fsync in one bucket; the buckets of a
/// histogram also include all lower ones.
fn fsyncs(times: &FsyncTimes) -> Sample {
    let mut below = 0;
    let bucket = |(bound, count): (&f64, &u64)| {
        below += count;
        (*bound, below)
    };
    let buckets = FSYNC_BUCKETS_SECONDS.iter().zip(&times.buckets).map(bucket).collect();
    let spread = Spread { buckets, count: times.count };
    Sample::histogram("mainstay_raft_fsync_seconds", &[], times.sum_seconds, spread)
}
