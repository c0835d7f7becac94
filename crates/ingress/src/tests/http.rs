//! Plain requests: their routes, their headers, and the responses without a reachable pod.

use std::{
    net::{Ipv6Addr, SocketAddr},
    time::Duration,
};

use futures_util::{FutureExt, future::pending};
use http_body_util::{BodyExt, Full};
use hyper::{Request, StatusCode, client::conn::http1};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::sleep,
};

use super::{
    backend::{Backend, text},
    world::{World, all, any_port, get, read},
};
use crate::{Addresses, Ingress, PortState, Series};

#[tokio::test]
async fn backend_receives_the_original_uri_and_x_forwarded_headers() {
    let backend = Backend::echoing().await;
    let world = World::new(all(&[backend.at], &[])).await;
    let request = Request::get("/a%20b?c=d%2F")
        .header("host", "web.example:8080")
        .header("x-forwarded-for", "6.6.6.6")
        .header("connection", "keep-alive, x-secret")
        .header("x-secret", "between us")
        .header("cookie", "a=b");
    let (status, words) = read(world.ask(request.body(Full::default()).unwrap()).await).await;
    assert_eq!(status, StatusCode::OK);
    let port = world.http.port();
    for line in [
        "HTTP/1.1 GET /a%20b?c=d%2F".to_owned(),
        "host: web.example:8080".to_owned(),
        "x-forwarded-for: 127.0.0.1".to_owned(),
        "x-forwarded-proto: http".to_owned(),
        "x-forwarded-host: web.example:8080".to_owned(),
        format!("x-forwarded-port: {port}"),
        "cookie: a=b".to_owned(),
    ] {
        assert!(words.lines().any(|found| found == line), "{line} in\n{words}");
    }
    assert!(!words.contains("6.6.6.6") && !words.contains("x-secret"), "{words}");
}

#[tokio::test]
async fn missing_route_or_endpoints_return_descriptive_errors() {
    let world = World::new(all(&[], &[])).await;
    assert_eq!(
        world.get("/").await,
        (
            StatusCode::SERVICE_UNAVAILABLE,
            "503 Service Unavailable: no pod is ready; try again later\n".to_owned()
        )
    );
    let (status, words) = read(world.ask(get("other.example", "/")).await).await;
    assert_eq!(
        (status, words.as_str()),
        (StatusCode::NOT_FOUND, "404 Not Found: no route matches this URL\n",)
    );
    let (status, _) = read(world.ask(get("web.example", "/../x")).await).await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
}

#[tokio::test]
async fn endpoints_are_round_robined_and_dead_ones_skipped() {
    let first = Backend::saying("first").await;
    let second_at = (std::net::Ipv4Addr::new(127, 0, 0, 2), first.at.port()).into();
    let second = Backend::at(second_at, |_| async { text("second") }.boxed()).await;
    let world = World::new(all(&[first.at, second.at], &[])).await;
    let mut heard = std::collections::BTreeMap::<String, usize>::new();
    for _ in 0..6 {
        *heard.entry(world.get("/").await.1).or_default() += 1;
    }
    assert_eq!(heard, [("first".to_owned(), 3), ("second".to_owned(), 3)].into());
    drop(second);
    for _ in 0..6 {
        assert_eq!(world.get("/").await, (StatusCode::OK, "first".to_owned()));
    }
    drop(first);
    let (status, words) = world.get("/").await;
    assert_eq!(status, StatusCode::BAD_GATEWAY, "{words}");
}

/// What must not happen: an order that is sent a second time because a pod died before its
/// response.
#[tokio::test]
async fn a_request_that_reached_a_pod_is_not_sent_again() {
    let dying = TcpListener::bind(any_port()).await.unwrap();
    let at = dying.local_addr().unwrap();
    let other_at = (std::net::Ipv4Addr::new(127, 0, 0, 2), at.port()).into();
    let other = Backend::at(other_at, |_| async { text("twice") }.boxed()).await;
    let world = World::new(all(&[at, other.at], &[])).await;
    let died = tokio::spawn(async move {
        let (mut stream, _) = dying.accept().await.unwrap();
        let mut head = [0; 1024];
        assert!(stream.read(&mut head).await.unwrap() > 0);
    });
    let order = || Request::post("/order").header("host", "web.example").body(Full::from("one"));
    let mut answers = Vec::new();
    for _ in 0..2 {
        answers.push(read(world.ask(order().unwrap()).await).await);
    }
    died.await.unwrap();
    let failed = answers.iter().filter(|(status, _)| *status == StatusCode::BAD_GATEWAY);
    assert_eq!(failed.count(), 1, "{answers:?}");
}

