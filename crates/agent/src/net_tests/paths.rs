//! Two nodes on a network that may drop some kinds of packets.

use std::{
    io::{Read, Write},
    net::{IpAddr, Ipv4Addr, TcpListener, TcpStream, UdpSocket},
    process::Command,
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use agent_core::network::{encryption::Keyring, rules::Facts};
use model::{NodeName, Object, Revision};
use serde_json::json;
use tempfile::TempDir;
use tokio::time::timeout;

use super::{
    super::{
        command::Netns,
        network::{
            Network,
            conntrack::TableSize,
            proxy,
            proxy::{Config, Proxy, ProxyInput},
            reach::Reach,
        },
    },
    config_in,
    lab::{PATIENCE, calls, facts, inside, ip, may_run, object, serve, service, slice},
};

/// The address of a Service whose endpoint is a program on node `1` itself.
const API: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 1);

/// The prefix of the pods' IPv6 addresses.
pub(super) const IPV6: &str = "fd00:10:244::";

static FABRICS: AtomicU32 = AtomicU32::new(0);

/// Nodes `1` and `2` (192.168.7.1 and .2, links of 1,400 bytes) with a pod each (10.244.1.5 and
/// 10.244.2.5), behind a switch with a firewall. Dropping this value removes all of them.
pub(super) struct Fabric {
    /// The prefix of the nodes' addresses.
    net: &'static str,
    prefix: String,
    folder: TempDir,
}

impl Fabric {
    pub(super) fn new() -> Self {
        Self::on("192.168.7.")
    }

    /// Uses this prefix for the nodes' addresses.
    fn on(net: &'static str) -> Self {
        let number = FABRICS.fetch_add(1, Ordering::Relaxed);
        let fabric = Self {
            net,
            prefix: format!("mf{}-{number}", std::process::id()),
            folder: tempfile::tempdir().unwrap(),
        };
        for name in ["sw", "n1", "n2", "p1", "p2"] {
            ip(&format!("netns add {}", fabric.name(name)));
            fabric.run(name, "ip link set lo up");
        }
        fabric.run("sw", "ip link add br0 type bridge");
        fabric.run("sw", "ip link set br0 up");
        for number in ["1", "2"] {
            let (node, pod) = (format!("n{number}"), format!("p{number}"));
            let cable = |from: &str, port: &str, to: &str| {
                let to = fabric.name(to);
                let pair = format!("link add {port} type veth peer name eth0 netns {to}");
                fabric.run(from, &format!("ip {pair}"));
                fabric.run(from, &format!("ip link set {port} up"));
            };
            cable("sw", &node, &node);
            fabric.run("sw", &format!("ip link set {node} master br0"));
            fabric.run(&node, "ip link set eth0 mtu 1400 up");
            let (prefix, tables) =
                if net.contains(':') { ("64 nodad", "ip6tables") } else { ("24", "iptables") };
            fabric.run(&node, &format!("ip address add {net}{number}/{prefix} dev eth0"));
            fabric.run(&node, "ip link add podbr0 type bridge");
            fabric.run(&node, &format!("ip address add 10.244.{number}.1/24 dev podbr0"));
            fabric.run(&node, "ip link set podbr0 up");
            cable(&node, "pod", &pod);
            fabric.run(&node, "ip link set pod master podbr0");
            fabric.run(&pod, "ip link set eth0 up");
            fabric.run(&pod, &format!("ip address add 10.244.{number}.5/24 dev eth0"));
            fabric.run(&pod, &format!("ip route add default via 10.244.{number}.1"));
            // The same for IPv6; the addresses end in those of IPv4.
            let address = |last: u8| format!("{IPV6}10.244.{number}.{last}");
            fabric.run(&node, &format!("ip address add {}/120 dev podbr0 nodad", address(1)));
            fabric.run(&node, "sysctl -qw net.ipv6.conf.all.forwarding=1");
            fabric.run(&pod, &format!("ip address add {}/120 dev eth0 nodad", address(5)));
            fabric.run(&pod, &format!("ip route add ::/0 via {}", address(1)));
            // A host that requires replies to leave through the device on which the request
            // arrived.
            fabric.run(&node, "sysctl -qw net.ipv4.conf.eth0.rp_filter=1");
            // A host whose firewall allows nothing but SSH.
            fabric.run(&node, &format!("{tables} -P INPUT DROP"));
        }
        fabric
    }

    fn name(&self, name: &str) -> String {
        format!("{}-{name}", self.prefix)
    }

    pub(super) fn path(&self, name: &str) -> String {
        format!("/run/netns/{}", self.name(name))
    }

