//! Monitors the extension servers that APIServices name.
//!
//! Every server fetches their discovery documents, so that discovery never waits for one of them.
//! The leader also writes their condition `Available`, deletes their objects in namespaces that are
//! deleted, and maintains the ConfigMap with the certificates that they trust.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use apiserver::{Catalog, ResourceList};
use axum::http::Method;
use controllers::{
    autoscaler::escaped,
    cluster::{
        extension_auth, extension_auth::ClientTrust, extension_status, extension_status::Outage,
    },
};
use futures_util::{StreamExt, stream::FuturesUnordered};
use k8s_openapi::{
    api::core::v1::Namespace, kube_aggregator::pkg::apis::apiregistration::v1::APIService,
};
use kinds::ExtensionServer;
use model::GroupKind;
use smol_str::SmolStr;
use state::{Command, View};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use crate::{Store, clock, extension_client::ExtensionClient};

/// The time between two comparisons with State, so that a busy cluster does not cause one for each
/// write.
const TICK: Duration = Duration::from_millis(250);

/// The check interval for a healthy server, as in Kubernetes, and for a failing one.
const CHECK_PERIOD: Duration = Duration::from_secs(30);
const RETRY_PERIOD: Duration = Duration::from_secs(2);

/// Requests that must all fail before a server is unavailable. They go to its pods in turn.
const ATTEMPTS: usize = 3;

/// Maximum number of deleted namespaces tracked for an unreachable server.
const DELETED_NAMESPACES_MAX: usize = 1000;

/// Does all of this until `stop`.
pub(crate) async fn run(
    client: ExtensionClient,
    catalog: watch::Sender<Arc<Catalog>>,
    stop: CancellationToken,
) {
    tokio::select! {
        () = stop.cancelled() => {}
        () = publish_trust(client.clone()) => {}
        () = monitor_all(client, catalog) => {}
    }
}

/// Runs a [`Monitor`] for each APIService with a Service, until the Raft log stops.
async fn monitor_all(client: ExtensionClient, catalog: watch::Sender<Arc<Catalog>>) {
    let mut views = client.store.views();
    let (mut names, mut monitors) = (BTreeSet::new(), FuturesUnordered::new());
    loop {
        for name in registered(&views.borrow_and_update().clone()) {
            if names.insert(name.clone()) {
                monitors.push(Monitor { name, client: &client, catalog: &catalog }.run());
            }
        }
        tokio::select! {
            Some(name) = monitors.next() => drop(names.remove(&name)),
            changed = async { sleep(TICK).await; views.changed().await } => if changed.is_err() {
                return;
            },
        }
    }
}

fn registered(view: &View) -> Vec<String> {
    let all = view.list::<APIService>(None);
    let remote = all.filter(|(_, registration)| ExtensionServer::of(registration).is_some());
    remote.map(|(object, _)| object.key().name.to_string()).collect()
}

/// The work for one APIService. Monitors do not wait for each other.
struct Monitor<'a> {
    name: String,
    client: &'a ExtensionClient,
    catalog: &'a watch::Sender<Arc<Catalog>>,
}

/// The inputs of a check; a change triggers the next check immediately.
#[derive(PartialEq)]
struct Subject {
    server: ExtensionServer,
    obstacle: Option<Outage>,
    is_leader: bool,
}

impl Monitor<'_> {
    /// Returns the name of the APIService when that is deleted or names no Service.
    async fn run(self) -> String {
        let store = &self.client.store;
        let mut namespaces = DeletedNamespaces::default();
        while let Some(subject) = self.subject() {
            let result = match &subject.obstacle {
                Some(obstacle) => Err(obstacle.clone()),
                None => self.discover(&subject.server).await,
            };
            self.publish(result.as_ref().ok().cloned());
            let due = Instant::now() + if result.is_ok() { CHECK_PERIOD } else { RETRY_PERIOD };
            let mut may_delete = true;
            while Instant::now() < due && self.subject().as_ref() == Some(&subject) {
                namespaces.follow(&store.view(), subject.is_leader);
                if subject.is_leader {
                    let (server, outage) = (&subject.server, result.as_ref().err());
                    let commands =
                        extension_status::commands(&store.view(), server, outage, clock::now());
                    propose(store, commands).await;
                }
                if let Some(resources) = result.as_ref().ok().filter(|_| may_delete) {
                    may_delete = self.empty(&subject.server, resources, &mut namespaces).await;
                }
                sleep(TICK).await;
            }
        }
        self.publish(None);
        self.name
    }

    fn subject(&self) -> Option<Subject> {
        let view = self.client.store.view();
        let server = ExtensionServer::of(view.get("", &self.name)?)?;
        let obstacle = extension_status::obstacle(&view, &server);
        Some(Subject { server, obstacle, is_leader: self.client.store.is_leader() })
    }

    async fn discover(&self, server: &ExtensionServer) -> Result<Arc<ResourceList>, Outage> {
        let mut cause = String::new();
        for _ in 0..ATTEMPTS {
            cause = match self.client.fetch(server, Method::GET, &server.path()).await {
                Err(failure) => failure.message,
                Ok(body) => match serde_json::from_slice(&body) {
                    Ok(resources) => return Ok(Arc::new(resources)),
                    Err(_) => "the response is not an APIResourceList".to_owned(),
                },
            };
        }
        Err(Outage::of_discovery(server, &cause))
    }

    fn publish(&self, resources: Option<Arc<ResourceList>>) {
        self.catalog.send_modify(|catalog| {
            let catalog = Arc::make_mut(catalog);
            catalog.remove(&self.name);
            catalog.extend(resources.map(|resources| (self.name.clone(), resources)));
        });
    }

    /// Deletes the server's objects in one deleted namespace; false when that has failed.
    async fn empty(
        &self,
        server: &ExtensionServer,
        resources: &ResourceList,
        namespaces: &mut DeletedNamespaces,
    ) -> bool {
        let Some(namespace) = namespaces.pending.first().cloned() else { return true };
        let mut is_done = true;
        for resource in resources.deletable_collections() {
            // The objects of a new namespace with the same name must stay.
            if self.client.store.view().get::<Namespace>("", &namespace).is_some() {
                break;
            }
            let target = format!("{}/namespaces/{namespace}/{}", server.path(), escaped(resource));
            if let Err(failure) = self.client.fetch(server, Method::DELETE, &target).await {
                tracing::warn!(
                    event = "objects not deleted",
                    target,
                    error = failure.message,
                    "cannot delete aggregated API objects of a deleted namespace; will retry"
                );
                is_done = false;
            }
        }
        if is_done {
            namespaces.pending.remove(&namespace);
        }
        is_done
    }
}

