//! The chains of the table that do not depend on Services.

use std::net::IpAddr;

use super::{
    super::{facts::Facts, family::Family},
    allowed,
    contents::Contents,
    number, to_address, to_node,
};
use crate::network::dns::DNS_PORT;

/// Before `dstnat` and `srcnat`, where iptables translates: the first translation wins, and
/// Services take precedence over the ports that Docker publishes. Not all nft versions have names
/// for these priorities, so they are numbers.
const BEFORE_ROUTING: &str = "type nat hook prerouting priority -101";
const FROM_NODE: &str = "type nat hook output priority -101";
const AFTER_ROUTING: &str = "type nat hook postrouting priority 99";

/// Before the iptables filter table, so that clients are rejected immediately where a firewall
/// would drop their packets.
const FILTERS: [(&str, &str); 3] = [
    ("filter-input", "type filter hook input priority -1"),
    ("filter-forward", "type filter hook forward priority -1"),
    ("filter-output", "type filter hook output priority -1"),
];

/// The chains that do not depend on Services.
pub(super) fn put(table: &mut Contents, facts: &Facts<IpAddr>) {
    for (name, hook, rules) in [
        ("services", "", services(facts)),
        ("node", "", node(facts)),
        ("node-ports", "", node_ports(facts)),
        ("refusals", "", refusals(facts.family())),
        ("refuse", "", refuse(facts.family())),
        ("nat-prerouting", BEFORE_ROUTING, vec!["goto services".to_owned()]),
        ("nat-output", FROM_NODE, vec!["goto services".to_owned()]),
        ("nat-postrouting", AFTER_ROUTING, masquerading(facts.family())),
    ] {
        table.chain(name, hook, rules);
    }
    for (name, hook) in FILTERS {
        table.chain(name, hook, vec!["ct state new goto refusals".to_owned()]);
    }
}

/// Matches callers that are neither pods nor this node.
fn outsiders(facts: &Facts<IpAddr>) -> String {
    let (ip, cluster) = (facts.family().in_nftables(), facts.cluster_cidr);
    format!("{ip} saddr != {cluster} fib saddr type != local")
}

/// Matches packets to the addresses on which the ports of Services and pods are open: those of this
/// node, without ::1, since the kernel sends no packet for ::1 to another address.
fn to_this_node(family: Family) -> &'static str {
    match family {
        Family::Ipv4 => "fib daddr type local",
        Family::Ipv6 => "ip6 daddr != ::1 fib daddr type local",
    }
}

fn services(facts: &Facts<IpAddr>) -> Vec<String> {
    let family = facts.family();
    let (ip, to_address) = (family.in_nftables(), to_address(family));
    // A client that is not allowed gets no endpoint, and `refusals` drops the packet.
    let guard = |protocol| {
        let (number, set) = (number(protocol), allowed(protocol));
        let caller = format!("{ip} saddr . {ip} daddr . th dport");
        format!("meta l4proto {number} {to_address} @guarded {caller} != @{set} accept")
    };
    vec![
        guard("tcp"),
        guard("udp"),
        guard("sctp"),
        format!("{} {to_address} vmap @outsiders", outsiders(facts)),
        format!("{to_address} vmap @services"),
        format!("{} goto node", to_this_node(family)),
    ]
}

fn node(facts: &Facts<IpAddr>) -> Vec<String> {
    let family = facts.family();
    let ip = family.in_nftables();
    let mut rules = vec![];
    if family == Family::Ipv4 {
        // iptables redirects DNS queries to the name server, regardless of host ports.
        let gateway = facts.pod_cidr.gateway();
        let names = format!("meta l4proto {{ 6, 17 }} th dport {DNS_PORT} accept");
        rules.push(format!("ip daddr {gateway} {names}"));
    }
    for front in [to_address(family), to_node(family)] {
        rules.push(format!("dnat {ip} to {front} map @host-ports"));
    }
    match facts.node_port_addresses.as_slice() {
        [] => rules.push("goto node-ports".to_owned()),
        some => rules.extend(some.iter().map(|all| format!("{ip} daddr {all} goto node-ports"))),
    }
    rules
}

fn node_ports(facts: &Facts<IpAddr>) -> Vec<String> {
    let to_node = to_node(facts.family());
    vec![
        format!("{} {to_node} vmap @outsiders", outsiders(facts)),
        format!("{to_node} vmap @services"),
    ]
}

fn refusals(family: Family) -> Vec<String> {
    vec![
        format!("{} vmap @refusals", to_address(family)),
        format!("{} {} vmap @refusals", to_this_node(family), to_node(family)),
    ]
}

/// The same reject types as in iptables ([`Family::refusal`]).
fn refuse(family: Family) -> Vec<String> {
    let answers: &[&str] = match family {
        Family::Ipv4 => &["reject with icmp port-unreachable"],
        Family::Ipv6 => {
            &["meta l4proto 6 reject with tcp reset", "reject with icmpv6 port-unreachable"]
        }
    };
    answers.iter().map(|answer| (*answer).to_owned()).collect()
}

fn masquerading(family: Family) -> Vec<String> {
    let ip = family.in_nftables();
    let mut rules = vec![format!("{ip} saddr . {ip} daddr @hairpin masquerade fully-random")];
    if family == Family::Ipv4 {
        // A pod would send the reply to itself.
        let from_loopback = "ip saddr 127.0.0.0/8 oifname != \"lo\" masquerade fully-random";
        rules.push(from_loopback.to_owned());
    }
    // Without the mark, so that the packet is not masqueraded again after a tunnel.
    let marked = "meta mark & 0x4000 == 0x4000 meta mark set meta mark & 0xffffbfff";
    rules.push(format!("{marked} masquerade fully-random"));
    rules
}
