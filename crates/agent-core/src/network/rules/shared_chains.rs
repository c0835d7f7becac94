//! The iptables chains that all Services share, and those for the pods' own packets.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use model::Cidr;

use super::{
    facts::{Facts, ProxyMode},
    family::Family,
    fixed_chains::HOST_PORTS,
    host_port::HostPort,
    isolation, name_servers,
    ruleset::{Ruleset, Table},
    service::Port,
};
use crate::network::{
    encryption::Slot,
    paths::{PROBE_PORT, TUNNEL_PORT},
};

/// The packet mark that requests masquerading, as in kube-proxy.
const MASQUERADE_MARK: &str = "0x4000/0x4000";

/// The names of the WireGuard devices, as iptables matches them.
const ENCRYPTED_DEVICES: &str = "podwg+";

/// The rules that Service ports add to the shared chains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ServiceRules {
    cluster_ips: Vec<String>,
    outside: Vec<String>,
    node_ports: Vec<String>,
    cluster_ip_rejects: Vec<String>,
    external_reject_rules: Vec<String>,
    node_port_rejects: Vec<String>,
    /// The addresses of the endpoints on this node.
    local: BTreeSet<IpAddr>,
}

impl ServiceRules {
    pub(super) fn of<'a>(ports: &[Port<'a>]) -> Self {
        let all = |of: fn(&Port<'a>) -> Vec<String>| ports.iter().flat_map(of).collect::<Vec<_>>();
        Self {
            cluster_ips: all(Port::cluster_ip_rules),
            outside: all(Port::outside_rules),
            node_ports: all(Port::node_port_rules),
            cluster_ip_rejects: all(Port::cluster_ip_rejects),
            external_reject_rules: all(Port::external_reject_rules),
            node_port_rejects: all(Port::node_port_rejects),
            local: ports.iter().flat_map(|p| &p.endpoints.local).map(SocketAddr::ip).collect(),
        }
    }
}

/// The chains that all Services share. In the mode nftables, its table has the host ports.
pub(super) fn render(facts: &Facts<IpAddr>, services: ServiceRules) -> Ruleset {
    if facts.mode == ProxyMode::Nftables && !facts.host_ports.is_empty() {
        return render(&Facts { host_ports: vec![], ..facts.clone() }, services);
    }
    let mut rules = Ruleset::default();
    let mut fronts = name_servers::translations(facts);
    fronts.extend(services.cluster_ips);
    fronts.extend(services.outside);
    fronts.extend(loopback(facts));
    let host_ports: BTreeSet<&HostPort> = facts.host_ports().collect();
    if !host_ports.is_empty() {
        fronts.push(format!("-m addrtype --dst-type LOCAL -j {HOST_PORTS}"));
        let to_pods = host_ports.into_iter().flat_map(HostPort::rules).collect();
        rules.put(Table::Nat, HOST_PORTS, to_pods);
    }
    fronts.extend(node_port_jumps(&facts.node_port_addresses));
    rules.put(Table::Nat, "KUBE-SERVICES", fronts);
    rules.put(Table::Nat, "KUBE-NODEPORTS", services.node_ports);
    rules.put(Table::Nat, "KUBE-MARK-MASQ", vec![format!("-j MARK --set-xmark {MASQUERADE_MARK}")]);
    rules.put(Table::Nat, "KUBE-HAIRPIN", hairpin(facts, services.local));
    rules.put(Table::Nat, "KUBE-POSTROUTING", postrouting(facts));
    rules.put(Table::Filter, "KUBE-SERVICES", services.cluster_ip_rejects);
    let refusals = [services.external_reject_rules, loopback(facts), services.node_port_rejects];
    rules.put(Table::Filter, "KUBE-EXTERNAL-SERVICES", refusals.concat());
    rules.put(Table::Filter, "KUBE-FORWARD", forward(facts));
    isolation::put(&mut rules, facts);
    let martians = (facts.family() == Family::Ipv4).then(|| MARTIANS.to_owned());
    rules.put(Table::Filter, "KUBE-FIREWALL", martians.into_iter().collect());
    rules.put(Table::Filter, "KUBE-INPUT", input(facts));
    rules.put(Table::Raw, "KUBE-PODS", arrivals(facts));
    rules.put(Table::Raw, "KUBE-TUNNEL", untracked(facts, "--src-type").into_iter().collect());
    rules
}

