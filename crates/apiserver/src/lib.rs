#![cfg_attr(test, expect(clippy::disallowed_methods, reason = "tests start promtool"))]
//! The HTTP API of a server.
//!
//! In: requests with the [`Peer`] that the TLS listener has identified, and a [`Backend`] with the
//! functions of the server. Out: [`routers`] for the port with TLS and the port without TLS.
//! `server` serves them, and an agent serves the [`metrics_router`]; the clients are `cli` and
//! kubectl. Never here: the decisions of controllers, and access to the log other than through
//! [`Backend::propose`].
//!
//! | path | users | answer |
//! |---|---|---|
//! | `/healthz` `/livez` `/readyz` `/version` | everybody | whether the server lives and is ready, and its version |
//! | `/api` `/apis` and below, to the version | users with the right ([`authz`]) | the list of resources ([`discovery`]) |
//! | `/api/V/…` `/apis/G/V/…` | users with the right | objects ([`resources`], whose page lists the places where other modules connect) |
//! | `/apis/metrics.k8s.io/…` | users with the right | the present use of CPU and memory by nodes and pods ([`top`]) |
//! | `/apis/G/V/…` of an APIService with a Service | users with the right | the answer of that Service ([`aggregation`]) |
//! | `POST /hooks/git` | everybody (the backend checks the signature) | whether the pushed repository is a source |
//! | `/openapi/v2` `/openapi/v3` | users with the right | the OpenAPI documents of all resources |
//! | `/.well-known/openid-configuration` `/openid/v1/jwks` | users with the right | the keys that verify tokens ([`tokens`]) |
//! | `/metrics` | users with the right | Prometheus text |
//! | `/mainstay/v1/…` | users with a rule for the path | the data for `mainstay <verb>` ([`cli_routes`]) |
//! | `/mainstay/v1/changes` | users with a rule for the path | an event after each change ([`changes`]) |
//! | `/mainstay/v1/terminal` | users who may run commands in the pod | a program's screen ([`terminal`]) |
//! | `/ui/` | everybody | the files of the web page ([`ui`]) |
//!
//! Every request has limits: for its body ([`BODY_BYTES_MAX`]), for its time
//! ([`REQUEST_SECONDS_MAX`], or the time that it asks for), and for the number of requests at once
//! ([`REQUESTS_MAX`], [`STREAMS_MAX`]), which users share fairly ([`fairness`]). The audit log
//! records requests if it is configured ([`audit`]).

