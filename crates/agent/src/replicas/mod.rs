//! Connects the crate `replication` to this node.
//!
//! In: the node's objects and the status of its pods. Out: those objects with the pods of
//! replicated Services marked as replicas, and the Node's condition. Called by the main loop.

mod host;
mod network;
pub(crate) mod routes;

use std::{io, sync::Arc};

use agent_core::pod::replica::{self, ReplicaCondition};
use k8s_openapi::api::core::v1::Pod;
use model::{
    Objects,
    session::{ObservedPod, ToServer},
};
use replication::{Manager, Report};
use rustls::ClientConfig;
use tokio::sync::{mpsc, watch};

use self::host::NodeHost;
use crate::{options::Options, runtime::docker::DockerRuntime};

/// The replicas of a node, and what was last reported about them.
pub(crate) struct Replicas {
    pub(crate) manager: Arc<Manager>,
    host: Arc<NodeHost>,
    /// `None` until the node has a desired state.
    objects: Option<Objects>,
    reported: Report,
}

impl Replicas {
    pub(crate) fn open(
        options: &Options,
        docker: DockerRuntime,
        tls: watch::Receiver<Arc<ClientConfig>>,
        reports: mpsc::Sender<ToServer>,
    ) -> io::Result<Self> {
        let host = Arc::new(NodeHost { docker, tls, reports, addresses: Default::default() });
        let manager =
            Manager::open(options.node.as_str(), options.replication_logs(), host.clone())?;
        Ok(Self { manager: Arc::new(manager), host, objects: None, reported: Report::default() })
    }

    /// Follows the node's objects, and returns them as the pod manager must see them.
    pub(crate) async fn sync(&mut self, objects: Objects) -> Objects {
        self.host
            .learn_addresses(&objects, &self.objects.replace(objects.clone()).unwrap_or_default());
        self.manager.sync(&objects).await;
        self.reported.pods = self.manager.report().pods;
        self.marked(&objects)
    }

    /// The objects for the pod manager, if the state of a replica has changed.
    pub(crate) fn changed_objects(&mut self) -> Option<Objects> {
        self.reported.pods =
            Some(self.manager.report().pods).filter(|pods| *pods != self.reported.pods)?;
        Some(self.marked(self.objects.as_ref()?))
    }

    /// The message of the Node's condition, if it has changed.
    pub(crate) fn changed_logs(&mut self) -> Option<String> {
        self.reported.logs =
            Some(self.manager.report().logs).filter(|logs| *logs != self.reported.logs)?;
        Some(self.reported.logs.clone())
    }

    pub(crate) fn observe(&self, pod: &ObservedPod) {
        let mut conditions = pod.status.conditions.iter().flatten();
        self.manager.observe(
            &pod.uid,
            conditions.any(|c| c.type_ == "ContainersReady" && c.status == "True"),
        );
    }

    fn marked(&self, objects: &Objects) -> Objects {
        let mut marked = objects.clone();
        for pod in objects.of_kind::<Pod>(None) {
            let condition = self.reported.pods.get(pod.uid()).map(|status| ReplicaCondition {
                is_ready: status.ready,
                reason: format!("{:?}", status.phase),
                message: status.message.clone(),
            });
            replica::mark(pod, condition).into_iter().for_each(|pod| marked.insert(pod));
        }
        marked
    }
}
