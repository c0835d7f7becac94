//! The rules that redirect pods' DNS queries to a name server.
//!
//! A pod has two resolvers. The first is the gateway of its node. The second, [`SECOND_RESOLVER`],
//! is redirected to the name server of another node, so it responds while the agent on the pod's
//! node is down.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
};

use model::Cidr;

use super::{facts::Facts, family::Family};
use crate::network::dns::{DNS_PORT, LISTEN_PORT, SECOND_RESOLVER};

const PROTOCOLS: [&str; 2] = ["udp", "tcp"];

/// The name servers for the pods of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NameServers {
    /// The gateway of the node that is the second resolver; `None` without another ready node.
    pub other: Option<Ipv4Addr>,
    /// Whether this node's name server is about to stop. The other one then gets all queries, so
    /// that no pod waits for its first resolver to time out.
    pub is_stopping: bool,
}

impl NameServers {
    /// Chooses the next of the `ready` nodes in the order of their pod ranges, so that each node
    /// serves one other.
    pub fn of(own: Cidr, ready: &BTreeSet<Cidr>, is_stopping: bool) -> Self {
        let next = ready.iter().find(|range| **range > own).or(ready.first());
        Self { other: next.map(|range| range.gateway()), is_stopping }
    }
}

/// The name server of the other node, in the rules of IPv4: name servers have no other address.
fn other(facts: &Facts<IpAddr>) -> Option<IpAddr> {
    facts.name_servers.other.filter(|_| facts.family() == Family::Ipv4).map(IpAddr::V4)
}

fn to_port(address: IpAddr, port: u16) -> [String; 2] {
    PROTOCOLS.map(|protocol| format!("-d {address}/32 -p {protocol} -m {protocol} --dport {port}"))
}

/// Translates both resolvers to the port of a name server.
pub(super) fn translations(facts: &Facts<IpAddr>) -> Vec<String> {
    if facts.family() == Family::Ipv6 {
        return vec![];
    }
    let (own, other) = (facts.pod_cidr.gateway(), other(facts));
    let lead = |from: IpAddr, to: IpAddr| {
        to_port(from, DNS_PORT).map(|m| format!("{m} -j DNAT --to-destination {to}:{LISTEN_PORT}"))
    };
    let mut rules =
        lead(own, other.filter(|_| facts.name_servers.is_stopping).unwrap_or(own)).to_vec();
    if other.is_some() {
        // Pods on the host network send queries from an address that the other node may have no
        // route to.
        let cluster = facts.cluster_cidr;
        rules.push(format!("! -s {cluster} -d {SECOND_RESOLVER}/32 -j KUBE-MARK-MASQ"));
    }
    rules.extend(lead(SECOND_RESOLVER.into(), other.unwrap_or(own)));
    rules
}

/// Accepts queries from other nodes' pods, regardless of the host firewall.
pub(super) fn input(facts: &Facts<IpAddr>) -> Vec<String> {
    if facts.family() == Family::Ipv6 {
        return vec![];
    }
    let accept = |matching| format!("-s {} {matching} -j ACCEPT", facts.cluster_cidr);
    to_port(facts.pod_cidr.gateway(), LISTEN_PORT).map(accept).into()
}

/// Exempts the other node's name server from NetworkPolicies, which do not see queries to the
/// node's own name server either.
pub(super) fn exemptions(facts: &Facts<IpAddr>) -> Vec<String> {
    let matches = other(facts).into_iter().flat_map(|other| to_port(other, LISTEN_PORT));
    matches.map(|matching| format!("{matching} -j RETURN")).collect()
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use crate::network::rules::tests::facts;

    fn servers(own: u8, ready: &[u8], is_stopping: bool) -> NameServers {
        let range = |number: &u8| format!("10.244.{number}.0/24").parse().unwrap();
        NameServers::of(range(&own), &ready.iter().map(range).collect(), is_stopping)
    }

    #[test]
    fn fallback_dns_server_is_the_next_ready_node() {
        let other = |own, ready: &[u8]| servers(own, ready, false).other.map(|ip| ip.octets()[2]);
        assert_eq!(
            [other(1, &[0, 3, 4]), other(4, &[0, 3]), other(1, &[])],
            [Some(3), Some(0), None]
        );
    }

    #[test]
    fn stopping_node_redirects_both_dns_addresses_to_its_fallback() {
        let udp = |ready: &[u8], is_stopping| {
            let facts = Facts { name_servers: servers(1, ready, is_stopping), ..facts() };
            let rules = [translations(&facts), exemptions(&facts)].concat();
            Vec::from_iter(rules.into_iter().filter(|rule| !rule.contains("tcp"))).join("\n")
        };
        expect![[r#"
            -d 10.244.1.1/32 -p udp -m udp --dport 53 -j DNAT --to-destination 10.244.1.1:9353
            ! -s 10.244.0.0/16 -d 169.254.53.53/32 -j KUBE-MARK-MASQ
            -d 169.254.53.53/32 -p udp -m udp --dport 53 -j DNAT --to-destination 10.244.2.1:9353
            -d 10.244.2.1/32 -p udp -m udp --dport 9353 -j RETURN

            -d 10.244.1.1/32 -p udp -m udp --dport 53 -j DNAT --to-destination 10.244.2.1:9353
            ! -s 10.244.0.0/16 -d 169.254.53.53/32 -j KUBE-MARK-MASQ
            -d 169.254.53.53/32 -p udp -m udp --dport 53 -j DNAT --to-destination 10.244.2.1:9353
            -d 10.244.2.1/32 -p udp -m udp --dport 9353 -j RETURN"#]]
        .assert_eq(&[udp(&[2], false), udp(&[2], true)].join("\n\n"));
        assert_eq!(udp(&[], true), udp(&[], false), "a single node keeps its rules");
    }
}
