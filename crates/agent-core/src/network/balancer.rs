//! A node's role in LoadBalancer Services, apart from its rules.
//!
//! This module decides which addresses of the cluster's pool the node holds, builds the frames that
//! announce them, and reports whether the node has pods of a Service. All agents compute the same
//! holders from the same objects, so no messages are needed.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
};

use k8s_openapi::api::{
    core::v1::{Node, Service},
    discovery::v1::EndpointSlice,
};
use kinds::node_fault::forwards_traffic;
use kinds::{INGRESS_CONDITION, networking::gateway::Gateway};
use model::{NodeName, fnv1a};

use super::{
    rules::{balancer_ips, conditions, slices_of},
    services::name_of,
};

/// The health check response for external load balancers: the number of a Service's pods on this
/// node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthCheck {
    /// The namespace of the Service.
    pub namespace: String,
    /// The name of the Service.
    pub name: String,
    /// The number of the Service's ready endpoints on this node.
    pub endpoints: usize,
}

impl HealthCheck {
    /// The status and body of the response, as kube-proxy returns them.
    pub fn answer(&self) -> (u16, String) {
        let Self { namespace, name, endpoints } = self;
        let service = serde_json::json!({ "namespace": namespace, "name": name });
        let body = serde_json::json!({ "service": service, "localEndpoints": endpoints });
        (if *endpoints > 0 { 200 } else { 503 }, body.to_string())
    }
}

/// The number of ready endpoints of each Service, by node.
type Pods<'a> = BTreeMap<(&'a str, &'a str), BTreeMap<&'a str, usize>>;

/// Counts the endpoints of these Services only: few have a health check or a local policy.
fn pods<'a>(
    slices: impl IntoIterator<Item = &'a EndpointSlice>,
    services: &BTreeSet<(&str, &str)>,
) -> Pods<'a> {
    let mut pods = Pods::new();
    for (service, slices) in slices_of(services, slices) {
        let endpoints = slices.into_iter().flat_map(|slice| slice.endpoints.iter().flatten());
        let ready = endpoints.filter(|endpoint| conditions(endpoint).0);
        for node in ready.filter_map(|endpoint| endpoint.node_name.as_deref()) {
            *pods.entry(service).or_default().entry(node).or_default() += 1;
        }
    }
    pods
}

/// The health checks of the Services that have one, by port.
pub fn health_checks<'a>(
    services: impl IntoIterator<Item = &'a Service>,
    slices: impl IntoIterator<Item = &'a EndpointSlice>,
    this: &NodeName,
) -> BTreeMap<u16, HealthCheck> {
    let port = |service: &'a Service| {
        let port = service
            .spec
            .as_ref()?
            .health_check_node_port
            .filter(|_| !super::rules::has_other_proxy(service))?;
        Some((u16::try_from(port).ok().filter(|port| *port != 0)?, name_of(service)?))
    };
    let ports: Vec<_> = services.into_iter().filter_map(port).collect();
    let pods = pods(slices, &ports.iter().map(|(_, service)| *service).collect());
    let check = |(port, (namespace, name)): (u16, (&str, &str))| {
        let here = pods.get(&(namespace, name)).and_then(|nodes| nodes.get(this.as_str()));
        let (namespace, name) = (namespace.to_owned(), name.to_owned());
        let check = HealthCheck { namespace, name, endpoints: here.copied().unwrap_or(0) };
        (port, check)
    };
    ports.into_iter().map(check).collect()
}

/// The addresses of the pool that this node holds: those that the cluster's own load balancer gave
/// to Services, and that are not a node's own address. Each is held by one ready node, chosen by a
/// hash of the node's name and the address, so that few addresses move when a node is added or
/// lost. The address of a Service with a local traffic policy is held by a node with its pods.
pub fn held<'a>(
    services: impl IntoIterator<Item = &'a Service>,
    slices: impl IntoIterator<Item = &'a EndpointSlice>,
    nodes: impl IntoIterator<Item = &'a Node>,
    this: &NodeName,
) -> BTreeSet<Ipv4Addr> {
    let nodes: Vec<&Node> = nodes.into_iter().collect();
    let of_nodes: BTreeSet<Ipv4Addr> = nodes.iter().flat_map(|node| addresses(node)).collect();
    let ready = nodes.iter().filter(|node| forwards_traffic(node));
    let ready: Vec<&str> = ready.filter_map(|node| node.metadata.name.as_deref()).collect();
    let mut holders: BTreeMap<Ipv4Addr, (&str, &str)> = BTreeMap::new();
    let mut local = BTreeSet::new();
    for service in services {
        let (Some(spec), Some(key)) = (&service.spec, name_of(service)) else { continue };
        if spec.type_.as_deref() != Some("LoadBalancer") || spec.load_balancer_class.is_some() {
            continue;
        }
        if spec.external_traffic_policy.as_deref() == Some("Local") {
            local.insert(key);
        }
        for address in balancer_ips(service).filter(|ip| !of_nodes.contains(ip)) {
            // An address that several Services share is held for the first of them.
            let first = holders.entry(address).or_insert(key);
            *first = key.min(*first);
        }
    }
    let pods = pods(slices, &local);
    let is_held = |(address, service): (&Ipv4Addr, &(&str, &str))| {
        let at = pods.get(service).filter(|_| local.contains(service));
        let near = ready.iter().filter(|node| at.is_none_or(|at| at.contains_key(**node)));
        let near: Vec<&str> = near.copied().collect();
        let all = if near.is_empty() { &ready } else { &near };
        holder_among(all, *address) == Some(this.as_str())
    };
    holders.iter().filter(|held| is_held(*held)).map(|(address, _)| *address).collect()
}

