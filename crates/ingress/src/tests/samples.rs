//! What the analysis of a release learns about a request.

use std::{convert::Infallible, net::SocketAddr, time::Duration};

use futures_util::stream;
use http_body_util::{BodyExt, StreamBody};
use hyper::{
    HeaderMap, Response,
    body::{Bytes, Frame},
};
use ingress_core::Traffic;
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};

use super::{
    backend::Backend,
    world::{World, all, any_port},
};

/// A proxy whose canary is at this address, and a client whose session is on the canary.
async fn request(canary: SocketAddr, protocol: &str) -> (World, TcpStream) {
    let stable = SocketAddr::new([127, 0, 0, 2].into(), canary.port());
    let settings =
        [("affinity", "cookie"), ("session-cookie-name", "pod"), ("backend-protocol", protocol)];
    let mut objects = all(&[canary, stable], &settings);
    let split = json!({ "release": "r", "weight": 50, "pods": ["new"], "testerValue": "always" });
    objects[1]["metadata"]["annotations"] =
        json!({ "mainstay.io/traffic-split": split.to_string() });
    objects[1]["endpoints"][0]["targetRef"] = json!({ "name": "new" });
    objects[1]["endpoints"][0]["conditions"]["serving"] = true.into();
    let world = World::new(objects).await;
    let mut client = TcpStream::connect(world.http).await.unwrap();
    client
        .write_all(b"GET / HTTP/1.1\r\nhost: web.example\r\ncookie: pod=0-canary\r\n\r\n")
        .await
        .unwrap();
    (world, client)
}

/// Also returns the pod's end of the connection, after it has sent `response`.
async fn exchange(response: &str) -> (World, TcpStream, TcpStream) {
    let listener = TcpListener::bind(any_port()).await.unwrap();
    let (world, client) = request(listener.local_addr().unwrap(), "HTTP").await;
    let (mut pod, _) = listener.accept().await.unwrap();
    assert!(pod.read(&mut [0; 4096]).await.unwrap() > 0);
    pod.write_all(response.as_bytes()).await.unwrap();
    (world, client, pod)
}

fn canary_traffic(world: &World) -> Traffic {
    world.ingress.counts().versions().into_values().next().unwrap_or_default()[1].clone()
}

/// The failed, rejected and canceled requests, once the only request has ended.
async fn outcome(world: &World) -> [u64; 3] {
    let ended = async {
        loop {
            let traffic = canary_traffic(world);
            if traffic.requests() == 1 && traffic.in_flight == 0 {
                return [traffic.errors, traffic.rejected, traffic.canceled];
            }
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(Duration::from_secs(50), ended).await.unwrap()
}

#[tokio::test]
async fn only_a_whole_response_with_a_good_status_succeeds() {
    for (response, expected) in [
        ("200 OK\r\ncontent-length: 2\r\n\r\nok", [0, 0, 0]),
        ("200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n", [0, 0, 0]),
        ("204 No Content\r\n\r\n", [0, 0, 0]),
        ("200 OK\r\ncontent-length: 9\r\n\r\nok", [1, 0, 0]),
        ("200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nok\r\n", [1, 0, 0]),
        ("503 Busy\r\ncontent-length: 9\r\n\r\nok", [1, 0, 0]),
        ("404 Not Found\r\ncontent-length: 0\r\n\r\n", [0, 1, 0]),
    ] {
        let (world, _client, pod) = exchange(&format!("HTTP/1.1 {response}")).await;
        drop(pod);
        assert_eq!(outcome(&world).await, expected, "{response:?}");
    }
}

#[tokio::test]
async fn redirect_and_slow_body_are_recorded() {
    let (world, _client, _pod) = exchange("HTTP/1.1 302 Found\r\ncontent-length: 0\r\n\r\n").await;
    assert_eq!(outcome(&world).await, [0; 3]);
    assert_eq!(canary_traffic(&world).redirected, 1);

    let (world, _client, mut pod) = exchange("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\no").await;
    sleep(Duration::from_millis(100)).await;
    pod.write_all(b"k").await.unwrap();
    assert_eq!(outcome(&world).await, [0; 3]);
    assert_eq!(canary_traffic(&world).duration.slower_than(64.0), 1);
}

#[tokio::test]
async fn hanging_request_is_in_flight_until_its_client_cancels_it() {
    for response in ["", "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nok"] {
        let (world, mut client, _pod) = exchange(response).await;
        if !response.is_empty() {
            client.read_u8().await.unwrap();
        }
        assert_eq!(canary_traffic(&world).in_flight, 1);
        drop(client);
        assert_eq!(outcome(&world).await, [0, 0, 1], "{response:?}");
    }
}

#[tokio::test]
async fn grpc_call_is_judged_by_its_trailers() {
    for (status, expected) in
        [(Some("0"), [0, 0, 0]), (Some("13"), [1, 0, 0]), (Some("5"), [0, 1, 0]), (None, [1, 0, 0])]
    {
        let backend = Backend::new(move |_| {
            let trailers = status.map(|code| {
                HeaderMap::from_iter([("grpc-status".parse().unwrap(), code.parse().unwrap())])
            });
            let frames = [Frame::data(Bytes::from("reply"))]
                .into_iter()
                .chain(trailers.map(Frame::trailers));
            let body = StreamBody::new(stream::iter(frames.map(Ok::<_, Infallible>))).boxed();
            let response =
                Response::builder().header("content-type", "application/grpc").body(body);
            Box::pin(async { response.unwrap() })
        })
        .await;
        let (world, _client) = request(backend.at, "GRPC").await;
        assert_eq!(outcome(&world).await, expected, "{status:?}");
    }
}
