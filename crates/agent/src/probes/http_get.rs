//! Sends the request of an `httpGet` probe or hook, with the kubelet's headers and redirects.

use http_body_util::{BodyExt, Empty, LengthLimitError, Limited};
use hyper::{
    HeaderMap, Request,
    body::Bytes,
    header::{ACCEPT, CONNECTION, HOST, HeaderName, HeaderValue, LOCATION, REFERER, USER_AGENT},
};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use url::{Host, Position, Url};

use super::{Purpose, RESPONSE_BYTES_MAX};

/// Maximum number of requests in a chain of redirects.
const REQUESTS_MAX: usize = 10;

/// The statuses whose `Location` is followed.
const REDIRECTS: [u16; 5] = [301, 302, 303, 307, 308];

/// The first request's URL. The path has a leading slash, and may have a query.
pub(super) fn url(tls: bool, host: &str, port: u16, path: &str) -> Result<Url, String> {
    let text =
        format!("{}://{}{path}", if tls { "https" } else { "http" }, host_and_port(host, port));
    Url::parse(&text).map_err(|error| format!("parse {text:?}: {error}"))
}

fn host_and_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

pub(super) async fn connect(host: &str, port: u16) -> Result<TcpStream, String> {
    let stream = TcpStream::connect((host, port)).await;
    stream.map_err(|e| format!("dial tcp {}: {e}", host_and_port(host, port)))
}

/// Requests a URL and follows redirects on its host. A probe needs a status from 200 to 399, which
/// a redirect to another host has; a hook only needs a response. Returns a warning, if any.
pub(super) async fn run(
    purpose: Purpose,
    mut url: Url,
    own: &[(String, String)],
) -> Result<Option<String>, String> {
    let mut headers = headers(purpose, own)?;
    for _ in 0..REQUESTS_MAX {
        let Reply { status, location, body } = get(&url, headers.clone()).await?;
        let location = location.filter(|_| REDIRECTS.contains(&status));
        let next = location.as_ref().map(|location| url.join(location)).transpose();
        let next = next
            .map_err(|e| format!("Get {:?}: failed to parse Location header: {e}", url.as_str()))?;
        let Some(next) = next.filter(|next| next.host() == url.host()) else {
            return match (purpose, status) {
                (Purpose::Hook, _) | (_, 200..300) => Ok(None),
                (_, 300..400) => Ok(Some(format!(
                    "Probe terminated redirects, Response body: {}",
                    String::from_utf8_lossy(&body)
                ))),
                _ => Err(format!("HTTP probe failed with statuscode: {status}")),
            };
        };
        // A `Host` of the probe applies as long as the redirects name no host.
        if location.is_some_and(|location| Url::parse(&location).is_ok()) {
            headers.remove(HOST);
        }
        let has_own_referer = own.iter().any(|(name, _)| name.eq_ignore_ascii_case("referer"));
        if let (Ok(referer), false) = (url.as_str().parse(), has_own_referer) {
            headers.insert(REFERER, referer);
        }
        url = next;
    }
    Err(format!("Get {:?}: stopped after {REQUESTS_MAX} redirects", url.as_str()))
}

/// The headers of the spec, with the defaults that they do not replace or remove.
fn headers(purpose: Purpose, own: &[(String, String)]) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for (name, value) in own {
        let invalid = |error: &dyn std::fmt::Display| format!("header {name:?}: {error}");
        let parsed: HeaderName = name.parse().map_err(|e| invalid(&e))?;
        headers.append(parsed, HeaderValue::from_str(value.trim()).map_err(|e| invalid(&e))?);
    }
    let agent = match purpose {
        Purpose::Probe => "kube-probe/1.37",
        Purpose::Hook => "kube-lifecycle/1.37",
    };
    for (name, default) in [(USER_AGENT, agent), (ACCEPT, "*/*"), (CONNECTION, "close")] {
        headers.entry(name).or_insert(HeaderValue::from_static(default));
    }
    for name in [USER_AGENT, ACCEPT, HOST] {
        if headers.get(&name).is_some_and(HeaderValue::is_empty) {
            headers.remove(name);
        }
    }
    Ok(headers)
}

/// What counts of a response.
struct Reply {
    status: u16,
    location: Option<String>,
    /// Empty if it is too long.
    body: Bytes,
}

async fn get(url: &Url, mut headers: HeaderMap) -> Result<Reply, String> {
    let failed = |error: &dyn std::fmt::Display| format!("Get {:?}: {error}", url.as_str());
    let host = match (url.scheme(), url.host()) {
        ("http" | "https", Some(Host::Ipv6(address))) => address.to_string(),
        ("http" | "https", Some(host)) => host.to_string(),
        (scheme, _) => return Err(failed(&format!("unsupported protocol scheme {scheme:?}"))),
    };
    let port = url.port_or_known_default().unwrap_or_default();
    let authority = host_and_port(&host, port).parse().map_err(|e| failed(&e))?;
    headers.entry(HOST).or_insert(authority);
    let request = Request::get(&url[Position::BeforePath..Position::AfterQuery]);
    let mut request = request.body(Empty::new()).map_err(|e| failed(&e))?;
    *request.headers_mut() = headers;
    let stream = connect(&host, port).await?;
    let reply = if url.scheme() == "https" {
        let name = rustls::pki_types::ServerName::try_from(host).map_err(|e| failed(&e))?;
        let stream = ingress::pod_connector()?.connect(name, stream).await;
        send(stream.map_err(|e| failed(&e))?, request).await
    } else {
        send(stream, request).await
    };
    reply.map_err(|e| failed(&e))
}

