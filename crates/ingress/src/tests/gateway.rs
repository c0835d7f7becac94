//! Requests through a Gateway: filters, copies, and the Gateway's own ports.

use std::time::Duration;

use http_body_util::Full;
use hyper::{Request, StatusCode, body::Bytes, client::conn::http1};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::mpsc,
    time::timeout,
};

use super::{
    backend::{Backend, text},
    world::{World, any_port, get, read, service},
};

/// A Gateway with a port for HTTP, and a route to the Service `web`.
fn by_gateway(backend: &Backend, port: u16, rule: Value) -> Vec<Value> {
    let listeners = json!([{ "name": "http", "port": port, "protocol": "HTTP" }]);
    let mut rule = rule;
    rule["backendRefs"] = json!([{ "name": "web", "port": 80 }]);
    let object = |kind: &str, spec: Value| {
        json!({
            "apiVersion": "gateway.networking.k8s.io/v1", "kind": kind,
            "metadata": { "name": "edge", "namespace": "shop" }, "spec": spec,
        })
    };
    let gateway = json!({ "gatewayClassName": "mainstay", "listeners": listeners });
    let route = json!({ "parentRefs": [{ "name": "edge" }], "rules": [rule] });
    let own = [object("Gateway", gateway), object("HTTPRoute", route)];
    service(&[backend.at]).into_iter().chain(own).collect()
}

#[tokio::test]
async fn filters_modify_request_and_response_headers() {
    let backend = Backend::echoing().await;
    let change =
        |name: &str| json!({ "set": [{ "name": name, "value": "1" }], "remove": ["x-old"] });
    let filters = json!([
        { "type": "RequestHeaderModifier", "requestHeaderModifier": change("x-for-pod") },
        { "type": "ResponseHeaderModifier", "responseHeaderModifier": change("x-for-client") },
        { "type": "URLRewrite", "urlRewrite": { "hostname": "inner.example" } },
    ]);
    let world = World::new(by_gateway(&backend, 80, json!({ "filters": filters }))).await;
    let request = Request::get("/x").header("host", "web.example").header("x-old", "2");
    let response = world.ask(request.body(Full::default()).unwrap()).await;
    assert_eq!(response.headers()["x-for-client"], "1");
    let (status, words) = read(response).await;
    assert_eq!(status, StatusCode::OK);
    for line in ["x-for-pod: 1", "host: inner.example", "x-forwarded-host: web.example"] {
        assert!(words.lines().any(|found| found == line), "{line} in\n{words}");
    }
    assert!(!words.contains("x-old"), "{words}");
}

/// The copy is complete, and the response to the client does not wait for the mirror.
#[tokio::test]
async fn a_mirror_gets_a_copy_of_the_body() {
    let (sender, mut copies) = mpsc::unbounded_channel();
    let backend = Backend::new(move |request| {
        let sender = sender.clone();
        Box::pin(async move {
            let is_copy = request.uri().path() == "/";
            let body = http_body_util::BodyExt::collect(request.into_body()).await.unwrap();
            sender.send((is_copy, body.to_bytes())).unwrap();
            text("done")
        })
    })
    .await;
    let mirror = json!({ "backendRef": { "name": "web", "port": 80 } });
    let rule = json!({ "filters": [{ "type": "RequestMirror", "requestMirror": mirror }] });
    let world = World::new(by_gateway(&backend, 80, rule)).await;
    let sent = Bytes::from(vec![b'x'; 100_000]);
    for body in [sent, Bytes::new()] {
        let request =
            Request::post("/").header("host", "web.example").body(Full::new(body.clone()));
        let (status, _) = read(world.ask(request.unwrap()).await).await;
        assert_eq!(status, StatusCode::OK);
        for _ in ["the request", "its copy"] {
            let copy = timeout(Duration::from_secs(20), copies.recv()).await.unwrap().unwrap();
            assert!(copy.0 && copy.1 == body, "{} bytes of {}", copy.1.len(), body.len());
        }
    }
}

#[tokio::test]
async fn request_timeout_returns_504() {
    let backend = Backend::new(|_| Box::pin(std::future::pending())).await;
    let rule = json!({ "timeouts": { "request": "100ms" } });
    let world = World::new(by_gateway(&backend, 80, rule)).await;
    assert_eq!(world.get("/").await.0, StatusCode::GATEWAY_TIMEOUT);
}

#[tokio::test]
async fn listener_port_is_open_only_while_a_gateway_uses_it() {
    let backend = Backend::saying("here").await;
    let free = TcpListener::bind(any_port()).await.unwrap().local_addr().unwrap();
    let world = World::new(by_gateway(&backend, free.port(), json!({}))).await;
    let connected = async {
        loop {
            match TcpStream::connect(free).await {
                Ok(stream) => return stream,
                Err(_) => tokio::task::yield_now().await,
            }
        }
    };
    let stream = timeout(Duration::from_secs(20), connected).await.unwrap();
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let answer = sender.send_request(get("web.example", "/")).await.unwrap();
    assert_eq!(read(answer).await, (StatusCode::OK, "here".to_owned()));
    // The route applies only to the Gateway's port.
    assert_eq!(world.get("/").await.0, StatusCode::NOT_FOUND);
    world.desire([]);
    let closed = async {
        while TcpStream::connect(free).await.is_ok() {
            tokio::task::yield_now().await;
        }
    };
    timeout(Duration::from_secs(20), closed).await.unwrap();
}
