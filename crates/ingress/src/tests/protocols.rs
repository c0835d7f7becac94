//! Protocols beyond a single request and response: streams, WebSockets, HTTP/2, gRPC.

use std::convert::Infallible;

use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::{
    HeaderMap, Request, Response, StatusCode, Version,
    body::{Bytes, Frame},
    client::conn::{http1, http2},
    header::{CONNECTION, UPGRADE},
    upgrade::on,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use model::Timestamp;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::mpsc,
};
use tokio_rustls::TlsAcceptor;

use super::{
    backend::{Backend, text},
    world::{World, all, get, read},
};

type Parts = mpsc::UnboundedSender<Bytes>;

/// A body, and the sender for its parts.
fn parts() -> (Parts, StreamBody<impl stream::Stream<Item = Result<Frame<Bytes>, Infallible>>>) {
    let (send, receive) = mpsc::unbounded_channel::<Bytes>();
    let parts = stream::unfold(receive, |mut parts| async move {
        parts.recv().await.map(|part| (Ok(Frame::data(part)), parts))
    });
    (send, StreamBody::new(parts))
}

/// Starts a server that sends back each part of a body as it arrives.
async fn echo() -> Backend {
    Backend::new(|request| {
        Box::pin(async move {
            let body = request.into_body();
            let parts = stream::unfold(body, |mut body| async move {
                let frame = body.frame().await?.ok()?;
                Some((Ok::<_, Infallible>(frame), body))
            });
            // Boxed bodies must be `Sync`, and this stream is not.
            Response::new(BodyExt::boxed(StreamBody::new(sync(parts))))
        })
    })
    .await
}

/// Turns a stream into one that is `Sync`, as boxed bodies must be.
fn sync<T: Send + 'static>(
    parts: impl stream::Stream<Item = T> + Send + 'static,
) -> impl stream::Stream<Item = T> + Send + Sync {
    let (send, receive) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        let mut parts = std::pin::pin!(parts);
        while let Some(part) = parts.next().await {
            if send.send(part).is_err() {
                return;
            }
        }
    });
    stream::unfold(receive, |mut parts| async move { parts.recv().await.map(|part| (part, parts)) })
}

/// What must not happen: a proxy that reads a whole body before it forwards the first part.
#[tokio::test]
async fn bodies_stream_both_ways_at_once() {
    let backend = echo().await;
    let world = World::new(all(&[backend.at], &[])).await;
    let stream = TcpStream::connect(world.http).await.unwrap();
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let (send, body) = parts();
    let request = Request::post("/").header("host", "web.example").body(body).unwrap();
    send.send("one".into()).unwrap();
    let mut answer = sender.send_request(request).await.unwrap().into_body();
    for part in ["one", "two", "three"] {
        let heard = answer.frame().await.unwrap().unwrap().into_data().unwrap();
        assert_eq!(heard, part);
        send.send(if part == "one" { "two" } else { "three" }.into()).unwrap();
    }
}

#[tokio::test]
async fn websockets_are_proxied() {
    let backend = Backend::new(|mut request| {
        Box::pin(async move {
            assert_eq!(request.headers()[UPGRADE], "websocket");
            let upgraded = on(&mut request);
            tokio::spawn(async move {
                let mut io = TokioIo::new(upgraded.await.unwrap());
                let mut word = [0; 4];
                io.read_exact(&mut word).await.unwrap();
                word.reverse();
                io.write_all(&word).await.unwrap();
            });
            let mut answer = text("");
            *answer.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
            answer.headers_mut().insert(UPGRADE, "websocket".parse().unwrap());
            answer.headers_mut().insert(CONNECTION, "Upgrade".parse().unwrap());
            answer
        })
    })
    .await;
    let world = World::new(all(&[backend.at], &[])).await;
    let mut request = get("web.example", "/chat");
    request.headers_mut().insert(UPGRADE, "websocket".parse().unwrap());
    request.headers_mut().insert(CONNECTION, "keep-alive, Upgrade".parse().unwrap());
    let response = world.ask(request).await;
    assert_eq!(response.status(), StatusCode::SWITCHING_PROTOCOLS);
    assert_eq!(response.headers()[UPGRADE], "websocket");
    let mut io = TokioIo::new(on(response).await.unwrap());
    io.write_all(b"ping").await.unwrap();
    let mut word = String::new();
    io.read_to_string(&mut word).await.unwrap();
    assert_eq!(word, "gnip");
}

