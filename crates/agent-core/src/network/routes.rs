//! Routes to the pods of other nodes.
//!
//! In: the cluster's Nodes, the path to each of them and the node's current routes. Out: the
//! desired routes and the changes needed to reach them. Called by `agent::network::proxy`;
//! `agent::network::routes` applies the changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv6Addr},
};

use k8s_openapi::api::core::v1::Node;
pub use kinds::{REACH_CONDITION, REACHES_DIRECTLY};
use model::{Cidr, NodeName};

use super::{
    encryption::{Keyring, Slot},
    paths::{Path, Tunnel},
};

/// The address of each other node, by its pod range.
pub type Peers = BTreeMap<Cidr, IpAddr>;

/// The other nodes, and the reasons why some of them are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The other nodes.
    pub peers: Peers,
    /// The pod ranges of the nodes that are ready and answer probes. An agent that is older than
    /// the probes does not report [`REACH_CONDITION`].
    pub answering: BTreeSet<Cidr>,
    /// The IPv6 addresses of the other nodes that have one.
    pub ipv6: BTreeMap<Cidr, Ipv6Addr>,
    /// The keys of the other nodes for encryption.
    pub keyrings: BTreeMap<Cidr, Keyring>,
    /// One sentence for each Node that gets no route, with the way to fix it.
    pub problems: Vec<String>,
}

/// One entry of the routing table. The kernel uses the entry of the lowest rank, and a socket that
/// is bound to the device of another entry uses that one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// The pods that the entry is for.
    pub range: Cidr<IpAddr>,
    /// The metric of the entry: 0 for the path in use, 1 for the other path, 2 for rejecting
    /// packets that neither path takes.
    pub rank: u32,
}

/// Where the packets of an entry go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hop {
    /// To a neighbor: the other node itself.
    Via(IpAddr),
    /// Into the tunnel.
    Tunnel,
    /// Into a WireGuard device.
    Encrypted(Slot),
    /// Nowhere: the sender gets an error. Without this, packets for a node without a route would
    /// take the default route unencrypted.
    Nowhere,
}

/// The next hop of each entry.
pub type Routes = BTreeMap<Entry, Hop>;

/// One change of the routing table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    /// Adds the entry, or changes its next hop.
    Replace(Entry, Hop),
    /// Removes the entry.
    Delete(Entry),
}

/// The other nodes of the cluster. A Node without a pod range or InternalIP has no route yet. A
/// range that is outside `cluster` or overlaps another range is rejected: a Node object must not be
/// able to divert other traffic. Nodes reach each other over one address family: that of this
/// node's first address.
pub fn plan<'a>(
    nodes: impl IntoIterator<Item = &'a Node>,
    this: &NodeName,
    own: Cidr,
    cluster: Cidr,
) -> Plan {
    let mut nodes: Vec<&Node> = nodes.into_iter().collect();
    nodes.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
    let mut plan = Plan::default();
    let is_this = |node: &&Node| node.metadata.name.as_deref() == Some(this.as_str());
    let own_ip = nodes.iter().copied().find(is_this).and_then(|node| internal_ips(node).next());
    let is_ipv6 = own_ip.is_some_and(|ip| ip.is_ipv6());
    for node in nodes.into_iter().filter(|node| !is_this(node)) {
        let name = node.metadata.name.as_deref().unwrap_or_default();
        let Some(range) = pod_range(node).filter(|_| internal_ips(node).next().is_some()) else {
            continue;
        };
        let Some(via) = internal_ips(node).find(|ip| ip.is_ipv6() == is_ipv6) else {
            let family = if is_ipv6 { "IPv6" } else { "IPv4" };
            plan.problems.push(format!(
                "Node {name} has no {family} address, which this node needs to reach it; no route was created"
            ));
            continue;
        };
        match refusal(range, own, cluster, &plan.peers) {
            None => {
                plan.peers.insert(range, via);
                if responds_to_probes(node) {
                    plan.answering.insert(range);
                }
                let six = internal_ips(node).find_map(|ip| match ip {
                    IpAddr::V6(ip) => Some((range, ip)),
                    IpAddr::V4(_) => None,
                });
                plan.ipv6.extend(six);
                plan.keyrings.extend(Keyring::of(node).map(|keyring| (range, keyring)));
            }
            Some(why) => plan.problems.push(format!("Node {name}: podCIDR {range} {why}")),
        }
    }
    plan
}

