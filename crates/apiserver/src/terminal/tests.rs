//! A terminal between a browser and an agent, over real connections.

use std::sync::Arc;

use axum::{
    Router,
    body::Body,
    extract::{
        Request, WebSocketUpgrade,
        ws::{self, WebSocket},
    },
    http::{StatusCode, header},
    response::Response,
    routing::get,
};
use futures_util::{SinkExt, StreamExt};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use testutil::Cluster;
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{Message, protocol::Role},
};

use super::*;
use crate::{
    Peer, routers,
    tests::{Fake, admin, exchange},
};

/// An agent whose processes echo their input in uppercase, and exit at the end of a line.
fn agent() -> Router {
    let run = async |mut socket: WebSocket| {
        while let Some(Ok(ws::Message::Binary(message))) = socket.recv().await {
            let answer = match (message[0], &message[1..]) {
                (4, size) => [b"\x01size ", size, b"\r\n"].concat(),
                (_, b"\r") => b"\x03{\"status\":\"Success\"}".to_vec(),
                (_, text) => [b"\x01", &text.to_ascii_uppercase()[..]].concat(),
            };
            socket.send(ws::Message::Binary(answer.into())).await.unwrap();
        }
    };
    let exec = async move |upgrade: WebSocketUpgrade| {
        upgrade.protocols(["v4.channel.k8s.io"]).on_upgrade(run)
    };
    Router::new().route("/exec/shop/web-1-0/web", get(exec))
}

fn request(path: &str, peer: Peer) -> Request {
    let request = Request::builder()
        .uri(path)
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, "websocket")
        .header(header::SEC_WEBSOCKET_VERSION, "13")
        .header(header::SEC_WEBSOCKET_KEY, "dGhlIHNhbXBsZSBub25jZQ==")
        .header(header::SEC_WEBSOCKET_PROTOCOL, PROTOCOL);
    let mut request = request.body(Body::empty()).unwrap();
    request.extensions_mut().insert(peer);
    request
}

/// Opens a terminal as a browser does.
async fn open(backend: &Arc<Fake>, path: &str) -> WebSocketStream<TokioIo<Upgraded>> {
    let front = routers(backend.clone()).tls;
    let mut response: Response = exchange(front, request(path, admin())).await;
    assert_eq!(response.status(), StatusCode::SWITCHING_PROTOCOLS);
    assert_eq!(response.headers()[header::SEC_WEBSOCKET_PROTOCOL], PROTOCOL);
    let upgraded = hyper::upgrade::on(&mut response).await.unwrap();
    WebSocketStream::from_raw_socket(TokioIo::new(upgraded), Role::Client, None).await
}

/// The next message of the server.
async fn next(page: &mut WebSocketStream<TokioIo<Upgraded>>) -> Value {
    let message = page.next().await.unwrap().unwrap();
    serde_json::from_str(message.to_text().unwrap()).unwrap()
}

#[tokio::test]
async fn web_terminal_streams_the_screen_of_an_exec_session() {
    let backend = Fake::with_agent(&Cluster::web(), agent());
    let path = "/mainstay/v1/terminal?namespace=shop&pod=web-1-0&columns=40&rows=3";
    let mut page = open(&backend, path).await;
    // The first frame may come before the program has written.
    let size = json!([[r#"size {"Height":3,"Width":40}"#]]);
    while next(&mut page).await["rows"]["0"] != size {}
    page.send(Message::text(r#"{"input":"ls"}"#)).await.unwrap();
    let typed = next(&mut page).await;
    assert_eq!(typed, json!({ "rows": { "1": [["LS"]] }, "cursor": [2, 1] }));
    page.send(Message::text(r#"{"input":"\r"}"#)).await.unwrap();
    assert_eq!(next(&mut page).await, json!({ "end": "exit code 0" }));
    assert!(page.next().await.unwrap().unwrap().is_close());
    let request = &backend.requests()[0];
    assert!(request.starts_with("n1: GET /exec/shop/web-1-0/web?&command=/bin/sh&"), "{request}");
}

#[tokio::test]
async fn web_terminal_reports_a_missing_pod_and_requires_authorization() {
    let backend = Fake::with_agent(&Cluster::web(), agent());
    let mut page = open(&backend, "/mainstay/v1/terminal?namespace=shop&pod=none").await;
    assert_eq!(next(&mut page).await, json!({ "end": "pods \"none\" not found" }));
    let guest = Peer { user: "eve".into(), groups: vec!["guests".into()] };
    let path = "/mainstay/v1/terminal?namespace=shop&pod=web-1-0";
    let refused = exchange(routers(backend.clone()).tls, request(path, guest)).await;
    assert_eq!(refused.status(), StatusCode::FORBIDDEN);
    // Another spelling of the path must not bypass exec authorization.
    let path = "/mainstay/v1/terminal/?namespace=shop&pod=web-1-0";
    let other = exchange(routers(backend.clone()).tls, request(path, admin())).await;
    assert_eq!(other.status(), StatusCode::NOT_FOUND);
    assert_eq!(backend.requests(), [""; 0]);
}

#[test]
fn web_terminal_runs_the_given_command_or_defaults_to_a_shell() {
    let chosen = options("pod=a&command=ls&command=-l%20x&container=web&rows=3");
    assert_eq!(chosen, "container=web&command=ls&command=-l%20x&stdin=true&stdout=true&tty=true");
    for query in ["", "command=", "command=&container="] {
        assert!(options(query).starts_with("&command=/bin/sh&command=-c&"), "{query}");
    }
    let pair = |name: &str, text: &str| (name.to_owned(), text.to_owned());
    assert_eq!(size(&[]).unwrap(), Size::new(80, 24));
    assert_eq!(size(&[pair("columns", "100")]).unwrap(), Size::new(100, 24));
    assert!(size(&[pair("rows", "many")]).is_err());
}
