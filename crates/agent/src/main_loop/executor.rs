//! Performs the effects of the node manager.

use agent_core::{
    DesiredState,
    node_manager::{Effect, Event, NetworkRanges},
};
use model::session::ToServer;
use tokio::sync::{mpsc, watch};

use super::node_network::NodeNetwork;
use crate::{
    fencing::Fencing,
    pod_workers::{DriverEnd, PodsHandle},
    replicas::Replicas,
    runtime::docker::DockerRuntime,
    session::saver::Saver,
    storage::inventory::Inventory,
};

/// The parts of the agent on which effects act.
pub(crate) struct Executor {
    /// The queue of the session.
    pub(crate) reports: mpsc::Sender<ToServer>,
    /// The servers that the session connects to.
    pub(crate) servers: watch::Sender<Vec<String>>,
    /// The CA certificates that the servers have sent.
    pub(crate) roots: watch::Sender<String>,
    /// The desired state, for polling witnesses.
    pub(crate) desired: watch::Sender<DesiredState>,
    pub(crate) saver: Saver,
    pub(crate) fencing: Fencing,
    pub(crate) pods: PodsHandle<DockerRuntime>,
    pub(crate) volumes: Inventory,
    pub(crate) network: NodeNetwork,
    pub(crate) replicas: Replicas,
}

impl Executor {
    /// Performs an effect; returns its result, if it has one.
    pub(super) async fn perform(
        &mut self,
        effect: Effect,
        desired: &DesiredState,
    ) -> Option<Event> {
        match effect {
            Effect::Send(report) => return self.send(report),
            Effect::SetServers(servers) => drop(self.servers.send_replace(servers)),
            Effect::SetRoots(roots) => drop(self.roots.send_replace(roots)),
            Effect::SetCluster(cluster) => self.fencing.set_cluster(&cluster),
            Effect::RenewLease(heartbeat) => self.fencing.renew(heartbeat, None).await,
            Effect::AcceptLease(lease) => {
                return Some(Event::LeaseStored(self.fencing.accept(lease).await));
            }
            Effect::Save { only_services: true } => self.saver.services_changed(desired),
            Effect::Save { only_services: false } => self.saver.changed(),
            Effect::RejectUpdate(error) => {
                tracing::error!(
                    event = "older generation refused", %error,
                    "rejected an outdated update from the server; keeping the current state"
                );
            }
            Effect::SyncVolumes(objects) => {
                self.volumes.follow(&objects).await;
                self.volumes.limit(&objects);
                return Some(Event::VolumesSynced(self.volumes.report()));
            }
            Effect::PublishDesiredState => drop(self.desired.send_replace(desired.clone())),
            Effect::CreateNetwork(ranges) => return Some(self.create_network(ranges).await),
            Effect::StartProxy(ranges) => self.network.start_proxy(ranges),
            Effect::ConfigurePods(settings) => log_end(self.pods.settings(*settings).await),
            Effect::SyncPods(objects) => {
                log_end(self.pods.desired(self.replicas.sync(objects).await).await);
            }
            Effect::SyncIngress(objects) => self.network.sync_ingress(&objects),
            Effect::SetSearchPaths(paths) => self.network.set_search_paths(paths),
            Effect::ProgramNetwork { generation, objects, rules } => {
                self.network.program(generation, objects, rules);
            }
            Effect::CheckNetwork => self.network.check(),
        }
        None
    }

    /// Passes on the state of the replicas; returns an event if the node's logs have changed.
    pub(super) async fn follow_replicas(&mut self) -> Option<Event> {
        if let Some(objects) = self.replicas.changed_objects() {
            log_end(self.pods.desired(objects).await);
        }
        self.replicas.changed_logs().map(Event::ReplicationLogs)
    }

    /// Whether the session has consumed all reports.
    pub(super) fn is_queue_empty(&self) -> bool {
        self.reports.capacity() == self.reports.max_capacity()
    }

    /// Never waits, because the session may be waiting for the main loop.
    fn send(&self, report: ToServer) -> Option<Event> {
        if let ToServer::Survivors(pods) = &report {
            tracing::info!(
                event = "survivors",
                pods = pods.len(),
                "reporting the existing pods on this node to the server for adoption"
            );
        }
        let error = self.reports.try_send(report).err()?;
        Some(Event::SendFailed(Box::new(error.into_inner())))
    }

    async fn create_network(&mut self, ranges: NetworkRanges) -> Event {
        let network = self.network.pod_network(ranges);
        match self.pods.runtime().join_pods_to(network).await {
            Ok(changes) => {
                changes.iter().for_each(|change| {
                    tracing::info!(event = "network", change, "updated the pod network")
                });
                self.network.attach(ranges).await
            }
            Err(error) => {
                tracing::warn!(
                    event = "network not made", %error,
                    "cannot create the pod network; new pods may not start until it exists"
                );
                Event::NetworkFailed
            }
        }
    }
}

fn log_end(result: Result<(), DriverEnd>) {
    if result.is_err() {
        tracing::error!(
            event = "the driver of pods has ended",
            "the pod worker loop has exited; restart the agent unless it is stopping"
        );
    }
}
