//! Signs and verifies bearer tokens.

use apiserver::{Failure, LoginProvider, LoginRequest, LoginTokens, TokenBackend};
use futures_util::{FutureExt, future::BoxFuture};
use serde_json::Value;

use super::Backend;
use crate::clock;

impl TokenBackend for Backend {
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

    fn login_providers(&self) -> BoxFuture<'_, Vec<LoginProvider>> {
        async move { self.settings.active().issuers.login_providers().await }.boxed()
    }

    fn exchange_login(&self, request: LoginRequest) -> BoxFuture<'_, Result<LoginTokens, Failure>> {
        async move { self.settings.active().issuers.exchange_login(request).await }.boxed()
    }

    fn token_keys(&self) -> Vec<Value> {
        self.keys.borrow().public_token_keys(clock::now())
    }
}
