//! The routes for `mainstay <subcommand>`, under `/mainstay/v1/`: each response is the JSON that
//! `-o json` prints.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use axum::{
    Json, Router,
    body::Bytes,
    extract::{ConnectInfo, DefaultBodyLimit, Extension, FromRequest, Path, Query, Request, State},
    http::{Method, header},
    middleware,
    response::{IntoResponse, Response},
    routing::{get, post},
};
use k8s_openapi::api::core::v1::Pod;
use kinds::KindInfo;
use model::{CommitId, CommitName, Key, NodeName, Object};
use report::{
    BranchLine, ClaimLine, ClusterStatus, CommitLine, EventLine, NamespaceReports, NodeReport,
    ObjectFile, Overview, PlanReport, RebalanceReport, SecurityLine, Target, TreeReport,
    WaitOutcome, WaitReport, WhyStep,
};
use serde::{Deserialize, Serialize};
use state::{MAIN_SOURCE, View};

use super::{
    Api, Failure, Peer, ResourceInfo, User,
    authz::{self, Action},
    changes::changes,
    gzip,
    streams::log::{self, LogRequest},
};
use crate::{PromoteRequest, RollbackRequest, container_output, previews};

pub use crate::backend::RollbackReport;

/// Maximum seconds that a request waits; the caller then retries.
pub const WAIT_SECONDS_MAX: u64 = 600;
/// Maximum number of lines that can be requested from the end of a log.
pub const TAIL_LINES_MAX: u32 = 1_000_000;
/// Maximum size in bytes of a push that is previewed before it is accepted (`git::PUSH_BYTES_MAX`,
/// plus space for the end of its pack).
pub const PUSH_BYTES_MAX: usize = 65 << 20;
/// The header of a log response that names the pod.
pub const POD_HEADER: &str = "mainstay-pod";

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CheckLine {
    /// `Broken`: a guarantee is violated. `Untidy`: an object has yet to be cleaned up.
    pub severity: String,
    /// A description of the violation.
    pub message: String,
}

pub(super) fn routes() -> Router<Api> {
    Router::new()
        .route("/mainstay/v1/status", get(status))
        .route("/mainstay/v1/changes", get(changes))
        .route("/mainstay/v1/commits", get(commits))
        .route("/mainstay/v1/commits/{commit}/wait", get(wait))
        .route("/mainstay/v1/commits/{commit}/difference", get(difference))
        .route("/mainstay/v1/branches", get(branches))
        .route("/mainstay/v1/overview", get(overview))
        .route("/mainstay/v1/nodes/{name}", get(node))
        .route("/mainstay/v1/plan", get(plan))
        .route("/mainstay/v1/receive", post(receive).layer(DefaultBodyLimit::max(PUSH_BYTES_MAX)))
        .route("/mainstay/v1/diff", post(diff).layer(DefaultBodyLimit::max(PUSH_BYTES_MAX)))
        .route("/mainstay/v1/why", get(why))
        .route("/mainstay/v1/rollback", get(rollback).post(rollback))
        .route("/mainstay/v1/promote", post(promote))
        .route("/mainstay/v1/approve", post(approve))
        .route("/mainstay/v1/tree", get(tree))
        .route("/mainstay/v1/volumes", get(volumes))
        .route("/mainstay/v1/logs", get(logs))
        .route("/mainstay/v1/events", get(events))
        .route("/mainstay/v1/objects", get(objects))
        .route("/mainstay/v1/check", get(check))
        .route("/mainstay/v1/security", get(security))
        .route("/mainstay/v1/rebalance", get(rebalance))
        .route("/mainstay/v1/recipients", get(recipients))
        .layer(middleware::from_fn(gzip::verbs))
}

/// The reports about a namespace, with the sources that the user is allowed to see.
pub(super) fn reports<'a>(view: &'a View, user: &User, namespace: &'a str) -> NamespaceReports<'a> {
    NamespaceReports::new(view, namespace, |source| authz::can_see_source(view, user, source))
}

/// The status of the cluster or of one namespace.
async fn status(
    State(api): State<Api>,
    Extension(user): Extension<User>,
    Query(query): Query<ListQuery>,
) -> Json<ClusterStatus> {
    if let Some(namespace) = &query.namespace {
        return Json(reports(&api.view(), &user, namespace).status().at(api.backend.now()));
    }
    let log = api.backend.servers().await;
    Json(report::status(&api.view(), log).at(api.backend.now()))
}

