//! The connections between pods that NetworkPolicies allow.
//!
//! Input: the NetworkPolicies, pods and namespaces of a View. Output: for nodes, each policy with
//! its selectors resolved to addresses ([`resolved`]), so that a node does not need to know other
//! pods; for users, the policies that deny a connection ([`refusals`]).
//!
//! A pod is isolated in one direction when a policy in its namespace selects it for that direction.
//! An isolated pod can only have connections that at least one of these policies allows. A
//! connection must be allowed at both ends.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use k8s_openapi::{
    api::{
        core::v1::{Namespace, Pod},
        networking::v1::{
            IPBlock, NetworkPolicy, NetworkPolicyEgressRule, NetworkPolicyIngressRule,
            NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec,
        },
    },
    apimachinery::pkg::{apis::meta::v1::LabelSelector, util::intstr::IntOrString},
};
pub use kinds::networking::isolation::addresses;
use kinds::networking::isolation::{Direction, isolates, named_port, selects};
use model::{Cidr, Object, Selector};
use state::View;

/// The policy with selectors resolved to pod addresses, and the named ports of egress rules
/// resolved to numbers. A rule that no longer matches any pod is omitted, because a rule without
/// peers would allow all traffic.
pub fn resolved(view: &View, policy: &NetworkPolicy) -> NetworkPolicy {
    let namespace = policy.metadata.namespace.as_deref().unwrap_or_default();
    let Some(spec) = &policy.spec else { return policy.clone() };
    let ingress = spec.ingress.iter().flatten().filter_map(|rule| {
        let from = rule.from.as_ref().filter(|from| !from.is_empty());
        let from = match from {
            Some(peers) => Some(blocks(view, namespace, peers)?),
            None => None,
        };
        Some(NetworkPolicyIngressRule { from, ports: rule.ports.clone() })
    });
    let egress = spec.egress.iter().flatten().flat_map(|rule| egress_rules(view, namespace, rule));
    let spec = NetworkPolicySpec {
        ingress: Some(ingress.collect()),
        egress: Some(egress.collect()),
        ..spec.clone()
    };
    NetworkPolicy { spec: Some(spec), metadata: policy.metadata.clone() }
}

/// The rule with resolved addresses, plus one rule for each number that its named ports resolve to.
fn egress_rules(
    view: &View,
    namespace: &str,
    rule: &NetworkPolicyEgressRule,
) -> Vec<NetworkPolicyEgressRule> {
    let peers = rule.to.as_ref().filter(|to| !to.is_empty());
    let all = rule.ports.iter().flatten();
    let (named, plain): (Vec<_>, Vec<_>) =
        all.partition(|port| matches!(port.port, Some(IntOrString::String(_))));
    let mut rules = vec![];
    if named.is_empty() || !plain.is_empty() {
        let to = peers.map(|peers| blocks(view, namespace, peers));
        let ports = Some(plain.into_iter().cloned().collect::<Vec<_>>());
        match to {
            Some(None) => {}
            to => rules.push(NetworkPolicyEgressRule {
                to: to.flatten(),
                ports: ports.filter(|ports| !ports.is_empty()),
            }),
        }
    }
    let everybody = [NetworkPolicyPeer {
        namespace_selector: Some(LabelSelector::default()),
        ..NetworkPolicyPeer::default()
    }];
    let peers = peers.map_or(&everybody[..], Vec::as_slice);
    for port in named {
        let protocol = port.protocol.as_deref().unwrap_or("TCP");
        let Some(IntOrString::String(name)) = &port.port else { continue };
        let mut by_number: BTreeMap<i32, BTreeSet<IpAddr>> = BTreeMap::new();
        for (pod, own) in peers.iter().flat_map(|peer| pods(view, namespace, peer)) {
            if let Some(number) = named_port(pod, name, protocol).filter(|_| !own.is_empty()) {
                by_number.entry(number).or_default().extend(own);
            }
        }
        rules.extend(by_number.into_iter().map(|(number, addresses)| NetworkPolicyEgressRule {
            to: Some(single(addresses)),
            ports: Some(vec![NetworkPolicyPort {
                port: Some(IntOrString::Int(number)),
                ..port.clone()
            }]),
        }));
    }
    rules
}

/// The addresses of peers; `None` when there are none.
fn blocks(
    view: &View,
    namespace: &str,
    peers: &[NetworkPolicyPeer],
) -> Option<Vec<NetworkPolicyPeer>> {
    let ranges = peers.iter().filter(|peer| peer.ip_block.is_some()).cloned();
    let selectors = peers.iter().filter(|peer| peer.ip_block.is_none());
    let pods = selectors.flat_map(|peer| pods(view, namespace, peer));
    let all: Vec<_> = ranges.chain(single(pods.flat_map(|(_, own)| own).collect())).collect();
    (!all.is_empty()).then_some(all)
}

/// Whether a range contains an address.
fn holds(block: &IPBlock, ip: IpAddr) -> bool {
    let contains =
        |range: &String| range.parse().is_ok_and(|range: Cidr<IpAddr>| range.contains(ip));
    contains(&block.cidr) && !block.except.iter().flatten().any(contains)
}

fn single(addresses: BTreeSet<IpAddr>) -> Vec<NetworkPolicyPeer> {
    let block = |ip| IPBlock { cidr: Cidr::single(ip).to_string(), except: None };
    let peer = |ip| NetworkPolicyPeer { ip_block: Some(block(ip)), ..NetworkPolicyPeer::default() };
    addresses.into_iter().map(peer).collect()
}

