//! The node as replication sees it: Docker for its pods, and mutual TLS to other agents.

use std::{collections::BTreeMap, io, net::SocketAddr, sync::Arc};

use agent_core::{fencing::agent_address, pod::state::labels, runtime::Error};
use axum::body::Body;
use futures_util::future::BoxFuture;
use hyper::{Request, client::conn::http1, header};
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::Node;
use model::{
    Object, Objects,
    session::{ObservedEvent, ToServer},
};
use replication::{ByteStream, Host, PodNetwork};
use rustls::ClientConfig;
use tokio::{
    net::TcpStream,
    sync::{mpsc, watch},
};
use tokio_rustls::TlsConnector;

use super::{
    network::SandboxNetwork,
    routes::{PEER_PATH, PROTOCOL},
};
use crate::{
    clock,
    runtime::{
        docker::DockerRuntime,
        engine::{ContainerInfo, ContainerService},
    },
};

pub(super) struct NodeHost {
    pub(super) docker: DockerRuntime,
    pub(super) tls: watch::Receiver<Arc<ClientConfig>>,
    pub(super) reports: mpsc::Sender<ToServer>,
    /// The last known address of each agent. A member may outlive its Node.
    pub(super) addresses: watch::Sender<BTreeMap<String, SocketAddr>>,
}

impl NodeHost {
    pub(super) fn learn_addresses(&self, objects: &Objects, earlier: &Objects) {
        let nodes = objects.changes_since(earlier).filter(|key| key.is::<Node>());
        let found = nodes.filter_map(|key| {
            Some((key.name.to_string(), agent_address(objects.get(key)?.view()?)?))
        });
        self.addresses.send_modify(|known| known.extend(found));
    }

    /// The running sandbox of a pod, or its running containers.
    async fn running(&self, uid: &str, is_sandbox: bool) -> io::Result<Vec<ContainerInfo>> {
        let mut all = Vec::new();
        for container in self.docker.list(Some(uid)).await.map_err(io::Error::other)? {
            match self.docker.inspect(&container.id).await {
                Err(Error::NotFound(_)) => {}
                found => all.push(found.map_err(io::Error::other)?),
            }
        }
        all.retain(|one| {
            one.state.is_running()
                && one.labels.get(labels::KIND).is_some_and(|kind| kind == "sandbox") == is_sandbox
        });
        Ok(all)
    }
}

impl Host for NodeHost {
    fn dial<'a>(&'a self, node: &'a str) -> BoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        Box::pin(async move {
            let address = self.addresses.borrow().get(node).copied();
            let stream = TcpStream::connect(address.ok_or(io::ErrorKind::HostUnreachable)?).await?;
            stream.set_nodelay(true)?;
            let connector = TlsConnector::from(self.tls.borrow().clone());
            let stream = connector
                .connect(node.to_owned().try_into().map_err(io::Error::other)?, stream)
                .await?;
            let request = Request::get(PEER_PATH)
                .header(header::HOST, node)
                .header(header::CONNECTION, "upgrade")
                .header(header::UPGRADE, PROTOCOL);
            let request = request.body(Body::empty()).map_err(io::Error::other)?;
            let (mut sender, connection) =
                http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
            let upgrading = async { hyper::upgrade::on(sender.send_request(request).await?).await };
            let (upgraded, ()) = tokio::try_join!(upgrading, connection.with_upgrades())
                .map_err(io::Error::other)?;
            Ok(Box::new(TokioIo::new(upgraded)) as Box<dyn ByteStream>)
        })
    }

    fn network<'a>(
        &'a self,
        uid: &'a str,
    ) -> BoxFuture<'a, io::Result<Option<Arc<dyn PodNetwork>>>> {
        Box::pin(async move {
            let Some(sandbox) = self.running(uid, true).await?.pop() else { return Ok(None) };
            Ok(SandboxNetwork::open(&sandbox)?
                .map(|network| Arc::new(network) as Arc<dyn PodNetwork>))
        })
    }

    fn restart<'a>(&'a self, uid: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            for container in self.running(uid, false).await? {
                self.docker.kill(&container.id).await.map_err(io::Error::other)?;
            }
            Ok(())
        })
    }

    fn warn(&self, pod: &Object, reason: &str, message: &str) {
        tracing::warn!(event = "replica warning", pod = %pod.key(), reason, text = message);
        let event = ObservedEvent {
            regarding: pod.key().clone(),
            uid: pod.uid().to_owned(),
            warning: true,
            reason: reason.to_owned(),
            message: message.to_owned(),
            at: clock::now(),
        };
        // Without room in the queue, the log and the pod's condition have to do.
        self.reports.try_send(ToServer::Events(vec![event])).unwrap_or_default();
    }
}
