//! NetworkPolicies between nine pods in three namespaces: every connection, for every policy.

use std::{
    collections::BTreeSet,
    io::ErrorKind,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener, TcpStream},
    process::Command,
    time::Duration,
};

use admission::network::{Connection, refusals, resolved};
use agent_core::network::rules::{Facts, Family, LocalPod, build};
use k8s_openapi::api::{core::v1::Pod, networking::v1::NetworkPolicy};
use serde_json::{Value, json};
use testutil::Cluster;

use super::{
    super::{command::Netns, network, network::iptables::Iptables},
    lab,
    lab::{at, facts_in, inside, ip, ipv6, may_run},
};

/// Every pod listens at these ports; `81` has the name `admin`.
const PORTS: [u16; 2] = [80, 81];

/// Maximum time of a connection; a refused one fails immediately.
const PATIENCE: Duration = Duration::from_secs(5);

/// A pod by its namespace and name.
type Name = (char, char);

/// A connection: the pods and the port.
type Dial = (Name, Name, u16);

fn names() -> impl Iterator<Item = Name> {
    "xyz".chars().flat_map(|namespace| "abc".chars().map(move |pod| (namespace, pod)))
}

fn address((namespace, pod): Name) -> Ipv4Addr {
    let digit = |letter: char, first: char| letter as u8 - first as u8 + 1;
    Ipv4Addr::new(10, 244, 1, 10 * digit(namespace, 'x') + digit(pod, 'a'))
}

/// A node with the nine pods as network namespaces. Dropping this value removes all of them.
struct Pods {
    prefix: String,
}

impl Pods {
    fn new() -> Self {
        let pods = Self { prefix: format!("mp{}", std::process::id()) };
        let node = pods.name("node");
        ip(&format!("netns add {node}"));
        ip(&format!("-n {node} link add podbr0 type bridge nf_call_ip6tables 1"));
        ip(&format!("-n {node} addr add 10.244.1.1/24 dev podbr0"));
        ip(&format!("-n {node} addr add fd00::10.244.1.1/120 dev podbr0 nodad"));
        ip(&format!("-n {node} link set podbr0 up"));
        for name in names() {
            let (port, address) = (format!("{}{}", name.0, name.1), address(name));
            let pod = pods.name(&port);
            ip(&format!("netns add {pod}"));
            ip(&format!("-n {node} link add {port} type veth peer name eth0 netns {pod}"));
            ip(&format!("-n {node} link set {port} master podbr0 up"));
            ip(&format!("-n {pod} link set lo up"));
            ip(&format!("-n {pod} link set eth0 up"));
            ip(&format!("-n {pod} addr add {address}/24 dev eth0"));
            let twin = at(Family::Ipv6, address);
            ip(&format!("-n {pod} addr add {twin}/120 dev eth0 nodad"));
            for port in PORTS {
                let at = (Ipv6Addr::UNSPECIFIED, port);
                let listener = inside(&pods.path(name), || TcpListener::bind(at).unwrap());
                std::thread::spawn(move || listener.incoming().for_each(drop));
            }
        }
        pods
    }

    fn name(&self, name: &str) -> String {
        format!("{}-{name}", self.prefix)
    }

    fn path(&self, (namespace, pod): Name) -> String {
        format!("/run/netns/{}", self.name(&format!("{namespace}{pod}")))
    }

    /// All connections over a family that succeed.
    fn dial_all(&self, family: Family) -> BTreeSet<Dial> {
        let dials = names().flat_map(|from| {
            inside(&self.path(from), || {
                let dials = names().flat_map(|to| PORTS.map(|port| (from, to, port)));
                let reached = |to| at(family, address(to));
                dials.filter(|(_, to, port)| connects((reached(*to), *port))).collect::<Vec<_>>()
            })
        });
        dials.collect()
    }
}