fn refusal(range: Cidr, own: Cidr, cluster: Cidr, taken: &Peers) -> Option<String> {
    if !cluster.covers(range) {
        return Some(format!("is outside the cluster's pod CIDR {cluster}; no route was created"));
    }
    if range.overlaps(own) {
        return Some(format!("overlaps this node's podCIDR {own}; no route was created"));
    }
    let other = taken.iter().find(|(other, _)| other.overlaps(range));
    other.map(|(other, via)| format!("overlaps {other} of the node at {via}; no route was created"))
}

fn responds_to_probes(node: &Node) -> bool {
    let conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let mut ready = conditions.clone().filter(|c| c.type_ == "Ready" && c.status == "True");
    ready.next().is_some() && conditions.into_iter().any(|c| c.type_ == REACH_CONDITION)
}

fn pod_range(node: &Node) -> Option<Cidr> {
    let spec = node.spec.as_ref()?;
    let all = spec.pod_cidrs.iter().flatten().chain(&spec.pod_cidr);
    all.filter_map(|cidr| cidr.parse().ok()).next()
}

fn internal_ips(node: &Node) -> impl Iterator<Item = IpAddr> + '_ {
    let addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    addresses.filter(|a| a.type_ == "InternalIP").filter_map(|a| a.address.parse().ok())
}

/// The routes to the peers, each over the path in use; a peer without a path gets none. The other
/// path also has an entry, which probes use to test it; with `Tunnel::Never` and `Tunnel::Always`,
/// an unencrypted path has no alternative.
pub fn routes(peers: &Peers, tunnel: Tunnel, path_of: impl Fn(Cidr) -> Option<Path>) -> Routes {
    let mut routes = Routes::new();
    for (range, node) in peers {
        let hop = |path: Path| match path {
            Path::Direct => Hop::Via(*node),
            Path::Tunnel => Hop::Tunnel,
            Path::Encrypted(slot) => Hop::Encrypted(slot),
        };
        let used = path_of(*range);
        let is_plain = matches!(used, Some(Path::Direct | Path::Tunnel));
        let other = used.filter(|_| !is_plain || tunnel == Tunnel::Auto).map(Path::other);
        let hops = [used.map(hop), other.map(hop), (!is_plain).then_some(Hop::Nowhere)];
        let ranked = (0..).zip(hops);
        let range = (*range).into();
        routes.extend(ranked.filter_map(|(rank, hop)| Some((Entry { range, rank }, hop?))));
    }
    routes
}

/// The routes for the IPv6 addresses of the same pods; `pods` is the IPv6 range of all pods.
///
/// They follow the IPv4 path, but use the tunnel instead of the direct path: probes test the direct
/// path for IPv4 only, and nodes may have no IPv6 address. Without a tunnel, `nodes` has the IPv6
/// addresses of the nodes that are reached directly. All other packets for pods are rejected, so
/// that clients fall back to IPv4 immediately.
pub fn ipv6_routes(
    routes: &Routes,
    pods: Cidr<Ipv6Addr>,
    cluster: Cidr,
    has_tunnel: bool,
    nodes: &BTreeMap<Cidr, Ipv6Addr>,
) -> Routes {
    let all = Entry { range: pods.embed_range(cluster).into(), rank: 2 };
    let mut found = Routes::from([(all, Hop::Nowhere)]);
    for (entry, hop) in routes.iter().filter(|(entry, _)| entry.rank == 0) {
        let IpAddr::V4(base) = entry.range.base() else { continue };
        let range = Cidr::around(base, entry.range.prefix());
        let hop = match hop {
            Hop::Via(_) if has_tunnel => Some(Hop::Tunnel),
            Hop::Via(_) => nodes.get(&range).map(|node| Hop::Via((*node).into())),
            other => Some(*other),
        };
        let entry = Entry { range: pods.embed_range(range).into(), rank: 0 };
        found.extend(hop.map(|hop| (entry, hop)));
    }
    found
}

/// The entry that rejects all packets for the cluster's pods that have no other route.
pub fn unreachable_route(cluster: Cidr) -> (Entry, Hop) {
    (Entry { range: cluster.into(), rank: 2 }, Hop::Nowhere)
}

