//! The part of the backend that sends requests to the kubelet endpoints of nodes.

use axum::{extract::Request, response::Response};
use futures_util::{FutureExt, future::BoxFuture};
use model::NodeName;

use crate::Failure;

/// Sends requests to the kubelet endpoints of nodes.
pub trait NodeProxy: Send + Sync {
    /// Sends a request to a node's agent and returns the response, even with an error status. After
    /// a protocol upgrade, the response carries the connection ([`hyper::upgrade::on`]). Fails if
    /// the node is unknown or unreachable.
    fn send_to_node(
        &self,
        node: NodeName,
        request: Request,
    ) -> BoxFuture<'_, Result<Response, Failure>>;

    /// Serves a kubelet endpoint for this server's own host.
    fn own_page(&self, request: Request) -> BoxFuture<'_, Result<Response, Failure>> {
        let text = format!("{} is not served by this server", request.uri().path());
        std::future::ready(Err(Failure::not_found(text))).boxed()
    }
}