/// Sends a request, and reads the start of the response. A body that breaks off is an error.
async fn send<S>(stream: S, request: Request<Empty<Bytes>>) -> Result<Reply, String>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
{
    let mut builder = hyper::client::conn::http1::Builder::new();
    // Some small servers compare the names of headers by case.
    let handshake = builder.title_case_headers(true).handshake(TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.map_err(|e| e.to_string())?;
    let exchange = async {
        let (head, body) =
            sender.send_request(request).await.map_err(|e| e.to_string())?.into_parts();
        let body = match Limited::new(body, RESPONSE_BYTES_MAX).collect().await {
            Ok(body) => body.to_bytes(),
            Err(error) if error.is::<LengthLimitError>() => Bytes::new(),
            Err(error) => return Err(error.to_string()),
        };
        let location = head.headers.get(LOCATION).filter(|location| !location.is_empty());
        let location = location.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
        Ok(Reply { status: head.status.as_u16(), location, body })
    };
    // The connection must be polled for the exchange to make progress; the exchange notices the end
    // or failure of the connection by itself.
    let drive = async {
        let _end = connection.await;
        std::future::pending().await
    };
    tokio::select! {
        biased;
        reply = exchange => reply,
        never = drive => never,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// The result of a request, and the requests that the server got. It answers `/STATUS` with
    /// that status, `/to/LOCATION` with a redirect, and `/short` with half a body.
    async fn exchange(
        purpose: Purpose,
        path: &str,
        headers: &[(&str, &str)],
    ) -> (Result<(), String>, Vec<String>) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (port, seen) =
            (listener.local_addr().unwrap().port(), Arc::new(Mutex::new(Vec::new())));
        let requests = seen.clone();
        let server = tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = String::new();
                while !request.ends_with("\r\n\r\n") {
                    request.push(stream.read_u8().await.unwrap().into());
                }
                let path = request.split(' ').nth(1).unwrap();
                let head = match path.strip_prefix("/to/") {
                    Some("loop") => format!("302 \r\nlocation: {path}"),
                    Some(to) if to.contains(':') => {
                        format!("301 \r\nlocation: {}", to.replace("PORT", &port.to_string()))
                    }
                    Some(to) => format!("301 \r\nlocation: /{to}"),
                    None if path == "/short" => "200 \r\ncontent-length: 9".to_owned(),
                    None => format!("{} ", &path[1..4]),
                };
                requests.lock().unwrap().push(request.replace(&port.to_string(), "PORT"));
                stream.write_all(format!("HTTP/1.1 {head}\r\n\r\nbody").as_bytes()).await.unwrap();
            }
        });
        let headers =
            Vec::from_iter(headers.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())));
        let result = run(purpose, url(false, "127.0.0.1", port, path).unwrap(), &headers).await;
        server.abort();
        let seen = seen.lock().unwrap().clone();
        (result.map(drop), seen)
    }

    #[tokio::test]
    async fn redirects_are_followed_on_the_same_host_only() {
        let result = async |path| exchange(Purpose::Probe, path, &[]).await.0;
        let unavailable = Err("HTTP probe failed with statuscode: 503".to_owned());
        assert_eq!(result("/to/200").await, Ok(()));
        assert_eq!(result("/to/to/503").await, unavailable);
        assert_eq!(result("/to/http://127.0.0.1:PORT/503").await, unavailable);
        assert_eq!(result("/to/http://localhost:PORT/503").await, Ok(()));
        assert_eq!(result("/302").await, Ok(()));
        let (result, requests) = exchange(Purpose::Probe, "/to/loop", &[]).await;
        assert!(result.unwrap_err().ends_with("stopped after 10 redirects"));
        assert_eq!(requests.len(), 10);
    }

    #[tokio::test]
    async fn requests_have_the_headers_of_the_kubelet() {
        let lines = |request: &String| {
            let mut lines = Vec::from_iter(request.trim().lines());
            lines[1..].sort_unstable();
            lines.join("|")
        };
        let (_, plain) = exchange(Purpose::Probe, "/200 a?b=c d#e", &[]).await;
        assert_eq!(
            lines(&plain[0]),
            "GET /200%20a?b=c%20d HTTP/1.1|Accept: */*|Connection: close|Host: 127.0.0.1:PORT|User-Agent: kube-probe/1.37"
        );
        let own = [("host", "shop"), ("accept", ""), ("user-agent", ""), ("x-key", "1")];
        let (_, redirected) = exchange(Purpose::Probe, "/to/200", &own).await;
        assert_eq!(
            lines(&redirected[1]),
            "GET /200 HTTP/1.1|Connection: close|Host: shop|Referer: http://127.0.0.1:PORT/to/200|X-Key: 1"
        );
    }

    #[tokio::test]
    async fn hook_takes_any_status_and_probe_no_broken_body() {
        assert_eq!(exchange(Purpose::Hook, "/500", &[]).await.0, Ok(()));
        assert!(exchange(Purpose::Probe, "/short", &[]).await.0.is_err());
        assert_eq!(url(true, "fd00::1", 8443, "/").unwrap().as_str(), "https://[fd00::1]:8443/");
    }
}