impl Drop for Pods {
    fn drop(&mut self) {
        let pods = names().map(|(namespace, pod)| format!("{namespace}{pod}"));
        for name in pods.chain(["node".to_owned()]) {
            drop(Command::new("ip").args(["netns", "del", &self.name(&name)]).status());
        }
    }
}

fn connects(to: (IpAddr, u16)) -> bool {
    match TcpStream::connect_timeout(&to.into(), PATIENCE) {
        Ok(_) => true,
        Err(error) => {
            assert_eq!(error.kind(), ErrorKind::ConnectionRefused, "{to:?}");
            false
        }
    }
}

/// A cluster with the nine pods.
fn cluster() -> Cluster {
    let mut cluster = Cluster::empty();
    for namespace in ["x", "y", "z"] {
        cluster.put(&json!({"apiVersion": "v1", "kind": "Namespace",
            "metadata": {"name": namespace, "labels": {"ns": namespace}}}));
    }
    for name in names() {
        let (namespace, pod) = (name.0.to_string(), name.1.to_string());
        let ports = json!([{"name": "web", "containerPort": 80},
            {"name": "admin", "containerPort": 81}]);
        cluster.put(&json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": pod, "namespace": namespace, "labels": {"pod": pod}},
            "spec": {"nodeName": "n1", "containers": [{"name": "c", "image": "i", "ports": ports}]},
            "status": {"phase": "Running", "podIP": address(name),
                "podIPs": Family::ALL.map(|family| json!({"ip": at(family, address(name))}))},
        }));
    }
    cluster
}

/// One way to specify the peers or the ports of a rule, and what it matches.
type Choice<T> = (Value, fn(T) -> bool);

/// A policy, and whether it allows a connection.
type Case = (Value, Box<dyn Fn(Dial) -> bool>);

/// The policies of the table: namespace `x` isolates its pods, or its pod `a`, in each direction.
fn cases() -> Vec<Case> {
    let of = |spec: Value| json!([spec]);
    // Each range together with its IPv6 counterpart.
    let block = |cidr: &str, except: &[&str]| {
        let twin = |range: &str| ipv6().embed_range(range.parse().unwrap()).to_string();
        let twins: Vec<String> = except.iter().map(|range| twin(range)).collect();
        json!([{"ipBlock": {"cidr": cidr, "except": except}},
            {"ipBlock": {"cidr": twin(cidr), "except": twins}}])
    };
    let peers: [Choice<Name>; 8] = [
        (json!([]), |_| true),
        (of(json!({"podSelector": {"matchLabels": {"pod": "b"}}})), |n| n == ('x', 'b')),
        (of(json!({"namespaceSelector": {"matchLabels": {"ns": "y"}}})), |n| n.0 == 'y'),
        (
            of(json!({"namespaceSelector": {"matchExpressions":
                [{"key": "ns", "operator": "NotIn", "values": ["x"]}]},
                "podSelector": {"matchLabels": {"pod": "c"}}})),
            |n| n.0 != 'x' && n.1 == 'c',
        ),
        (of(json!({"podSelector": {"matchLabels": {"pod": "nobody"}}})), |_| false),
        (block("10.244.1.20/30", &[]), |n| n.0 == 'y'),
        (block("10.244.0.0/16", &["10.244.1.21/32", "10.244.1.30/31"]), |n| {
            n != ('y', 'a') && n != ('z', 'a')
        }),
        (
            json!([{"podSelector": {}}, {"ipBlock": {"cidr": "10.244.1.33/32"}},
            {"ipBlock": {"cidr": "fd00::10.244.1.33/128"}}]),
            |n| n.0 == 'x' || n == ('z', 'c'),
        ),
    ];
    let ports: [Choice<u16>; 4] = [
        (json!([]), |_| true),
        (json!([{"port": 80}]), |port| port == 80),
        (json!([{"port": "admin"}, {"protocol": "UDP", "port": 80}]), |port| port == 81),
        (json!([{"port": 79, "endPort": 80}]), |port| port == 80),
    ];
    let mut cases: Vec<Case> = vec![];
    for (number, (peers, is_peer)) in peers.into_iter().enumerate() {
        for (ports, is_port) in ports.clone() {
            let only_a = number % 2 == 0;
            let target = if only_a { json!({"matchLabels": {"pod": "a"}}) } else { json!({}) };
            let isolates = move |n: Name| n.0 == 'x' && (!only_a || n.1 == 'a');
            cases.push((
                json!({"podSelector": target, "policyTypes": ["Ingress"],
                    "ingress": [{"from": peers, "ports": ports}]}),
                Box::new(move |(from, to, port)| {
                    !isolates(to) || from == to || is_peer(from) && is_port(port)
                }),
            ));
            cases.push((
                json!({"podSelector": target, "policyTypes": ["Egress"],
                    "egress": [{"to": peers, "ports": ports}]}),
                Box::new(move |(from, to, port)| {
                    !isolates(from) || from == to || is_peer(to) && is_port(port)
                }),
            ));
        }
    }
    cases.push((
        json!({"podSelector": {}, "policyTypes": ["Ingress", "Egress"]}),
        Box::new(|(from, to, _)| from == to || from.0 != 'x' && to.0 != 'x'),
    ));
    cases
}

