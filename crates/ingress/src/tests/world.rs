//! A proxy on free ports, and clients for it.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use http_body_util::{BodyExt, Full};
use hyper::{
    Request, Response, StatusCode,
    body::{Bytes, Incoming},
    client::conn::http1,
};
use hyper_util::rt::TokioIo;
use ingress_core::Routes;
use model::{Object, Objects};
use rustls::pki_types::ServerName;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{Addresses, Ingress, Options, PortState, pod_connector};

/// A proxy that stops when this value is dropped.
pub(super) struct World {
    pub(super) ingress: Ingress,
    pub(super) http: SocketAddr,
    pub(super) https: SocketAddr,
    pub(super) stop: CancellationToken,
    _stop: DropGuard,
}

pub(super) fn any_port() -> SocketAddr {
    "127.0.0.1:0".parse().unwrap()
}

fn open(state: &PortState) -> SocketAddr {
    match state {
        PortState::Open(at) => *at,
        other => panic!("not open: {other:?}"),
    }
}

impl World {
    pub(super) async fn new(objects: impl IntoIterator<Item = Value>) -> Self {
        Self::at(any_port(), objects).await
    }

    /// A proxy with this address for HTTP.
    pub(super) async fn at(http: SocketAddr, objects: impl IntoIterator<Item = Value>) -> Self {
        Self::with(http, Options::default(), objects).await
    }

    pub(super) async fn with(
        http: SocketAddr,
        options: Options,
        objects: impl IntoIterator<Item = Value>,
    ) -> Self {
        let stop = CancellationToken::new();
        let at = Addresses { http, https: any_port() };
        let ingress = Ingress::start(at, options, stop.clone()).unwrap();
        ingress.set_routes(Default::default());
        let mut report = ingress.report();
        let report = report.wait_for(|report| report.is_tried()).await.unwrap().clone();
        let (http, https) = (open(&report.http), open(&report.https));
        let world = Self { ingress, http, https, stop: stop.clone(), _stop: stop.drop_guard() };
        world.desire(objects);
        world
    }

    /// Replaces the objects of the cluster, from which the proxy takes its routes.
    pub(super) fn desire(&self, objects: impl IntoIterator<Item = Value>) {
        let objects = objects.into_iter().map(|value| Object::from_value(&value).unwrap());
        let objects: Objects = objects.collect();
        self.ingress.set_routes(Routes::of(&objects));
    }

    /// Sends a request without TLS, on a new connection.
    pub(super) async fn ask(&self, request: Request<Full<Bytes>>) -> Response<Incoming> {
        let stream = TcpStream::connect(self.http).await.unwrap();
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection.with_upgrades());
        sender.send_request(request).await.unwrap()
    }

    /// The status and text of `GET` for a path of `web.example`.
    pub(super) async fn get(&self, path: &str) -> (StatusCode, String) {
        read(self.ask(get("web.example", path)).await).await
    }

    /// Opens a TLS connection that offers these protocols.
    pub(super) async fn tls(&self, host: &str, alpn: &[&[u8]]) -> TlsStream<TcpStream> {
        let mut config = pod_connector().unwrap().config().as_ref().clone();
        config.alpn_protocols = alpn.iter().map(|name| name.to_vec()).collect();
        let stream = TcpStream::connect(self.https).await.unwrap();
        let name = ServerName::try_from(host.to_owned()).unwrap();
        TlsConnector::from(Arc::new(config)).connect(name, stream).await.unwrap()
    }
}

pub(super) fn get(host: &str, path: &str) -> Request<Full<Bytes>> {
    Request::get(path).header("host", host).body(Full::default()).unwrap()
}

pub(super) async fn read(response: Response<Incoming>) -> (StatusCode, String) {
    let status = response.status();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    (status, String::from_utf8(body.to_vec()).unwrap())
}

/// A Service `web` with these endpoints, which must have the same port.
pub(super) fn service(endpoints: &[SocketAddr]) -> [Value; 2] {
    let meta = json!({ "name": "web", "namespace": "shop" });
    let port = endpoints.first().map_or(1, SocketAddr::port);
    assert!(endpoints.iter().all(|at| at.port() == port));
    let ready =
        |at: &SocketAddr| json!({ "addresses": [at.ip()], "conditions": { "ready": true } });
    let endpoints: Vec<Value> = endpoints.iter().map(ready).collect();
    [
        json!({
            "apiVersion": "v1", "kind": "Service", "metadata": meta,
            "spec": { "ports": [{ "port": 80 }] },
        }),
        json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
            "metadata": {
                "name": "web-1", "namespace": "shop",
                "labels": { "kubernetes.io/service-name": "web" },
            },
            "ports": [{ "port": port }], "endpoints": endpoints,
        }),
    ]
}

/// An Ingress that sends `web.example` to the Service `web`.
pub(super) fn ingress(annotations: &[(&str, &str)]) -> Value {
    let name = |name: &str| format!("nginx.ingress.kubernetes.io/{name}");
    let annotations: BTreeMap<String, &str> =
        annotations.iter().map(|(n, v)| (name(n), *v)).collect();
    let backend = json!({ "service": { "name": "web", "port": { "number": 80 } } });
    let paths = json!([{ "pathType": "Prefix", "path": "/", "backend": backend }]);
    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
        "metadata": { "name": "web", "namespace": "shop", "annotations": annotations },
        "spec": { "rules": [{ "host": "web.example", "http": { "paths": paths } }] },
    })
}

/// A Service with these endpoints, and an Ingress that sends `web.example` to it.
pub(super) fn all(endpoints: &[SocketAddr], annotations: &[(&str, &str)]) -> Vec<Value> {
    service(endpoints).into_iter().chain([ingress(annotations)]).collect()
}
