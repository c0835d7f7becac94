//! Pod logs over a WebSocket, byte by byte, as browsers and old clients read them.

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use super::*;

/// The complete response to a pod log request, until the connection closes.
async fn log(protocols: &str) -> Vec<u8> {
    let backend = Fake::new(&Cluster::web());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let router = axum::Router::new()
        .fallback_service(routers(backend.clone()).tls)
        .layer(axum::Extension(admin()));
    tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!(
        "GET /api/v1/namespaces/shop/pods/web-1-0/log HTTP/1.1\r\nhost: localhost\r\n\
         connection: Upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n\
         sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n{protocols}\r\n"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    let end = [0x88, 0];
    while !answer.ends_with(&end) && stream.read_buf(&mut answer).await.unwrap() > 0 {}
    // The client replies to the close frame, with a zero mask.
    stream.write_all(&[0x88, 0x80, 0, 0, 0, 0]).await.unwrap();
    stream.read_to_end(&mut answer).await.unwrap();
    answer
}

#[tokio::test]
async fn a_log_is_read_over_a_websocket() {
    let frames = async |protocol: &str, frame: &[u8]| {
        let answer = log(&format!("sec-websocket-protocol: {protocol}\r\n")).await;
        let (head, body) =
            answer.split_at(answer.windows(4).position(|w| w == b"\r\n\r\n").unwrap());
        let head = String::from_utf8_lossy(head).into_owned();
        assert!(head.starts_with("HTTP/1.1 101 "), "{head}");
        // The accept value for the example key in RFC 6455, section 1.3.
        assert!(head.contains("s3pPLMBiTxaQ9kYGzzhZRbK+xOo="), "{head}");
        assert!(head.contains(&format!("sec-websocket-protocol: {protocol}")), "{head}");
        assert_eq!(&body[4..], [frame, &[0x88, 0]].concat());
    };
    frames("binary.k8s.io", b"\x82\x08one\ntwo\n").await;
    frames("base64.binary.k8s.io", b"\x81\x0cb25lCnR3bwo=").await;
    let refused = log("sec-websocket-protocol: chat\r\n");
    let refused = tokio::time::timeout(std::time::Duration::from_millis(500), refused).await;
    assert!(refused.is_err() || refused.unwrap().starts_with(b"HTTP/1.1 400 "));
}