mod admission;
mod adopt;
mod aggregation;
mod audit;
mod authn;
mod authz;
mod caller;
mod changes;
pub mod cli_routes;
mod codec;
mod conversion;
mod discovery;
mod failure;
mod fairness;
mod foreign;
mod freeze;
mod gate;
mod gzip;
mod headers;
mod health;
mod metrics;
mod negotiate;
mod openapi;
mod patch;
mod protobuf;
mod query;
mod request;
mod resources;
mod reviews;
mod streams;
mod terminal;
mod tokens;
mod top;
mod ui;

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use axum::{
    Router,
    body::Bytes,
    extract::{DefaultBodyLimit, Request, State},
    http::HeaderMap,
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use futures_util::{FutureExt, future::BoxFuture};
use serde_json::Value;
use tokio::sync::watch;
use tower::{Service, ServiceExt};

pub use ::admission::join_token::is_same;
pub use admission::webhooks;
pub use adopt::{AdoptReport, adoptable};
pub use aggregation::{
    as_aggregator,
    catalog::{Catalog, ResourceList},
    route as extension_for,
};
pub use audit::{Audit, AuditLevel, AuditSettings, Deed};
pub use caller::{Peer, User};
pub use cli_routes::RollbackRequest;
pub use failure::{Cause, Details, Failure};
pub use foreign::is_foreign;
pub use freeze::{FreezeReport, FreezeRequest};
pub use gate::{REQUEST_SECONDS_MAX, REQUESTS_MAX, STREAMS_MAX};
pub use health::Check;
pub use metrics::{encode, encode_only, metrics_page, metrics_router};
pub use model::CommitFailure;
pub use request::{RequestInfo, ResourceInfo};
pub use resources::{Draft, NO_KEY, WriteRequest, Writes};
pub use streams::connect_to_service;
pub use top::usage;

use kinds::ExtensionServer;
use model::{CommitId, CommitName, NodeName, Object, Timestamp};
use report::{BranchLine, LogFacts, NodeVerdict, PlanReport, RebalanceReport, Sample};
use state::{Command, Outcome, View};
use webhooks::WebhookCaller;

/// Most bytes of a request's body. Git hosts send descriptions of whole pushes, of which the server
/// needs only a small part. A body is read, but never parsed, before its signature is checked.
pub const BODY_BYTES_MAX: usize = 2 << 20;

/// The functions of the server for the API. Everything that follows from State comes from the view;
/// these functions do the rest.
pub trait Backend: WebhookCaller + 'static {
    /// The newest view, now and whenever it changes.
    fn views(&self) -> watch::Receiver<View>;

    /// The state of the log.
    fn log(&self) -> LogFacts;

    /// The state of the log, and which servers answer the leader.
    fn servers(&self) -> BoxFuture<'_, LogFacts> {
        std::future::ready(self.log()).boxed()
    }

    /// The checks that a server must pass to answer requests.
    fn checks(&self) -> BoxFuture<'_, Vec<Check>>;

    /// The server's clock.
    fn now(&self) -> Timestamp;

    /// The metrics that do not follow from State: counters of this server.
    fn samples(&self) -> Vec<Sample>;

    /// For each node, the reason why a waiting pod cannot run there.
    fn verdicts(&self, view: &View, pod: &Object) -> Vec<NodeVerdict>;

    /// The pods that would run better on other nodes; with `singles`, also pods that are the only
    /// pod of their workload.
    fn moves(&self, view: &View, singles: bool) -> RebalanceReport;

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
    fn rollback(
        &self,
        request: RollbackRequest,
    ) -> BoxFuture<'_, Result<cli_routes::RollbackReport, Failure>>;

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

    /// Sends a request to a node's agent and returns the answer, also when its status is an error.
    /// After a switch of protocols, the answer carries the connection ([`hyper::upgrade::on`]).
    /// Fails when the node is not known or does not answer.
    fn ask(&self, node: NodeName, request: Request) -> BoxFuture<'_, Result<Response, Failure>>;

    /// Sends a request to an extension server as the front proxy, and returns the answer as
    /// [`ask`](Self::ask) does.
    fn ask_extension<'a>(
        &'a self,
        server: &'a ExtensionServer,
        _request: Request,
    ) -> BoxFuture<'a, Result<Response, Failure>> {
        let text = format!("this server does not reach {}", server.host());
        std::future::ready(Err(Failure::unavailable(text))).boxed()
    }

    /// The resources of the extension servers that answer this server.
    fn catalog(&self) -> Arc<Catalog> {
        Arc::default()
    }

    /// A page about this server's own machine, in the form of the kubelet.
    fn own_page(&self, request: Request) -> BoxFuture<'_, Result<Response, Failure>> {
        let text = format!("{} is not a page of this server", request.uri().path());
        std::future::ready(Err(Failure::not_found(text))).boxed()
    }

    /// Appends commands to the log, through the leader, and returns their outcomes once this
    /// server's View shows them.
    fn propose(&self, commands: Vec<Command>) -> BoxFuture<'_, Result<Vec<Outcome>, Failure>>;

    /// Waits until this server's View shows every write that any server acknowledged before the
    /// call.
    fn barrier(&self) -> BoxFuture<'_, Result<(), Failure>>;

    /// The default for writes, for namespaces that do not set their own.
    fn writes(&self) -> Writes;

    /// The audit log; off unless it is configured.
    fn audit(&self) -> Audit {
        Audit::off()
    }

    /// An object with plain values, for users who may read it. An object that is not sealed, or
    /// cannot be opened here, is returned as it is.
    fn opened(&self, object: &Object) -> Object {
        object.clone()
    }

    /// Whether the data key of a sealed object is not bound to the object's namespace.
    fn needs_resealing(&self, _object: &Object) -> bool {
        false
    }

    /// The recipients for values that this server must be able to open: `age1…`.
    fn recipients(&self) -> Vec<String> {
        Vec::new()
    }

    /// Random bits that cannot be guessed, for names and for ids of requests.
    fn random(&self) -> u128;

    /// A token with these claims, signed with the cluster's key.
    fn sign_token(&self, claims: &[u8]) -> Result<String, Failure>;

    /// The claims of a token that the cluster's key has signed; `None` for every other text.
    fn open_token(&self, token: &str) -> Option<Vec<u8>>;

    /// The user that an ID token of a configured identity provider names; `None` for every other
    /// text.
    fn log_in<'a>(&'a self, _token: &'a str) -> BoxFuture<'a, Option<User>> {
        std::future::ready(None).boxed()
    }

    /// The public keys that verify the cluster's tokens, as JSON Web Keys (RFC 7517).
    fn token_keys(&self) -> Vec<Value>;
}

