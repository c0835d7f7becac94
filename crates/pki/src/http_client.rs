//! Sends one HTTP request and reads the response: between servers, and from an agent or the CLI to
//! a server. No proxy is used.
//!
//! A response is returned once its headers have arrived, even if the peer closes the connection in
//! the middle of the body.

use std::{error::Error, sync::Arc, time::Duration};

use http_body_util::{BodyExt, Full};
use hyper::{
    HeaderMap, Request, Response, StatusCode,
    body::{Body, Bytes, Incoming},
    client::conn::http1::{self, SendRequest},
    header,
};
use hyper_util::rt::TokioIo;
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::{Instant, timeout, timeout_at},
};
use tokio_rustls::{TlsConnector, client::TlsStream};

/// The limits of a request.
#[derive(Clone, Copy, Debug)]
pub struct RequestLimits {
    /// Time limit for the connection, including the TLS handshake.
    pub connect: Duration,
    /// Time limit for the whole response, including the connection.
    pub answer: Duration,
    /// Maximum size of the response body in bytes.
    pub bytes: usize,
}

/// The reason for a missing or incomplete response.
#[derive(Debug, thiserror::Error)]
pub enum HttpRequestError {
    /// The address or the request is invalid: repeating the request does not help.
    #[error("{0}")]
    Malformed(String),
    /// The request was not sent: the caller may send it to another server.
    #[error("{0}")]
    Unreachable(String),
    /// The request was sent, and may have taken effect.
    #[error("{0}")]
    Unanswered(String),
}

/// The response of a peer.
#[derive(Debug)]
pub struct Answer {
    /// The HTTP status.
    pub status: StatusCode,
    /// The HTTP headers.
    pub headers: HeaderMap,
    /// The body, as far as it arrived within the limits.
    pub beginning: Vec<u8>,
    /// Whether the body is complete, and otherwise the reason.
    pub end: Result<(), HttpRequestError>,
}

impl Answer {
    /// Reads the body of a response that was [opened](open), within a time limit.
    pub async fn read(response: Response<Incoming>, bytes_max: usize, within: Duration) -> Self {
        let (head, mut body) = response.into_parts();
        let mut beginning = Vec::new();
        let reading = read_into(&mut beginning, &mut body, bytes_max);
        let late = |_| {
            HttpRequestError::Unanswered(format!("the response was not complete within {within:?}"))
        };
        let end = timeout(within, reading).await.map_err(late).flatten();
        Self { status: head.status, headers: head.headers, beginning, end }
    }

    /// The body; an incomplete body is an error.
    pub fn body(self) -> Result<Vec<u8>, HttpRequestError> {
        self.end.map(|()| self.beginning)
    }
}

async fn read_into(
    beginning: &mut Vec<u8>,
    body: &mut Incoming,
    bytes_max: usize,
) -> Result<(), HttpRequestError> {
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|e| unanswered("the response was interrupted", &e))?;
        let data = frame.into_data().unwrap_or_default();
        let room = bytes_max - beginning.len();
        beginning.extend_from_slice(&data[..data.len().min(room)]);
        if data.len() > room {
            let text = format!("the response exceeds {bytes_max} bytes");
            return Err(HttpRequestError::Unanswered(text));
        }
    }
    Ok(())
}

/// Sends a request to the peer at `address` (`host:port`) and reads the response. Without `tls` the
/// request is not encrypted. Redirects are not followed.
pub async fn request(
    tls: Option<Arc<ClientConfig>>,
    address: &str,
    request: Request<Bytes>,
    limits: RequestLimits,
) -> Result<Answer, HttpRequestError> {
    let deadline = Instant::now() + limits.answer;
    let late = |_| HttpRequestError::Unanswered(format!("no response within {:?}", limits.answer));
    let opened = timeout_at(deadline, open(tls, address, request, limits.connect)).await;
    let response = opened.map_err(late).flatten()?;
    Ok(Answer::read(response, limits.bytes, deadline - Instant::now()).await)
}

