//! Sign-in to the web UI with OpenID Connect. The UI may only connect to its own server, so the
//! server relays the requests for tokens to the identity provider.

use std::net::SocketAddr;

use axum::{
    Json, Router,
    extract::{ConnectInfo, DefaultBodyLimit, FromRequest, Request, State},
    http::header::CACHE_CONTROL,
    response::{IntoResponse, Response},
    routing::get,
};

use crate::{Api, Failure, LoginProvider, LoginRequest};

/// Maximum size of a request in bytes. Large refresh tokens take a few KiB.
const REQUEST_BYTES_MAX: usize = 32 << 10;

pub(super) fn routes() -> Router<Api> {
    Router::new().route(
        crate::authz::LOGIN_PATH,
        get(providers).post(exchange).layer(DefaultBodyLimit::max(REQUEST_BYTES_MAX)),
    )
}

async fn providers(State(api): State<Api>) -> Json<Vec<LoginProvider>> {
    Json(api.backend.login_providers().await)
}

async fn exchange(State(api): State<Api>, request: Request) -> Result<Response, Failure> {
    let from = request.extensions().get::<ConnectInfo<SocketAddr>>().map(|from| from.0.ip());
    api.shares.login(from, api.backend.now())?;
    let body = Json::<LoginRequest>::from_request(request, &api).await;
    let Json(request) = body.map_err(|error| Failure::bad_request(error.body_text()))?;
    let tokens = api.backend.exchange_login(request).await?;
    Ok(([(CACHE_CONTROL, "no-store")], Json(tokens)).into_response())
}
