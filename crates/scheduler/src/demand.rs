//! The demands of one pod, computed once for all nodes.

use k8s_openapi::api::core::v1::{Pod, PodSpec};
use model::Object;

use super::{
    request::{self, Amounts},
    volumes::VolumeNeed,
};

/// A port that a pod takes on its node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HostPort {
    pub(super) address: String,
    pub(super) protocol: String,
    pub(super) port: i32,
}

impl HostPort {
    /// Whether both ports cannot be used on one node: the same port and protocol on overlapping
    /// addresses.
    pub(super) fn meets(&self, other: &Self) -> bool {
        const ANY: &str = "0.0.0.0";
        self.port == other.port
            && self.protocol == other.protocol
            && (self.address == other.address || self.address == ANY || other.address == ANY)
    }
}

/// The resources and ports that a pod uses on its node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Share {
    pub(super) requests: Amounts,
    /// As `requests`, but with an assumed amount for a pod without requests.
    pub(super) assumed: Amounts,
    pub(super) ports: Vec<HostPort>,
}

impl Share {
    fn of(spec: &PodSpec) -> Self {
        let (requests, assumed) = (request::requests(spec), request::assumed(spec));
        Self { requests, assumed, ports: ports(spec) }
    }
}

/// The facts about one pod that the scheduler needs.
#[derive(Debug)]
pub(super) struct PodDemand<'a> {
    pub(super) object: &'a Object,
    pub(super) spec: &'a PodSpec,
    pub(super) share: Share,
    /// The conditions that the pod's volumes set for a node.
    pub(super) volumes: Vec<VolumeNeed>,
}

impl<'a> PodDemand<'a> {
    pub(super) fn of(object: &'a Object) -> Option<Self> {
        let spec = object.view::<Pod>()?.spec.as_ref()?;
        Some(Self { object, spec, share: Share::of(spec), volumes: Vec::new() })
    }

    /// The node that the pod names, if it names one.
    pub(super) fn node_name(&self) -> Option<&'a str> {
        self.spec.node_name.as_deref().filter(|name| !name.is_empty())
    }
}

/// A port of the node that two pods both want, so that they cannot share a node.
pub fn shared_host_port(one: &PodSpec, other: &PodSpec) -> Option<i32> {
    let taken = ports(other);
    ports(one).into_iter().find(|port| taken.iter().any(|t| t.meets(port))).map(|port| port.port)
}

/// The ports that a pod uses on its node; on the host's network, every container port is one of
/// them.
fn ports(spec: &PodSpec) -> Vec<HostPort> {
    let host = spec.host_network == Some(true);
    let sidecars = spec.init_containers.iter().flatten();
    let sidecars = sidecars.filter(|c| c.restart_policy.as_deref() == Some("Always"));
    let all = spec.containers.iter().chain(sidecars).flat_map(|c| c.ports.iter().flatten());
    all.filter_map(|port| {
        let taken = port.host_port.filter(|p| *p > 0);
        let number = taken.or(host.then_some(port.container_port))?;
        let text = |t: &Option<String>, or: &str| match t.as_deref() {
            None | Some("") => or.to_owned(),
            Some(text) => text.to_owned(),
        };
        let address = text(&port.host_ip, "0.0.0.0");
        Some(HostPort { address, protocol: text(&port.protocol, "TCP"), port: number })
    })
    .collect()
}
