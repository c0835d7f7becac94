//! The node's address ranges, and the network state that follows from its pods.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, Ipv6Addr},
};

use k8s_openapi::api::{
    core::v1::{NodeSpec, Pod, PodStatus},
    networking::v1::NetworkPolicy,
};
use model::{Cidr, Objects, Revision, session::ObservedPod};

use crate::{
    network::{
        dns::SearchPath,
        encryption::Keyring,
        ipam::PodRange,
        reach::Reach,
        rules::{self, HostPort, LocalPod},
    },
    pod::files::{PodDns, search_domains},
};

/// The address ranges of a node's pod network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetworkRanges {
    /// The node's pod range, from which addresses are allocated.
    pub pod_range: PodRange,
    /// The same range, for rules and routes.
    pub pod_cidr: Cidr,
    /// The range of all pods of the cluster.
    pub cluster_cidr: Cidr,
    /// The IPv6 range of all pods of a dual-stack cluster.
    pub ipv6: Option<Cidr<Ipv6Addr>>,
}

impl NetworkRanges {
    /// The ranges of a Node; `None` until the servers have assigned them.
    pub(super) fn of(node: &NodeSpec, cluster_cidr: &str) -> Option<Self> {
        let pod_cidr = node.pod_cidr.as_ref()?;
        let own_ipv6: Option<Cidr<Ipv6Addr>> =
            node.pod_cidrs.iter().flatten().find_map(|range| range.parse().ok());
        Some(Self {
            pod_range: PodRange::parse(pod_cidr)?,
            pod_cidr: pod_cidr.parse().ok()?,
            cluster_cidr: cluster_cidr.parse().ok()?,
            ipv6: own_ipv6.map(|own| Cidr::around(own.base(), Cidr::EMBEDDING_PREFIX_MAX)),
        })
    }
}

/// The part of the Service proxy's state that is reported to the servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProxyStatus {
    /// The generation of the programmed rules, routes and DNS records.
    pub programmed: Option<Revision>,
    /// The number of repairs of rules that another program had changed.
    pub repairs: u64,
    /// Why the last attempt to load the rules failed.
    pub rules_error: Option<String>,
    /// The paths to the other nodes.
    pub reach: Reach,
    /// The keys with which other nodes encrypt packets to this node.
    pub keyring: Option<Keyring>,
}

/// The rules for the node's own pods.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodRules {
    /// The host ports of the pods.
    pub host_ports: Vec<HostPort>,
    /// The pods with the NetworkPolicies that select them; `None` without any policy.
    pub isolation: Option<Vec<LocalPod>>,
}

impl PodRules {
    /// The rules by the last status of each pod (`statuses`, by uid).
    pub(super) fn of(objects: &Objects, statuses: &BTreeMap<String, ObservedPod>) -> Self {
        let policies = Vec::from_iter(objects.views::<NetworkPolicy>());
        let (mut host_ports, mut isolation) = (vec![], policies.first().map(|_| vec![]));
        for (pod, status) in pods_with_status(objects, statuses) {
            host_ports.extend(rules::host_ports(pod, status));
            if let Some(pods) = &mut isolation {
                pods.extend(LocalPod::of(pod, status, policies.iter().copied()));
            }
        }
        isolation.iter_mut().for_each(|pods| pods.sort());
        Self { host_ports, isolation }
    }
}

/// The DNS search path of each pod that has an address of its own.
pub(super) fn search_paths(
    objects: &Objects,
    statuses: &BTreeMap<String, ObservedPod>,
    dns: &PodDns,
) -> BTreeMap<Ipv4Addr, SearchPath> {
    let paths = pods_with_status(objects, statuses).filter_map(|(pod, status)| {
        let spec = pod.spec.as_ref().filter(|spec| spec.host_network != Some(true))?;
        let address = status.pod_ip.as_ref()?.parse().ok()?;
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let domains = search_domains(spec, namespace, dns);
        Some((address, SearchPath::new(domains.iter().map(String::as_str))))
    });
    paths.collect()
}

/// The node's pods with their last status. Until this agent has inspected a pod, the status from
/// the servers is used, because the pod may be older than the agent.
fn pods_with_status<'a>(
    objects: &'a Objects,
    statuses: &'a BTreeMap<String, ObservedPod>,
) -> impl Iterator<Item = (&'a Pod, &'a PodStatus)> {
    objects.list::<Pod>().filter_map(|(object, pod)| {
        let status = match statuses.get(object.uid()) {
            Some(observed) => Some(&*observed.status).filter(|_| !observed.gone),
            None => pod.status.as_ref(),
        };
        Some((pod, status?))
    })
}
