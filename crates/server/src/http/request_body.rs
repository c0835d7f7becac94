//! A request body that is drained even after the response is sent.
//!
//! A rate-limited or unauthenticated client gets its response before the body is read. If the rest
//! of the body were dropped, HTTP/2 would reset the stream, and a client that is still sending
//! might see the reset instead of the response. So the server reads and discards the rest, within
//! limits.

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use axum::body::{Body, Bytes};
use futures_util::StreamExt;
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};

/// Maximum bytes to discard: the webhook payload limit. If a client sends more, the stream is
/// reset.
const REST_BYTES_MAX: usize = 1 << 20;

/// Time for reading the rest.
const REST_MAX: Duration = Duration::from_secs(5);

/// A body that is read to its end even when it is dropped; `None` after its end.
pub(crate) struct RequestBody(Option<Incoming>);

impl RequestBody {
    pub(crate) fn new(body: Incoming) -> Self {
        Self(Some(body))
    }
}

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Some(body) = &mut self.0 else { return Poll::Ready(None) };
        let frame = Pin::new(body).poll_frame(context);
        if matches!(frame, Poll::Ready(None | Some(Err(_)))) {
            self.0 = None;
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(HttpBody::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or(SizeHint::with_exact(0), HttpBody::size_hint)
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if let Some(rest) = self.0.take().filter(|body| !body.is_end_stream()) {
            tokio::spawn(discard(rest));
        }
    }
}

async fn discard(rest: Incoming) {
    let mut pieces = Body::new(rest).into_data_stream();
    let reading = async {
        let mut bytes = 0;
        while bytes <= REST_BYTES_MAX
            && let Some(Ok(piece)) = pieces.next().await
        {
            bytes += piece.len();
        }
    };
    // On a timeout the rest is dropped too.
    tokio::time::timeout(REST_MAX, reading).await.ok();
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use hyper::{Request, Response, StatusCode, service::service_fn};
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use tokio::sync::oneshot;

    use super::*;

    /// A stream must not be reset while the client is still sending.
    #[tokio::test]
    async fn early_response_lets_the_client_finish_sending_its_body() {
        let (near, far) = tokio::io::duplex(1 << 16);
        let refuse = service_fn(|request: Request<Incoming>| async {
            drop(request.map(RequestBody::new));
            let refused = Response::builder().status(StatusCode::TOO_MANY_REQUESTS);
            Ok::<_, Infallible>(refused.body(Body::empty()).unwrap())
        });
        let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        tokio::spawn(server.serve_connection(TokioIo::new(far), refuse));
        let shaken =
            hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(near));
        let (mut sender, connection) = shaken.await.unwrap();
        tokio::spawn(connection);

        let (answered, goes_on) = oneshot::channel::<()>();
        let (sent, all) = oneshot::channel();
        let piece = || Ok::<_, Infallible>(Bytes::from_static(&[b'x'; 4096]));
        let rest = async move {
            goes_on.await.unwrap();
            futures_util::stream::iter((0..100).map(move |_| piece()))
        };
        let end = async move {
            sent.send(()).unwrap();
            piece()
        };
        let body = futures_util::stream::once(async move { piece() })
            .chain(futures_util::stream::once(rest).flatten())
            .chain(futures_util::stream::once(end));
        let request = Request::post("http://localhost/").body(Body::from_stream(body)).unwrap();
        let answer = sender.send_request(request).await.unwrap();
        assert_eq!(answer.status(), StatusCode::TOO_MANY_REQUESTS);
        answered.send(()).unwrap();
        all.await.expect("everything was sent");
    }
}
