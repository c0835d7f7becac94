//! The facts of the machine, as the status and the labels of its Node.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::core::v1::{
        ContainerImage, DaemonEndpoint, NodeAddress, NodeCondition, NodeDaemonEndpoints,
        NodeStatus, NodeSystemInfo,
    },
    apimachinery::pkg::api::resource::Quantity,
};

use crate::NodeFacts;

/// Maximum number of pods on a node (Kubernetes' default).
const PODS_MAX: &str = "110";

/// The facts of the machine, as of the start of the agent.
#[derive(Clone, Debug)]
pub struct MachineFacts {
    /// The facts that pods may read.
    pub node: NodeFacts,
    /// Size in bytes of the disk with the files of pods.
    pub disk_bytes: u64,
    /// Kernel, system, architecture, engine.
    pub info: NodeSystemInfo,
    /// The port on which the agent serves logs.
    pub port: u16,
}

impl MachineFacts {
    /// The status of the Node, with the engine's images and the PVC directories on the node. Its
    /// Ready condition reports that the agent is alive; when it is not, a server changes the
    /// condition.
    pub fn status(
        &self,
        images: Vec<ContainerImage>,
        volumes: Vec<String>,
        since: k8s_openapi::jiff::Timestamp,
    ) -> NodeStatus {
        let capacity = BTreeMap::from([
            ("cpu".to_owned(), Quantity(format!("{}m", self.node.cpu_milli))),
            ("memory".to_owned(), Quantity(self.node.memory_bytes.to_string())),
            ("ephemeral-storage".to_owned(), Quantity(self.disk_bytes.to_string())),
            ("pods".to_owned(), Quantity(PODS_MAX.to_owned())),
        ]);
        let address = |type_: &str, address: &str| NodeAddress {
            type_: type_.to_owned(),
            address: address.to_owned(),
        };
        let second = self.node.second_ip.map(|ip| address("InternalIP", &ip.to_string()));
        let addresses = [address("InternalIP", &self.node.ip)].into_iter().chain(second);
        let addresses = addresses.chain([address("Hostname", self.node.name.as_str())]);
        let since = k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(since);
        NodeStatus {
            allocatable: Some(capacity.clone()),
            capacity: Some(capacity),
            addresses: Some(addresses.collect()),
            conditions: Some(vec![NodeCondition {
                type_: "Ready".to_owned(),
                status: "True".to_owned(),
                reason: Some("AgentReady".to_owned()),
                message: Some("agent is posting ready status".to_owned()),
                last_transition_time: Some(since.clone()),
                last_heartbeat_time: Some(since),
            }]),
            daemon_endpoints: Some(NodeDaemonEndpoints {
                kubelet_endpoint: Some(DaemonEndpoint { port: i32::from(self.port) }),
            }),
            node_info: Some(self.info.clone()),
            images: Some(images),
            volumes_in_use: Some(volumes).filter(|all| !all.is_empty()),
            ..NodeStatus::default()
        }
    }

    /// The labels that every node has.
    pub fn labels(&self) -> BTreeMap<String, String> {
        BTreeMap::from([
            ("kubernetes.io/hostname".to_owned(), self.node.name.to_string()),
            ("kubernetes.io/os".to_owned(), "linux".to_owned()),
            ("kubernetes.io/arch".to_owned(), self.info.architecture.clone()),
        ])
    }
}
