//! A proxy that records requests: clients speak plain HTTP to it, so the requests are readable.

use std::sync::{Arc, Mutex};

use axum::body::Body;
use hyper::{Request, Response, body::Incoming, header, service::service_fn};
use hyper_util::rt::TokioIo;
use mainstay::pki;
use tokio::{
    net::{TcpListener, TcpStream},
    runtime::Runtime,
};
use tokio_rustls::{
    TlsConnector,
    rustls::{ClientConfig, pki_types::ServerName},
};

use super::world::Server;

/// One request, as the proxy received it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Seen {
    /// Path and query.
    pub(crate) target: String,
    pub(crate) method: String,
    pub(crate) accept: String,
    pub(crate) content_type: String,
}

/// A running proxy; it stops when this value is dropped.
pub(crate) struct Proxy {
    /// `http://127.0.0.1:PORT`
    pub(crate) url: String,
    seen: Arc<Mutex<Vec<Seen>>>,
    _runtime: Runtime,
}

/// The server behind the proxy, with the credentials of an administrator.
#[derive(Clone)]
struct Behind {
    address: String,
    tls: Arc<ClientConfig>,
}

impl Proxy {
    pub(crate) fn before(server: &Server) -> Self {
        let keys = server.keys();
        let (ca, issued) = (keys.ca_certificate().unwrap(), keys.issued("admin").unwrap());
        let tls = pki::client(&ca, &issued, b"http/1.1").unwrap();
        let behind = Behind { address: server.address().to_owned(), tls };
        let seen = Arc::new(Mutex::new(Vec::new()));
        let runtime = Runtime::new().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        runtime.spawn(serve(listener, behind, seen.clone()));
        Self { url, seen, _runtime: runtime }
    }

    /// The requests since the last call.
    pub(crate) fn seen(&self) -> Vec<Seen> {
        std::mem::take(&mut self.seen.lock().unwrap())
    }
}

async fn serve(listener: TcpListener, behind: Behind, seen: Arc<Mutex<Vec<Seen>>>) {
    while let Ok((stream, _)) = listener.accept().await {
        let (behind, seen) = (behind.clone(), seen.clone());
        let service = service_fn(move |request: Request<Incoming>| {
            seen.lock().unwrap().push(Seen::of(&request));
            ask(behind.clone(), request)
        });
        let serving = hyper::server::conn::http1::Builder::new()
            .serve_connection(TokioIo::new(stream), service);
        // A client that disconnects is not an error of the test.
        tokio::spawn(async move { serving.await.ok() });
    }
}

impl Seen {
    fn of(request: &Request<Incoming>) -> Self {
        let header = |name| {
            let value = request.headers().get(name).and_then(|value| value.to_str().ok());
            value.unwrap_or_default().to_owned()
        };
        Self {
            target: request.uri().to_string(),
            method: request.method().to_string(),
            accept: header(header::ACCEPT),
            content_type: header(header::CONTENT_TYPE),
        }
    }
}

/// Forwards a request and streams the response back.
async fn ask(behind: Behind, request: Request<Incoming>) -> anyhow::Result<Response<Body>> {
    let stream = TcpStream::connect(&behind.address).await?;
    let name = ServerName::try_from("127.0.0.1")?;
    let stream = TlsConnector::from(behind.tls).connect(name, stream).await?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    Ok(sender.send_request(request).await?.map(Body::new))
}
