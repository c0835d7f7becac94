//! The part of the backend that sends requests to extension API servers.

use std::sync::Arc;

use axum::{extract::Request, response::Response};
use futures_util::{FutureExt, future::BoxFuture};
use kinds::ExtensionServer;

use crate::{Catalog, Failure};

/// Sends requests to extension API servers.
pub trait ExtensionProxy: Send + Sync {
    /// Sends a request to an extension server as the front proxy, and returns the response as
    /// [`NodeProxy::send_to_node`](crate::NodeProxy::send_to_node) does.
    fn send_to_extension<'a>(
        &'a self,
        server: &'a ExtensionServer,
        _request: Request,
    ) -> BoxFuture<'a, Result<Response, Failure>> {
        let text = format!("this server cannot reach {}", server.host());
        std::future::ready(Err(Failure::unavailable(text))).boxed()
    }

    /// The resources of the extension servers that this server can reach.
    fn catalog(&self) -> Arc<Catalog> {
        Arc::default()
    }
}
