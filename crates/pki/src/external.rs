//! Sends HTTP requests to hosts outside the cluster, through a proxy where one is configured.
//! Requests inside the cluster use [`request()`](crate::request()), which never uses a proxy.

use std::{error::Error, sync::Arc, time::Duration};

use http_body_util::Full;
use hyper::{
    Request, Response, Uri,
    body::{Body, Bytes, Incoming},
    header::{self, HeaderValue},
};
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{Instant, timeout, timeout_at},
};
use tokio_rustls::TlsConnector;

use super::{
    http_client::{
        Answer, HttpRequestError, RequestLimits, converse, reach, unanswered, unreachable,
    },
    proxy::{Proxy, ProxySettings},
};

/// A client for absolute URLs. Redirects are not followed.
#[derive(Clone)]
pub struct ExternalClient {
    tls: Option<Arc<ClientConfig>>,
    proxies: Arc<ProxySettings>,
}

impl ExternalClient {
    /// A client with the proxies of the environment. Without `tls` it rejects `https://`.
    pub fn new(tls: Option<Arc<ClientConfig>>) -> Self {
        Self { tls, proxies: ProxySettings::from_environment() }
    }

    /// Sends a request and reads the response.
    pub async fn ask(
        &self,
        request: Request<Bytes>,
        limits: RequestLimits,
    ) -> Result<Answer, HttpRequestError> {
        let deadline = Instant::now() + limits.answer;
        let late =
            |_| HttpRequestError::Unanswered(format!("no response within {:?}", limits.answer));
        let sending = self.send(request.map(Full::new), limits.connect);
        let response = timeout_at(deadline, sending).await.map_err(late).flatten()?;
        Ok(Answer::read(response, limits.bytes, deadline - Instant::now()).await)
    }

    /// Sends a request, and returns the response as a stream. `connect` limits only the time for
    /// the connection.
    pub async fn send<B>(
        &self,
        mut request: Request<B>,
        connect: Duration,
    ) -> Result<Response<Incoming>, HttpRequestError>
    where
        B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
    {
        let url = request.uri().clone();
        let (scheme, tls, default_port) = match (url.scheme_str(), &self.tls) {
            (Some("https"), Some(tls)) => ("https", Some(tls.clone()), 443),
            (Some("http"), _) => ("http", None, 80),
            _ => return Err(HttpRequestError::Malformed("unsupported URL scheme".to_owned())),
        };
        let (host, port) = (url.host().unwrap_or_default(), url.port_u16().unwrap_or(default_port));
        let proxy = self.proxies.select(scheme, host, port).map_err(|e| unreachable(&e))?;
        set_target(&mut request, proxy.as_ref().filter(|_| tls.is_none()))?;
        let connecting = async {
            let target = format!("{host}:{port}");
            let stream = match &proxy {
                Some(proxy) if tls.is_some() => tunnel(proxy, &target).await?,
                Some(proxy) => reach_proxy(proxy).await?,
                None => reach(&target).await?,
            };
            let Some(tls) = tls else { return converse(stream).await };
            let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
                .map_err(|e| HttpRequestError::Malformed(format!("{host:?}: {e}")))?;
            let stream = TlsConnector::from(tls).connect(name, stream).await;
            converse(stream.map_err(|e| unreachable(&e))?).await
        };
        let late =
            |_| HttpRequestError::Unreachable(format!("connection timed out after {connect:?}"));
        let mut sender = timeout(connect, connecting).await.map_err(late).flatten()?;
        sender.send_request(request).await.map_err(|e| unanswered("no response", &e))
    }
}

/// Sets `Host`. A proxy that forwards the request gets the whole URL and its credentials; a server
/// gets only the path.
fn set_target<B>(
    request: &mut Request<B>,
    forwarder: Option<&Proxy>,
) -> Result<(), HttpRequestError> {
    let value = |text: &str| {
        HeaderValue::from_str(text).map_err(|e| HttpRequestError::Malformed(e.to_string()))
    };
    let authority = request.uri().authority().map_or("", |authority| authority.as_str());
    let host = value(authority.rsplit('@').next().unwrap_or_default())?;
    request.headers_mut().entry(header::HOST).or_insert(host);
    if let Some(credentials) = forwarder.and_then(Proxy::authorization) {
        request.headers_mut().insert(header::PROXY_AUTHORIZATION, value(credentials)?);
    }
    if forwarder.is_none() {
        let path = request.uri().path_and_query().cloned();
        *request.uri_mut() = path.map(Uri::from).unwrap_or_default();
    }
    Ok(())
}

async fn reach_proxy(proxy: &Proxy) -> Result<TcpStream, HttpRequestError> {
    reach(proxy.address()).await.map_err(|e| proxy_failure(proxy, &e))
}

/// Connects to `target` (`host:port`) through a proxy.
pub async fn tunnel(proxy: &Proxy, target: &str) -> Result<TcpStream, HttpRequestError> {
    let mut stream = reach_proxy(proxy).await?;
    let request = proxy.tunnel_request(target);
    stream.write_all(request.as_bytes()).await.map_err(|e| proxy_failure(proxy, &e))?;
    let mut response = Vec::new();
    while !proxy.is_tunnel_open(&response).map_err(|e| unreachable(&e))? {
        response.push(stream.read_u8().await.map_err(|e| proxy_failure(proxy, &e))?);
    }
    Ok(stream)
}

