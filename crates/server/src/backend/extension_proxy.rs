//! Sends requests to extension API servers.

use std::sync::Arc;

use apiserver::{ExtensionProxy, Failure};
use axum::{
    body::Body,
    http::{Request, Response},
};
use futures_util::{FutureExt, future::BoxFuture};

use super::Backend;

impl ExtensionProxy for Backend {
    fn send_to_extension<'a>(
        &'a self,
        server: &'a kinds::ExtensionServer,
        request: Request<Body>,
    ) -> BoxFuture<'a, Result<Response<Body>, Failure>> {
        self.extensions.send(server, request).boxed()
    }

    fn catalog(&self) -> Arc<apiserver::Catalog> {
        self.catalog.borrow().clone()
    }
}