/// The pods that a peer of a policy in `namespace` selects, with their addresses, or the pods with
/// an address in its range, with this address.
fn pods<'a>(
    view: &'a View,
    namespace: &str,
    peer: &NetworkPolicyPeer,
) -> Vec<(&'a Pod, BTreeSet<IpAddr>)> {
    let in_namespace = |name: &str| {
        let all = view.list::<Pod>(Some(name)).map(|(_, pod)| pod);
        let is_peer =
            |pod: &&Pod| peer.pod_selector.as_ref().is_none_or(|selector| selects(selector, pod));
        all.filter(is_peer).map(|pod| (pod, addresses(pod))).collect::<Vec<_>>()
    };
    match (&peer.namespace_selector, &peer.pod_selector) {
        (None, None) => {
            let all = view.list::<Pod>(None).map(|(_, pod)| pod);
            let Some(block) = &peer.ip_block else { return vec![] };
            let inside = |pod| addresses(pod).into_iter().filter(|ip| holds(block, *ip)).collect();
            let all = all.map(|pod| (pod, inside(pod)));
            all.filter(|(_, own): &(_, BTreeSet<_>)| !own.is_empty()).collect()
        }
        (None, Some(_)) => in_namespace(namespace),
        (Some(selector), _) => {
            let Ok(selector) = Selector::from_label_selector(selector) else { return vec![] };
            let all = view.list::<Namespace>(None);
            let chosen = all.filter(|(_, n)| selector.matches(n.metadata.labels.as_ref()));
            chosen.flat_map(|(object, _)| in_namespace(&object.key().name)).collect()
        }
    }
}

/// One connection between two pods.
#[derive(Clone, Copy, Debug)]
pub struct Connection<'a> {
    /// The pod that connects.
    pub from: &'a Pod,
    /// The pod that it connects to.
    pub to: &'a Pod,
    /// The destination port; `None` for any port, which only rules without ports are certain to
    /// allow.
    pub port: Option<i32>,
    /// `TCP`, `UDP` or `SCTP`.
    pub protocol: &'a str,
}

/// The policies that deny a connection, each with the direction in which it isolates a pod. None of
/// them allows the connection. Empty if the connection is allowed for one IP family, because
/// clients try all addresses of a pod.
pub fn refusals<'a>(view: &'a View, connection: Connection<'_>) -> Vec<(Direction, &'a Object)> {
    let Connection { from, to, .. } = connection;
    if from.metadata.uid == to.metadata.uid {
        return vec![];
    }
    let (callers, called) = (addresses(from), addresses(to));
    let ends = callers.iter().flat_map(|by| called.iter().map(move |at| (*by, *at)));
    let ends = ends.filter(|(by, at)| by.is_ipv4() == at.is_ipv4());
    let mut by_family = ends.map(|(by, at)| denials_between(view, &connection, by, at));
    let first = by_family.next().unwrap_or_default();
    if by_family.any(|refusals| refusals.is_empty()) { vec![] } else { first }
}

/// The same for the connection from one address to another.
fn denials_between<'a>(
    view: &'a View,
    connection: &Connection<'_>,
    by: IpAddr,
    at: IpAddr,
) -> Vec<(Direction, &'a Object)> {
    let Connection { from, to, .. } = connection;
    let mut refusals = vec![];
    for (direction, own, other) in [(Direction::Egress, from, at), (Direction::Ingress, to, by)] {
        let namespace = own.metadata.namespace.as_deref().unwrap_or_default();
        let all = view.list::<NetworkPolicy>(Some(namespace));
        let isolating: Vec<_> =
            all.filter(|(_, policy)| isolates(policy, own, direction)).collect();
        let allows = |(_, policy): &(&Object, &NetworkPolicy)| {
            let policy = resolved(view, policy);
            let spec = policy.spec.unwrap_or_default();
            let rules: Vec<_> = match direction {
                Direction::Ingress => {
                    let rules = spec.ingress.into_iter().flatten();
                    rules.map(|rule| (rule.from, rule.ports)).collect()
                }
                Direction::Egress => {
                    spec.egress.into_iter().flatten().map(|rule| (rule.to, rule.ports)).collect()
                }
            };
            rules.iter().any(|(peers, ports)| {
                has_peer(peers.as_deref(), other) && has_port(ports.as_deref(), connection)
            })
        };
        if !isolating.is_empty() && !isolating.iter().any(allows) {
            refusals.extend(isolating.into_iter().map(|(object, _)| (direction, object)));
        }
    }
    refusals
}

fn has_peer(peers: Option<&[NetworkPolicyPeer]>, ip: IpAddr) -> bool {
    let Some(peers) = peers else { return true };
    peers.iter().filter_map(|peer| peer.ip_block.as_ref()).any(|block| holds(block, ip))
}

fn has_port(ports: Option<&[NetworkPolicyPort]>, connection: &Connection<'_>) -> bool {
    let Some(ports) = ports.filter(|ports| !ports.is_empty()) else { return true };
    let Connection { to, port, protocol, .. } = connection;
    ports.iter().any(|rule| {
        let own = rule.protocol.as_deref().unwrap_or("TCP");
        let first = match &rule.port {
            None => return own == *protocol,
            Some(IntOrString::Int(number)) => Some(*number),
            Some(IntOrString::String(name)) => named_port(to, name, own),
        };
        let last = rule.end_port.or(first);
        let range = first.zip(last).zip(*port);
        own == *protocol
            && range.is_some_and(|((first, last), port)| (first..=last).contains(&port))
    })
}
