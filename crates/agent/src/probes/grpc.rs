//! Checks the health of a gRPC server with one call of `grpc.health.v1.Health/Check`
//! (github.com/grpc/grpc/blob/master/doc/health-checking.md).
//!
//! Generated gRPC code would need a further dependency for two fields. So this module encodes the
//! messages itself, and uses hyper for HTTP/2.

use http_body_util::{BodyExt, Full, Limited};
use hyper::{HeaderMap, Request, StatusCode, body::Bytes, client::conn::http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpStream;

/// Maximum size in bytes of a response: a message has a prefix of five bytes and a content of two.
const RESPONSE_BYTES_MAX: usize = 1 << 10;

/// The length of the prefix of each message: one byte for compression, four for the length.
const PREFIX: usize = 5;

/// The names of `HealthCheckResponse.ServingStatus`, by number.
const STATUSES: [&str; 4] = ["UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN"];

/// The gRPC status that has a message of its own.
const UNIMPLEMENTED: &str = "12";

/// Checks that the server reports `service` as serving; errors use the kubelet's wording.
pub(crate) async fn check(stream: TcpStream, service: &str) -> Result<(), String> {
    let handshake = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(failed)?;
    let driving = tokio::spawn(connection);
    let call = async {
        let request = Request::post("http://localhost/grpc.health.v1.Health/Check")
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .header("user-agent", "kube-probe/mainstay")
            .body(Full::new(Bytes::from(question(service))))
            .map_err(failed)?;
        let answer = sender.send_request(request).await.map_err(failed)?;
        let (head, body) = answer.into_parts();
        if head.status != StatusCode::OK {
            return Err(failed(format!("HTTP status {}", head.status)));
        }
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await.map_err(failed)?;
        let trailers = body.trailers().cloned().unwrap_or_default();
        health(&head.headers, &trailers, &body.to_bytes())
    };
    let result = call.await;
    driving.abort();
    result
}

fn failed(cause: impl std::fmt::Display) -> String {
    format!("error: health rpc failed: {cause}")
}

/// A `HealthCheckRequest` with its prefix. The length of a service's name is a varint.
fn question(service: &str) -> Vec<u8> {
    const SERVICE_FIELD: u8 = 1 << 3 | 2;
    let mut message = Vec::new();
    if !service.is_empty() {
        message.push(SERVICE_FIELD);
        let mut length = service.len();
        while length >= 0x80 {
            message.push((length & 0x7f) as u8 | 0x80);
            length >>= 7;
        }
        message.push(length as u8);
        message.extend(service.bytes());
    }
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX).to_be_bytes();
    [&[0][..], &length, &message].concat()
}

/// Reads the health from a response. The gRPC status is in the trailers, or in the headers when
/// there is no body.
fn health(head: &HeaderMap, trailers: &HeaderMap, body: &[u8]) -> Result<(), String> {
    let text = |name: &str| {
        let value = trailers.get(name).or_else(|| head.get(name));
        value.and_then(|value| value.to_str().ok()).unwrap_or_default()
    };
    match text("grpc-status") {
        "0" => {}
        UNIMPLEMENTED => {
            let why = text("grpc-message");
            return Err(format!(
                "error: this server does not implement the grpc health protocol \
                 (grpc.health.v1.Health): {why}"
            ));
        }
        status => return Err(failed(format!("status {status}: {}", text("grpc-message")))),
    }
    match status(body.get(PREFIX..).unwrap_or_default()) {
        Some(1) => Ok(()),
        other => {
            let name = other.and_then(|n| STATUSES.get(usize::try_from(n).ok()?).copied());
            Err(format!("service unhealthy (responded with {:?})", name.unwrap_or(STATUSES[0])))
        }
    }
}

/// The field `status` of a `HealthCheckResponse`; 0 when the field is missing.
fn status(message: &[u8]) -> Option<u64> {
    const STATUS_FIELD: u8 = 1 << 3;
    match message {
        [] => Some(0),
        [STATUS_FIELD, value, ..] if *value < 0x80 => Some(u64::from(*value)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_check_request_is_length_prefixed() {
        assert_eq!(question(""), [0, 0, 0, 0, 0]);
        assert_eq!(question("db"), [&[0, 0, 0, 0, 4, 10, 2][..], b"db"].concat());
        let long = question(&"x".repeat(200));
        assert_eq!(long[..8], [0, 0, 0, 0, 203, 10, 0xc8, 1]);
    }

    #[test]
    fn health_responses_are_interpreted_as_by_the_kubelet() {
        let outcome = |status: &str, body: &[u8]| {
            let mut trailers = HeaderMap::new();
            trailers.insert("grpc-status", status.parse().unwrap());
            trailers.insert("grpc-message", "why".parse().unwrap());
            match health(&HeaderMap::new(), &trailers, body) {
                Ok(()) => "healthy".to_owned(),
                Err(why) => why,
            }
        };
        assert_eq!(outcome("0", &[0, 0, 0, 0, 2, 8, 1]), "healthy");
        let unhealthy = |name: &str| format!("service unhealthy (responded with {name:?})");
        assert_eq!(outcome("0", &[0, 0, 0, 0, 2, 8, 2]), unhealthy("NOT_SERVING"));
        assert_eq!(outcome("0", &[0, 0, 0, 0, 0]), unhealthy("UNKNOWN"));
        assert_eq!(outcome("5", &[]), "error: health rpc failed: status 5: why");
        let text = "error: this server does not implement the grpc health protocol \
                    (grpc.health.v1.Health): why";
        assert_eq!(outcome("12", &[]), text);
    }

    /// A server that answers like gRPC servers, over a real connection.
    #[tokio::test]
    async fn grpc_probe_works_over_http2() {
        use std::convert::Infallible;

        use http_body_util::StreamBody;
        use hyper::{Response, body::Frame, server::conn::http2, service::service_fn};

        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let answer = |request: Request<hyper::body::Incoming>| async move {
                    assert_eq!(request.uri().path(), "/grpc.health.v1.Health/Check");
                    let request = request.into_body().collect().await.unwrap().to_bytes();
                    let status = if request.ends_with(b"up") { 1 } else { 2 };
                    let mut trailers = HeaderMap::new();
                    trailers.insert("grpc-status", "0".parse().unwrap());
                    let body = Bytes::from(vec![0, 0, 0, 0, 2, 8, status]);
                    let frames = [Ok(Frame::data(body)), Ok(Frame::trailers(trailers))];
                    let frames = frames.map(|frame: Result<_, Infallible>| frame);
                    let body = StreamBody::new(futures_util::stream::iter(frames));
                    Ok::<_, Infallible>(Response::new(body))
                };
                let serving = http2::Builder::new(TokioExecutor::new())
                    .serve_connection(TokioIo::new(stream), service_fn(answer));
                tokio::spawn(async move {
                    let _end: Result<(), hyper::Error> = serving.await;
                });
            }
        });
        let ask =
            async |service: &str| check(TcpStream::connect(address).await.unwrap(), service).await;
        assert_eq!(ask("up").await, Ok(()));
        let down = ask("down").await.unwrap_err();
        assert_eq!(down, "service unhealthy (responded with \"NOT_SERVING\")");
    }
}