#[tokio::test]
async fn http_2_is_negotiated_with_clients_that_support_it() {
    let backend = Backend::echoing().await;
    let world = World::new(all(&[backend.at], &[])).await;
    let stream = world.tls("web.example", &[b"h2", b"http/1.1"]).await;
    assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
    let io = TokioIo::new(stream);
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), io).await.unwrap();
    tokio::spawn(connection);
    let request =
        Request::get("https://web.example/x").header("cookie", "a=1").header("cookie", "b=2");
    let response = sender.send_request(request.body(Full::<Bytes>::default()).unwrap()).await;
    let (status, words) = read(response.unwrap()).await;
    assert_eq!(status, StatusCode::OK);
    for line in
        ["HTTP/1.1 GET /x", "host: web.example", "cookie: a=1; b=2", "x-forwarded-proto: https"]
    {
        assert!(words.lines().any(|found| found == line), "{line} in\n{words}");
    }

    let io = TokioIo::new(world.tls("web.example", &[]).await);
    let (mut sender, connection) = http1::handshake(io).await.unwrap();
    tokio::spawn(connection);
    let response = sender.send_request(get("web.example", "/")).await.unwrap();
    assert_eq!(response.status(), StatusCode::OK);
}

/// A gRPC call uses HTTP/2 on both sides, and its status comes after the body.
#[tokio::test]
async fn grpc_trailers_are_forwarded() {
    let backend = Backend::new(|request| {
        Box::pin(async move {
            assert_eq!(request.version(), Version::HTTP_2);
            assert_eq!(request.headers()["te"], "trailers");
            assert_eq!(request.uri().authority().unwrap(), "web.example");
            let sent = request.into_body().collect().await.unwrap().to_bytes();
            let trailers =
                HeaderMap::from_iter([("grpc-status".parse().unwrap(), "0".parse().unwrap())]);
            let frames = [Frame::data(sent), Frame::trailers(trailers)].map(Ok::<_, Infallible>);
            Response::new(BodyExt::boxed(StreamBody::new(stream::iter(frames))))
        })
    })
    .await;
    let world = World::new(all(&[backend.at], &[("backend-protocol", "GRPC")])).await;
    let io = TokioIo::new(world.tls("web.example", &[b"h2"]).await);
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), io).await.unwrap();
    tokio::spawn(connection);
    let request = Request::post("https://web.example/shop.Orders/Place").header("te", "trailers");
    let request = request.body(Full::new(Bytes::from_static(b"order"))).unwrap();
    let response = sender.send_request(request).await.unwrap();
    let answer = response.into_body().collect().await.unwrap();
    assert_eq!(answer.trailers().unwrap()["grpc-status"], "0");
    assert_eq!(answer.to_bytes(), "order");
}

/// The proxy accepts any certificate of a pod, as most pods create their own.
#[tokio::test]
async fn https_backend_protocol_connects_over_tls() {
    let now = Timestamp(1_800_000_000_000);
    let leaf = pki::Leaf { names: vec!["pod".into()], days: 9, ..pki::Leaf::default() };
    let ca = pki::Ca::generate("test", now).unwrap();
    let config = pki::server(ca.certificate(), &ca.issue(&leaf, now).unwrap(), &[]).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    tokio::spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        let mut stream = TlsAcceptor::from(config).accept(stream).await.unwrap();
        let mut head = [0; 1024];
        assert!(stream.read(&mut head).await.unwrap() > 0);
        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 6\r\n\r\nsecret").await.unwrap();
        // Keeps the connection open until the client has read the response.
        let _closed = stream.read(&mut head).await;
    });
    let world = World::new(all(&[at], &[("backend-protocol", "HTTPS")])).await;
    assert_eq!(world.get("/").await, (StatusCode::OK, "secret".to_owned()));
}