/// The data for the overview page of the web UI.
async fn overview(
    State(api): State<Api>,
    Extension(user): Extension<User>,
    Query(query): Query<ListQuery>,
) -> Json<Overview> {
    let mut overview = match &query.namespace {
        Some(namespace) => reports(&api.view(), &user, namespace).overview(),
        None => {
            let log = api.backend.servers().await;
            report::overview(&api.view(), log)
        }
    };
    container_output::add_to_commits(&api.view(), &user, &mut overview.commits);
    Json(overview.at(api.backend.now()))
}

#[derive(Deserialize)]
struct RebalanceQuery {
    #[serde(default)]
    singles: bool,
}

async fn rebalance(
    State(api): State<Api>,
    Query(query): Query<RebalanceQuery>,
) -> Json<RebalanceReport> {
    Json(api.backend.moves(&api.view(), query.singles))
}

async fn volumes(State(api): State<Api>) -> Json<Vec<ClaimLine>> {
    Json(report::claims(&api.view()))
}

/// The public keys that users seal values with for this cluster.
async fn recipients(State(api): State<Api>) -> Json<Vec<String>> {
    Json(api.backend.recipients())
}

#[derive(Deserialize)]
struct CommitsQuery {
    #[serde(default = "main_source")]
    source: String,
    /// Limits a report about the main source to this namespace.
    namespace: Option<String>,
}

pub(super) fn main_source() -> String {
    MAIN_SOURCE.to_owned()
}

async fn commits(
    State(api): State<Api>,
    Extension(user): Extension<User>,
    Query(query): Query<CommitsQuery>,
) -> Result<Json<Vec<CommitLine>>, Failure> {
    is_followed(&api.view(), &query.source)?;
    if let Some(namespace) = query.namespace.filter(|_| query.source == MAIN_SOURCE) {
        return Ok(Json(reports(&api.view(), &user, &namespace).main_history()));
    }
    let mut commits = report::history(&api.view(), &query.source);
    container_output::add_to_commits(&api.view(), &user, &mut commits);
    Ok(Json(commits))
}

/// Rejects an unknown source.
pub(super) fn is_followed(view: &View, source: &str) -> Result<(), Failure> {
    match source == MAIN_SOURCE || view.get::<kinds::GitSource>("", source).is_some() {
        true => Ok(()),
        false => Err(Failure::not_found(format!("source {source} not found"))),
    }
}

async fn check(State(api): State<Api>) -> Json<Vec<CheckLine>> {
    let line = |violation: state::Violation| CheckLine {
        severity: match violation.severity {
            state::Severity::Broken => "Broken".to_owned(),
            state::Severity::Untidy => "Untidy".to_owned(),
        },
        message: violation.to_string(),
    };
    Json(state::check(&api.view()).into_iter().map(line).collect())
}

async fn security(State(api): State<Api>) -> Json<Vec<SecurityLine>> {
    let view = api.view();
    let mut lines = report::security(&view, api.backend.audit().is_on());
    lines.extend(report::tenant_security(&view, &|object| api.backend.needs_resealing(object)));
    Json(lines)
}

/// The maximum time to wait; the response is sent as soon as the outcome is known.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct WaitQuery {
    #[serde(default)]
    timeout_seconds: u64,
    #[serde(default = "main_source")]
    source: String,
    /// Whether to consider only the commit's rollout.
    #[serde(default)]
    rollout: bool,
    /// Limits a report about the main source to this namespace.
    namespace: Option<String>,
}