/// The namespaces that were deleted while this server was the leader.
#[derive(Default)]
struct DeletedNamespaces {
    existing: BTreeSet<SmolStr>,
    /// Those in which the extension server may still have objects.
    pending: BTreeSet<SmolStr>,
    revision: Option<model::Revision>,
}

impl DeletedNamespaces {
    fn follow(&mut self, view: &View, is_leader: bool) {
        if !is_leader {
            *self = Self::default();
            return;
        }
        if self.revision.replace(view.revision()) == Some(view.revision()) {
            return;
        }
        let all = view.of_kind(&GroupKind::of::<Namespace>(), None);
        let now: BTreeSet<SmolStr> = all.map(|object| object.key().name.clone()).collect();
        self.pending.retain(|name| !now.contains(name));
        let free = DELETED_NAMESPACES_MAX.saturating_sub(self.pending.len());
        self.pending.extend(self.existing.difference(&now).take(free).cloned());
        self.existing = now;
    }
}

/// Maintains `kube-system/extension-apiserver-authentication` and its Role while this server is the
/// leader, until the Raft log stops.
async fn publish_trust(client: ExtensionClient) {
    let ExtensionClient { store, mut keys } = client;
    let (mut views, mut roles) = (store.views(), store.roles());
    loop {
        let current = keys.borrow_and_update().clone();
        let front_proxy_cas = current.front_proxy_roots();
        if let Err(error) = &front_proxy_cas {
            tracing::error!(event = "no front-proxy CA", %error);
        }
        loop {
            views.mark_unchanged();
            let is_leader = roles.borrow_and_update().is_leader;
            let mut is_written = true;
            if let Some(front_proxy_cas) = front_proxy_cas.as_ref().ok().filter(|_| is_leader) {
                let (user_cas, front_proxy_user) = (&current.roots, pki::FRONT_PROXY_USER);
                let trust = ClientTrust { user_cas, front_proxy_cas, front_proxy_user };
                let commands = extension_auth::commands(&store.view(), trust);
                is_written = propose(&store, commands).await;
            }
            tokio::select! {
                changed = keys.changed() => if changed.is_ok() { break } else { return },
                changed = roles.changed() => if changed.is_err() { return },
                changed = async { sleep(TICK).await; views.changed().await } => {
                    if changed.is_err() {
                        return;
                    }
                }
                () = sleep(RETRY_PERIOD), if !is_written => {}
            }
        }
    }
}

/// Proposes commands, if there are any; false when they must be proposed again.
async fn propose(store: &Store, commands: Vec<Command>) -> bool {
    if commands.is_empty() {
        return true;
    }
    let proposed = store.propose(commands).await;
    proposed.inspect_err(|error| tracing::debug!(event = "aggregation not written", %error)).is_ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use testutil::Cluster;

    use super::*;

    fn view(namespaces: &[&str]) -> View {
        let mut cluster = Cluster::empty();
        for name in namespaces {
            cluster
                .put(&json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}));
        }
        cluster.state.view().clone()
    }

    #[test]
    fn only_the_leader_empties_a_namespace_and_only_while_it_does_not_exist() {
        let mut namespaces = DeletedNamespaces::default();
        let mut pending = |names: &[&str], is_leader| {
            namespaces.follow(&view(names), is_leader);
            Vec::from_iter(namespaces.pending.iter().map(SmolStr::as_str)).join(" ")
        };
        assert_eq!(pending(&["a", "b", "c"], true), "");
        assert_eq!(pending(&["a"], true), "b c");
        assert_eq!(pending(&["a", "b"], true), "c");
        assert_eq!(pending(&[], false), "");
    }
}
