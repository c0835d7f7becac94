//! The routes of a server, and the layers around every request.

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

use crate::{
    Api, BODY_BYTES_MAX, Backend, Peer, RequestInfo, User, adopt, aggregation, applications, audit,
    authn, authz, canaries, cli_routes, discovery, disown, failure, fairness, foreign, freeze,
    gate, headers, health, login, manifest, metrics, monitoring, openapi, request, resources,
    reviews, terminal, tokens, top, ui,
};

/// The routes of a server. The TLS listener puts a [`Peer`] into the extensions of each request
/// whose client presented a certificate. Without a certificate or token, only the public paths are
/// accessible.
///
/// Responses with and without TLS are counted together.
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
    let closed = cli_routes::routes()
        .merge(freeze::routes())
        .merge(adopt::routes())
        .merge(applications::routes())
        .merge(manifest::routes());
    let closed = closed
        .merge(terminal::routes())
        .merge(monitoring::routes())
        .merge(canaries::routes())
        .merge(disown::routes());
    let closed = closed.merge(metrics::routes());
    let open = Router::new()
        .route("/healthz", get(health::live))
        .route("/healthz/{check}", get(health::one))
        .route("/livez", get(health::live))
        .route("/livez/{check}", get(health::one))
        .route("/readyz", get(health::ready))
        .route("/readyz/{check}", get(health::one))
        .route("/version", get(health::version))
        .route("/hooks/git", post(cli_routes::hook))
        .merge(login::routes());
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

/// Everything served over TLS: the API, which authenticates every request, and the routes of other
/// crates, which do their own authentication.
///
/// Requests for Kubernetes' own paths skip the routers, because routing takes as long as handling
/// some of them.
#[derive(Clone)]
pub struct Front {
    guarded: Guards,
    /// The routes of other crates; all other requests go to the API.
    others: Router,
}

impl Front {
    /// Adds the routes of another crate. Their paths must not start with `/api`.
    pub fn merge(self, routes: Router) -> Self {
        Self { others: self.others.merge(routes), ..self }
    }

    /// Like [`merge`](Self::merge), and also audits the requests, with the
    /// [`AuditAction`](crate::AuditAction) attached to the response.
    pub fn merge_recorded(self, routes: Router) -> Self {
        let guarded = self.guarded.clone();
        let record = move |request: Request, next: Next| {
            let guarded = guarded.clone();
            async move { guarded.record(request, next).await }
        };
        self.merge(routes.route_layer(middleware::from_fn(record)))
    }

    /// Handles a request.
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
    /// Handles a request, outermost guard first.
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
    /// Audits a request whose handler does its own authentication.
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