async fn wait(
    State(api): State<Api>,
    Extension(user): Extension<User>,
    Path(commit): Path<String>,
    Query(query): Query<WaitQuery>,
) -> Result<Json<WaitReport>, Failure> {
    let commit = CommitName::new(&query.source, &full_id(&commit)?);
    is_followed(&api.view(), &query.source)?;
    let namespace = query.namespace.as_deref().filter(|_| commit.is_main());
    let report = |view: &View, carrier: Option<&CommitName>| match namespace {
        Some(name) => {
            NamespaceReports::new(view, name, |_| false).wait_on_main(&commit.id, carrier)
        }
        None if by_unit(view, &commit.source).is_some() => {
            report::wait_on_units(view, &commit, carrier)
        }
        None if query.rollout => report::wait_on_rollout(view, &commit, carrier),
        None => report::wait_on(view, &commit, carrier),
    };
    let mut last = WaitReport::default();
    let waiting = async {
        let mut views = api.backend.views();
        loop {
            let view = views.borrow_and_update().clone();
            last = report(&view, admitted_with(&api, &view, &commit).await.as_ref());
            if last.outcome != WaitOutcome::Pending || views.changed().await.is_err() {
                return;
            }
        }
    };
    let limit = Duration::from_secs(query.timeout_seconds.min(WAIT_SECONDS_MAX));
    // `last` has the newest report, also after a timeout. With a timeout of 0, the state is read
    // once.
    let over = tokio::time::timeout(limit, waiting).await.is_err();
    tracing::debug!(%commit, over, outcome = ?last.outcome, "wait answered");
    if last.commit.is_empty() {
        last = report(&api.view(), None);
    }
    container_output::add(&api.view(), &user, &mut last.crashes);
    // A smoke test may follow at once.
    if last.outcome == WaitOutcome::Healthy && !limit.is_zero() {
        api.backend.programmed(&api.view()).await;
    }
    Ok(Json(last))
}

fn by_unit<'a>(view: &'a View, source: &str) -> Option<&'a kinds::GitSource> {
    view.get::<kinds::GitSource>("", source).filter(|source| source.spec.is_by_unit())
}

/// The commit that brought `commit` into the cluster if it was not applied on its own: the oldest
/// accepted commit that contains it.
async fn admitted_with(api: &Api, view: &View, commit: &CommitName) -> Option<CommitName> {
    if by_unit(view, &commit.source).is_some() {
        return evaluated_with(api, view, commit).await;
    }
    if view.commit(commit).is_some_and(|known| known.status.timings.admitted_at.is_some()) {
        return None;
    }
    let admitted = view.commits_of(&commit.source);
    let admitted = admitted.filter_map(|(name, _, c)| Some((c.status.timings.admitted_at?, name)));
    let mut admitted: Vec<(i64, CommitName)> = admitted.collect();
    admitted.sort_by_key(|(at, _)| std::cmp::Reverse(*at));
    let mut oldest = None;
    for (_, name) in admitted {
        if !api.backend.contains(name.clone(), commit.id.clone()).await {
            break;
        }
        oldest = Some(name);
    }
    if oldest.is_some() || view.commit(commit).is_some() {
        return oldest;
    }
    // A unit has no record of a commit that does not change it: its latest commit stands for that.
    let unit = view.get::<kinds::GitSource>("", &commit.source)?;
    evaluated_with(api, view, &CommitName::new(unit.parent()?, &commit.id)).await?;
    Some(CommitName::new(
        &commit.source,
        &CommitId::parse(unit.status.observed_commit.as_deref()?)?,
    ))
}

/// The commit that all units of a source have evaluated, if it contains `commit`.
async fn evaluated_with(api: &Api, view: &View, commit: &CommitName) -> Option<CommitName> {
    let status = &by_unit(view, &commit.source)?.status;
    let id =
        CommitId::parse(status.refused_commit.as_deref().or(status.admitted_commit.as_deref())?)?;
    let evaluated = CommitName::new(&commit.source, &id);
    api.backend.contains(evaluated.clone(), commit.id.clone()).await.then_some(evaluated)
}

#[derive(Deserialize)]
struct PlanQuery {
    #[serde(default = "main_source")]
    source: String,
    revision: String,
    #[serde(default)]
    merged: bool,
}

async fn plan(
    State(api): State<Api>,
    Extension(user): Extension<User>,
    Query(query): Query<PlanQuery>,
) -> Result<Json<PlanReport>, Failure> {
    is_followed(&api.view(), &query.source)?;
    let _turn = previews::turn(&api, &user).await?;
    api.backend.plan(query.source, query.revision, query.merged).await.map(Json)
}

/// The changes of a commit relative to its parent.
async fn difference(
    State(api): State<Api>,
    Extension(user): Extension<User>,
    Path(commit): Path<String>,
    Query(query): Query<CommitsQuery>,
) -> Result<Json<PlanReport>, Failure> {
    is_followed(&api.view(), &query.source)?;
    let _turn = previews::turn(&api, &user).await?;
    api.backend.difference(CommitName::new(&query.source, &full_id(&commit)?)).await.map(Json)
}