/// All packets that arrive at the node. Those that should be encrypted but are not are dropped
/// here. Docker 28 drops, in `raw`, packets from other hosts to the addresses of its bridges;
/// accepting them here only skips the rest of this table, and the filter table still decides.
fn arrivals(facts: &Facts<IpAddr>) -> Vec<String> {
    let drop = |pods: &Cidr<IpAddr>| format!("-s {pods} ! -i {ENCRYPTED_DEVICES} -j DROP");
    let accept = format!("-d {} -j ACCEPT", facts.pod_cidr);
    facts.encrypted.iter().map(drop).chain([accept]).chain(untracked(facts, "--dst-type")).collect()
}

/// Keeps the tunnel's own packets out of connection tracking. No reply is sent to their source
/// port, so each of them would count as a new connection and traverse all rules for those, and each
/// pod connection would take three entries. `side` is the address that must be this node's.
fn untracked(facts: &Facts<IpAddr>, side: &str) -> Option<String> {
    let ours = format!("-p udp -m udp --dport {TUNNEL_PORT} -m addrtype {side} LOCAL");
    facts
        .tunnel
        .as_ref()
        .filter(|nodes| !nodes.is_empty())
        .map(|_| format!("{ours} -j CT --notrack"))
}

/// Packets to 127.0.0.0/8 that do not come from this node. Node ports on 127.0.0.1 need
/// `route_localnet`; without this rule, that setting would expose processes on the loopback address
/// to neighbors (CVE-2020-8558).
const MARTIANS: &str = "! -s 127.0.0.0/8 -d 127.0.0.0/8 \
     -m conntrack ! --ctstate RELATED,ESTABLISHED,DNAT -j DROP";

/// Excludes packets to ::1 from the Service and host port rules: the kernel never sends such a
/// packet to another address. IPv6 has no equivalent of `route_localnet`.
fn loopback(facts: &Facts<IpAddr>) -> Vec<String> {
    match facts.family() {
        Family::Ipv4 => vec![],
        Family::Ipv6 => vec!["-d ::1/128 -j RETURN".to_owned()],
    }
}

/// Accepts neighbor discovery packets. IPv4 uses ARP instead, which iptables does not see.
fn discovery(facts: &Facts<IpAddr>) -> Vec<String> {
    let accept = |kind: &str| format!("-p ipv6-icmp -m icmp6 --icmpv6-type {kind} -j ACCEPT");
    match facts.family() {
        Family::Ipv4 => vec![],
        Family::Ipv6 => ["neighbour-solicitation", "neighbour-advertisement"].map(accept).into(),
    }
}

/// Sends packets for the node's own addresses to the node ports. These jumps are the last rules of
/// `KUBE-SERVICES`, so that a cluster IP needs no address lookup.
fn node_port_jumps(addresses: &[Cidr<IpAddr>]) -> Vec<String> {
    let jump = "-m addrtype --dst-type LOCAL -j KUBE-NODEPORTS";
    match addresses {
        [] => vec![jump.to_owned()],
        some => some.iter().map(|cidr| format!("-d {cidr} {jump}")).collect(),
    }
}

/// One rule for each endpoint among this node's pods: without it, a pod's reply to itself would
/// never pass through the node, and so never be translated back. Only pods on the same node can
/// reach themselves, so the list is short.
fn hairpin(facts: &Facts<IpAddr>, endpoints: BTreeSet<IpAddr>) -> Vec<String> {
    let local = endpoints.into_iter().chain(facts.host_ports().map(HostPort::ip));
    let pods: BTreeSet<IpAddr> = local.filter(|ip| facts.pod_cidr.contains(*ip)).collect();
    let rule = |pod| format!("-s {pod} -d {pod} -j MASQUERADE --random-fully");
    pods.into_iter().map(Cidr::single).map(rule).collect()
}

