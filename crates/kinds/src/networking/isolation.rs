//! The pods that a NetworkPolicy isolates, and their addresses and named ports.

use std::{collections::BTreeSet, net::IpAddr};

use k8s_openapi::{
    api::{
        core::v1::{Pod, PodStatus},
        networking::v1::NetworkPolicy,
    },
    apimachinery::pkg::apis::meta::v1::LabelSelector,
};
use model::Selector;

/// The direction of a connection, as a pod sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Direction {
    /// A peer connects to the pod.
    Ingress,
    /// The pod connects to a peer.
    Egress,
}

impl Direction {
    /// Both directions.
    pub const ALL: [Self; 2] = [Self::Ingress, Self::Egress];

    /// The word in `spec.policyTypes`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ingress => "Ingress",
            Self::Egress => "Egress",
        }
    }
}

/// Whether a policy isolates a pod of its own namespace in a direction.
pub fn isolates(policy: &NetworkPolicy, pod: &Pod, direction: Direction) -> bool {
    let Some(spec) = &policy.spec else { return false };
    let types = spec.policy_types.iter().flatten();
    policy.metadata.namespace == pod.metadata.namespace
        && types.into_iter().any(|word| word == direction.as_str())
        && spec.pod_selector.as_ref().is_none_or(|selector| selects(selector, pod))
}

/// The pod's own addresses: at most one per IP family. None for a pod that uses host networking,
/// has terminated, or has no address yet.
pub fn addresses(pod: &Pod) -> BTreeSet<IpAddr> {
    pod.status.as_ref().map(|status| addresses_by(pod, status)).unwrap_or_default()
}

/// The same, using the given status instead of the pod's.
pub fn addresses_by(pod: &Pod, status: &PodStatus) -> BTreeSet<IpAddr> {
    let is_over = matches!(status.phase.as_deref(), Some("Succeeded" | "Failed"));
    let shares_network = |pod: &Pod| pod.spec.as_ref()?.host_network;
    if is_over || shares_network(pod) == Some(true) {
        return BTreeSet::new();
    }
    let all = status.pod_ips.iter().flatten().map(|own| &own.ip).chain(&status.pod_ip);
    all.filter_map(|ip| ip.parse().ok()).collect()
}

/// The port of a pod that a rule names; `None` when no container of the pod has this name.
pub fn named_port(pod: &Pod, name: &str, protocol: &str) -> Option<i32> {
    let spec = pod.spec.as_ref()?;
    let sidecars = spec.init_containers.iter().flatten();
    let sidecars = sidecars.filter(|c| c.restart_policy.as_deref() == Some("Always"));
    let mut ports = spec.containers.iter().chain(sidecars).flat_map(|c| c.ports.iter().flatten());
    let found = ports.find(|port| {
        port.name.as_deref() == Some(name) && port.protocol.as_deref().unwrap_or("TCP") == protocol
    });
    found.map(|port| port.container_port)
}

/// Whether a selector matches the labels of a pod.
pub fn selects(selector: &LabelSelector, pod: &Pod) -> bool {
    let selector = Selector::from_label_selector(selector);
    selector.is_ok_and(|selector| selector.matches(pod.metadata.labels.as_ref()))
}