async fn branches(
    State(api): State<Api>,
    Extension(user): Extension<User>,
    Query(query): Query<CommitsQuery>,
) -> Result<Json<Vec<BranchLine>>, Failure> {
    is_followed(&api.view(), &query.source)?;
    let _turn = previews::turn(&api, &user).await?;
    api.backend.branches(query.source).await.map(Json)
}

async fn node(
    State(api): State<Api>,
    Path(name): Path<String>,
) -> Result<Json<NodeReport>, Failure> {
    let report = report::node_report(&api.view(), &name);
    report.map(Json).ok_or_else(|| Failure::not_found(format!("node {name} not found")))
}

#[derive(Deserialize)]
struct ReceiveQuery {
    old: Option<String>,
    new: String,
}

async fn receive(
    State(api): State<Api>,
    Query(query): Query<ReceiveQuery>,
    pack: Bytes,
) -> Result<Json<PlanReport>, Failure> {
    let old = query.old.as_deref().map(full_id).transpose()?;
    api.backend.receive(old, full_id(&query.new)?, pack).await.map(Json)
}

fn full_id(text: &str) -> Result<CommitId, Failure> {
    let wrong = || Failure::bad_request(format!("{text:?} is not a full commit id"));
    CommitId::parse(text).ok_or_else(wrong)
}

#[derive(Deserialize)]
struct DiffQuery {
    #[serde(default = "main_source")]
    source: String,
    old: Option<String>,
    new: String,
    #[serde(default)]
    merged: bool,
}

async fn diff(
    State(api): State<Api>,
    Extension(user): Extension<User>,
    Query(query): Query<DiffQuery>,
    pack: Bytes,
) -> Result<Json<PlanReport>, Failure> {
    let old = query.old.as_deref().map(full_id).transpose()?;
    is_followed(&api.view(), &query.source)?;
    let _turn = previews::turn(&api, &user).await?;
    api.backend.compare(query.source, old, full_id(&query.new)?, pack, query.merged).await.map(Json)
}

#[derive(Deserialize)]
struct RollbackQuery {
    source: Option<String>,
    failed: Option<String>,
    revision: Option<String>,
    head: Option<String>,
}

/// `POST` rolls back; `GET` shows what that would do.
async fn rollback(
    State(api): State<Api>,
    Extension(user): Extension<User>,
    method: Method,
    Query(RollbackQuery { source, failed, revision, head }): Query<RollbackQuery>,
) -> Result<Json<RollbackReport>, Failure> {
    let dry_run = method != Method::POST;
    source.iter().try_for_each(|source| is_followed(&api.view(), source))?;
    if failed.is_some() && revision.is_some() {
        return Err(Failure::bad_request("set either `failed` or `revision`, not both"));
    }
    let mut request =
        RollbackRequest { source, failed, revision, head, dry_run, user: user.name.clone() };
    // A rollback is urgent, and is never refused for the time that previews took.
    let _turn = if dry_run { Some(previews::operation_turn(&api, &user).await?) } else { None };
    if !dry_run && !authz::can_roll_back_all(&api.view(), &user) {
        let preview = RollbackRequest { dry_run: true, ..request.clone() };
        let preview = api.backend.rollback(preview).await?;
        may_roll_back(&api.view(), &user, &preview)?;
        if preview.nothing_to_do.is_some() {
            return Ok(Json(preview));
        }
        // Only what was checked is carried out.
        request.revision = request.revision.and(preview.target);
        request.head.get_or_insert(preview.commit);
    }
    api.backend.rollback(request).await.map(Json)
}

/// Denies a team's rollback to a commit that never ran, which could bypass the review of its
/// branch; one that changes files of other sources; and one with a change that the user could not
/// make with kubectl.
fn may_roll_back(view: &View, user: &User, preview: &RollbackReport) -> Result<(), Failure> {
    if preview.changes_shared_files {
        return Err(Failure::forbidden(
            "the rollback changes files outside the source's directory, which other sources may use: revert the \
             commit in Git, or ask an administrator to roll back",
        ));
    }
    if let Some(target) = preview.target.as_deref().and_then(CommitId::parse) {
        let known = view.commit_of(preview.source.as_deref().unwrap_or(MAIN_SOURCE), &target);
        if known.is_none_or(|commit| commit.status.timings.admitted_at.is_none()) {
            return Err(Failure::forbidden(format!(
                "{} was never applied: choose a commit from `mainstay history`",
                target.short()
            )));
        }
    }
    preview.plan.iter().try_for_each(|plan| authz::may_apply(view, user, plan))
}

