//! Sends requests to webhooks: to a URL, or to a pod behind a Service. Requests to pods go through
//! the agent on the pod's node, because a server may not be able to reach the pod network.

use std::time::Duration;

use apiserver::{connect_to_service, webhooks::WebhookCaller};
use axum::body::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use hyper::{Request, Uri, header};
use hyper_util::rt::TokioIo;
use k8s_openapi::api::admissionregistration::v1::{ServiceReference, WebhookClientConfig};
use pki::{Answer, ExternalClient, RequestLimits, TrustAnchors, request_over};
use serde_json::Value;
use tokio::time::timeout;

use super::{Store, http::node_client::send_to_node};

/// Maximum response size in bytes; it may contain a patch that replaces the whole object.
const RESPONSE_BYTES_MAX: usize = 8 << 20;

/// The default port of a webhook's Service.
const PORT: i32 = 443;

/// Sends requests to webhooks.
#[derive(Clone)]
pub(super) struct Caller {
    pub(super) store: Store,
}

impl WebhookCaller for Caller {
    fn call<'a>(
        &'a self,
        client: &'a WebhookClientConfig,
        question: &'a Value,
        limit: Duration,
    ) -> BoxFuture<'a, Result<Value, String>> {
        async move {
            let url = url(client, limit);
            let fail = |why: String| format!("failed to call webhook: Post {url:?}: {why}");
            match timeout(limit, self.post(client, &url, question, limit)).await {
                Ok(answer) => answer.map_err(fail),
                Err(_) => Err(fail("context deadline exceeded".to_owned())),
            }
        }
        .boxed()
    }
}

/// The URL of a webhook, including its timeout.
fn url(client: &WebhookClientConfig, limit: Duration) -> String {
    let address = match &client.service {
        None => client.url.clone().unwrap_or_default(),
        Some(service) => {
            let path = service.path.as_deref().unwrap_or_default().trim_start_matches('/');
            format!("https://{}:{}/{path}", host(service), service.port.unwrap_or(PORT))
        }
    };
    format!("{address}?timeout={}s", limit.as_secs())
}

/// The host name in the certificate of a webhook behind a Service.
fn host(service: &ServiceReference) -> String {
    format!("{}.{}.svc", service.name, service.namespace)
}

impl Caller {
    async fn post(
        &self,
        client: &WebhookClientConfig,
        url: &str,
        question: &Value,
        limit: Duration,
    ) -> Result<Value, String> {
        let tls = match &client.ca_bundle {
            Some(pem) if !pem.0.is_empty() => TrustAnchors::Pem(pem.0.clone())
                .client()
                .map_err(|e| format!("clientConfig.caBundle: {e}"))?,
            _ => TrustAnchors::System.client().map_err(|e| e.to_string())?,
        };
        let uri: Uri = url.parse().map_err(|e| format!("invalid URL: {e}"))?;
        let host = uri.host().unwrap_or_default().to_owned();
        let address = format!("{host}:{}", uri.port_u16().unwrap_or(443));
        let path = uri.path_and_query().map_or("/", |path| path.as_str());
        let request = Request::post(if client.service.is_some() { path } else { url })
            .header(header::HOST, &address)
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::ACCEPT, "application/json")
            .body(Bytes::from(question.to_string()))
            .map_err(|e| e.to_string())?;
        let limits = RequestLimits { connect: limit, answer: limit, bytes: RESPONSE_BYTES_MAX };
        let answer = match &client.service {
            None => ExternalClient::new(Some(tls)).ask(request, limits).await,
            Some(service) => {
                let stream = TokioIo::new(self.connect(service).await?);
                request_over(tls, &host, stream, request, limits).await
            }
        };
        read(answer.map_err(|e| e.to_string())?)
    }

    async fn connect(
        &self,
        service: &ServiceReference,
    ) -> Result<hyper::upgrade::Upgraded, String> {
        let (view, tls) = (self.store.view(), self.store.tls());
        let port = service.port.unwrap_or(PORT);
        let ask = |node, request| send_to_node(&view, tls, node, request);
        connect_to_service(&view, service.namespace.as_str(), service.name.as_str(), port, ask)
            .await
            .map_err(|failure| failure.message)
    }
}

/// The JSON body of a response.
fn read(answer: Answer) -> Result<Value, String> {
    let status = answer.status;
    let body = answer.body().map_err(|e| e.to_string())?;
    if !status.is_success() {
        let text = String::from_utf8_lossy(&body);
        let text: String = text.trim().chars().take(200).collect();
        return Err(format!("the webhook returned {status}: {text}"));
    }
    serde_json::from_slice(&body).map_err(|e| format!("the response is not valid JSON: {e}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Webhooks read the time limit from the URL, and the certificates of Services have these
    /// names.
    #[test]
    fn webhook_url_includes_the_timeout() {
        let service = ServiceReference {
            name: "hook".to_owned(),
            namespace: "demo".to_owned(),
            path: Some("/always".to_owned()),
            port: Some(8443),
        };
        let of = |service, url| WebhookClientConfig { ca_bundle: None, service, url };
        let limit = Duration::from_secs(1);
        let by_service = url(&of(Some(service), None), limit);
        assert_eq!(by_service, "https://hook.demo.svc:8443/always?timeout=1s");
        let by_url = url(&of(None, Some("https://hooks.example/a".to_owned())), limit);
        assert_eq!(by_url, "https://hooks.example/a?timeout=1s");
    }
}