/// The state that handlers share.
#[derive(Clone)]
struct Api {
    backend: Arc<dyn Backend>,
    gate: Arc<gate::Gate>,
    shares: Arc<fairness::Shares>,
    audit: Audit,
    lines: Arc<resources::Lines>,
}

impl Api {
    fn view(&self) -> View {
        self.backend.views().borrow().clone()
    }
}

/// The routes of a server. The TLS listener puts a [`Peer`] into the extensions of each request
/// whose client showed a certificate. Without a certificate or a token, only the open paths answer.
///
/// The answers with and without TLS are counted together.
pub fn routers(backend: Arc<dyn Backend>) -> Routers {
    let (gate, shares) = (Arc::new(gate::Gate::default()), Arc::new(fairness::Shares::new()));
    let audit = backend.audit();
    let api = Api { backend, gate, shares, audit, lines: Arc::default() };
    Routers { tls: tls(api.clone()), plain: plain(api) }
}

/// The routers of a server.
pub struct Routers {
    /// The routes of the port with TLS.
    pub tls: Front,
    /// The metrics and the health paths without TLS, for a Prometheus on the same machine.
    pub plain: Router,
}

fn tls(api: Api) -> Front {
    let closed = cli_routes::routes().merge(freeze::routes()).merge(adopt::routes());
    let closed = closed.merge(terminal::routes());
    let closed = closed.merge(metrics::routes());
    let open = Router::new()
        .route("/healthz", get(health::live))
        .route("/healthz/{check}", get(health::one))
        .route("/livez", get(health::live))
        .route("/livez/{check}", get(health::one))
        .route("/readyz", get(health::ready))
        .route("/readyz/{check}", get(health::one))
        .route("/version", get(health::version))
        .route("/hooks/git", post(cli_routes::hook));
    let known = Router::new()
        .route("/", get(discovery::paths))
        .route("/api", get(discovery::core))
        .route("/apis", get(discovery::groups))
        .route("/apis/{group}", get(discovery::group))
        .merge(openapi::routes())
        .merge(tokens::routes());
    let kubernetes = Router::new()
        .route("/api/{version}", get(discovery::core_version))
        .route("/apis/{group}/{version}", get(discovery::group_version))
        .route("/apis/authentication.k8s.io/v1/{plural}", post(reviews::authentication))
        .route("/apis/authorization.k8s.io/v1/{plural}", post(reviews::authorization))
        .route(
            "/apis/authorization.k8s.io/v1/namespaces/{namespace}/{plural}",
            post(reviews::local),
        );
    let routes = open
        .merge(closed)
        .merge(known)
        .merge(kubernetes)
        .merge(top::routes())
        .fallback(discovery::nothing)
        .method_not_allowed_fallback(failure::no_such_method)
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .with_state(api.clone());
    let guarded = Guards(Arc::new((api, routes)));
    let rest = guarded.clone();
    let others = ui::routes().fallback(async move |request| rest.answer(request).await);
    Front { guarded, others }
}