#[derive(Deserialize)]
struct PromoteQuery {
    #[serde(default = "main_source")]
    source: String,
    revision: String,
    commit: Option<String>,
}

async fn promote(
    State(api): State<Api>,
    Extension(peer): Extension<Peer>,
    Query(query): Query<PromoteQuery>,
) -> Result<Json<RollbackReport>, Failure> {
    let PromoteQuery { source, revision, commit } = query;
    is_followed(&api.view(), &source)?;
    let commit = commit.as_deref().map(full_id).transpose()?;
    let commit = api
        .backend
        .promote(PromoteRequest { source: source.clone(), revision, commit }, peer)
        .await?;
    let source = Some(source).filter(|source| source != MAIN_SOURCE);
    Ok(Json(RollbackReport { commit: commit.to_string(), source, ..RollbackReport::default() }))
}

#[derive(Deserialize)]
struct ApproveQuery {
    #[serde(default = "main_source")]
    source: String,
    revision: String,
    reason: String,
}

async fn approve(
    State(api): State<Api>,
    Extension(peer): Extension<Peer>,
    Query(query): Query<ApproveQuery>,
) -> Result<Json<RollbackReport>, Failure> {
    let reason = query.reason.split_whitespace().collect::<Vec<_>>().join(" ");
    if reason.is_empty() {
        return Err(Failure::bad_request(
            "an approval requires a reason: set `reason` to explain why the commit may be applied",
        ));
    }
    is_followed(&api.view(), &query.source)?;
    let approved = CommitName::new(&query.source, &full_id(&query.revision)?);
    let commit = api.backend.approve(approved, reason, peer).await?.to_string();
    Ok(Json(RollbackReport { commit, source: Some(query.source), ..RollbackReport::default() }))
}

async fn tree(
    State(api): State<Api>,
    Extension(user): Extension<User>,
    Query(query): Query<ListQuery>,
) -> Json<TreeReport> {
    let view = api.view();
    Json(match &query.namespace {
        Some(namespace) => reports(&view, &user, namespace).tree(),
        None => report::tree(&view),
    })
}

pub(super) fn default_namespace() -> String {
    "default".to_owned()
}

/// An object as users write it (`deployment/web`, `po/web-1`, `node/n1`), and optionally a second
/// object that it cannot connect to.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct WhyQuery {
    object: String,
    #[serde(default = "default_namespace")]
    namespace: String,
    /// The unreachable object.
    to: Option<String>,
    /// Its namespace, if different.
    to_namespace: Option<String>,
    port: Option<u16>,
    protocol: Option<String>,
}

async fn why(
    State(api): State<Api>,
    Extension(user): Extension<User>,
    Query(query): Query<WhyQuery>,
) -> Result<Json<Vec<WhyStep>>, Failure> {
    let view = api.view();
    may_explain(&view, &user, &query)?;
    let object = find(&view, &query.object, &query.namespace)?;
    if let Some(to) = &query.to {
        let namespace = query.to_namespace.as_deref().unwrap_or(&query.namespace);
        let protocol = query.protocol.as_deref().unwrap_or("TCP").to_uppercase();
        let target =
            Target { object: find(&view, to, namespace)?, port: query.port, protocol: &protocol };
        let steps = report::why_connection(&view, object, target);
        return steps
            .map(Json)
            .ok_or_else(|| Failure::not_found(format!("{} or {to} has no pods", query.object)));
    }
    let verdicts = |pod: &Object| api.backend.verdicts(&view, pod);
    let steps = report::why(&view, object.key(), &verdicts);
    let mut steps =
        steps.ok_or_else(|| Failure::not_found(format!("{} not found", object.key())))?;
    container_output::restrict(&view, &user, &object.key().namespace, &mut steps);
    Ok(Json(steps))
}

