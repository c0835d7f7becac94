//! Maintains this server's node (`controllers::cluster::server_node`) and the pods of mainstay's
//! components (`controllers::cluster::mirror_pod`). Each server writes its own node; the leader
//! writes the pods and removes the nodes of former servers.

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
    time::Duration,
};

use apiserver::Failure;
use axum::{Router, extract::Request, response::Response};
use controllers::cluster::{mirror_pod, server_node, server_node::ServerMachine};
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use state::Command;
use tokio_util::sync::CancellationToken;

use crate::{Store, clock};

/// The time between two checks. The server writes its node again after an agent has registered
/// again or a user has deleted the node.
const LOOK: Duration = Duration::from_secs(5);

/// How long a server must be unreachable to be shown as not ready: a few heartbeats.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(5);

/// The path prefix where other servers reach this host's kubelet endpoints.
pub(crate) const PAGES_PATH: &str = "/mainstay/v1/node";

/// The endpoints that a kubelet would serve for this host, and the logs of this process, at the
/// same paths as on an agent; empty during startup.
pub(crate) type NodePages = Arc<OnceLock<Router>>;

/// Serves one of these endpoints.
pub(crate) async fn page(pages: &NodePages, request: Request) -> Result<Response, Failure> {
    let router = pages.get().cloned();
    let router = router.ok_or_else(|| Failure::unavailable("the server is starting"))?;
    match TowerToHyperService::new(router).call(request).await {
        Ok(answer) => Ok(answer),
        Err(never) => match never {},
    }
}

/// Maintains the node of this server until `stop`.
pub(crate) async fn run(store: Store, machine: ServerMachine, stop: CancellationToken) {
    let mut is_warned = false;
    loop {
        let commands = due(&store, &machine, &mut is_warned);
        if !commands.is_empty()
            && let Err(error) = store.forward(commands).await
        {
            tracing::debug!(event = "node of this server not written", %error);
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(LOOK) => {}
        }
    }
}

/// The commands that are due now; none before the cluster is set up and this server is a member.
fn due(store: &Store, machine: &ServerMachine, is_warned: &mut bool) -> Vec<Command> {
    let (view, id) = (store.view(), store.id());
    let members: Vec<u64> = store.members().into_iter().map(|member| member.id).collect();
    if view.config().is_none() || !members.contains(&id) {
        return Vec::new();
    }
    let mut commands = match server_node::show(&view, id, machine, &members, clock::now()) {
        Ok(commands) => commands,
        Err(taken) => {
            if !std::mem::replace(is_warned, true) {
                tracing::warn!(
                    event = "server is not among the nodes", why = %taken,
                    "cannot register this server as a node; give it a unique node name"
                );
            }
            Vec::new()
        }
    };
    if let Some(silence) = store.node().last_contact() {
        commands.extend(server_node::hide_former(&view, &members));
        let others =
            silence.into_iter().filter(|(_, ago)| *ago < UNREACHABLE_AFTER).map(|(id, _)| id);
        let answering: BTreeSet<u64> = others.chain([id]).collect();
        commands.extend(mirror_pod::mirror(&view, &answering, clock::now()));
    }
    commands
}