/// Only once the cluster has IPv6: a firewall may cover only the node's IPv4 addresses.
#[tokio::test]
async fn ipv6_clients_are_served_only_in_an_ipv6_cluster() {
    if TcpListener::bind("[::]:0").await.is_err() {
        return testutil::skip(&testutil::test_name(), testutil::Missing::Optional, "needs IPv6");
    }
    let port = testutil::reserve_port();
    let backend = Backend::echoing().await;
    let world = World::at(([0, 0, 0, 0], port).into(), all(&[backend.at], &[])).await;
    let at = SocketAddr::from((Ipv6Addr::LOCALHOST, port));
    assert!(TcpStream::connect(at).await.is_err());
    let pods = "fd00::/96".parse().unwrap();
    world.ingress.call_pods_from(vec![(pods, "fd00::1".parse().unwrap())]);
    let stream = loop {
        match TcpStream::connect(at).await {
            Ok(stream) => break stream,
            Err(_) => sleep(Duration::from_millis(10)).await,
        }
    };
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let (status, words) = read(sender.send_request(get("web.example", "/")).await.unwrap()).await;
    assert_eq!(status, StatusCode::OK);
    assert!(words.contains("x-forwarded-for: ::1"), "{words}");
    assert_eq!(world.get("/").await.0, StatusCode::OK);
}

#[tokio::test]
async fn unresponsive_backend_times_out_with_504() {
    let backend = Backend::new(|_| pending().boxed()).await;
    let annotations = [("proxy-read-timeout", "1"), ("proxy-send-timeout", "3600")];
    let world = World::new(all(&[backend.at], &annotations)).await;
    let answer = tokio::time::timeout(Duration::from_secs(50), world.get("/")).await;
    let (status, words) = answer.unwrap();
    assert_eq!(status, StatusCode::GATEWAY_TIMEOUT, "{words}");
}

#[tokio::test]
async fn timeouts_of_the_backend_do_not_apply_to_a_slow_client() {
    let backend = Backend::new(|request| {
        Box::pin(async move { text(request.into_body().collect().await.is_ok().to_string()) })
    })
    .await;
    let world = World::new(all(&[backend.at], &[("proxy-send-timeout", "1")])).await;
    let mut stream = TcpStream::connect(world.http).await.unwrap();
    let head = "POST / HTTP/1.1\r\nhost: web.example\r\ncontent-length: 2\r\n\r\na";
    stream.write_all(head.as_bytes()).await.unwrap();
    tokio::time::sleep(Duration::from_millis(1500)).await;
    stream.write_all(b"b").await.unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");
}

/// The backend accepts the connection, and never answers the TLS handshake.
#[tokio::test]
async fn connect_timeout_gives_504() {
    let silent = TcpListener::bind(any_port()).await.unwrap();
    let annotations = [("proxy-connect-timeout", "1"), ("backend-protocol", "HTTPS")];
    let world = World::new(all(&[silent.local_addr().unwrap()], &annotations)).await;
    assert_eq!(world.get("/").await.0, StatusCode::GATEWAY_TIMEOUT);
}

#[tokio::test]
async fn port_in_use_is_reported_and_the_other_port_still_opens() {
    let taken = TcpListener::bind(any_port()).await.unwrap();
    let at = Addresses { http: taken.local_addr().unwrap(), https: any_port() };
    let stop = tokio_util::sync::CancellationToken::new();
    let ingress = Ingress::start(at, crate::Options::default(), stop.clone()).unwrap();
    let mut report = ingress.report();
    let report = report.wait_for(|report| report.is_tried()).await.unwrap().clone();
    assert!(matches!(report.https, PortState::Open(_)), "{report:?}");
    let (is_ready, reason, message) = report.words();
    assert_eq!((is_ready, reason), (false, "PortTaken"));
    assert!(message.starts_with(&format!("port {}: ", at.http.port())), "{message}");
    stop.cancel();
    ingress.stopped().await;
}

