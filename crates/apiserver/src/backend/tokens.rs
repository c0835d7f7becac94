//! The part of the backend that signs and verifies bearer tokens.

use futures_util::{FutureExt, future::BoxFuture};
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

    /// The public keys that verify the cluster's tokens, as JSON Web Keys (RFC 7517).
    fn token_keys(&self) -> Vec<Value>;
}
