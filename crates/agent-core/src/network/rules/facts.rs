//! The facts about a node that its rules depend on.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use model::{Cidr, NodeName};

use super::{family::Family, host_port::HostPort, isolation::LocalPod, name_servers::NameServers};

/// The kernel subsystem that forwards clients to Service endpoints.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProxyMode {
    /// Chains of iptables.
    #[default]
    Iptables,
    /// Maps of nftables.
    Nftables,
}

/// The node facts that the rules depend on. Without a type parameter, the ranges are IPv4; IPv6
/// rules need the facts [`in_ipv6`](Facts::in_ipv6).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts<A = Ipv4Addr> {
    /// Where the rules for Services are.
    pub mode: ProxyMode,
    /// The node's name, as in EndpointSlices.
    pub node: NodeName,
    /// The node's zone, as in the hints of EndpointSlices.
    pub zone: Option<String>,
    /// The addresses of this node's pods.
    pub pod_cidr: Cidr<A>,
    /// The addresses of all pods of the cluster; includes `pod_cidr`.
    pub cluster_cidr: Cidr<A>,
    /// The addresses on which node ports are open; when empty, all addresses of the node, including
    /// 127.0.0.1 but not ::1.
    pub node_port_addresses: Vec<Cidr<A>>,
    /// The ports of this node's pods on the node itself, of both families.
    pub host_ports: Vec<HostPort>,
    /// The pods of this node with an address of their own, and the policies that isolate them;
    /// `None` on a node without policies.
    pub isolation: Option<Vec<LocalPod>>,
    /// The addresses of the nodes whose packets may come through the tunnel; `None` without a
    /// tunnel.
    pub tunnel: Option<BTreeSet<IpAddr>>,
    /// The pod ranges from which only encrypted packets are accepted.
    pub encrypted: Vec<Cidr<A>>,
    /// The name servers that answer this node's pods.
    pub name_servers: NameServers,
}

impl Facts {
    /// The facts for the rules of IPv6; `pods` has the IPv6 addresses of all pods.
    pub fn in_ipv6(self, pods: Cidr<Ipv6Addr>) -> Facts<IpAddr> {
        let facts = Self { node_port_addresses: vec![], ..self };
        facts.with_ranges(|range| pods.embed_range(range).into())
    }

    fn with_ranges(self, convert: impl Fn(Cidr) -> Cidr<IpAddr>) -> Facts<IpAddr> {
        let all = |ranges: Vec<Cidr>| ranges.into_iter().map(&convert).collect();
        Facts {
            mode: self.mode,
            node: self.node,
            zone: self.zone,
            pod_cidr: convert(self.pod_cidr),
            cluster_cidr: convert(self.cluster_cidr),
            node_port_addresses: all(self.node_port_addresses),
            host_ports: self.host_ports,
            isolation: self.isolation,
            tunnel: self.tunnel,
            encrypted: all(self.encrypted),
            name_servers: self.name_servers,
        }
    }
}

impl From<Facts> for Facts<IpAddr> {
    fn from(facts: Facts) -> Self {
        facts.with_ranges(Into::into)
    }
}

impl Facts<IpAddr> {
    /// The address family of the rules.
    pub(super) fn family(&self) -> Family {
        Family::of(self.pod_cidr.base())
    }

    /// The facts on which the rules of Services depend, without the others.
    pub(super) fn of_services(&self) -> Self {
        Self {
            node_port_addresses: vec![],
            host_ports: vec![],
            isolation: None,
            tunnel: None,
            encrypted: vec![],
            name_servers: Default::default(),
            ..self.clone()
        }
    }

    /// The ports of pods on this node's addresses of the family.
    pub(super) fn host_ports(&self) -> impl Iterator<Item = &HostPort> {
        self.host_ports.iter().filter(|port| Family::of(port.ip()) == self.family())
    }
}
