//! New routes, and the shutdown of the agent, during requests.

use std::convert::Infallible;

use futures_util::stream;
use http_body_util::{BodyExt, StreamBody};
use hyper::{
    Response, StatusCode,
    body::{Bytes, Frame},
    client::conn::http1,
};
use hyper_util::rt::TokioIo;
use tokio::{net::TcpStream, sync::watch};

use super::{
    backend::Backend,
    world::{World, all, get, read},
};

/// Starts a server that sends the second half of its response when `go` becomes true.
async fn in_two_halves(go: watch::Receiver<bool>) -> Backend {
    Backend::new(move |_| {
        let go = go.clone();
        Box::pin(async move {
            let halves = stream::unfold((0, go), |(half, mut go)| async move {
                let words = match half {
                    0 => "first ",
                    1 => {
                        go.wait_for(|go| *go).await.unwrap();
                        "second"
                    }
                    _ => return None,
                };
                Some((Ok::<_, Infallible>(Frame::data(Bytes::from(words))), (half + 1, go)))
            });
            Response::new(BodyExt::boxed(StreamBody::new(Box::pin(halves))))
        })
    })
    .await
}

#[tokio::test]
async fn route_reload_does_not_interrupt_in_flight_requests() {
    let (go, wait) = watch::channel(false);
    let old = in_two_halves(wait).await;
    let new = Backend::saying("new").await;
    let world = World::new(all(&[old.at], &[])).await;
    let stream = TcpStream::connect(world.http).await.unwrap();
    let (mut kept, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let mut slow = kept.send_request(get("web.example", "/")).await.unwrap();
    let first = slow.body_mut().frame().await.unwrap().unwrap().into_data().unwrap();
    assert_eq!(first, "first ");

    world.desire(all(&[new.at], &[]));
    assert_eq!(world.get("/").await, (StatusCode::OK, "new".to_owned()));
    go.send(true).unwrap();
    assert_eq!(read(slow).await.1, "second");
    // The client's connection is the same, and its next request uses the new route.
    let next = kept.send_request(get("web.example", "/")).await.unwrap();
    assert_eq!(read(next).await.1, "new");

    world.desire([]);
    assert_eq!(world.get("/").await.0, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn shutdown_drains_in_flight_responses() {
    let (go, wait) = watch::channel(false);
    let backend = in_two_halves(wait).await;
    let world = World::new(all(&[backend.at], &[])).await;
    let mut slow = world.ask(get("web.example", "/")).await;
    slow.body_mut().frame().await.unwrap().unwrap();
    world.stop.cancel();
    go.send(true).unwrap();
    assert_eq!(read(slow).await.1, "second");
    world.ingress.stopped().await;
    TcpStream::connect(world.http).await.unwrap_err();
}
