//! A watcher that stops reading, over real sockets: it slows no other watcher, and gets 410 when it
//! reads again.

use std::time::Duration;

use state::HISTORY_MAX;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::{TcpSocket, TcpStream},
};

use super::*;

/// The number of changes after which the reading watcher is checked for completeness.
const BATCH: usize = 256;

/// The maximum bytes that a socket buffers for a peer that does not read.
const BUFFER_BYTES: u32 = 64 << 10;

/// The length of the text in each change.
const TEXT_BYTES: usize = 512;

/// So many changes that they do not fit into the history and the buffers of both sockets and of the
/// HTTP server.
const CHANGES: usize = HISTORY_MAX + 2000;

/// Long enough for a busy machine; a watcher that waited for the stuck one would never get a line.
const SECONDS_MAX: u64 = 60;

/// Serves on loopback, with every client as administrator.
async fn serve(backend: &Arc<Fake>) -> std::net::SocketAddr {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_send_buffer_size(BUFFER_BYTES).unwrap();
    socket.bind(std::net::SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
    let listener = socket.listen(16).unwrap();
    let address = listener.local_addr().unwrap();
    let front = routers(backend.clone()).tls;
    let router = axum::Router::new().fallback_service(front).layer(axum::Extension(admin()));
    tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
    address
}

/// Starts a watch and reads the response headers. Uses HTTP/1.0, so that the lines are not chunked.
async fn watch(address: std::net::SocketAddr) -> BufReader<TcpStream> {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(BUFFER_BYTES).unwrap();
    let mut stream = socket.connect(address).await.unwrap();
    let text = format!("GET {MAPS}?watch=1 HTTP/1.0\r\nhost: localhost\r\n\r\n");
    stream.write_all(text.as_bytes()).await.unwrap();
    let mut stream = BufReader::new(stream);
    let mut line = String::new();
    while line != "\r\n" {
        line.clear();
        stream.read_line(&mut line).await.unwrap();
    }
    stream
}

/// The number in the next change, or the whole line without a number; `None` at the end.
async fn next(stream: &mut BufReader<TcpStream>) -> Option<Result<usize, Value>> {
    let mut line = String::new();
    let read = tokio::time::timeout(Duration::from_secs(SECONDS_MAX), stream.read_line(&mut line));
    if read.await.expect("a line in time").unwrap() == 0 {
        return None;
    }
    let line: Value = serde_json::from_str(&line).unwrap();
    match line["object"]["data"]["number"].as_str() {
        Some(number) => Some(Ok(number.parse().unwrap())),
        None => Some(Err(line)),
    }
}

fn change(backend: &Arc<Fake>, number: usize) {
    let mut map = map("churn", &"x".repeat(TEXT_BYTES));
    map["metadata"]["namespace"] = "demo".into();
    map["data"]["number"] = number.to_string().into();
    let object = Object::from_value(&map).unwrap();
    let put = Op::Put { object, expect: Assume::Any, part: Part::Main };
    backend.apply(vec![Command::Write(vec![put])]);
}

#[tokio::test]
async fn a_stuck_watcher_slows_nobody_and_is_dropped_with_410() {
    let backend = demo();
    let address = serve(&backend).await;
    let (mut stuck, mut reading) = (watch(address).await, watch(address).await);
    for first in (0..CHANGES).step_by(BATCH) {
        let batch = first..CHANGES.min(first + BATCH);
        batch.clone().for_each(|number| change(&backend, number));
        for number in batch {
            assert_eq!(next(&mut reading).await, Some(Ok(number)));
        }
    }
    // Lines that were sent before the watcher stopped reading arrive whole and in order, then the
    // end.
    let mut changes = 0;
    let last = loop {
        match next(&mut stuck).await {
            Some(Ok(number)) => assert_eq!(number, std::mem::replace(&mut changes, number + 1)),
            Some(Err(line)) => break line,
            None => panic!("it ended without a word after {changes} changes"),
        }
    };
    assert!(changes < CHANGES, "it was never stuck");
    assert_eq!((&last["type"], &last["object"]["code"]), (&json!("ERROR"), &json!(410)));
    assert_eq!(next(&mut stuck).await, None, "the watch is over");
}
