//! Tokens of service accounts: their claims, the right to get one, and their holders.
//!
//! In: a View, the time, and claims or the request for a token. Out: [`Claims`] to be signed
//! ([`grant()`]), the [`Holder`] of claims that the cluster signed ([`holder`]), and the documents
//! with which other programs verify tokens ([`routes`]). Called by `authn`, by the reviews and by
//! `resources::token`. The decisions are pure. Not here: signing and verifying
//! ([`sign_token`](super::TokenBackend::sign_token),
//! [`open_token`](super::TokenBackend::open_token)), and storing: a token is valid while the
//! objects that it is bound to exist.

mod claims;
mod grant;
#[cfg(test)]
mod tests;

use axum::{Router, extract::State, http::header, response::IntoResponse, routing::get};
use serde_json::json;

use super::Api;

pub(super) use claims::{Claims, Holder, holder};
pub(super) use grant::{GrantRequest, grant, may_node};

/// The issuer of the cluster's tokens, and their default audience: the address at which pods reach
/// the API.
pub(super) const ISSUER: &str = "https://kubernetes.default.svc.cluster.local";

/// The path of the keys, below the issuer.
const KEYS_PATH: &str = "/openid/v1/jwks";

/// The time for which clients may cache the documents, as in Kubernetes.
const KEPT: &str = "public, max-age=3600";

/// The audiences of a token that is meant for this API.
pub(super) fn own() -> Vec<String> {
    vec![ISSUER.to_owned()]
}

/// The documents with which other programs verify tokens (OpenID Connect Discovery 1.0 §3).
pub(super) fn routes() -> Router<Api> {
    Router::new()
        .route("/.well-known/openid-configuration", get(configuration))
        .route(KEYS_PATH, get(keys))
}

async fn configuration() -> impl IntoResponse {
    let document = json!({
        "issuer": ISSUER,
        "jwks_uri": format!("{ISSUER}{KEYS_PATH}"),
        "response_types_supported": ["id_token"],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": ["ES256"],
    });
    let headers = [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, KEPT)];
    (headers, document.to_string())
}

async fn keys(State(api): State<Api>) -> impl IntoResponse {
    let document = json!({ "keys": api.backend.token_keys() });
    let media = "application/jwk-set+json";
    let headers = [(header::CONTENT_TYPE, media), (header::CACHE_CONTROL, KEPT)];
    (headers, document.to_string())
}
