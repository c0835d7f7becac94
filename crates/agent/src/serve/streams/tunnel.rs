//! Unmodified bytes: SPDY inside the messages of a WebSocket, and plain connections for proxies.

use std::net::IpAddr;

use axum::extract::ws::{Message, WebSocket};
use futures_util::{SinkExt, StreamExt};
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream},
    net::TcpStream,
    time::timeout,
};

use super::{CHUNK_BYTES, websocket};
use crate::runtime::{engine::Wire, pod_network};

/// Maximum time for a connection to a pod, with its handshake.
const CONNECT: std::time::Duration = std::time::Duration::from_secs(10);

/// The bytes in a WebSocket's messages, in both directions.
pub(super) fn bytes_of(socket: WebSocket) -> DuplexStream {
    let (near, far) = tokio::io::duplex(CHUNK_BYTES);
    tokio::spawn(pump(socket, far));
    near
}

async fn pump(socket: WebSocket, far: DuplexStream) {
    let (mut sink, mut source) = socket.split();
    let (mut from, mut to) = tokio::io::split(far);
    let inward = async {
        while let Some(bytes) = websocket::next(&mut source).await {
            if to.write_all(&bytes).await.is_err() {
                break;
            }
        }
        // The other end may already be closed.
        let _done = to.shutdown().await;
    };
    let outward = async {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(read @ 1..) = from.read(&mut buffer).await {
            let part = buffer[..read].to_vec();
            if sink.send(Message::Binary(part.into())).await.is_err() {
                return;
            }
        }
    };
    // Once the other end is closed, bytes from the client are dropped.
    tokio::select! {
        () = outward => {}
        () = async {
            inward.await;
            std::future::pending::<()>().await;
        } => {}
    }
    websocket::close(sink, source).await;
}

/// Connects to a port of a pod from its node, with TLS if requested. The certificate is not
/// checked, as in Kubernetes.
pub(super) async fn dial(ip: IpAddr, port: u16, tls: bool) -> Result<Wire, String> {
    let failed = |e: &dyn std::fmt::Display| format!("dial tcp {ip}:{port}: {e}");
    let connecting = async {
        let stream = TcpStream::connect((ip, port)).await;
        let stream = stream.map_err(|e| failed(&pod_network::dial_error(&e)))?;
        if !tls {
            return Ok(Box::new(stream) as Wire);
        }
        let name = ServerName::from(ip);
        let stream =
            ingress::pod_connector()?.connect(name, stream).await.map_err(|e| failed(&e))?;
        Ok(Box::new(stream) as Wire)
    };
    timeout(CONNECT, connecting).await.unwrap_or_else(|_| Err(failed(&"i/o timeout")))
}
