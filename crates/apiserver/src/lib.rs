#![cfg_attr(test, expect(clippy::disallowed_methods, reason = "tests start promtool"))]
//! The HTTP API of a server.
//!
//! In: requests with the [`Peer`] that the TLS listener has identified, and a [`Backend`] with the
//! functions of the server. Out: [`routers`] for the port with TLS and the port without TLS.
//! `server` serves them, and an agent serves the [`metrics_router`]; the clients are `cli` and
//! kubectl. Never here: the decisions of controllers, and access to the log other than through
//! [`StoreBackend::propose`].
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
mod backend;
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
    extract::{DefaultBodyLimit, Request, State},
    middleware,
    middleware::Next,
    response::{IntoResponse, Response},
    routing::{get, post},
};
use futures_util::{FutureExt, future::BoxFuture};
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
pub use backend::{
    Backend, ExtensionProxy, GitOpsBackend, HealthBackend, NodeProxy, SchedulerBackend,
    SecretsBackend, StoreBackend, TokenBackend,
};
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

use state::View;

/// Most bytes of a request's body. Git hosts send descriptions of whole pushes, of which the server
/// needs only a small part. A body is read, but never parsed, before its signature is checked.
pub const BODY_BYTES_MAX: usize = 2 << 20;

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
