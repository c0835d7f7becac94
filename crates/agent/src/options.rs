//! The options of an agent.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
};

use agent_core::network::{dns::Resolvers, paths::Tunnel, rules};
use model::NodeName;

use crate::{
    eviction_manager,
    storage::{
        claim_directories::{ClaimDirectories, VOLUMES},
        disk::Disk,
    },
};

/// The agent's options.
#[derive(Clone, Debug)]
pub struct Options {
    /// The agent's directory: keys, the last desired state, volumes.
    pub dir: PathBuf,
    /// A directory on a tmpfs for secrets of pods.
    pub memory: PathBuf,
    /// The node's name.
    pub node: NodeName,
    /// The node's own address.
    pub address: IpAddr,
    /// Servers to dial, `host:port`.
    pub servers: Vec<String>,
    /// Docker's socket.
    pub docker: PathBuf,
    /// Name of the bridge and of the Docker network of the node's pods.
    pub bridge: String,
    /// Domain of service names.
    pub cluster_domain: String,
    /// Resolvers for names outside the cluster; without general-purpose ones, the host's resolvers
    /// are used.
    pub resolvers: Resolvers,
    /// Whether pod traffic to other nodes uses the tunnel.
    pub tunnel: Tunnel,
    /// The backend for Service rules.
    pub proxy: rules::ProxyMode,
    /// Whether the node sends and accepts only encrypted pod traffic.
    pub encryption: bool,
    /// Address and port on which the agent serves requests, such as for logs and metrics.
    pub listen: SocketAddr,
    /// Labels of the node, in addition to the labels that every node has.
    pub labels: BTreeMap<String, String>,
    /// The directory with the manifests of static pods.
    pub static_pods: Option<PathBuf>,
    /// The rules for evictions and for the removal of images.
    pub upkeep: eviction_manager::Rules,
    /// The listen addresses for Ingresses; `None` disables the Ingress proxy.
    pub ingress: Option<ingress::Addresses>,
    /// How that proxy treats its clients.
    pub ingress_options: ingress::Options,
}

impl Options {
    /// The files of pods.
    pub(crate) fn disk(&self) -> Disk {
        // Next to `memory`, which `agent stop --clean` of every release removes recursively. Node
        // names never contain an underscore.
        let mut sub_paths = self.memory.clone().into_os_string();
        sub_paths.push("_subpaths");
        Disk::new(self.dir.join("pods"), self.memory.join("pods"), self.claims())
            .with_sub_paths_in(sub_paths.into())
    }

    /// The directories with PVC data.
    pub fn claims(&self) -> ClaimDirectories {
        ClaimDirectories::new(self.dir.join(VOLUMES))
    }

    /// The directory with the logs of replicated Services.
    pub fn replication_logs(&self) -> PathBuf {
        self.dir.join("replication")
    }

    /// The number of directories with PVC data, those in the trash included.
    pub fn claim_count(&self) -> std::io::Result<usize> {
        let claims = self.claims();
        Ok(claims.list()?.len() + claims.list_trash(self.upkeep.trash)?.len())
    }
}
