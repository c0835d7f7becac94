//! Requests that are unusual, and that nginx serves.

use http_body_util::Full;
use hyper::{Request, StatusCode, body::Bytes, client::conn::http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::{
    backend::{Backend, text},
    world::{World, all},
};

#[tokio::test]
async fn a_path_in_latin_1_reaches_the_pod_unchanged_or_not_at_all() {
    let backend =
        Backend::new(|request| Box::pin(async move { text(request.uri().to_string()) })).await;
    let world = World::new(all(&[backend.at], &[])).await;
    assert_eq!(world.get("/caf%E9").await, (StatusCode::OK, "/caf%E9".to_owned()));

    let mut objects = all(&[backend.at], &[("rewrite-target", "/new/$1")]);
    let rule = &mut objects[2]["spec"]["rules"][0]["http"]["paths"][0];
    (rule["path"], rule["pathType"]) = ("/(.*)".into(), "ImplementationSpecific".into());
    let world = World::new(objects).await;
    assert_eq!(world.get("/caf%C3%A9").await.1, "/new/caf%C3%A9");
    assert_eq!(world.get("/caf%E9").await.0, StatusCode::BAD_REQUEST);
}

#[tokio::test]
async fn only_the_health_check_may_omit_the_host_header() {
    let world = World::new([]).await;
    for (path, status) in [("/healthz", "200"), ("/", "400")] {
        let mut stream = TcpStream::connect(world.http).await.unwrap();
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        assert_eq!(response.split(' ').nth(1), Some(status), "{response}");
    }
}

#[tokio::test]
async fn large_headers_pass_over_http_2() {
    let backend = Backend::saying("ok").await;
    let world = World::new(all(&[backend.at], &[])).await;
    let stream = TokioIo::new(TcpStream::connect(world.http).await.unwrap());
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    let request = Request::get("http://web.example/").header("cookie", "a".repeat(20_000));
    let response = sender.send_request(request.body(Full::<Bytes>::default()).unwrap()).await;
    assert_eq!(response.unwrap().status(), StatusCode::OK);
}

/// The manual names the characters that a query must have percent-encoded.
#[tokio::test]
async fn json_in_a_query_passes_with_encoded_quotes() {
    let backend =
        Backend::new(|request| Box::pin(async move { text(request.uri().to_string()) })).await;
    let world = World::new(all(&[backend.at], &[])).await;
    for (target, status) in [
        ("/?q={%22a%22:[1,2]}&r=a|b^`", "200"),
        ("/?q=caf%E9", "200"),
        (r#"/?q={"a":1}"#, "400"),
        ("/?q=<", "400"),
        ("/?q=>", "400"),
    ] {
        let mut stream = TcpStream::connect(world.http).await.unwrap();
        let head = format!("GET {target} HTTP/1.0\r\nHost: web.example\r\n\r\n");
        stream.write_all(head.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        assert_eq!(response.split(' ').nth(1), Some(status), "{target}: {response}");
        assert_eq!(response.ends_with(target), status == "200", "{target}: {response}");
    }
}