/// Denies a user who has no rule for the path and cannot read the queried objects.
fn may_explain(view: &View, user: &User, query: &WhyQuery) -> Result<(), Failure> {
    let target = authz::Target::Path("/mainstay/v1/why");
    if authz::may(view, &Action { user, verb: "get", target }) {
        return Ok(());
    }
    let to_namespace = query.to_namespace.as_ref().unwrap_or(&query.namespace);
    let to = query.to.as_ref().map(|to| (to, to_namespace));
    for (text, namespace) in std::iter::once((&query.object, &query.namespace)).chain(to) {
        let (info, key) = named(view, text, namespace)?;
        let demand = |verb, group: &str, resource: &str, name: &str| {
            let resource = ResourceInfo {
                group: group.to_owned(),
                resource: resource.to_owned(),
                namespace: key.namespace.to_string(),
                name: name.to_owned(),
                ..ResourceInfo::default()
            };
            authz::demand(view, user, verb, &resource)
        };
        demand("get", &info.group, &info.plural, &key.name)?;
        demand("list", "", "pods", "")?;
        if to.is_some() {
            demand("list", "networking.k8s.io", "networkpolicies", "")?;
        }
    }
    Ok(())
}

/// Finds the object that a user names.
pub(super) fn find<'a>(view: &'a View, text: &str, namespace: &str) -> Result<&'a Object, Failure> {
    let (_, key) = named(view, text, namespace)?;
    view.object(&key).ok_or_else(|| Failure::not_found(format!("{key} not found")))
}

/// The kind and the key that a user names. The kind can be the singular, the plural or a short
/// name, in upper or lower case, and may be followed by its group: `deployment.apps`.
pub(super) fn named<'a>(
    view: &'a View,
    text: &str,
    namespace: &str,
) -> Result<(&'a KindInfo, Key), Failure> {
    let form = || {
        let text =
            format!("invalid object reference {text:?}: use the form deployment/web or pod/web-1");
        Failure::bad_request(text)
    };
    let (kind, name) = text.split_once('/').ok_or_else(form)?;
    let wanted = kind.to_lowercase();
    let (wanted, group) =
        wanted.split_once('.').map_or((&*wanted, None), |(kind, group)| (kind, Some(group)));
    let named = |info: &&Arc<KindInfo>| {
        let short = || info.short_names.iter().any(|name| *name == wanted);
        (wanted == info.singular
            || wanted == info.plural
            || info.kind.eq_ignore_ascii_case(wanted)
            || short())
            && group.is_none_or(|group| group == info.group)
    };
    let info = view.kinds().iter().find(named).ok_or_else(|| {
        // Only kinds that have an effect in the cluster, not all that the API accepts.
        let active = view.kinds().iter().filter(|info| !info.inert);
        let kinds: Vec<&str> = active.map(|info| info.singular.as_str()).collect();
        let text = format!("unknown kind {kind:?}; known kinds: {}", kinds.join(", "));
        Failure::bad_request(text)
    })?;
    let namespace = if info.namespaced { namespace } else { "" };
    Ok((info, Key::new(info.group_kind(), namespace, name)))
}

/// The kind, the namespace and the name of the wanted objects; all objects when they are absent.
#[derive(Deserialize)]
struct ListQuery {
    kind: Option<String>,
    namespace: Option<String>,
    name: Option<String>,
}

async fn events(State(api): State<Api>, Query(query): Query<ListQuery>) -> Json<Vec<EventLine>> {
    Json(report::events(&api.view(), query.namespace.as_deref()))
}

