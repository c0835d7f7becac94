//! Services as rules of the kernel, by iptables or by [`nftables`].
//!
//! In: the cluster's Services and EndpointSlices, and a few [`Facts`] about this node, such as the
//! ports of its pods on its own addresses. Out: a [`Program`], with the wanted chains and the UDP
//! flows that they serve. [`Renderer`] makes programs one after the other, [`build`] a single one.
//! [`diff`] writes the text that changes one set of chains into another, and [`stale()`] lists the
//! connection-tracking entries to drop after that. Called by `agent::network::proxy`. Never here:
//! running a process.
//!
//! Both modes write the same values: [`service`] says what a port of a Service means, and `Facts`
//! which ports pods have on the node. In the mode `nftables`, the table of [`nftables`] has all
//! Services and host ports, and the chains below have everything else.
//!
//! The chains have kube-proxy's names, but there are fewer of them: each service port has one
//! chain, which chooses an endpoint by `-m statistic`. The endpoints have no chains of their own,
//! because the nft variant becomes slower with the number of chains.
//!
//! | chain | table | holds |
//! |---|---|---|
//! | `KUBE-SERVICES` | nat | cluster IP, port → `KUBE-SVC-…`; external IP → `KUBE-EXT-…`; last,
//! local → `KUBE-NODEPORTS` |
//! | `KUBE-HOSTPORTS` | nat | only when a pod has such a port: port of the node → DNAT to the pod |
//! | `KUBE-NODEPORTS` | nat | node port → mark, `KUBE-SVC-…`; under the policy Local `KUBE-EXT-…` |
//! | `KUBE-SVC-…` | nat | mark callers from outside the cluster, then DNAT to one endpoint |
//! | `KUBE-SVL-…` | nat | the same with this node's endpoints only |
//! | `KUBE-EXT-…` | nat | mark, `KUBE-SVC-…`; policy Local: pods and this node to all, others to
//! the `SVL` chain |
//! | `KUBE-MARK-MASQ` | nat | sets the mark 0x4000 |
//! | `KUBE-POSTROUTING` | nat | masquerades marked packets, and pods that leave the cluster |
//! | `KUBE-HAIRPIN` | nat | masquerades a pod that reaches itself through a Service |
//! | `KUBE-SERVICES` | filter | rejects cluster IPs without endpoints |
//! | `KUBE-EXTERNAL-SERVICES` | filter | rejects node ports and external IPs without endpoints,
//! drops callers that a Service does not allow |
//! | `KUBE-FORWARD` | filter | accepts pod traffic, independent of Docker's policy for the FORWARD
//! chain |
//! | `KUBE-POLICY` and others | filter | the connections that NetworkPolicies allow ([`isolation`]) |
//! | `KUBE-FIREWALL` | filter | drops packets that `route_localnet` would let in to 127.0.0.0/8 |
//! | `KUBE-INPUT` | filter | accepts what pods and other nodes need from this node, whatever a
//! firewall of the host says |
//! | `KUBE-PODS` | raw | drops packets that should have come encrypted; lets other nodes reach pods
//! past the drops that Docker 28 adds |
//! | `KUBE-TUNNEL` | raw | keeps the packets that the tunnel sends out of connection tracking |

mod endpoints;
mod family;
mod host_port;
mod isolation;
mod name_servers;
mod names;
pub mod nftables;
mod part;
mod refusals;
mod renderer;
mod ruleset;
mod service;
mod service_chains;
mod shared_chains;
mod stale;

#[cfg(test)]
mod tests;

use std::{
    collections::BTreeSet,
    mem,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
};

use k8s_openapi::api::{core::v1::Service, discovery::v1::EndpointSlice};

pub(crate) use endpoints::service_of;
pub use endpoints::{SERVICE_NAME_LABEL, conditions, slices_of, zone};
pub use family::Family;
pub use host_port::{HostPort, host_ports};
pub use isolation::LocalPod;
pub use name_servers::NameServers;
pub use refusals::Refusals;
pub use renderer::Renderer;
pub use ruleset::{ChainKey, Rules, Ruleset, Table, diff};
pub(crate) use service::balancer_ips;
pub use stale::{StaleFlow, stale, stale_entries};

use model::{Cidr, NodeName};
use part::Part;

/// The part of the kernel that leads clients to the endpoints of Services.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProxyMode {
    /// Chains of iptables.
    #[default]
    Iptables,
    /// Maps of nftables.
    Nftables,
}

/// The facts of a node that its rules need. Without a type parameter, the ranges are of IPv4; the
/// rules of IPv6 need the facts [`in_ipv6`](Facts::in_ipv6).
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
    /// The pods whose packets are accepted only when they come encrypted.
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
    /// The family for which the rules are.
    fn family(&self) -> Family {
        Family::of(self.pod_cidr.base())
    }

    /// The facts on which the rules of Services depend, without the others.
    fn of_services(&self) -> Self {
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
    fn host_ports(&self) -> impl Iterator<Item = &HostPort> {
        self.host_ports.iter().filter(|port| Family::of(port.ip()) == self.family())
    }
}

/// A jump from a built-in chain. Other programs use these chains too, so jumps are placed one by
/// one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Jump {
    /// The table.
    pub table: Table,
    /// The built-in chain with the jump.
    pub from: &'static str,
    /// The rule without its `-A CHAIN `.
    pub rule: &'static str,
    /// The target of the jump: a chain of the agent.
    pub to: &'static str,
}