/// The changes from the current to the desired routes. Removals come first, so that a range whose
/// prefix length changes never has two routes.
pub fn diff(have: &Routes, want: &Routes) -> Vec<Change> {
    let gone = have.keys().filter(|entry| !want.contains_key(entry));
    let new = want.iter().filter(|(entry, via)| have.get(entry) != Some(via));
    gone.map(|entry| Change::Delete(*entry))
        .chain(new.map(|(entry, via)| Change::Replace(*entry, *via)))
        .collect()
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use serde_json::json;

    use super::*;

    fn node(name: &str, cidr: &str, ip: &str) -> Node {
        serde_json::from_value(json!({
            "metadata": {"name": name},
            "spec": {"podCIDR": cidr},
            "status": {"addresses": [
                {"type": "Hostname", "address": name},
                {"type": "InternalIP", "address": ip},
            ]},
        }))
        .unwrap()
    }

    fn entries(peers: &[(&str, &str)]) -> Routes {
        let entry = |(range, via): &(&str, &str)| {
            (Entry { range: range.parse().unwrap(), rank: 0 }, Hop::Via(via.parse().unwrap()))
        };
        peers.iter().map(entry).collect()
    }

    fn line((Entry { range, rank }, hop): (Entry, Hop)) -> String {
        match hop {
            Hop::Via(node) => format!("{range} {rank} via {node}"),
            other => format!("{range} {rank} {other:?}"),
        }
    }

    fn check(nodes: &[Node], have: &Routes, expect: Expect) {
        let (own, cluster) = ("10.244.1.0/24".parse().unwrap(), "10.244.0.0/16".parse().unwrap());
        let plan = plan(nodes, &NodeName::new("n1"), own, cluster);
        let want = routes(&plan.peers, Tunnel::Never, |_| Some(Path::Direct));
        let mut text = plan.problems.join("\n");
        for change in diff(have, &want) {
            let line = match change {
                Change::Replace(entry, hop) => line((entry, hop)),
                Change::Delete(Entry { range, rank }) => format!("{range} {rank} goes"),
            };
            text.push_str(&format!("\n{line}"));
        }
        expect.assert_eq(text.trim());
    }

    #[test]
    fn routes_cover_only_other_nodes_and_stale_routes_are_removed() {
        let nodes =
            [node("n1", "10.244.1.0/24", "10.0.0.1"), node("n2", "10.244.2.0/24", "10.0.0.2")];
        check(&nodes, &Routes::new(), expect!["10.244.2.0/24 0 via 10.0.0.2"]);
        let have = entries(&[("10.244.2.0/24", "10.0.0.2"), ("10.244.9.0/24", "10.0.0.9")]);
        check(&nodes, &have, expect!["10.244.9.0/24 0 goes"]);
        let moved = [node("n2", "10.244.2.0/24", "10.0.0.3")];
        check(
            &moved,
            &have,
            expect![[r#"
                10.244.9.0/24 0 goes
                10.244.2.0/24 0 via 10.0.0.3"#]],
        );
    }

    #[test]
    fn active_path_has_the_lowest_metric_and_the_other_is_kept_for_probes() {
        let peers = Peers::from([("10.244.2.0/24".parse().unwrap(), IpAddr::from([10, 0, 0, 2]))]);
        let of = |tunnel, path| -> Vec<String> {
            routes(&peers, tunnel, |_| path).into_iter().map(line).collect()
        };
        let (direct, tunnel) = (Some(Path::Direct), Some(Path::Tunnel));
        assert_eq!(of(Tunnel::Never, direct), ["10.244.2.0/24 0 via 10.0.0.2"]);
        assert_eq!(of(Tunnel::Always, tunnel), ["10.244.2.0/24 0 Tunnel"]);
        let both = ["10.244.2.0/24 0 via 10.0.0.2", "10.244.2.0/24 1 Tunnel"];
        assert_eq!(of(Tunnel::Auto, direct), both);
        let both = ["10.244.2.0/24 0 Tunnel", "10.244.2.0/24 1 via 10.0.0.2"];
        assert_eq!(of(Tunnel::Auto, tunnel), both);
    }

    #[test]
    fn routes_between_nodes_use_a_single_ip_family() {
        let both = |mut node: Node| {
            let addresses = node.status.as_mut().unwrap().addresses.as_mut().unwrap();
            let second = json!({"type": "InternalIP", "address": "10.0.0.9"});
            addresses.push(serde_json::from_value(second).unwrap());
            node
        };
        let nodes = [
            node("n1", "10.244.1.0/24", "fd00::1"),
            node("n2", "10.244.2.0/24", "10.0.0.2"),
            both(node("n3", "10.244.3.0/24", "fd00::3")),
        ];
        check(
            &nodes,
            &Routes::new(),
            expect![[r#"
                Node n2 has no IPv6 address, which this node needs to reach it; no route was created
                10.244.3.0/24 0 via fd00::3"#]],
        );
        check(
            &nodes[1..],
            &Routes::new(),
            expect![[r#"
            10.244.2.0/24 0 via 10.0.0.2
            10.244.3.0/24 0 via 10.0.0.9"#]],
        );
    }

    #[test]
    fn ipv6_routes_follow_the_ipv4_path_except_for_direct_routing() {
        let range: Cidr = "10.244.2.0/24".parse().unwrap();
        let peers = Peers::from([(range, IpAddr::from([10, 0, 0, 2]))]);
        let (pods, cluster) = ("fd00::/64".parse().unwrap(), "10.244.0.0/16".parse().unwrap());
        let check = |path, has_tunnel, nodes: &BTreeMap<Cidr, Ipv6Addr>, expect: &str| {
            let routes = routes(&peers, Tunnel::Auto, |_| Some(path));
            let lines: Vec<_> = ipv6_routes(&routes, pods, cluster, has_tunnel, nodes)
                .into_iter()
                .map(line)
                .collect();
            let refusal = "fd00::af4:0/112 2 Nowhere".to_owned();
            let route = (!expect.is_empty()).then(|| format!("fd00::af4:200/120 0 {expect}"));
            assert_eq!(lines, [refusal].into_iter().chain(route).collect::<Vec<_>>());
        };
        let node = BTreeMap::from([(range, "2001:db8::2".parse().unwrap())]);
        check(Path::Direct, true, &node, "Tunnel");
        check(Path::Tunnel, true, &node, "Tunnel");
        check(Path::Direct, false, &node, "via 2001:db8::2");
        check(Path::Direct, false, &BTreeMap::new(), "");
        check(Path::Encrypted(Slot::Second), false, &node, "Encrypted(Second)");
    }

    /// Not even when both devices and their entries have been deleted.
    #[test]
    fn encrypted_traffic_never_falls_back_to_a_plaintext_route() {
        let peers = Peers::from([("10.244.2.0/24".parse().unwrap(), IpAddr::from([10, 0, 0, 2]))]);
        let encrypted = Some(Path::Encrypted(Slot::Second));
        for tunnel in [Tunnel::Auto, Tunnel::Always, Tunnel::Never] {
            let of =
                |path| routes(&peers, tunnel, |_| path).into_iter().map(line).collect::<Vec<_>>();
            let all = [
                "10.244.2.0/24 0 Encrypted(Second)",
                "10.244.2.0/24 1 Encrypted(First)",
                "10.244.2.0/24 2 Nowhere",
            ];
            assert_eq!(of(encrypted), all);
            assert_eq!(of(None), all[2..]);
        }
    }

    #[test]
    fn invalid_or_overlapping_pod_cidrs_get_no_route() {
        let nodes = [
            node("a", "0.0.0.0/0", "10.0.0.66"),
            node("b", "10.244.0.0/16", "10.0.0.66"),
            node("c", "10.244.2.0/24", "10.0.0.2"),
            node("d", "10.244.2.128/25", "10.0.0.66"),
            node("e", "nonsense", "10.0.0.66"),
            node("f", "10.244.3.0/24", "-A"),
        ];
        check(
            &nodes,
            &Routes::new(),
            expect![[r#"
                Node a: podCIDR 0.0.0.0/0 is outside the cluster's pod CIDR 10.244.0.0/16; no route was created
                Node b: podCIDR 10.244.0.0/16 overlaps this node's podCIDR 10.244.1.0/24; no route was created
                Node d: podCIDR 10.244.2.128/25 overlaps 10.244.2.0/24 of the node at 10.0.0.2; no route was created
                10.244.2.0/24 0 via 10.0.0.2"#]],
        );
    }
}
