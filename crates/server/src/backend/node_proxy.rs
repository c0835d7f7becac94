//! Sends requests to the kubelet endpoints of nodes.

use std::net::SocketAddr;

use apiserver::{Failure, NodeProxy};
use axum::{
    body::Body,
    http::{Request, Response, Uri},
};
use controllers::cluster::{mirror_pod, mirror_pod::Process, server_node};
use futures_util::{FutureExt, future::BoxFuture};
use k8s_openapi::api::core::v1::{Node, Pod};
use model::{Key, NodeName};
use state::View;

use super::Backend;
use crate::{
    http::node_client::{request_with_timeout, send_to_node},
    leader_tasks::{presence, presence::PAGES_PATH},
};

impl NodeProxy for Backend {
    fn send_to_node(
        &self,
        node: NodeName,
        request: Request<Body>,
    ) -> BoxFuture<'_, Result<Response<Body>, Failure>> {
        async move { self.send_to_machine(&self.store.view(), node, request).await }.boxed()
    }

    fn own_page(&self, request: Request<Body>) -> BoxFuture<'_, Result<Response<Body>, Failure>> {
        presence::page(&self.pages, request).boxed()
    }
}

impl Backend {
    /// Sends a request to the process that serves a node: its agent, or its server if it has no
    /// agent. Logs of a mainstay component come from that component's process.
    async fn send_to_machine(
        &self,
        view: &View,
        node: NodeName,
        request: Request<Body>,
    ) -> Result<Response<Body>, Failure> {
        let (process, mut request) = match part_log(view, &request) {
            Some((process, path)) => {
                let mut of_part = Request::new(Body::empty());
                *of_part.uri_mut() = path;
                (process, of_part)
            }
            None => (process_of(view, &node), request),
        };
        let tls = self.agent_tls.borrow().clone();
        if process == Process::Agent {
            return send_to_node(view, tls, node, request).await;
        }
        let Some(address) = self.server_address(view, &node)? else {
            return presence::page(&self.pages, request).await;
        };
        let path = format!("{PAGES_PATH}{}", request.uri());
        let wrong = |_| Failure::bad_request(format!("invalid path {path:?}"));
        *request.uri_mut() = path.parse().map_err(wrong)?;
        request_with_timeout(tls, &node, address, request).await
    }

    /// The address of a node's server; `None` for this server.
    fn server_address(&self, view: &View, node: &NodeName) -> Result<Option<SocketAddr>, Failure> {
        let object = view.object(&Key::of::<Node>("", node.as_str()));
        let id = object.and_then(server_node::server_of);
        if id == Some(self.store.id()) {
            return Ok(None);
        }
        let member = self.store.members().into_iter().find(|member| Some(member.id) == id);
        let address = member.and_then(|member| member.address.parse().ok());
        let gone = || Failure::unavailable(format!("{node} no longer runs a server"));
        address.map(Some).ok_or_else(gone)
    }
}

/// The process that serves a node.
fn process_of(view: &View, node: &NodeName) -> Process {
    match view.get::<Node>("", node.as_str()).is_none_or(state::has_agent) {
        true => Process::Agent,
        false => Process::Server,
    }
}

/// For the pod of a mainstay component: the process that has its log, and the log's path.
fn part_log(view: &View, request: &Request<Body>) -> Option<(Process, Uri)> {
    let mut words = request.uri().path().strip_prefix("/containerLogs/")?.split('/');
    let pod = Key::of::<Pod>(words.next()?, words.next()?);
    let part = mirror_pod::part_of(view.object(&pod)?)?;
    let query = request.uri().query().unwrap_or_default();
    let path = format!("{}{}?{query}", mirror_pod::LOGS_PATH, part.name);
    Some((part.process, path.parse().ok()?))
}