fn plain(api: Api) -> Router {
    metrics::routes()
        .route("/healthz", get(health::live))
        .route("/readyz", get(health::ready))
        .fallback(discovery::nothing)
        .layer(middleware::from_fn_with_state(api.clone(), shared))
        .with_state(api)
}

/// Everything that is served over TLS: the API, which authenticates every request, and the routes
/// of other rooms, which authenticate requests themselves.
///
/// Requests for Kubernetes' own paths skip the routers, because routing takes as long as some of
/// the answers.
#[derive(Clone)]
pub struct Front {
    guarded: Guards,
    /// The routes of other rooms; all other requests go to the API.
    others: Router,
}

impl Front {
    /// Serves the routes of another room, too. Their paths must not begin with `/api`.
    pub fn merge(self, routes: Router) -> Self {
        Self { others: self.others.merge(routes), ..self }
    }

    /// As [`merge`](Self::merge), and audits the requests, with the [`Deed`] that an answer
    /// carries.
    pub fn merge_recorded(self, routes: Router) -> Self {
        let guarded = self.guarded.clone();
        let record = move |request: Request, next: Next| {
            let guarded = guarded.clone();
            async move { guarded.record(request, next).await }
        };
        self.merge(routes.route_layer(middleware::from_fn(record)))
    }

    /// Answers a request.
    pub fn answer(&self, request: Request) -> BoxFuture<'static, Response> {
        if let Some(refusal) = foreign::refusal(&request) {
            return std::future::ready(refusal.into_response()).boxed();
        }
        if request.uri().path().starts_with("/api") {
            let guarded = self.guarded.clone();
            return Box::pin(async move { guarded.answer(request).await });
        }
        let others = self.others.clone();
        Box::pin(
            async move { others.oneshot(request).await.unwrap_or_else(|never| match never {}) },
        )
    }
}

impl Service<Request> for Front {
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        self.answer(request).map(Ok).boxed()
    }
}

/// The layers around every request to the API, and the routes of resources that are not stored.
/// Most requests are for objects, and do not need these routes.
#[derive(Clone)]
struct Guards(Arc<(Api, Router)>);

impl Guards {
    /// Answers a request, the outermost guard first.
    async fn answer(&self, mut request: Request) -> Response {
        let (api, routes) = &*self.0;
        let info = &Arc::new(RequestInfo::read(&request));
        request.extensions_mut().insert(info.clone());
        let answered = async |request| {
            let extension = aggregation::route(&api.view(), &info.path);
            if let Some(server) = extension {
                let proxied = async { aggregation::proxy(api, &server?, request).await };
                return Box::pin(proxied).await.unwrap_or_else(IntoResponse::into_response);
            }
            let request = request::without_last_slash(request);
            match resources::is_stored(info) {
                // On the heap, because the future of each guard around it would otherwise contain
                // it.
                true => {
                    Box::pin(headers::sized(request, |request| resources::serve(api, request)))
                        .await
                }
                false => {
                    routes.clone().oneshot(request).await.unwrap_or_else(|never| match never {})
                }
            }
        };
        let authorized = |request| authz::authorize(api, info, request, answered);
        let shared = |request| fairness::share(api, info, request, authorized);
        let recorded = |request| audit::record(api, request, shared);
        let identified = |request| authn::identify(api, request, recorded);
        let common = |request| headers::common(api, request, identified);
        gate::counted(&api.gate, info, request, common).await
    }
}

impl Guards {
    /// Audits a request whose handler authenticates by itself.
    async fn record(&self, mut request: Request, next: Next) -> Response {
        let api = &self.0.0;
        let user = request.extensions().get::<Peer>().map_or_else(User::anonymous, User::of);
        request.extensions_mut().insert(user);
        let recorded = |request| audit::record(api, request, |request| next.run(request));
        headers::common(api, request, recorded).await
    }
}

/// As [`Guards`], without authentication.
async fn shared(State(api): State<Api>, request: Request, next: Next) -> Response {
    let (api, info) = (&api, &RequestInfo::read(&request));
    let shared = |request| fairness::share(api, info, request, |request| next.run(request));
    gate::counted(&api.gate, info, request, shared).await
}

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod team_tests;
#[cfg(test)]
mod tests;