/// Masquerades pods that reach themselves, pods that leave the cluster, and marked packets. Between
/// pods, the source address is kept. `--random-fully` avoids the port races that lose DNS packets
/// (kubernetes/kubernetes#56903).
fn postrouting(facts: &Facts<IpAddr>) -> Vec<String> {
    let (pods, cluster) = (facts.pod_cidr, facts.cluster_cidr);
    let groups = facts.family().multicast();
    vec![
        format!("-s {pods} -d {pods} -j KUBE-HAIRPIN"),
        format!("-s {pods} -d {groups} -j RETURN"),
        format!("-s {pods} ! -d {cluster} -j MASQUERADE --random-fully"),
        format!("-m mark ! --mark {MASQUERADE_MARK} -j RETURN"),
        "-j MARK --set-xmark 0x4000/0x0".to_owned(),
        "-j MASQUERADE --random-fully".to_owned(),
    ]
}

/// The packets to the node itself that the cluster needs: DNS, Services whose endpoints are on the
/// node, such as the API, and the tunnel. Firewalls such as ufw drop everything that is not
/// allowed. The tunnel accepts packets only from the cluster's nodes: another host could spoof a
/// pod's address.
fn input(facts: &Facts<IpAddr>) -> Vec<String> {
    let (pods, cluster, gateway) = (facts.pod_cidr, facts.cluster_cidr, facts.pod_cidr.gateway());
    let family = facts.family();
    let mut rules = match family {
        Family::Ipv4 => vec![format!(
            "-s {cluster} -d {gateway}/32 -p udp -m udp --dport {PROBE_PORT} -j ACCEPT"
        )],
        Family::Ipv6 => discovery(facts),
    };
    rules.push(format!("-s {pods} -m conntrack --ctstate DNAT -j ACCEPT"));
    rules.extend(name_servers::input(facts));
    if let Some(nodes) = &facts.tunnel {
        let tunnel = format!("-p udp -m udp --dport {TUNNEL_PORT} -j");
        let nodes = nodes.iter().filter(|node| Family::of(**node) == family);
        let nodes: Vec<_> = nodes.map(|node| Cidr::single(*node)).collect();
        rules.extend(nodes.iter().map(|node| format!("-s {node} {tunnel} ACCEPT")));
        // The device listens only on an address of the nodes' family.
        if !nodes.is_empty() || family == Family::Ipv4 {
            rules.push(format!("{tunnel} DROP"));
        }
    }
    if !facts.encrypted.is_empty() {
        // WireGuard itself drops packets from unknown peers.
        let open = |slot: Slot| format!("-p udp -m udp --dport {} -j ACCEPT", slot.port());
        rules.extend(Slot::ALL.map(open));
    }
    rules
}

/// The packets that the node may forward. Docker sets the policy of FORWARD to DROP and isolates
/// its bridges from each other. The jump to this chain is before Docker's rules, and these accepts
/// end the chain.
fn forward(facts: &Facts<IpAddr>) -> Vec<String> {
    let cluster = facts.cluster_cidr;
    let mut rules = discovery(facts);
    rules.push("-m conntrack --ctstate INVALID -j DROP".to_owned());
    if facts.isolation.is_some() {
        // A connection is evaluated once, on its first packet.
        rules.push("-m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT".to_owned());
        // Only the node itself has this address, and its own packets do not come here.
        rules.push(format!("-s {} -j DROP", Cidr::single(facts.pod_cidr.gateway())));
        rules.push("-j KUBE-POLICY".to_owned());
    }
    rules.extend([
        format!("-m mark --mark {MASQUERADE_MARK} -j ACCEPT"),
        format!("-s {cluster} -j ACCEPT"),
        format!("-d {cluster} -j ACCEPT"),
        "-m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT".to_owned(),
    ]);
    rules
}
