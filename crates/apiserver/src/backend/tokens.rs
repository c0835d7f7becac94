//! The part of the backend that signs and verifies bearer tokens.

use futures_util::{FutureExt, future::BoxFuture};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{Failure, User};

/// Signs and verifies bearer tokens.
pub trait TokenBackend: Send + Sync {
    /// A token with these claims, signed with the cluster's key.
    fn sign_token(&self, claims: &[u8]) -> Result<String, Failure>;

    /// The claims of a token that the cluster's key has signed; `None` for every other text.
    fn open_token(&self, token: &str) -> Option<Vec<u8>>;

    /// The user identified by an ID token from a configured identity provider; `None` for any other
    /// input.
    fn log_in<'a>(&'a self, _token: &'a str) -> BoxFuture<'a, Option<User>> {
        std::future::ready(None).boxed()
    }

    /// The identity providers with which users can sign in to the web UI.
    fn login_providers(&self) -> BoxFuture<'_, Vec<LoginProvider>> {
        std::future::ready(Vec::new()).boxed()
    }

    /// Gets tokens from one of these providers.
    fn exchange_login(&self, request: LoginRequest) -> BoxFuture<'_, Result<LoginTokens, Failure>> {
        let text = format!("issuer {:?} is not configured", request.issuer);
        std::future::ready(Err(Failure::not_found(text))).boxed()
    }

    /// The public keys that verify the cluster's tokens, as JSON Web Keys (RFC 7517).
    fn token_keys(&self) -> Vec<Value>;
}

/// An identity provider for the web UI.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct LoginProvider {
    /// The issuer URL.
    pub issuer: String,
    /// The client ID of the web UI at the provider.
    pub client_id: String,
    /// The page on which the user signs in; absent if there is an `error`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authorization_endpoint: Option<String>,
    /// The scopes to request.
    pub scopes: Vec<String>,
    /// Why the provider cannot be used now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A request for tokens.
#[derive(Clone, Deserialize)]
pub struct LoginRequest {
    /// The issuer URL of the provider.
    pub issuer: String,
    /// What is exchanged for the tokens.
    #[serde(flatten)]
    pub grant: LoginGrant,
}

/// An authorization grant (RFC 6749).
#[derive(Clone, Deserialize)]
#[serde(
    untagged,
    rename_all_fields = "camelCase",
    expecting = "code, codeVerifier and redirectUri, or refreshToken"
)]
pub enum LoginGrant {
    /// The result of a sign-in at the provider.
    Code {
        /// The authorization code.
        code: String,
        /// The secret that binds the code to the browser (RFC 7636).
        code_verifier: String,
        /// The address to which the provider sent the code.
        redirect_uri: String,
    },
    /// The renewal of an earlier sign-in.
    Refresh {
        /// The refresh token.
        refresh_token: String,
    },
}

/// The tokens of a user.
#[derive(Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct LoginTokens {
    /// The bearer token for the API.
    pub id_token: String,
    /// The token that renews it, if the provider issues one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refresh_token: Option<String>,
}