/// The objects that Git owns, in the form in which the status branch shows them.
async fn objects(State(api): State<Api>, Query(query): Query<ListQuery>) -> Json<Vec<ObjectFile>> {
    let view = api.view();
    let wanted = view.origins().filter_map(|(key, _)| view.object(key)).filter(|object| {
        let key = object.key();
        query.kind.as_ref().is_none_or(|kind| key.kind.kind.eq_ignore_ascii_case(kind))
            && query.namespace.as_ref().is_none_or(|namespace| key.namespace == namespace.as_str())
            && query.name.as_ref().is_none_or(|name| key.name == name.as_str())
    });
    Json(wanted.map(|object| report::object_file(&view, object)).collect())
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LogsQuery {
    /// A pod or a workload: `web-1`, `pod/web-1` or `deployment/web`.
    object: String,
    #[serde(default = "default_namespace")]
    namespace: String,
    container: Option<String>,
    #[serde(default)]
    follow: bool,
    tail_lines: Option<u32>,
    #[serde(default)]
    previous: bool,
}

async fn logs(State(api): State<Api>, Query(query): Query<LogsQuery>) -> Result<Response, Failure> {
    let (node, request) = log_request(&api.view(), query)?;
    let body = log::open(&api, node, &request).await?;
    let headers = [
        (header::CONTENT_TYPE.as_str(), "text/plain; charset=utf-8"),
        (POD_HEADER, request.pod.as_str()),
    ];
    Ok((headers, body).into_response())
}

fn log_request(view: &View, query: LogsQuery) -> Result<(NodeName, LogRequest), Failure> {
    let text = match query.object.contains('/') {
        true => query.object,
        false => format!("pod/{}", query.object),
    };
    let object = find(view, &text, &query.namespace)?;
    if !object.key().is::<Pod>() && !kinds::is_workload(object.key()) {
        let text = format!("{} has no logs: specify a pod or a workload", object.key());
        return Err(Failure::bad_request(text));
    }
    let (key, pod, node) = speaker(view, object, query.previous)
        .ok_or_else(|| Failure::not_found(format!("{} has no scheduled pods", object.key())))?;
    let containers = pod.spec.iter().flat_map(|spec| {
        spec.containers.iter().chain(spec.init_containers.iter().flatten()).map(|c| c.name.as_str())
    });
    let containers: Vec<&str> = containers.collect();
    let container = match &query.container {
        Some(name) if !containers.contains(&name.as_str()) => {
            let text = format!(
                "{key} has no container {name:?}; choose one of: {}",
                containers.join(", ")
            );
            return Err(Failure::bad_request(text));
        }
        Some(name) => name.clone(),
        None => containers.first().map(|&name| name.to_owned()).unwrap_or_default(),
    };
    let request = LogRequest {
        namespace: key.namespace.to_string(),
        pod: key.name.to_string(),
        container,
        follow: query.follow,
        tail_lines: query.tail_lines.map(|n| n.min(TAIL_LINES_MAX).into()),
        previous: query.previous,
        ..LogRequest::default()
    };
    Ok((node, request))
}

/// Chooses the pod whose log is shown for an object: preferably a pod that is not being deleted,
/// then a ready one, then a running one, then the first by name. For a `previous` container, the
/// pod with the most restarts comes first.
fn speaker<'a>(
    view: &'a View,
    object: &'a Object,
    previous: bool,
) -> Option<(&'a Key, &'a Pod, NodeName)> {
    let mut pods = report::pods_of(view, object);
    let runs = |pod: &Object| {
        let status = pod.view::<Pod>().and_then(|pod| pod.status.as_ref());
        status.is_some_and(|status| status.phase.as_deref() == Some("Running"))
    };
    let restarts = |pod: &Object| {
        let status = pod.view::<Pod>().and_then(|pod| pod.status.as_ref()).filter(|_| previous);
        let containers =
            status.into_iter().flat_map(|status| status.container_statuses.iter().flatten());
        std::cmp::Reverse(containers.map(|container| container.restart_count).max().unwrap_or(0))
    };
    pods.sort_by_key(|pod| {
        (restarts(pod), pod.is_terminating(), !report::own_health(pod).settled, !runs(pod))
    });
    let node = |pod: &Pod| pod.spec.as_ref()?.node_name.as_deref().map(NodeName::new);
    let bound = |o: &'a Object| {
        let pod = o.view::<Pod>()?;
        Some((o.key(), pod, node(pod)?))
    };
    pods.into_iter().find_map(bound)
}

/// Reports a push, so that the server fetches immediately. A rate-limited sender is rejected before
/// the body is read; the backend checks the signature before it parses the body.
pub(super) async fn hook(
    State(api): State<Api>,
    request: Request,
) -> Result<Json<serde_json::Value>, Response> {
    let from = request.extensions().get::<ConnectInfo<SocketAddr>>().map(|from| from.0.ip());
    let refused = IntoResponse::into_response;
    api.shares.hook(from, api.backend.now()).map_err(refused)?;
    let headers = request.headers().clone();
    let body = Bytes::from_request(request, &api).await.map_err(IntoResponse::into_response)?;
    let ours = api.backend.hook(headers, body).await.map_err(refused)?;
    Ok(Json(serde_json::json!({ "accepted": ours })))
}