const fn jump(table: Table, from: &'static str, rule: &'static str, to: &'static str) -> Jump {
    Jump { table, from, rule, to }
}

/// The jumps, in the order in which they are placed. They must be at the head of their chains,
/// before Docker's isolation rules.
pub const JUMPS: [Jump; 14] = {
    use Table::{Filter, Nat, Raw};
    const NEW_EXTERNAL: &str = "-m conntrack --ctstate NEW -j KUBE-EXTERNAL-SERVICES";
    const NEW_SERVICE: &str = "-m conntrack --ctstate NEW -j KUBE-SERVICES";
    const FIREWALL: &str = "-j KUBE-FIREWALL";
    [
        jump(Raw, "PREROUTING", "-j KUBE-PODS", "KUBE-PODS"),
        jump(Raw, "OUTPUT", "-j KUBE-TUNNEL", "KUBE-TUNNEL"),
        jump(Filter, "INPUT", NEW_EXTERNAL, "KUBE-EXTERNAL-SERVICES"),
        jump(Filter, "INPUT", FIREWALL, "KUBE-FIREWALL"),
        jump(Filter, "INPUT", "-j KUBE-INPUT", "KUBE-INPUT"),
        jump(Filter, "FORWARD", NEW_EXTERNAL, "KUBE-EXTERNAL-SERVICES"),
        jump(Filter, "FORWARD", NEW_SERVICE, "KUBE-SERVICES"),
        jump(Filter, "FORWARD", "-j KUBE-FORWARD", "KUBE-FORWARD"),
        jump(Filter, "OUTPUT", NEW_EXTERNAL, "KUBE-EXTERNAL-SERVICES"),
        jump(Filter, "OUTPUT", NEW_SERVICE, "KUBE-SERVICES"),
        jump(Filter, "OUTPUT", FIREWALL, "KUBE-FIREWALL"),
        // The kernel translates a whole connection like its first packet. So a connection that
        // reaches a pod before it can be masqueraded never gets an answer.
        jump(Nat, "POSTROUTING", "-j KUBE-POSTROUTING", "KUBE-POSTROUTING"),
        jump(Nat, "PREROUTING", "-j KUBE-SERVICES", "KUBE-SERVICES"),
        jump(Nat, "OUTPUT", "-j KUBE-SERVICES", "KUBE-SERVICES"),
    ]
};

/// The chains that always exist. A check reads these first.
pub const FIXED_CHAINS: [(Table, &str); 12] = [
    (Table::Raw, "KUBE-PODS"),
    (Table::Raw, "KUBE-TUNNEL"),
    (Table::Filter, "KUBE-EXTERNAL-SERVICES"),
    (Table::Filter, "KUBE-FIREWALL"),
    (Table::Filter, "KUBE-FORWARD"),
    (Table::Filter, "KUBE-INPUT"),
    (Table::Filter, "KUBE-SERVICES"),
    (Table::Nat, "KUBE-HAIRPIN"),
    (Table::Nat, "KUBE-MARK-MASQ"),
    (Table::Nat, "KUBE-NODEPORTS"),
    (Table::Nat, "KUBE-POSTROUTING"),
    (Table::Nat, "KUBE-SERVICES"),
];

/// The chain that sends traffic for the node's own addresses to its pods.
const HOST_PORTS: &str = "KUBE-HOSTPORTS";

/// Whether a chain in the kernel belongs to the agent; an earlier run may have left it.
pub fn is_ours(table: Table, chain: &str) -> bool {
    let per_service = |prefix| chain.starts_with(prefix) && chain.len() == "KUBE-SVC-".len() + 16;
    FIXED_CHAINS.contains(&(table, chain))
        || (table, chain) == (Table::Nat, HOST_PORTS)
        || table == Table::Filter && isolation::is_ours(chain)
        || table == Table::Nat && ["KUBE-SVC-", "KUBE-SVL-", "KUBE-EXT-"].iter().any(per_service)
}

/// The address and port at which clients reach a Service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Front {
    /// The cluster IP or external address; `None` for a node port, which is open on the node's
    /// addresses.
    pub address: Option<IpAddr>,
    /// The port that clients use.
    pub port: u16,
}

/// The endpoints behind each UDP front end.
pub type UdpFronts = imbl::OrdMap<Front, BTreeSet<SocketAddr>>;

/// The wanted rules of a node for Services.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Program {
    /// The chains of iptables.
    pub rules: Ruleset,
    /// The contents of the nftables table; `None` in the mode iptables.
    pub table: Option<Arc<nftables::Contents>>,
    /// The UDP front ends with their endpoints. UDP connections have no end, so their tracking
    /// entries must be dropped explicitly (see [`stale()`]).
    pub udp: UdpFronts,
}

/// Turns Services and EndpointSlices into the rules of one family: that of the ranges in `facts`.
/// Addresses of the other family have no effect. The text does not depend on the order of the
/// input.
///
/// Services without a cluster IP of the family have no rules (headless and ExternalName Services
/// have none). When no endpoint is ready, those that still answer while they terminate are used.
pub fn build<'a>(
    facts: &Facts<IpAddr>,
    services: impl IntoIterator<Item = &'a Service>,
    slices: impl IntoIterator<Item = &'a EndpointSlice>,
) -> Program {
    let mut part = Part::of(facts, services, slices);
    let shared = shared_chains::render(facts, mem::take(&mut part.shared));
    Program::of(facts, part, &shared)
}