/// The dedicated addresses of Gateways that this node holds. Each is held by one ready node whose
/// proxy accepts requests.
pub fn held_for_gateways<'a>(
    gateways: impl IntoIterator<Item = &'a Gateway>,
    nodes: impl IntoIterator<Item = &'a Node>,
    this: &NodeName,
) -> BTreeSet<Ipv4Addr> {
    let nodes: Vec<&Node> = nodes.into_iter().collect();
    let serves = |node: &&&Node| forwards_traffic(node) && has_condition(node, INGRESS_CONDITION);
    let names = nodes.iter().filter(serves).filter_map(|node| node.metadata.name.as_deref());
    let names: Vec<&str> = names.collect();
    let is_held = |address: &Ipv4Addr| {
        holder_among(&names, *address) == Some(this.as_str())
            && nodes.iter().all(|node| addresses(node).all(|own| own != *address))
    };
    gateways.into_iter().filter_map(Gateway::dedicated_address).filter(is_held).collect()
}

fn holder_among<'a>(nodes: &[&'a str], address: Ipv4Addr) -> Option<&'a str> {
    let weight = |node: &str| fnv1a(format!("{node} {address}").as_bytes());
    nodes.iter().copied().max_by_key(|node| (weight(node), *node))
}

fn has_condition(node: &Node, type_: &str) -> bool {
    let conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.into_iter().any(|c| c.type_ == type_ && c.status == "True")
}

fn addresses(node: &Node) -> impl Iterator<Item = Ipv4Addr> + '_ {
    let addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    addresses.filter_map(|address| address.address.parse().ok())
}

/// The node's own address, which its neighbors know.
pub fn own_address<'a>(
    nodes: impl IntoIterator<Item = &'a Node>,
    this: &NodeName,
) -> Option<IpAddr> {
    let mut nodes = nodes.into_iter();
    let own = nodes.find(|node| node.metadata.name.as_deref() == Some(this.as_str()))?;
    let mut internal = own.status.as_ref()?.addresses.iter().flatten();
    internal.find(|address| address.type_ == "InternalIP")?.address.parse().ok()
}