#[tokio::test]
async fn network_policies_allow_only_the_specified_traffic() {
    if !may_run() {
        return;
    }
    let pods = Pods::new();
    let netns = Netns::at(format!("/run/netns/{}", pods.name("node")));
    network::ensure_host(&netns, &lab::network()).await.unwrap();
    let [mut ipv4, mut ipv6] = [
        Iptables::open(netns.clone(), Family::Ipv4).await.unwrap(),
        Iptables::open(netns, Family::Ipv6).await.unwrap(),
    ];
    let mut cluster = cluster();
    let every = names().flat_map(|from| names().map(move |to| (from, to)));
    let every: Vec<Dial> =
        every.flat_map(|(from, to)| PORTS.map(|port| (from, to, port))).collect();
    for (number, (spec, allows)) in cases().into_iter().enumerate() {
        cluster.put(&json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
            "metadata": {"name": "only", "namespace": "x"}, "spec": spec}));
        let view = cluster.state.view();
        let policies: Vec<NetworkPolicy> =
            view.list::<NetworkPolicy>(None).map(|(_, policy)| resolved(view, policy)).collect();
        let local = view
            .list::<Pod>(None)
            .filter_map(|(_, pod)| LocalPod::of(pod, pod.status.as_ref()?, policies.iter()));
        let local: Vec<LocalPod> = local.collect();
        // Every fifth case, and so each choice of peers and ports, is also checked over IPv6.
        let families = Family::ALL.into_iter().zip([&mut ipv4, &mut ipv6]);
        let families = families.take(if number % 5 == 0 { 2 } else { 1 });
        let mut found = vec![];
        for (family, iptables) in families {
            let facts = Facts { isolation: Some(local.clone()), ..facts_in(family) };
            iptables.sync(&build(&facts, [], []).rules).await.unwrap();
            found.push((family, pods.dial_all(family)));
        }
        let wanted: BTreeSet<Dial> = every.iter().copied().filter(|dial| allows(*dial)).collect();
        let differences = |found: BTreeSet<Dial>| -> Vec<Dial> {
            found.symmetric_difference(&wanted).copied().collect()
        };
        for (family, found) in found {
            assert_eq!(differences(found), [], "{family:?} {spec:#}");
        }
        // The reason shown to users is the same.
        let pod = |name: Name| view.get::<Pod>(&name.0.to_string(), &name.1.to_string()).unwrap();
        let explained = every.iter().copied().filter(|(from, to, port)| {
            let (from, to, port) = (pod(*from), pod(*to), Some(i32::from(*port)));
            refusals(view, Connection { from, to, port, protocol: "TCP" }).is_empty()
        });
        assert_eq!(differences(explained.collect()), [], "{spec:#}");
    }
}
