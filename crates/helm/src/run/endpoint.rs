//! The read-only Kubernetes API that one run of Helm sees.

use std::{cell::RefCell, future, io};

use futures_util::{StreamExt, stream::FuturesUnordered};
use hyper::{
    Method, Request, Response, body::Incoming, header, server::conn::http1, service::service_fn,
};
use hyper_util::rt::TokioIo;
use model::{GroupKind, Key};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::Lookups;
use crate::Capabilities;

/// Aggregated discovery. Helm repeats its discovery for each object that it has printed, which
/// would otherwise take a request for each group.
const DISCOVERY_TYPE: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

pub(super) struct Endpoint {
    listener: TcpListener,
    pub(super) port: u16,
    /// The random beginning of all paths, which keeps other processes of the host out. client-go
    /// sends no token without TLS.
    prefix: String,
}

impl Endpoint {
    pub(super) async fn bind() -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let (port, prefix) =
            (listener.local_addr()?.port(), format!("/{:032x}", rand::random::<u128>()));
        Ok(Self { listener, port, prefix })
    }

    pub(super) fn kubeconfig(&self) -> String {
        let server = format!("http://127.0.0.1:{}{}", self.port, self.prefix);
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "mainstay",
            "clusters": [{ "name": "mainstay", "cluster": { "server": server } }],
            "contexts": [{ "name": "mainstay", "context": { "cluster": "mainstay" } }],
        });
        config.to_string()
    }

    /// Answers requests until the listener fails.
    pub(super) async fn serve(&self, apis: &Capabilities, lookups: &mut Lookups<'_>) -> io::Error {
        let lookups = RefCell::new(lookups);
        let [core, groups] = apis.discovery().map(|document| document.to_string());
        let respond = |request: Request<Incoming>| {
            let path = request.uri().path().strip_prefix(&self.prefix);
            let path = path.filter(|_| request.method() == Method::GET);
            let found = |path| route(path, apis, &mut lookups.borrow_mut());
            let (status, content_type, body) = match path {
                Some("/api") => (200, DISCOVERY_TYPE, core.clone()),
                Some("/apis") => (200, DISCOVERY_TYPE, groups.clone()),
                _ => match path.and_then(found) {
                    Some(value) => (200, "application/json", value.to_string()),
                    None => (404, "application/json", not_found().to_string()),
                },
            };
            future::ready(
                Response::builder()
                    .status(status)
                    .header(header::CONTENT_TYPE, content_type)
                    .body(body),
            )
        };
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                accepted = self.listener.accept() => match accepted {
                    Ok((stream, _)) => connections.push(
                        http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(respond)),
                    ),
                    Err(error) => return error,
                },
                Some(_) = connections.next() => {}
            }
        }
    }
}

fn not_found() -> Value {
    json!({ "kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "NotFound", "code": 404 })
}

fn route(path: &str, apis: &Capabilities, lookups: &mut Lookups<'_>) -> Option<Value> {
    let parts: Vec<&str> = path.split('/').skip(1).collect();
    let (api_version, rest) = match parts.as_slice() {
        ["version"] => return Some(version(&lookups.release.options.kube_version)),
        ["api", version, rest @ ..] => ((*version).to_owned(), rest),
        ["apis", group, version, rest @ ..] => (format!("{group}/{version}"), rest),
        _ => return None,
    };
    let (namespace, plural, name) = match *rest {
        [] => return apis.resources(&api_version),
        [plural] => ("", plural, ""),
        [plural, name] => ("", plural, name),
        ["namespaces", namespace, plural] => (namespace, plural, ""),
        ["namespaces", namespace, plural, name] => (namespace, plural, name),
        _ => return None,
    };
    let kind = apis.kind_of(&api_version, plural)?;
    let key = Key::new(GroupKind::from_api_version(&api_version, kind), namespace, name);
    if !name.is_empty() {
        return lookups.get(&key, &api_version);
    }
    let items = lookups.list(&key, &api_version);
    Some(json!({ "apiVersion": api_version, "kind": format!("{kind}List"), "items": items }))
}

fn version(chosen: &str) -> Value {
    let text = if chosen.is_empty() { kinds::KUBERNETES_VERSION } else { chosen };
    let text = text.trim_start_matches('v');
    let mut numbers = text.split('.');
    json!({ "major": numbers.next(), "minor": numbers.next(), "gitVersion": format!("v{text}") })
}