/// Gratuitous ARP (RFC 5227, §3): frames that notify all neighbors that `address` is now at `mac`.
/// There is both a request and a reply, because some neighbors accept only one of them.
pub fn announcements(mac: [u8; 6], address: Ipv4Addr) -> [Vec<u8>; 2] {
    const BROADCAST: [u8; 6] = [0xff; 6];
    let frame = |operation: u8, target: [u8; 6]| {
        let ethernet: [&[u8]; 3] = [&BROADCAST, &mac, &[0x08, 0x06]];
        // The types Ethernet and IPv4, and the lengths of their addresses.
        let kind: [&[u8]; 2] = [&[0, 1, 0x08, 0, 6, 4], &[0, operation]];
        let ip = address.octets();
        let parties: [&[u8]; 4] = [&mac, &ip, &target, &ip];
        [ethernet.concat(), kind.concat(), parties.concat()].concat()
    };
    [frame(1, [0; 6]), frame(2, mac)]
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn service(name: &str, ip: &str, policy: &str) -> Service {
        serde_json::from_value(json!({
            "metadata": { "name": name, "namespace": "shop" },
            "spec": { "type": "LoadBalancer", "externalTrafficPolicy": policy,
                "healthCheckNodePort": 30999 },
            "status": { "loadBalancer": { "ingress": [{ "ip": ip }] } },
        }))
        .unwrap()
    }

    fn node(name: &str, ip: &str, ready: &str) -> Node {
        serde_json::from_value(json!({
            "metadata": { "name": name },
            "status": { "addresses": [{ "type": "InternalIP", "address": ip }],
                "conditions": [{ "type": "Ready", "status": ready }] },
        }))
        .unwrap()
    }

    fn slice(service: &str, node: &str) -> EndpointSlice {
        serde_json::from_value(json!({
            "metadata": { "name": service, "namespace": "shop",
                "labels": { "kubernetes.io/service-name": service } },
            "addressType": "IPv4",
            "endpoints": [{ "addresses": ["10.244.1.5"], "nodeName": node }],
        }))
        .unwrap()
    }

    /// The holder of the address; there must be exactly one.
    fn holder(services: &[Service], slices: &[EndpointSlice], nodes: &[Node]) -> String {
        let names = nodes.iter().filter_map(|node| node.metadata.name.as_deref());
        let all = names.filter(|n| !held(services, slices, nodes, &NodeName::new(n)).is_empty());
        all.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn gateway_address_is_assigned_to_a_node_running_the_ingress_proxy() {
        let condition =
            json!({ "type": kinds::networking::gateway::DEDICATED_ADDRESS, "status": "True" });
        let status = json!({ "addresses": [{ "value": "192.0.2.9" }], "conditions": [condition] });
        let gateway: Gateway = serde_json::from_value(json!({ "status": status })).unwrap();
        for edge in 0..2 {
            let mut nodes = [node("n0", "192.0.2.1", "True"), node("n1", "192.0.2.2", "True")];
            let proxy = json!({ "type": INGRESS_CONDITION, "status": "True" });
            let conditions = nodes[edge].status.as_mut().unwrap().conditions.as_mut().unwrap();
            conditions.push(serde_json::from_value(proxy).unwrap());
            let count = |i| held_for_gateways([&gateway], &nodes, &NodeName::new(&format!("n{i}")));
            assert_eq!((count(edge).len(), count(1 - edge).len()), (1, 0));
        }
    }

    #[test]
    fn load_balancer_ip_is_assigned_to_exactly_one_ready_node() {
        let web = [service("web", "192.0.2.9", "Cluster")];
        let nodes = |ready: [&str; 3]| {
            let all = [("n1", "192.0.2.1"), ("n2", "192.0.2.2"), ("n3", "192.0.2.3")];
            let all = all.into_iter().zip(ready).map(|((name, ip), ready)| node(name, ip, ready));
            all.collect::<Vec<_>>()
        };
        let first = holder(&web, &[], &nodes(["True"; 3]));
        let without = |gone: &str| {
            let ready = ["n1", "n2", "n3"].map(|n| if n == gone { "Unknown" } else { "True" });
            holder(&web, &[], &nodes(ready))
        };
        let second = without(&first);
        assert!(first.len() == 2 && second.len() == 2 && first != second, "{first} {second}");
        // The loss of another node does not move the address.
        assert!(
            ["n1", "n2", "n3"].into_iter().filter(|n| *n != first).all(|n| without(n) == first)
        );
        // A node's own address needs no holder, nor does the address of a Service with another load
        // balancer.
        let own = [service("web", "192.0.2.1", "Cluster")];
        assert_eq!(holder(&own, &[], &nodes(["True"; 3])), "");
        let mut other = web.clone();
        other[0].spec.as_mut().unwrap().load_balancer_class = Some("example.com/lb".into());
        assert_eq!(holder(&other, &[], &nodes(["True"; 3])), "");
        // An address with a local traffic policy is held by the node with the pods.
        let local = [service("web", "192.0.2.9", "Local")];
        for place in ["n1", "n2", "n3"] {
            assert_eq!(holder(&local, &[slice("web", place)], &nodes(["True"; 3])), place);
        }
    }

    #[test]
    fn health_check_reports_the_local_endpoint_count() {
        let web = [service("web", "192.0.2.9", "Local")];
        let (ipv4, mut ipv6) = (slice("web", "n1"), slice("web", "n1"));
        ipv6.address_type = "IPv6".to_owned();
        // A dual-stack pod counts once, and so does an IPv6-only pod.
        for slices in [&[ipv4.clone()][..], &[ipv6.clone(), ipv4], &[ipv6]] {
            let answer = |node| health_checks(&web, slices, &NodeName::new(node))[&30999].answer();
            let body = r#"{"localEndpoints":1,"service":{"name":"web","namespace":"shop"}}"#;
            assert_eq!(answer("n1"), (200, body.to_owned()));
            assert_eq!(answer("n2"), (503, body.replace(":1", ":0")));
        }
    }

    #[test]
    fn address_announcement_is_a_gratuitous_arp_frame() {
        let [request, reply] = announcements([2, 0, 0, 0, 0, 7], Ipv4Addr::new(192, 0, 2, 9));
        let hex = |frame: &[u8]| frame.iter().map(|b| format!("{b:02x}")).collect::<String>();
        assert_eq!(
            hex(&request),
            "ffffffffffff020000000007080600010800060400010200000000\
             07c0000209000000000000c0000209"
        );
        assert_eq!((request.len(), reply.len(), reply[21]), (42, 42, 2));
        assert_eq!(reply[32..38], [2, 0, 0, 0, 0, 7]);
    }
}