fn proxy_failure(proxy: &Proxy, error: &dyn Error) -> HttpRequestError {
    HttpRequestError::Unreachable(format!("proxy {}: {error}", proxy.address()))
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, KeyPair};
    use rustls::{ServerConfig, pki_types::PrivateKeyDer};
    use tokio::{io::AsyncRead, net::TcpListener, task::JoinHandle};
    use tokio_rustls::TlsAcceptor;

    use super::*;
    use crate::TrustAnchors;

    const LIMITS: RequestLimits = RequestLimits {
        connect: Duration::from_secs(60),
        answer: Duration::from_secs(60),
        bytes: 8,
    };
    const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";
    const LOGIN: &str = "proxy-authorization: basic yw5uonbacw==\r\n";

    /// A self-signed CA certificate for `host.test` and its server, as by `openssl req -x509`.
    fn self_signed(change: impl FnOnce(&mut CertificateParams)) -> (TrustAnchors, TlsAcceptor) {
        let mut params = CertificateParams::new(["host.test".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap();
        let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let server = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate.der().clone()], key)
            .unwrap();
        (TrustAnchors::Pem(certificate.pem().into_bytes()), Arc::new(server).into())
    }

    async fn read_head(stream: &mut (impl AsyncRead + Unpin)) -> String {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap());
        }
        String::from_utf8(head).unwrap().to_ascii_lowercase()
    }

    /// Requests a URL through a proxy that sends `response`, and then acts as the server with
    /// `tls`. The task returns the heads of the requests.
    async fn through_proxy(
        url: &str,
        anchors: &TrustAnchors,
        response: &'static str,
        tls: Option<TlsAcceptor>,
    ) -> (Result<Answer, HttpRequestError>, JoinHandle<Vec<String>>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = format!("http://ann:p%40s@{}", listener.local_addr().unwrap());
        let serving = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut heads = vec![read_head(&mut stream).await];
            stream.write_all(response.as_bytes()).await.unwrap();
            if let Some(tls) = tls
                && let Ok(mut stream) = tls.accept(stream).await
            {
                heads.push(read_head(&mut stream).await);
                stream.write_all(OK.as_bytes()).await.unwrap();
                stream.flush().await.unwrap();
            }
            heads
        });
        let proxies =
            ProxySettings::from_variables(|name| name.starts_with("HTTP").then(|| proxy.clone()));
        let client =
            ExternalClient { tls: Some(anchors.client().unwrap()), proxies: Arc::new(proxies) };
        (client.ask(Request::get(url).body(Bytes::new()).unwrap(), LIMITS).await, serving)
    }

    const TUNNEL: &str = "HTTP/1.1 200 Connection established\r\n\r\n";

    #[tokio::test]
    async fn https_uses_a_tunnel_and_the_server_never_sees_the_proxy_login() {
        let (anchors, tls) = self_signed(|_| {});
        let (answer, heads) =
            through_proxy("https://host.test/a?b", &anchors, TUNNEL, Some(tls)).await;
        assert_eq!(answer.unwrap().body().unwrap(), b"ok");
        let connect =
            format!("connect host.test:443 http/1.1\r\nhost: host.test:443\r\n{LOGIN}\r\n");
        assert_eq!(
            heads.await.unwrap(),
            [&connect, "get /a?b http/1.1\r\nhost: host.test\r\n\r\n"]
        );
    }

    #[tokio::test]
    async fn plain_http_is_proxied_with_an_absolute_url() {
        let (answer, heads) =
            through_proxy("http://host.test/a", &self_signed(|_| {}).0, OK, None).await;
        assert_eq!(answer.unwrap().body().unwrap(), b"ok");
        let expected = format!("get http://host.test/a http/1.1\r\nhost: host.test\r\n{LOGIN}\r\n");
        assert_eq!(heads.await.unwrap(), [expected]);
    }

    #[tokio::test]
    async fn proxy_rejection_error_includes_a_hint() {
        let anchors = self_signed(|_| {}).0;
        for (response, advice) in
            [("HTTP/1.1 407 No\r\n\r\n", "credentials"), ("HTTP/1.1 403 No\r\n\r\n", "NO_PROXY")]
        {
            let error =
                through_proxy("https://host.test/", &anchors, response, None).await.0.unwrap_err();
            assert!(
                matches!(&error, HttpRequestError::Unreachable(why) if why.contains(advice)),
                "{error}"
            );
        }
    }

    #[tokio::test]
    async fn a_certificate_in_the_bundle_still_needs_its_name_period_and_purpose() {
        let expired = self_signed(|p| p.not_after = rcgen::date_time_ymd(2001, 1, 1));
        let early = self_signed(|p| p.not_before = rcgen::date_time_ymd(3001, 1, 1));
        let client =
            self_signed(|p| p.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]);
        let unlisted = (self_signed(|_| {}).0, self_signed(|_| {}).1);
        let cases = [
            ("host", expired),
            ("host", early),
            ("host", client),
            ("host", unlisted),
            ("other", self_signed(|_| {})),
        ];
        for (name, (anchors, tls)) in cases {
            let url = format!("https://{name}.test/");
            let (answer, heads) = through_proxy(&url, &anchors, TUNNEL, Some(tls)).await;
            let error = answer.unwrap_err().to_string();
            assert!(error.contains("invalid peer certificate"), "{error}");
            assert_eq!(heads.await.unwrap().len(), 1);
        }
    }
}