    pub(super) fn run(&self, name: &str, line: &str) -> String {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.path(name))).args(line.split(' '));
        let output = command.output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Drops the packets with addresses of pods, as clouds do, or stops dropping them.
    fn drop_pods(&self, yes: bool) {
        let verb = if yes { "-A" } else { "-D" };
        self.run("sw", &format!("iptables {verb} FORWARD -s 10.244.0.0/16 -j DROP"));
    }

    pub(super) fn config(&self, number: u8) -> Config {
        let pod_cidr = format!("10.244.{number}.0/24").parse().unwrap();
        let facts = Facts { node: NodeName::new(&format!("n{number}")), pod_cidr, ..facts() };
        let node_ip = format!("{}{number}", self.net).parse().unwrap();
        let ipv6 = format!("{IPV6}/96").parse().ok();
        let network = Network { bridge: "podbr0".into(), pods: pod_cidr, ipv6, node: node_ip };
        let netns = Netns::at(self.path(&format!("n{number}")));
        config_in(netns, facts, network, self.folder.path())
    }

    fn proxy(&self, number: u8) -> Proxy {
        let proxy = Proxy::start(self.config(number));
        let port = json!({"name": "https", "port": 443});
        let objects = vec![
            node_at(self.net, 1, None),
            node_at(self.net, 2, None),
            service("api", json!({"clusterIP": API, "ports": [port]})),
            slice("api", ("https", 6443), "TCP", &[([192, 168, 7, 1].into(), "n1")]),
        ];
        let objects = objects.into_iter().collect();
        proxy.desire(ProxyInput { generation: Revision(1), objects, ..ProxyInput::default() });
        proxy
    }
}

impl Drop for Fabric {
    fn drop(&mut self) {
        for name in ["sw", "n1", "n2", "p1", "p2"] {
            drop(Command::new("ip").args(["netns", "del", &self.name(name)]).status());
        }
    }
}

/// A node that is ready and answers probes.
pub(super) fn node(number: u8, keyring: Option<Keyring>) -> Object {
    node_at("192.168.7.", number, keyring)
}

fn node_at(net: &str, number: u8, keyring: Option<Keyring>) -> Object {
    let condition = |name| json!({"type": name, "status": "True"});
    let mut addresses = vec![json!({"type": "InternalIP", "address": format!("{net}{number}")})];
    addresses.extend(keyring.map(|keyring| json!(keyring.address())));
    let value = json!({
        "metadata": {"name": format!("n{number}")},
        "spec": {"podCIDR": format!("10.244.{number}.0/24")},
        "status": {
            "addresses": addresses,
            "conditions": [condition("Ready"), condition(agent_core::network::routes::REACH_CONDITION)],
        },
    });
    object(value, "v1", "Node")
}

pub(super) async fn reaches(proxy: &Proxy, want: Reach) {
    let mut report = proxy.report();
    let reached = timeout(PATIENCE * 3, report.wait_for(|now| now.reach == want)).await;
    let problems = proxy.report().borrow().clone();
    assert!(reached.is_ok(), "{want:?}: {problems:?}");
}