/// As [`request()`], over an existing connection. The peer must present a certificate for `host`.
pub async fn request_over(
    tls: Arc<ClientConfig>,
    host: &str,
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    request: Request<Bytes>,
    limits: RequestLimits,
) -> Result<Answer, HttpRequestError> {
    let deadline = Instant::now() + limits.answer;
    let late = |_| HttpRequestError::Unanswered(format!("no response within {:?}", limits.answer));
    let asking = send_over(tls, host, stream, request.map(Full::new));
    let response = timeout_at(deadline, asking).await.map_err(late).flatten()?;
    Ok(Answer::read(response, limits.bytes, deadline - Instant::now()).await)
}

/// As [`request_over`], with streamed bodies and without a time limit.
pub async fn send_over<B>(
    tls: Arc<ClientConfig>,
    host: &str,
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    request: Request<B>,
) -> Result<Response<Incoming>, HttpRequestError>
where
    B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    send_on(secure(tls, host, stream).await?, request).await
}

/// Starts TLS on a connection. The peer must present a certificate for `host`.
pub async fn secure<S: AsyncRead + AsyncWrite + Unpin>(
    tls: Arc<ClientConfig>,
    host: &str,
    stream: S,
) -> Result<TlsStream<S>, HttpRequestError> {
    let name = ServerName::try_from(host.to_owned())
        .map_err(|e| HttpRequestError::Malformed(format!("{host:?}: {e}")))?;
    TlsConnector::from(tls).connect(name, stream).await.map_err(|e| unreachable(&e))
}

/// Sends a request on a connection that is ready for it.
pub async fn send_on<B>(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    request: Request<B>,
) -> Result<Response<Incoming>, HttpRequestError>
where
    B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    converse(stream).await?.send_request(request).await.map_err(|e| unanswered("no response", &e))
}

/// Posts JSON to the server at `address` (`host:port`) and reads its response.
pub async fn post(
    tls: Arc<ClientConfig>,
    address: &str,
    path: &str,
    json: Vec<u8>,
    limits: RequestLimits,
) -> Result<Answer, HttpRequestError> {
    let request = Request::post(path)
        .header(header::CONTENT_TYPE, "application/json")
        .header(header::ACCEPT, "application/json")
        .body(Bytes::from(json))
        .map_err(|e| HttpRequestError::Malformed(format!("{path:?}: {e}")))?;
    self::request(Some(tls), address, request, limits).await
}

/// Sends a request as [`request()`] does, and returns the response as a stream. `connect` limits
/// only the time for the connection, since a followed log never ends.
pub async fn open(
    tls: Option<Arc<ClientConfig>>,
    address: &str,
    request: Request<Bytes>,
    connect: Duration,
) -> Result<Response<Incoming>, HttpRequestError> {
    send(tls, address, request.map(Full::new), connect).await
}

/// As [`open`], with a streamed body, which need not fit into memory.
pub async fn send<B>(
    tls: Option<Arc<ClientConfig>>,
    address: &str,
    mut request: Request<B>,
    connect: Duration,
) -> Result<Response<Incoming>, HttpRequestError>
where
    B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    let host = header::HeaderValue::from_str(address);
    let host = host.map_err(|e| HttpRequestError::Malformed(format!("{address:?}: {e}")))?;
    request.headers_mut().entry(header::HOST).or_insert(host);
    let connecting = async {
        match tls {
            Some(tls) => converse(dial(tls, address).await?).await,
            None => converse(reach(address).await?).await,
        }
    };
    let late = |_| HttpRequestError::Unreachable(format!("connection timed out after {connect:?}"));
    let mut sender = timeout(connect, connecting).await.map_err(late).flatten()?;
    sender.send_request(request).await.map_err(|e| unanswered("no response", &e))
}

/// Connects to the server at `address` (`host:port`), which must present a certificate for that
/// host.
pub async fn dial(
    tls: Arc<ClientConfig>,
    address: &str,
) -> Result<TlsStream<TcpStream>, HttpRequestError> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
        .map_err(|e| HttpRequestError::Malformed(format!("{address:?}: {e}")))?;
    let stream = reach(address).await?;
    TlsConnector::from(tls).connect(name, stream).await.map_err(|e| unreachable(&e))
}

/// Opens a TCP connection to `address` (`host:port`).
pub async fn reach(address: &str) -> Result<TcpStream, HttpRequestError> {
    let stream = crate::tcp::connect(address).await.map_err(|e| unreachable(&e))?;
    // Requests are small, and the caller waits for the response.
    stream.set_nodelay(true).map_err(|e| unreachable(&e))?;
    Ok(stream)
}

