//! The cost to a server of connections without credentials.

use std::time::Duration;

use mainstay::pki;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::JoinSet,
};
use tokio_rustls::{TlsConnector, client::TlsStream, rustls::pki_types::ServerName};

use super::world::{DEADLINE, Server, World, kubectls};

/// Number of connections of each sort.
const EACH: usize = 300;

/// Maximum memory that one connection may cost: the limit of request headers, TLS's buffers and a
/// task, and as much again for memory that the allocator keeps.
const ONE_BYTES_MAX: u64 = 256 << 10;

/// Time between two measurements of the memory.
const LOOK: Duration = Duration::from_millis(100);

/// Size of the headers that are too large.
const HUGE: usize = 1 << 20;

/// A connection without a certificate.
async fn stranger(server: &Server) -> TlsStream<TcpStream> {
    let hash = server.keys().ca().unwrap().hash().unwrap();
    let tls = pki::client_pinned(&hash, b"http/1.1").unwrap();
    let stream = TcpStream::connect(server.address()).await.unwrap();
    let name = ServerName::try_from("127.0.0.1").unwrap();
    TlsConnector::from(tls).connect(name, stream).await.unwrap()
}

/// The highest memory of the server while many such connections are open.
async fn crowd(server: &Server) -> u64 {
    let mut held = JoinSet::new();
    for _ in 0..EACH {
        // A connection that sends nothing, a slow one, and one whose headers do not end.
        let (idle, slow, huge) =
            (stranger(server).await, stranger(server).await, stranger(server).await);
        held.spawn(hold(idle, b"".to_vec()));
        held.spawn(hold(slow, b"GET /version HTTP/1.1\r\nHost: a\r\nX-Slow: ".to_vec()));
        let head = [b"GET /version HTTP/1.1\r\nHost: a\r\nX-Huge: ", &vec![b'a'; HUGE][..]];
        held.spawn(hold(huge, head.concat()));
    }
    let mut most = server.memory();
    while !held.is_empty() {
        let ended = tokio::time::timeout(LOOK, held.join_next()).await;
        if let Ok(Some(held)) = ended {
            held.unwrap();
        }
        most = most.max(server.memory());
    }
    most
}

/// Sends a text and waits until the server closes the connection.
async fn hold(mut stream: TlsStream<TcpStream>, text: Vec<u8>) {
    // The server may close the connection during the write, as it should.
    stream.write_all(&text).await.ok();
    stream.flush().await.ok();
    let mut answer = Vec::new();
    let ends = stream.read_to_end(&mut answer);
    let ended = tokio::time::timeout(DEADLINE, ends).await;
    assert!(ended.is_ok(), "a stranger is held on to for ever");
}

#[test]
fn unauthenticated_connections_use_little_memory_and_do_not_block_users() {
    if kubectls("unauthenticated_connections_use_little_memory_and_do_not_block_users").is_empty() {
        return;
    }
    let world = World::up(1);
    let server = &world.servers[0];
    let before = server.memory();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let most = std::thread::scope(|scope| {
        let crowd = scope.spawn(|| runtime.block_on(crowd(server)));
        // Meanwhile the requests of an administrator are answered.
        while !crowd.is_finished() {
            let answer = world.kubectl(0, "kubectl", &["get", "cm", "owned", "-n", "free"]);
            assert!(answer.is_ok(), "{answer:?}");
            std::thread::sleep(Duration::from_secs(2));
        }
        crowd.join().unwrap()
    });
    let more = most.saturating_sub(before);
    eprintln!("{} strangers took {} KiB", 3 * EACH, more >> 10);
    let limit = u64::try_from(3 * EACH).unwrap() * ONE_BYTES_MAX;
    assert!(more < limit, "{more} bytes, more than {limit}");
}
