//! The part of the backend that sends requests to the kubelet endpoints of nodes.

use axum::{extract::Request, response::Response};
use futures_util::{FutureExt, future::BoxFuture};
use model::NodeName;

use crate::Failure;

/// Sends requests to the kubelet endpoints of nodes.
pub trait NodeProxy: Send + Sync {
    /// Sends a request to a node's agent and returns the answer, also when its status is an error.
    /// After a switch of protocols, the answer carries the connection ([`hyper::upgrade::on`]).
    /// Fails when the node is not known or does not answer.
    fn send_to_node(
        &self,
        node: NodeName,
        request: Request,
    ) -> BoxFuture<'_, Result<Response, Failure>>;

    /// A page about this server's own machine, in the form of the kubelet.
    fn own_page(&self, request: Request) -> BoxFuture<'_, Result<Response, Failure>> {
        let text = format!("{} is not a page of this server", request.uri().path());
        std::future::ready(Err(Failure::not_found(text))).boxed()
    }
}
