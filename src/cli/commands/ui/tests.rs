//! Tests access control and forwarding, on real sockets owned by this process.

use std::time::Duration;

use axum::{
    Json, Router,
    body::{Body, Bytes},
    extract::Request,
    http::{StatusCode, header},
    response::Response,
    routing::{any, get},
};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use super::*;
use crate::{
    cli::client::tests::SourceDirectory,
    pki,
    pki::{Answer, RequestLimits},
    report::{ClusterStatus, LogFacts, Member},
};

/// Upgrades the connection and echoes its input.
async fn echo(mut request: Request) -> Response {
    assert!(!request.headers().contains_key(header::COOKIE), "the secret stays here");
    let upgrade = hyper::upgrade::on(&mut request);
    tokio::spawn(async move {
        let (mut from, mut to) = tokio::io::split(TokioIo::new(upgrade.await.unwrap()));
        tokio::io::copy(&mut from, &mut to).await
    });
    let answer = Response::builder().status(StatusCode::SWITCHING_PROTOCOLS);
    let answer = answer.header(header::CONNECTION, "upgrade").header(header::UPGRADE, "echo");
    answer.body(Body::empty()).unwrap()
}

/// A server of a cluster, which knows the address of another one.
fn server(name: &'static str, other: Option<&str>) -> Router {
    let address = other.map(str::to_owned);
    let members = address.map(|address| Member { address, ..Member::default() });
    let log = LogFacts { members: members.into_iter().collect(), ..LogFacts::default() };
    let status = ClusterStatus { log, ..ClusterStatus::default() };
    Router::new()
        .route("/mainstay/v1/status", get(Json(status)))
        .route("/mainstay/v1/terminal", any(echo))
        .fallback(async move || name)
}

/// The response to a request with the given headers.
async fn ask(port: u16, path: &str, headers: &[(&str, &str)]) -> Answer {
    let mut request = hyper::Request::get(path);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let limit = Duration::from_secs(30);
    let limits = RequestLimits { connect: limit, answer: limit, bytes: 1 << 20 };
    let request = request.body(Bytes::new()).unwrap();
    pki::request(None, &format!("127.0.0.1:{port}"), request, limits).await.unwrap()
}

#[tokio::test]
async fn ui_proxy_requires_its_cookie_and_fails_over_to_another_server() {
    let folder = SourceDirectory::new();
    let (second, _serving) = folder.serve(server("second", None)).await;
    let (first, serving) = folder.serve(server("first", Some(&second))).await;
    let servers = Servers::of(folder.client(&first)).await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let guard = Guard { name: "ab.localhost".to_owned(), port, key: "s3cret".to_owned() };
    tokio::spawn(axum::serve(listener, router(guard, servers)).into_future());

    let stranger = ask(port, "/ui/", &[]).await;
    assert_eq!(stranger.status, StatusCode::FORBIDDEN);
    assert!(String::from_utf8(stranger.body().unwrap()).unwrap().contains("`mainstay ui` printed"));
    let user = ask(port, "/?key=s3cret", &[]).await;
    assert_eq!(user.status, StatusCode::OK);
    let cookie = user.headers["set-cookie"].to_str().unwrap();
    assert!(cookie.ends_with("; HttpOnly; SameSite=Strict; Path=/"), "{cookie}");
    let cookie = ("cookie", cookie.split(';').next().unwrap());
    assert_eq!(ask(port, "/ui/", &[cookie]).await.body().unwrap(), b"first");
    let pod = ask(port, "/api/v1/namespaces/a/pods/b/proxy/", &[cookie]).await;
    assert_eq!(pod.status, StatusCode::FORBIDDEN, "a pod's page would have the user's rights");
    let named = ask(port, "/api/v1/namespaces/proxy/pods/b", &[cookie]).await;
    assert_eq!(named.status, StatusCode::OK);

    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let (name, value) = cookie;
    let head = format!(
        "GET /mainstay/v1/terminal HTTP/1.1\r\nhost: 127.0.0.1:{port}\r\n{name}: {value}\r\n\
         connection: upgrade\r\nupgrade: echo\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    while !answer.ends_with(b"\r\n\r\n") {
        answer.push(stream.read_u8().await.unwrap());
    }
    assert!(answer.starts_with(b"HTTP/1.1 101 "), "{}", String::from_utf8_lossy(&answer));
    stream.write_all(b"hello").await.unwrap();
    let mut echoed = [0; 5];
    stream.read_exact(&mut echoed).await.unwrap();
    assert_eq!(&echoed, b"hello");

    serving.abort();
    assert!(serving.await.is_err());
    assert_eq!(ask(port, "/ui/", &[cookie]).await.body().unwrap(), b"second");
}

#[test]
fn requests_of_the_web_ui_are_limited_to_the_namespace_and_keep_their_source() {
    let scope = super::Scope { namespace: "shop".into() };
    let limited = |uri: &str| scope.limit(&uri.parse().unwrap()).map(|uri| uri.to_string());
    let commits = limited("/mainstay/v1/commits?source=main");
    assert_eq!(commits.unwrap(), "/mainstay/v1/commits?source=main&namespace=shop");
    let events = limited("/mainstay/v1/events?namespace=other");
    assert_eq!(events.unwrap(), "/mainstay/v1/events?namespace=other");
    assert_eq!(limited("/api/v1/pods"), None);
}