/// Sends 100 KiB to an address of a pod and returns how much of it arrived.
pub(super) fn send_much(from: &str, to: &str, address: IpAddr) -> usize {
    const BYTES: usize = 100 << 10;
    let listener = inside(to, || TcpListener::bind((address, 9000)).unwrap());
    let reader = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut all = vec![0; BYTES];
        stream.read_exact(&mut all).map_or(0, |()| all.len())
    });
    inside(from, || {
        let mut stream = TcpStream::connect_timeout(&(address, 9000).into(), PATIENCE).unwrap();
        stream.write_all(&vec![7; BYTES]).unwrap();
    });
    reader.join().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_reach_other_nodes_on_any_network() {
    if !may_run() {
        return;
    }
    let fabric = Fabric::new();
    fabric.drop_pods(true);
    let (p1, p2) = (fabric.path("p1"), fabric.path("p2"));
    serve(&p2, "p2", 8080);
    let there = Ipv4Addr::new(10, 244, 2, 5);
    let both = [there.into(), format!("{IPV6}{there}").parse().unwrap()];
    let proxies = [fabric.proxy(1), fabric.proxy(2)];
    let (direct, tunnel) =
        (Reach { direct: 1, ..Reach::default() }, Reach { tunnel: 1, ..Reach::default() });
    for proxy in &proxies {
        reaches(proxy, tunnel.clone()).await;
    }
    assert_eq!(calls(&p1, (there, 8080)), ["p2 called by 10.244.1.5"]);
    both.iter().for_each(|ip| assert_eq!(send_much(&p1, &p2, *ip), 100 << 10, "{ip}"));
    let sent = format!(
        "conntrack -L -s 192.168.7.1 -p udp --dport {}",
        agent_core::network::paths::TUNNEL_PORT
    );
    assert_eq!(fabric.run("n1", &sent), "", "the tunnel takes no entries");
    // The node's firewall does not block its pods from Services that the node itself serves.
    serve(&fabric.path("n1"), "api", 6443);
    assert_eq!(calls(&p1, (API, 443)), ["api called by 10.244.1.5"]);
    fabric.drop_pods(false);
    for proxy in &proxies {
        reaches(proxy, direct.clone()).await;
    }
    assert_eq!(calls(&p1, (there, 8080)), ["p2 called by 10.244.1.5"]);
    both.iter().for_each(|ip| assert_eq!(send_much(&p1, &p2, *ip), 100 << 10, "{ip}"));
    // A node that becomes unreachable is reported.
    fabric.run("sw", "ip link set n2 down");
    let silent = vec![IpAddr::from([192, 168, 7, 2])];
    reaches(&proxies[0], Reach { silent, ..direct }).await;
    drop(proxies);
    let mask = "/sys/class/net/podvx0/queues/rx-0/rps_cpus";
    let mask = fabric.run("sw", &format!("ip netns exec {} cat {mask}", fabric.name("n1")));
    assert!(!mask.trim().trim_matches(['0', ',']).is_empty(), "processors share the packets");
    let netns = Netns::at(fabric.path("n1"));
    proxy::remove_all(&netns).await.unwrap();
    let name = fabric.name("n1");
    let device = Command::new("ip").args(["-n", &name, "link", "show", "podvx0"]).output();
    assert!(!device.unwrap().status.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn ipv6_only_nodes_carry_ipv4_and_ipv6_pod_traffic() {
    if !may_run() {
        return;
    }
    let fabric = Fabric::on("fd00:7::");
    fabric.drop_pods(true);
    let (p1, p2) = (fabric.path("p1"), fabric.path("p2"));
    let there = Ipv4Addr::new(10, 244, 2, 5);
    let both = [there.into(), format!("{IPV6}{there}").parse().unwrap()];
    let proxies = [fabric.proxy(1), fabric.proxy(2)];
    let tunnel = Reach { tunnel: 1, ..Reach::default() };
    for reach in [tunnel, Reach { direct: 1, ..Reach::default() }] {
        for proxy in &proxies {
            reaches(proxy, reach.clone()).await;
        }
        both.iter().for_each(|ip| assert_eq!(send_much(&p1, &p2, *ip), 100 << 10, "{ip}"));
        if reach.tunnel > 0 {
            fabric.drop_pods(false);
        }
    }
}

/// The kernel removes the routes over a link that goes down.
#[tokio::test(flavor = "multi_thread")]
async fn pods_reach_each_other_again_after_a_link_has_flapped() {
    if !may_run() {
        return;
    }
    let fabric = Fabric::new();
    serve(&fabric.path("p2"), "p2", 8080);
    let proxies = [fabric.proxy(1), fabric.proxy(2)];
    for proxy in &proxies {
        reaches(proxy, Reach { direct: 1, ..Reach::default() }).await;
    }
    for state in ["down", "up"].repeat(5) {
        fabric.run("n1", &format!("ip link set eth0 {state}"));
        proxies[0].look();
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    let is_back = || fabric.run("n1", "ip route show 10.244.2.0/24").contains("dev eth0");
    let back = async {
        while !is_back() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(PATIENCE * 3, back).await.unwrap();
    assert_eq!(calls(&fabric.path("p1"), ([10, 244, 2, 5], 8080)), ["p2 called by 10.244.1.5"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn full_conntrack_table_is_reported_until_it_drains() {
    /// The kernel's default limit on large hosts. It can only be changed for the whole host.
    const ENTRIES_MAX: u64 = 262_144;
    if !may_run() {
        return;
    }
    let fabric = Fabric::new();
    let proxies = [fabric.proxy(1), fabric.proxy(2)];
    let direct = Reach { direct: 1, ..Reach::default() };
    reaches(&proxies[0], direct.clone()).await;
    let limit = inside(&fabric.path("n1"), TableSize::read).unwrap().limit;
    if !(1..=ENTRIES_MAX).contains(&limit) {
        return testutil::skip(
            &testutil::test_name(),
            testutil::Missing::Optional,
            "this machine tracks too many connections to fill its table",
        );
    }
    fabric.run("n1", "sysctl -qw net.netfilter.nf_conntrack_udp_timeout=300");
    inside(&fabric.path("n1"), || {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        for number in 0..u32::try_from(limit).unwrap() {
            let to = Ipv4Addr::from_bits(Ipv4Addr::LOCALHOST.to_bits() + number);
            // The kernel may reject the last ones.
            let _refused = socket.send_to(&[], (to, 9));
        }
    });
    proxies[0].look();
    let full = Reach { connections_max: Some(limit), ..direct.clone() };
    assert_eq!(full.words().1, "ConnectionTableFull");
    reaches(&proxies[0], full).await;
    fabric.run("n1", "conntrack -F");
    proxies[0].look();
    reaches(&proxies[0], direct).await;
}