/// A server may close an idle connection that it promised to keep; no request is lost by that.
#[tokio::test]
async fn backend_connection_closed_by_the_peer_is_replaced() {
    let listener = TcpListener::bind(any_port()).await.unwrap();
    let at = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut head = [0; 1024];
            let _read = stream.read(&mut head).await;
            // The response promises to keep the connection, but the server closes it.
            let _sent = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").await;
        }
    });
    let world = World::new(all(&[at], &[])).await;
    for _ in 0..20 {
        assert_eq!(world.get("/").await, (StatusCode::OK, "ok".to_owned()));
    }
}

/// What must not happen: connections that stay open after the last request of the day.
#[tokio::test]
async fn unused_backend_connection_is_closed() {
    let listener = TcpListener::bind(any_port()).await.unwrap();
    let world = World::new(all(&[listener.local_addr().unwrap()], &[])).await;
    let pod = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut head = [0; 1024];
        for _ in 0..2 {
            assert!(stream.read(&mut head).await.unwrap() > 0);
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").await.unwrap();
        }
        stream.read(&mut head).await.unwrap()
    };
    // Each client connection has its own thread, and each thread its own connections to pods.
    let client = async {
        let stream = TcpStream::connect(world.http).await.unwrap();
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        for _ in 0..2 {
            sender.ready().await.unwrap();
            let response = sender.send_request(get("web.example", "/")).await.unwrap();
            assert_eq!(read(response).await, (StatusCode::OK, "ok".to_owned()));
        }
    };
    let both = async { tokio::join!(pod, client) };
    let (after, ()) = tokio::time::timeout(Duration::from_secs(60), both).await.unwrap();
    assert_eq!(after, 0, "the end of the connection");
}

#[tokio::test]
async fn stalled_client_does_not_block_others() {
    let backend = Backend::saying("ok").await;
    let world = World::new(all(&[backend.at], &[])).await;
    let _silent = TcpStream::connect(world.http).await.unwrap();
    let _silent_too = TcpStream::connect(world.https).await.unwrap();
    let answered = tokio::time::timeout(Duration::from_secs(60), world.get("/")).await;
    assert_eq!(answered.unwrap().0, StatusCode::OK);
}

#[tokio::test]
async fn proxy_body_size_limits_the_request_body() {
    let backend = Backend::new(|request| {
        Box::pin(async move {
            let body = request.into_body().collect().await;
            text(body.map_or(0, |body| body.to_bytes().len()).to_string())
        })
    })
    .await;
    let world = World::new(all(&[backend.at], &[("proxy-body-size", "1k")])).await;
    let post = |bytes: usize| {
        let request = Request::post("/").header("host", "web.example");
        request.body(Full::from(vec![b'x'; bytes])).unwrap()
    };
    assert_eq!(read(world.ask(post(1024)).await).await, (StatusCode::OK, "1024".to_owned()));
    assert_eq!(world.ask(post(1025)).await.status(), StatusCode::PAYLOAD_TOO_LARGE);
    // The same limit for a body without a known length.
    let mut stream = TcpStream::connect(world.http).await.unwrap();
    let head = "POST / HTTP/1.1\r\nhost: web.example\r\ntransfer-encoding: chunked\r\n\r\n";
    let chunk = format!("800\r\n{}\r\n0\r\n\r\n", "x".repeat(0x800));
    stream.write_all(format!("{head}{chunk}").as_bytes()).await.unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 413");
}

#[tokio::test]
async fn requests_are_counted_by_ingress_service_and_status() {
    let backend = Backend::saying("ok").await;
    let world = World::new(all(&[backend.at], &[])).await;
    for _ in 0..2 {
        world.get("/").await;
    }
    world.ask(get("other.example", "/")).await;
    let counts = world.ingress.counts().all();
    let shown = counts.iter().map(|(series, count, _)| {
        let Series { namespace, ingress, service, status } = series;
        format!("{namespace}/{ingress} {service} {status}: {count}")
    });
    assert_eq!(shown.collect::<Vec<_>>(), ["/  404: 1", "shop/web web 200: 2"]);
}
