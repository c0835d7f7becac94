//! How requests reach a server: directly, or through the proxies that a kubeconfig names.

use std::{error::Error, sync::Arc, time::Duration};

use hyper::{
    Request, Response,
    body::{Body, Bytes, Incoming},
    header::{HOST, HeaderValue},
};
use rustls::ClientConfig;

use crate::pki::{self, HttpRequestError, Proxy};

/// The way to a server. The default is a direct connection.
#[derive(Debug, Default)]
pub(super) struct Route {
    /// The path in the server's URL, below which an access proxy serves the API.
    pub(super) prefix: String,
    /// The proxy that connections are tunneled through (`proxy-url`).
    pub(super) proxy: Option<Proxy>,
    /// The name in the server's certificate, if not its host (`tls-server-name`).
    pub(super) server_name: Option<String>,
}

impl Route {
    /// Whether the cluster's other servers can be reached in the same way.
    pub(super) fn is_direct(&self) -> bool {
        self.prefix.is_empty() && self.proxy.is_none()
    }

    /// Sends a request to `address` (`host:port`). `within` limits only the time for the
    /// connection.
    pub(super) async fn send<B>(
        &self,
        tls: Arc<ClientConfig>,
        address: &str,
        mut request: Request<B>,
        within: Duration,
    ) -> Result<Response<Incoming>, HttpRequestError>
    where
        B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
    {
        let malformed =
            |error: &dyn Error| HttpRequestError::Malformed(format!("{address}: {error}"));
        let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
        *request.uri_mut() = format!("{}{path}", self.prefix).parse().map_err(|e| malformed(&e))?;
        request
            .headers_mut()
            .insert(HOST, HeaderValue::from_str(address).map_err(|e| malformed(&e))?);
        let host =
            address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let connecting = async {
            let stream = match &self.proxy {
                Some(proxy) => pki::tunnel(proxy, address).await?,
                None => pki::reach(address).await?,
            };
            pki::secure(tls, self.server_name.as_deref().unwrap_or(host), stream).await
        };
        let late =
            |_| HttpRequestError::Unreachable(format!("connection timed out after {within:?}"));
        pki::send_on(
            tokio::time::timeout(within, connecting).await.map_err(late).flatten()?,
            request,
        )
        .await
    }
}
