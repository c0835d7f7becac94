//! HTTP/1.1 to the application in one pod, during one run of its containers.

use std::{
    io,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use http_body_util::{BodyExt, Full};
use hyper::{
    HeaderMap,
    body::{Bytes, Incoming},
    client::conn::http1::{self, SendRequest},
    header::{self, HeaderName, HeaderValue},
};
use hyper_util::rt::TokioIo;
use replication_core::{
    command::{ByteBuf, Headers, Request, Response, Sequence},
    journal::{Entry, SNAPSHOT_BYTES_MAX, Snapshot},
    responses::RESPONSE_BYTES_MAX,
};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::{PodNetwork, lock};

pub(crate) const SEQUENCE: &str = "mainstay-sequence";

/// Time for one request or snapshot. Every later write waits meanwhile.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(30);

/// How long a connection is reused. If a server closed one for being idle just as a write is sent,
/// the pod would have to be rebuilt; servers wait two seconds or more.
const IDLE_TIME_MAX: Duration = Duration::from_millis(900);

/// Headers that belong to one connection or to the framing of a body.
const HOP_BY_HOP: [&str; 8] = [
    "connection",
    "expect",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

pub(crate) type Outgoing = hyper::Request<Full<Bytes>>;
type Sender = SendRequest<Full<Bytes>>;

/// Why a request has no response.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The application has not seen the request.
    NotSent(String),
    /// The application may have applied any part of it.
    Interrupted(String),
}

impl From<Failure> for String {
    fn from((Failure::NotSent(why) | Failure::Interrupted(why)): Failure) -> Self {
        why
    }
}

pub(crate) struct Application {
    network: Arc<dyn PodNetwork>,
    port: u16,
    /// Cancelled before the containers start again, so that no request reaches the next run.
    ended: CancellationToken,
    idle: Mutex<Vec<(Sender, Instant)>>,
}

impl Application {
    pub(crate) fn new(network: Arc<dyn PodNetwork>, port: u16, ended: CancellationToken) -> Self {
        Self { network, port, ended, idle: Mutex::default() }
    }

    async fn connection(&self) -> io::Result<Sender> {
        if let Some(sender) = self.reusable() {
            return Ok(sender);
        }
        let stream = self.network.connect(self.port).await?;
        if self.ended.is_cancelled() {
            return Err(io::Error::other("the containers have restarted"));
        }
        stream.set_nodelay(true)?;
        let (sender, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        tokio::spawn(connection);
        Ok(sender)
    }

    fn reusable(&self) -> Option<Sender> {
        let mut idle = lock(&self.idle);
        let at = idle
            .iter()
            .rposition(|(sender, since)| sender.is_ready() && since.elapsed() < IDLE_TIME_MAX)?;
        Some(idle.remove(at).0)
    }

    /// Closes the connections that will not be used again. A server with one thread serves nobody
    /// else until then.
    pub(crate) fn close_idle(&self) {
        lock(&self.idle)
            .retain(|(sender, since)| !sender.is_closed() && since.elapsed() < IDLE_TIME_MAX);
    }

    /// Whether the application accepts connections.
    pub(crate) async fn is_listening(&self) -> bool {
        self.connection().await.is_ok()
    }

    async fn start(
        &self,
        request: Outgoing,
    ) -> Result<(Sender, hyper::Response<Incoming>), Failure> {
        let not_sent =
            |error| Failure::NotSent(format!("cannot connect to port {}: {error}", self.port));
        let mut sender = self.connection().await.map_err(not_sent)?;
        match sender.try_send_request(request).await {
            Ok(response) => Ok((sender, response)),
            Err(error) if error.message().is_some() => {
                Err(Failure::NotSent(error.into_error().to_string()))
            }
            Err(error) => Err(Failure::Interrupted(error.into_error().to_string())),
        }
    }

    /// Sends a read, and streams its response.
    pub(crate) async fn send(
        &self,
        request: Outgoing,
    ) -> Result<hyper::Response<Incoming>, Failure> {
        let (sender, response) = self.start(request).await?;
        lock(&self.idle).push((sender, Instant::now()));
        Ok(response)
    }

    /// Sends a request, and reads its response to the end.
    async fn call(&self, request: Outgoing, bytes_max: usize) -> Result<Response, Failure> {
        let calling = async {
            let (mut sender, response) = self.start(request).await?;
            let response = collect(response, bytes_max).await?;
            if sender.ready().await.is_ok() {
                lock(&self.idle).push((sender, Instant::now()));
            }
            Ok(response)
        };
        let late = |_| Failure::Interrupted(format!("no response within {RESPONSE_TIME_MAX:?}"));
        timeout(RESPONSE_TIME_MAX, calling).await.map_err(late)?
    }

    /// Sends a write, with the headers that let all replicas compute the same result.
    pub(crate) async fn deliver(&self, entry: &Entry) -> Result<Response, Failure> {
        let mut request = outgoing(&entry.request);
        let seed = HeaderValue::try_from(format!("{:032x}", entry.request.seed));
        request
            .headers_mut()
            .extend(seed.map(|seed| (HeaderName::from_static("mainstay-seed"), seed)));
        request.headers_mut().insert(SEQUENCE, entry.sequence.into());
        request.headers_mut().insert("mainstay-timestamp", entry.at.into());
        self.call(request, RESPONSE_BYTES_MAX).await
    }

    /// The application's state, with its media type.
    pub(crate) async fn snapshot(&self, path: &str) -> Result<(ByteBuf, String), String> {
        let response = successful(
            "GET",
            path,
            self.call(own_request("GET", path), SNAPSHOT_BYTES_MAX).await?,
        )?;
        let media_type = response.headers.iter().find(|(name, _)| name == "content-type");
        let media_type = media_type.map(|(_, value)| String::from_utf8_lossy(value).into_owned());
        Ok((response.body, media_type.unwrap_or_else(|| "application/octet-stream".into())))
    }

    /// Replaces the application's state.
    pub(crate) async fn restore(&self, path: &str, snapshot: &Snapshot) -> Result<(), Failure> {
        let mut request = own_request("PUT", path).map(|_| Full::from(snapshot.body.to_vec()));
        request.headers_mut().insert(SEQUENCE, snapshot.sequence.into());
        request.headers_mut().insert(header::CONTENT_LENGTH, snapshot.body.len().into());
        request
            .headers_mut()
            .extend(snapshot.media_type.parse().map(|value| (header::CONTENT_TYPE, value)));
        successful("PUT", path, self.call(request, RESPONSE_BYTES_MAX).await?)
            .map(drop)
            .map_err(Failure::Interrupted)
    }

    /// The last sequence number that the application has applied.
    pub(crate) async fn sequence(&self, path: &str) -> Result<Sequence, String> {
        let response = successful(
            "GET",
            path,
            self.call(own_request("GET", path), RESPONSE_BYTES_MAX).await?,
        )?;
        let number = String::from_utf8_lossy(&response.body).trim().parse();
        number.map_err(|_| format!("GET {path} must return only a decimal number"))
    }
}

fn own_request(method: &str, path: &str) -> Outgoing {
    let headers = vec![("host".to_owned(), ByteBuf::from("localhost"))];
    outgoing(&Request { method: method.into(), target: path.into(), headers, ..Request::default() })
}

fn successful(method: &str, path: &str, response: Response) -> Result<Response, String> {
    match response.status {
        200..300 => Ok(response),
        502 if response.headers.is_empty() => {
            Err(format!("{method} {path}: the response is too large"))
        }
        status => Err(format!("{method} {path} returned {status}")),
    }
}

/// Reads a response to its end. One that is too large becomes an error response, which is the same
/// for all replicas.
pub(crate) async fn collect(
    response: hyper::Response<Incoming>,
    bytes_max: usize,
) -> Result<Response, Failure> {
    let ((mut head, mut frames), mut body) = (response.into_parts(), Vec::new());
    while let Some(frame) = frames.frame().await {
        let frame = frame.map_err(|error| Failure::Interrupted(error.to_string()))?;
        body.extend_from_slice(
            frame.data_ref().filter(|_| body.len() <= bytes_max).map_or(&[], |data| data),
        );
    }
    if body.len() > bytes_max {
        let text = format!(
            "mainstay: the request was executed, but its response exceeds {bytes_max} bytes\n"
        );
        return Ok(Response { status: 502, headers: Vec::new(), body: ByteBuf::from(text) });
    }
    remove_hop_by_hop(&mut head.headers);
    Ok(Response { status: head.status.as_u16(), headers: stored(&head.headers), body: body.into() })
}

pub(crate) fn remove_hop_by_hop(headers: &mut HeaderMap) {
    while let Some(name) = headers.keys().find(|name| HOP_BY_HOP.contains(&name.as_str())).cloned()
    {
        headers.remove(name);
    }
}

pub(crate) fn stored(headers: &HeaderMap) -> Headers {
    headers
        .iter()
        .map(|(name, value)| (name.as_str().to_owned(), ByteBuf::from(value.as_bytes())))
        .collect()
}

/// The inverse of [`stored`].
pub(crate) fn header_map(headers: &Headers) -> HeaderMap {
    let parse = |(name, value): &(String, ByteBuf)| {
        name.parse::<HeaderName>().ok().zip(HeaderValue::from_bytes(value).ok())
    };
    headers.iter().filter_map(parse).collect()
}

/// A stored request as it is sent. hyper has parsed each part before.
pub(crate) fn outgoing(request: &Request) -> Outgoing {
    let mut outgoing = Outgoing::new(Full::from(request.body.to_vec()));
    *outgoing.method_mut() = request.method.parse().unwrap_or_default();
    *outgoing.uri_mut() = request.target.parse().unwrap_or_default();
    *outgoing.headers_mut() = header_map(&request.headers);
    outgoing
}
