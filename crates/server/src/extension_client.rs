//! Sends requests to extension API servers as the front proxy. As with webhooks, a connection goes
//! through the agent of the pod's node.

use std::{sync::Arc, time::Duration};

use apiserver::{Failure, connect_to_service};
use axum::{
    body::{Body, Bytes, to_bytes},
    http::{HeaderValue, Method, Request, Response, StatusCode, header},
};
use hyper_util::rt::TokioIo;
use kinds::ExtensionServer;
use pki::{FrontProxyCa, TrustAnchors};
use rustls::ClientConfig;
use tokio::{sync::watch, time::timeout};

use super::{Store, certificates::keys::Keys, http::node_client::send_to_node};

/// Timeout for the server's own requests, as in Kubernetes' availability checks.
const OWN_REQUEST_TIME_MAX: Duration = Duration::from_secs(5);

/// Maximum response size in bytes for such a request: a metrics adapter lists thousands of metrics.
const OWN_RESPONSE_BYTES_MAX: usize = 8 << 20;

/// Maximum characters of an extension server's error to include in a message.
const ERROR_CHARS_MAX: usize = 200;

/// The client for all extension servers.
#[derive(Clone)]
pub(super) struct ExtensionClient {
    pub(super) store: Store,
    pub(super) keys: watch::Receiver<Arc<Keys>>,
}

impl ExtensionClient {
    /// Sends a request over a new connection, and streams the response.
    pub(super) async fn send(
        &self,
        server: &ExtensionServer,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, Failure> {
        let unreachable = |cause: &dyn std::fmt::Display| {
            Failure::unavailable(format!("error trying to reach service: {cause}"))
        };
        let tls = self.tls(server).map_err(|error| unreachable(&format!("{error:#}")))?;
        let host = server.host();
        let authority = HeaderValue::try_from(format!("{host}:{}", server.port));
        request.headers_mut().insert(header::HOST, authority.map_err(|e| unreachable(&e))?);
        let connection = {
            let (view, agents) = (self.store.view(), self.store.tls());
            let ask = |node, request| send_to_node(&view, agents, node, request);
            // A 404 for a missing Service would make a client think that its object was deleted.
            let connection = connect_to_service(
                &view,
                server.namespace.as_str(),
                server.service.as_str(),
                server.port,
                ask,
            )
            .await;
            connection.map_err(|failure| Failure::unavailable(failure.message))?
        };
        let answer = pki::send_over(tls, &host, TokioIo::new(connection), request).await;
        Ok(answer.map_err(|error| unreachable(&error))?.map(Body::new))
    }

    /// Sends a request from the server itself, and returns the body of a successful response.
    pub(super) async fn fetch(
        &self,
        server: &ExtensionServer,
        method: Method,
        target: &str,
    ) -> Result<Bytes, Failure> {
        let exchange = async {
            let answer = self.send(server, apiserver::as_aggregator(method, target)?).await?;
            let status = answer.status();
            let body = to_bytes(answer.into_body(), OWN_RESPONSE_BYTES_MAX).await;
            let body =
                body.map_err(|e| Failure::unavailable(format!("cannot read the response: {e}")))?;
            if status.is_success() { Ok(body) } else { Err(bad_status(status, &body)) }
        };
        let late = |_| Failure::timeout(format!("no response within {OWN_REQUEST_TIME_MAX:?}"));
        timeout(OWN_REQUEST_TIME_MAX, exchange).await.map_err(late)?
    }

    fn tls(&self, server: &ExtensionServer) -> anyhow::Result<Arc<ClientConfig>> {
        let verifying = if server.is_unverified {
            pki::client_unverified()?
        } else if server.ca_bundle.is_empty() {
            TrustAnchors::System.client()?
        } else {
            let anchors = TrustAnchors::Pem(server.ca_bundle.clone());
            anchors.client().map_err(|error| anyhow::anyhow!("spec.caBundle: {error}"))?
        };
        let keys = self.keys.borrow().clone();
        Ok(FrontProxyCa::of(&keys.ca)?.client(&verifying)?)
    }
}

/// The failure for an error response, with the message of its Status if it has one.
fn bad_status(status: StatusCode, body: &[u8]) -> Failure {
    let parsed: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let message = parsed["message"].as_str().unwrap_or_default().chars();
    let message: String = message.filter(|c| !c.is_control()).take(ERROR_CHARS_MAX).collect();
    let separator = if message.is_empty() { "" } else { ": " };
    Failure::unavailable(format!("bad status {}{separator}{message}", status.as_u16()))
}