pub(super) async fn converse<B>(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> Result<SendRequest<B>, HttpRequestError>
where
    B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    let shaken = http1::handshake(TokioIo::new(stream)).await;
    let (sender, connection) = shaken.map_err(|e| unreachable(&e))?;
    // The connection runs in a separate task, so that its closing never overtakes a response that
    // has arrived. When the connection breaks, the response reports the error. The task exits when
    // no caller waits for a response.
    tokio::spawn(async move { connection.with_upgrades().await.ok() });
    Ok(sender)
}

pub(super) fn unreachable(error: &dyn Error) -> HttpRequestError {
    HttpRequestError::Unreachable(chain(error))
}

pub(super) fn unanswered(what: &str, error: &dyn Error) -> HttpRequestError {
    HttpRequestError::Unanswered(format!("{what}: {}", chain(error)))
}

/// An error with its causes: the message of an HTTP error alone has little information.
fn chain(error: &dyn Error) -> String {
    let causes = std::iter::successors(error.source(), |&cause| cause.source());
    causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    use super::*;

    const LIMITS: RequestLimits = RequestLimits {
        connect: Duration::from_secs(30),
        answer: Duration::from_secs(30),
        bytes: 8,
    };

    /// Sends a request to a peer that reads it, responds with `text` and closes.
    async fn answer(text: &'static str) -> Result<Answer, HttpRequestError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let peer = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut question = Vec::new();
            while !question.ends_with(b"\r\n\r\n") {
                question.push(stream.read_u8().await.unwrap());
            }
            stream.write_all(text.as_bytes()).await.unwrap();
            String::from_utf8(question).unwrap()
        });
        let answer = super::request(None, &address, Request::new(Bytes::new()), LIMITS).await;
        assert!(peer.await.unwrap().contains(&format!("host: {address}\r\n")));
        answer
    }

    /// Must not happen: a response that has arrived is lost because its connection closes, so that
    /// the request is repeated.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn received_response_is_returned_even_if_the_connection_closes() {
        for _ in 0..50 {
            let whole = answer("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").await.unwrap();
            assert_eq!((whole.status, whole.body().unwrap()), (StatusCode::OK, b"ok".to_vec()));
            let closed = answer("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\nok").await.unwrap();
            assert_eq!((closed.status, closed.body().unwrap()), (StatusCode::OK, b"ok".to_vec()));
            let half = answer("HTTP/1.1 200 OK\r\ncontent-length: 7\r\n\r\nok").await.unwrap();
            assert_eq!((half.status, &half.beginning[..]), (StatusCode::OK, &b"ok"[..]));
            assert!(
                half.body().unwrap_err().to_string().starts_with("the response was interrupted: ")
            );
        }
    }

    #[tokio::test]
    async fn oversized_response_keeps_only_its_prefix() {
        let long = answer("HTTP/1.1 502 Bad\r\ncontent-length: 9\r\n\r\n123456789").await.unwrap();
        assert_eq!((long.status.as_u16(), &long.beginning[..]), (502, &b"12345678"[..]));
        assert_eq!(long.body().unwrap_err().to_string(), "the response exceeds 8 bytes");
        let full = answer("HTTP/1.1 200 OK\r\ncontent-length: 8\r\n\r\n12345678").await.unwrap();
        assert_eq!(full.body().unwrap(), b"12345678");
    }

    /// The sender of a change must know whether the change may have happened.
    #[tokio::test]
    async fn unreachable_and_unanswered_requests_give_different_errors() {
        assert!(matches!(answer("").await, Err(HttpRequestError::Unanswered(_))));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let question = || Request::new(Bytes::new());
        let soon = RequestLimits { answer: Duration::from_millis(50), ..LIMITS };
        let late = super::request(None, &address, question(), soon).await.unwrap_err();
        assert!(matches!(late, HttpRequestError::Unanswered(_)), "{late}");
        assert_eq!(late.to_string(), "no response within 50ms");
        drop(listener);
        let nobody = super::request(None, &address, question(), LIMITS).await;
        assert!(matches!(nobody, Err(HttpRequestError::Unreachable(_))), "{nobody:?}");
    }
}
