//! The administrator at the API, from the network between the nodes.

use std::{sync::Arc, time::Duration};

use hyper::{Request, body::Bytes};
use mainstay::{
    pki,
    pki::{KeyFiles, RequestLimits},
};
use rustls::ClientConfig;
use serde_json::Value;
use tokio::runtime::{Builder, Runtime};

use super::world::World;

/// A namespace in which writes create no commits: they only go to the log.
pub(crate) const LAB: &str = r#"{"apiVersion": "v1", "kind": "Namespace",
    "metadata": {"name": "lab", "annotations": {"mainstay.io/writes": "direct"}}}"#;

/// Timeouts after which a client gives up without knowing the outcome of its write.
const LIMITS: RequestLimits = RequestLimits {
    connect: Duration::from_secs(1),
    answer: Duration::from_secs(4),
    bytes: 64 << 20,
};

/// A client that has a thread for itself.
pub(crate) struct Client<'a> {
    world: &'a World,
    tls: Arc<ClientConfig>,
    runtime: Runtime,
}

impl<'a> Client<'a> {
    /// Moves this thread into the network between the nodes.
    pub(crate) fn new(world: &'a World) -> Self {
        world.enter(None);
        let keys = KeyFiles::new(world.server_dir(1).join("pki"));
        let (ca, admin) = (keys.ca_certificate().unwrap(), keys.issued("admin").unwrap());
        let tls = pki::client(&ca, &admin, b"http/1.1").unwrap();
        Self { world, tls, runtime: Builder::new_current_thread().enable_all().build().unwrap() }
    }

    /// The status of a response and the values in it; `None` without a response.
    pub(crate) fn ask(
        &self,
        server: u8,
        method: &str,
        path: &str,
        body: Option<&Value>,
    ) -> Option<(u16, Vec<Value>)> {
        let request = Request::builder().method(method).uri(path);
        let body = Bytes::from(body.map(Value::to_string).unwrap_or_default());
        let request = request.header("content-type", "application/json").body(body).unwrap();
        let (tls, address) = (Some(self.tls.clone()), self.world.api(server));
        let answer = self.runtime.block_on(pki::request(tls, &address, request, LIMITS)).ok()?;
        let (status, body) = (answer.status.as_u16(), answer.body().ok()?);
        let values = serde_json::Deserializer::from_slice(&body).into_iter();
        Some((status, values.collect::<Result<_, _>>().ok()?))
    }
}
