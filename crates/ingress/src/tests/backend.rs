//! Servers that stand for the pods of a Service.

use std::{convert::Infallible, net::SocketAddr};

use futures_util::future::BoxFuture;
use http_body_util::{BodyExt, Full, combinators::BoxBody};
use hyper::{
    Request, Response,
    body::{Bytes, Incoming},
    service::service_fn,
};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use tokio::{net::TcpListener, task::JoinHandle};

pub(super) type Answer = Response<BoxBody<Bytes, Infallible>>;

/// A server that stops when this value is dropped, with its connections.
pub(super) struct Backend {
    pub(super) at: SocketAddr,
    task: JoinHandle<()>,
}

impl Drop for Backend {
    fn drop(&mut self) {
        self.task.abort();
    }
}

pub(super) fn text(text: impl Into<Bytes>) -> Answer {
    Response::new(Full::new(text.into()).boxed())
}

impl Backend {
    /// Starts a server for HTTP/1.1 and HTTP/2; `answer` answers every request.
    pub(super) async fn new(
        answer: impl Fn(Request<Incoming>) -> BoxFuture<'static, Answer> + Clone + Send + Sync + 'static,
    ) -> Self {
        Self::at("127.0.0.1:0".parse().unwrap(), answer).await
    }

    pub(super) async fn at(
        at: SocketAddr,
        answer: impl Fn(Request<Incoming>) -> BoxFuture<'static, Answer> + Clone + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind(at).await.unwrap();
        let at = listener.local_addr().unwrap();
        let task = tokio::spawn(async move {
            let mut connections = tokio::task::JoinSet::new();
            loop {
                let Ok((stream, _)) = listener.accept().await else { return };
                let answer = answer.clone();
                let service = service_fn(move |request| {
                    let answering = answer(request);
                    async move { Ok::<_, Infallible>(answering.await) }
                });
                connections.spawn(async move {
                    let builder = auto::Builder::new(TokioExecutor::new());
                    let io = TokioIo::new(stream);
                    drop(builder.serve_connection_with_upgrades(io, service).await);
                });
            }
        });
        Self { at, task }
    }

    /// Starts a server that answers every request with this text.
    pub(super) async fn saying(words: &'static str) -> Self {
        Self::new(move |_| Box::pin(async move { text(words) })).await
    }

    /// Starts a server that responds with the head of each request.
    pub(super) async fn echoing() -> Self {
        Self::new(|request| {
            Box::pin(async move {
                let mut words =
                    format!("{:?} {} {}\n", request.version(), request.method(), request.uri());
                for (name, value) in request.headers() {
                    words += &format!("{name}: {}\n", value.to_str().unwrap());
                }
                text(words)
            })
        })
        .await
    }
}
