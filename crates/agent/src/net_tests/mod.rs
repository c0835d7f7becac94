//! The network of a node against the real kernel: namespaces, iptables, routes, sockets.

mod balancer;
mod bridge;
mod cluster;
mod encryption;
mod firewall;
mod host_ports;
mod lab;
mod nftables;
mod paths;
mod policies;
mod refusals;

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    path::Path,
    sync::Arc,
    time::Duration,
};

use agent_core::network::{
    dns::{LISTEN_PORT, Resolvers, Zone},
    paths::Tunnel,
    routes::{Entry, Hop, Routes},
    rules::{Facts, Family, Program, ProxyMode, build, stale},
};
use expect_test::expect;
use hickory_proto::{
    op::{Message, MessageType, OpCode, Query},
    rr::{Name, RecordType},
};
use model::{Object, Revision, Timestamp};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use self::lab::{
    Lab, NODE, OUT, P1, P2, PATIENCE, at, facts, facts_in, ipv6, may_run, network, node, object,
    of_both_families, service, slice,
};
use super::{
    command::Netns,
    network,
    network::{
        Network,
        conntrack::Conntrack,
        dns::Dns,
        iptables::{Error, Iptables},
        proxy,
        proxy::{Config, Proxy, ProxyInput, rules, rules::Rules},
        routes,
    },
};

const WEB_IP: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 20);

fn web() -> Object {
    let port = json!({"name": "http", "port": 80, "nodePort": 30080});
    service("web", json!({"clusterIP": WEB_IP, "type": "NodePort", "ports": [port]}))
}

fn web_at(endpoints: &[(Ipv4Addr, &str)]) -> Object {
    slice("web", ("http", 8080), "TCP", endpoints)
}

/// Services behave the same in both modes. Each test changes the mode of a running node.
const MODES: [ProxyMode; 2] = [ProxyMode::Iptables, ProxyMode::Nftables];

fn program(mode: ProxyMode, objects: &[Object]) -> Program {
    program_in(Family::Ipv4, mode, objects)
}

/// The rules of one family in a dual-stack cluster.
fn program_in(family: Family, mode: ProxyMode, objects: &[Object]) -> Program {
    let objects = of_both_families(objects);
    let services = objects.iter().filter_map(|o| o.view());
    let facts = Facts { mode, ..facts_in(family) };
    build(&facts, services, objects.iter().filter_map(|o| o.view()))
}

/// Prepares the node as an agent does, without rules.
async fn opened(lab: &Lab) -> Rules {
    opened_in(Family::Ipv4, lab).await
}

async fn opened_in(family: Family, lab: &Lab) -> Rules {
    network::ensure_host(&lab.netns("node"), &network()).await.unwrap();
    Rules::open(lab.netns("node"), family).await.unwrap()
}

#[tokio::test]
async fn kernel_accepts_every_rule_type() {
    if !may_run() {
        return;
    }
    let lab = Lab::new();
    let local = json!({"clusterIP": "10.96.0.30", "externalTrafficPolicy": "Local",
        "internalTrafficPolicy": "Local", "ports": [{"port": 80, "nodePort": 30081}]});
    let sticky = json!({"clusterIP": "10.96.0.40", "sessionAffinity": "ClientIP",
        "ports": [{"port": 80}, {"name": "s", "protocol": "SCTP", "port": 81}]});
    let all = [(P1, "n1"), (P2, "n1"), (Ipv4Addr::new(10, 244, 2, 7), "n2")];
    let objects = [
        web(),
        web_at(&all),
        service("local", local.clone()),
        slice("local", ("", 8080), "TCP", &all),
        service("far", local),
        slice("far", ("", 8080), "TCP", &all[2..]),
        service("sticky", sticky),
        slice("sticky", ("", 8080), "TCP", &all),
        slice("sticky", ("s", 8081), "SCTP", &all),
        service(
            "empty",
            json!({"clusterIP": "10.96.0.50", "ports": [{"port": 80, "nodePort": 30082}]}),
        ),
    ];
    for family in Family::ALL {
        let mut rules = opened_in(family, &lab).await;
        for mode in MODES {
            rules.sync(&program_in(family, mode, &objects)).await.unwrap();
            assert_eq!(rules.check().await.unwrap(), Vec::<String>::new());
        }
    }
    let mut iptables = Iptables::open(lab.netns("node"), Family::Ipv4).await.unwrap();
    iptables.sync(&program(ProxyMode::Iptables, &objects).rules).await.unwrap();
    // When iptables rejects the rules, the error identifies the line, and the old rules stay.
    let bad = "*nat\n:KUBE-SERVICES - [0:0]\n-A KUBE-SERVICES -m nonsense -j RETURN\nCOMMIT\n";
    let failed = iptables.restore(bad).await;
    let Err(Error::Line { number, line, .. }) = failed else { panic!("{failed:?}") };
    assert_eq!((number, line.as_str()), (3, "-A KUBE-SERVICES -m nonsense -j RETURN"));
    assert_eq!(iptables.check().await.unwrap(), Vec::<String>::new());
}

#[tokio::test]
async fn services_are_reachable_from_pods_nodes_and_outside() {
    if !may_run() {
        return;
    }
    let lab = Lab::new();
    lab.serve("p1", 8080);
    lab.serve("p2", 8080);
    lab.serve("out", 9000);
    lab.serve("node", LISTEN_PORT);
    for family in Family::ALL {
        let [web_ip, node, out, p2] = [WEB_IP, NODE, OUT, P2].map(|ip| at(family, ip));
        let loopback = match family {
            Family::Ipv4 => IpAddr::from(Ipv4Addr::LOCALHOST),
            Family::Ipv6 => Ipv6Addr::LOCALHOST.into(),
        };
        let mut rules = opened_in(family, &lab).await;
        for mode in MODES {
            let case = format!("{family:?} {mode:?}");
            let program = |objects: &[Object]| program_in(family, mode, objects);
            rules.sync(&program(&[web(), web_at(&[(P1, "n1"), (P2, "n1")])])).await.unwrap();
            // A pod reaches another pod with its own address, and itself through the node.
            let from_p1 = lab.calls("p1", (web_ip, 80));
            assert_eq!(from_p1, ["p1 called by 10.244.1.1", "p2 called by 10.244.1.5"], "{case}");
            let by_node = ["p1 called by 10.244.1.1", "p2 called by 10.244.1.1"];
            assert_eq!(lab.calls("node", (web_ip, 80)), by_node, "{case}");
            assert_eq!(lab.calls("out", (node, 30080)), by_node, "{case}");
            assert_eq!(lab.calls("node", (node, 30080)), by_node, "{case}");
            if family == Family::Ipv4 {
                assert_eq!(lab.calls("node", (loopback, 30080)), by_node, "{case}");
                // DNS queries go to the node's DNS server.
                let names = (facts().pod_cidr.gateway(), 53);
                assert_eq!(lab.calls("p1", names), ["node called by 10.244.1.5"], "{case}");
            }
            // Without a Service, a pod keeps its address inside the cluster; outside it has the
            // node's address.
            assert_eq!(lab.calls("p1", (p2, 8080)), ["p2 called by 10.244.1.5"], "{case}");
            assert_eq!(lab.calls("p1", (out, 9000)), ["out called by 192.168.7.2"], "{case}");
            // A removed endpoint gets no connections; without endpoints connections are refused
            // immediately.
            rules.sync(&program(&[web(), web_at(&[(P2, "n1")])])).await.unwrap();
            assert_eq!(lab.calls("p1", (web_ip, 80)), ["p2 called by 10.244.1.5"], "{case}");
            rules.sync(&program(&[web()])).await.unwrap();
            for (from, to) in [
                ("p1", (web_ip, 80)),
                ("node", (web_ip, 80)),
                ("out", (node, 30080)),
                ("node", (loopback, 30080)),
                ("p1", (node, 30080)),
            ] {
                let kind = lab.call(from, to).map_err(|e| e.kind());
                let refused = std::io::ErrorKind::ConnectionRefused;
                assert_eq!(kind, Err(refused), "{case} {from} {to:?}");
            }
        }
    }
}

#[tokio::test]
async fn traffic_policies_and_session_affinity_are_enforced() {
    if !may_run() {
        return;
    }
    let lab = Lab::new();
    lab.serve("p1", 8080);
    lab.serve("p2", 8080);
    let both = [(P1, "n1"), (P2, "n1")];
    let local = json!({"clusterIP": "10.96.0.30", "type": "NodePort",
        "externalTrafficPolicy": "Local", "ports": [{"port": 80, "nodePort": 30081}]});
    let sticky = json!({"clusterIP": "10.96.0.40", "sessionAffinity": "ClientIP",
        "ports": [{"port": 80}]});
    let objects = [
        service("local", local),
        slice("local", ("", 8080), "TCP", &[(P1, "n1"), (Ipv4Addr::new(10, 244, 2, 7), "n2")]),
        service("sticky", sticky),
        slice("sticky", ("", 8080), "TCP", &both),
    ];
    for family in Family::ALL {
        let [node, sticky] = [NODE, Ipv4Addr::new(10, 96, 0, 40)].map(|ip| at(family, ip));
        let sticky = (sticky, 80);
        let mut rules = opened_in(family, &lab).await;
        for mode in MODES {
            let case = format!("{family:?} {mode:?}");
            rules.sync(&program_in(family, mode, &objects)).await.unwrap();
            // The response to the client goes through the node, so the client's own address can be
            // kept.
            assert_eq!(lab.calls("out", (node, 30081)), ["p1 called by 192.168.7.1"], "{case}");
            let chosen = lab.calls("node", sticky);
            assert_eq!(chosen.len(), 1, "{case}");
            // A new agent does not send clients elsewhere.
            rules = opened_in(family, &lab).await;
            rules.sync(&program_in(family, mode, &objects)).await.unwrap();
            assert_eq!(lab.calls("node", sticky), chosen, "{case}");
            // A client whose endpoint no longer exists gets another.
            let (left, name) = if chosen[0].starts_with("p1") { (P2, "p2") } else { (P1, "p1") };
            let fewer = [objects[2].clone(), slice("sticky", ("", 8080), "TCP", &[(left, "n1")])];
            rules.sync(&program_in(family, mode, &fewer)).await.unwrap();
            let answer = format!("{name} called by 10.244.1.1");
            assert_eq!(lab.calls("node", sticky), [answer], "{case}");
        }
    }
}

#[tokio::test]
async fn docker_isolation_rules_do_not_block_pod_traffic() {
    if !may_run() {
        return;
    }
    let lab = Lab::new();
    lab.serve("p1", 8080);
    // The state of a host where Docker manages iptables: forwarding denied, direct access to pods
    // dropped.
    lab.tool("node", "iptables -P FORWARD DROP");
    lab.tool("node", "iptables -t raw -A PREROUTING -d 10.244.1.5/32 ! -i podbr0 -j DROP");
    lab.ip("out", "route add 10.244.1.0/24 via 192.168.7.2");
    let mut rules = opened(&lab).await;
    for mode in MODES {
        rules.sync(&program(mode, &[web(), web_at(&[(P1, "n1")])])).await.unwrap();
        assert_eq!(lab.calls("out", (P1, 8080)), ["p1 called by 192.168.7.1"], "{mode:?}");
        assert_eq!(lab.calls("out", (NODE, 30080)), ["p1 called by 10.244.1.1"], "{mode:?}");
        // Docker restarts and inserts its own rules first.
        lab.tool("node", "iptables -I FORWARD 1 -o podbr0 -j DROP");
        let repaired = rules.check().await.unwrap();
        assert_eq!(repaired, ["inserted the agent's jump rules at the top of filter FORWARD"]);
        assert_eq!(lab.calls("out", (P1, 8080)), ["p1 called by 192.168.7.1"], "{mode:?}");
        let jumps = lab.tool("node", "iptables -S FORWARD").matches("KUBE-FORWARD").count();
        assert_eq!(jumps, 1);
    }
}

#[tokio::test]
async fn externally_modified_rules_are_repaired() {
    if !may_run() {
        return;
    }
    let lab = Lab::new();
    lab.serve("p1", 8080);
    let mut rules = opened(&lab).await;
    let iptables = [
        "iptables -t nat -F",
        "iptables -t nat -F KUBE-SERVICES",
        "iptables -F KUBE-FORWARD",
        "iptables -t nat -R KUBE-MARK-MASQ 1 -j MARK --set-xmark 0x8000/0x8000",
        "iptables -t nat -D OUTPUT -j KUBE-SERVICES",
        "iptables -t nat -A KUBE-NODEPORTS -j RETURN",
    ];
    // The first is what Debian's service nftables does when it starts.
    let nftables = [
        "nft flush ruleset",
        "nft flush map ip mainstay services",
        "nft flush chain ip mainstay node",
        "nft insert rule ip mainstay services accept",
        "nft delete element ip mainstay endpoints { 10.96.0.20 . 80 . 0 }",
    ];
    for (mode, damages) in MODES.into_iter().zip([&iptables[..], &nftables[..]]) {
        rules.sync(&program(mode, &[web(), web_at(&[(P1, "n1")])])).await.unwrap();
        assert_eq!(rules.check().await.unwrap(), Vec::<String>::new());
        for damage in damages {
            lab.tool("node", damage);
            assert!(!rules.check().await.unwrap().is_empty(), "{damage} was not noticed");
            assert_eq!(rules.check().await.unwrap(), Vec::<String>::new(), "{damage}");
            assert_eq!(lab.calls("node", (WEB_IP, 80)), ["p1 called by 10.244.1.1"], "{damage}");
        }
    }
}

#[tokio::test]
async fn large_ruleset_is_checked_by_sampling_and_repaired() {
    if !may_run() {
        return;
    }
    let lab = Lab::new();
    let objects: Vec<Object> = (0..800u16)
        .flat_map(|i| {
            let [high, low] = (i + 1).to_be_bytes();
            let (name, ip) = (format!("s{i}"), Ipv4Addr::new(10, 96, high, low));
            let spec = json!({"clusterIP": ip, "ports": [{"port": 80}]});
            [service(&name, spec), slice(&name, ("", 8080), "TCP", &[(P1, "n1"), (P2, "n1")])]
        })
        .collect();
    let mut rules = opened(&lab).await;
    rules.sync(&program(ProxyMode::Iptables, &objects)).await.unwrap();
    assert_eq!(rules.check().await.unwrap(), Vec::<String>::new());
    // Changes between the steps of a check are not reported as damage, and do not hide any.
    assert!(rules.read_ahead().await.unwrap());
    rules.sync(&program(ProxyMode::Iptables, &objects[2..])).await.unwrap();
    while rules.read_ahead().await.unwrap() {}
    rules.sync(&program(ProxyMode::Iptables, &objects)).await.unwrap();
    assert_eq!(rules.check().await.unwrap(), Vec::<String>::new());
    lab.tool("node", "iptables -t nat -F");
    while rules.read_ahead().await.unwrap() {}
    rules.sync(&program(ProxyMode::Iptables, &objects)).await.unwrap();
    assert!(!rules.check().await.unwrap().is_empty());
    let chains = lab.tool("node", "iptables-save -t nat").matches("\n-A KUBE-SVC-").count();
    assert_eq!(chains, 800 * 3);
    rules.sync(&program(ProxyMode::Nftables, &objects)).await.unwrap();
    assert_eq!(rules.check().await.unwrap(), Vec::<String>::new());
    lab.tool("node", "nft flush map ip mainstay endpoints");
    assert!(!rules.check().await.unwrap().is_empty());
    let endpoints = lab.tool("node", "nft list map ip mainstay endpoints");
    assert_eq!(endpoints.matches(" . 8080").count(), 800 * 2);
}

#[tokio::test]
async fn new_agent_removes_stale_rules_and_cleanup_removes_all() {
    if !may_run() {
        return;
    }
    let lab = Lab::new();
    lab.tool("node", "iptables -A FORWARD -i lo -j ACCEPT");
    lab.tool("node", "ip6tables -A FORWARD -i lo -j ACCEPT");
    let before = tables(&lab);
    for (old, new) in MODES.into_iter().flat_map(|old| MODES.map(|new| (old, new))) {
        let mut left = opened(&lab).await;
        left.sync(&program(old, &[web(), web_at(&[(P1, "n1")])])).await.unwrap();
        drop(left);
        let mut rules = opened(&lab).await;
        rules.sync(&program(new, &[])).await.unwrap();
        let there = tables(&lab).join("\n");
        assert!(!there.contains("KUBE-SVC-") && !there.contains("10.96.0.20"), "{there}");
        assert_eq!(there.contains("table ip mainstay"), new == ProxyMode::Nftables, "{there}");
        assert_eq!(there.matches("-A FORWARD -j KUBE-FORWARD").count(), 1, "{there}");
        rules.remove_all().await.unwrap();
        assert_eq!(tables(&lab), before);
    }
    // An agent in a cluster that has no IPv6 any more.
    for mode in MODES {
        let objects = [web(), web_at(&[(P1, "n1")])];
        let mut left = opened_in(Family::Ipv6, &lab).await;
        left.sync(&program_in(Family::Ipv6, mode, &objects)).await.unwrap();
        assert_ne!(tables(&lab), before);
        rules::remove(&lab.netns("node"), Family::Ipv6).await.unwrap();
        assert_eq!(tables(&lab), before);
    }
}

/// All rules and chains of the node, without counters and dates.
fn tables(lab: &Lab) -> Vec<String> {
    let saved = ["iptables-save", "ip6tables-save"].map(|save| lab.tool("node", save)).concat();
    let kept = saved.lines().filter(|line| line.starts_with("-A") || line.contains("KUBE"));
    let nft = lab.tool("node", "nft list ruleset");
    let is_ours = |line: &&str| line.starts_with("table") && line.ends_with(" mainstay {");
    let ours = nft.split_inclusive("\n}\n").flat_map(|table| {
        let lines = table.lines().skip_while(|line| !is_ours(line));
        lines.take_while(|line| *line != "}")
    });
    kept.chain(ours).map(str::to_owned).collect()
}

#[tokio::test]
async fn udp_clients_follow_the_endpoints() {
    if !may_run() {
        return;
    }
    let lab = Lab::new();
    if std::process::Command::new("conntrack").arg("-V").output().is_err() {
        testutil::skip(&testutil::test_name(), testutil::Missing::Setup, "needs conntrack");
        return;
    }
    lab.serve_udp("p1", 5353);
    lab.serve_udp("p2", 5353);
    let vip = Ipv4Addr::new(10, 96, 0, 10);
    let port = json!({"name": "dns", "protocol": "UDP", "port": 53, "nodePort": 30053});
    let dns = service("dns", json!({"clusterIP": vip, "ports": [port]}));
    for (family, mode) in [
        (Family::Ipv4, ProxyMode::Iptables),
        (Family::Ipv4, ProxyMode::Nftables),
        (Family::Ipv6, ProxyMode::Nftables),
    ] {
        let mut rules = opened_in(family, &lab).await;
        let vip = at(family, vip);
        let led_to = |ip| {
            let endpoints = slice("dns", ("dns", 5353), "UDP", &[(ip, "n1")]);
            program_in(family, mode, &[dns.clone(), endpoints])
        };
        let (first, second) = (led_to(P1), led_to(P2));
        let mut conntrack = Conntrack::new(lab.netns("node"), family);
        rules.sync(&first).await.unwrap();
        // One socket for all queries, as resolvers and game servers use it: its conntrack entry
        // outlives the endpoint.
        let any = SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0));
        let socket = lab.inside("node", || UdpSocket::bind(any).unwrap());
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        let ask = || {
            let to = match vip {
                IpAddr::V4(ip) => ip.to_ipv6_mapped(),
                IpAddr::V6(ip) => ip,
            };
            socket.send_to(b"?", (to, 53)).unwrap();
            let mut buffer = [0; 64];
            let (length, _) = socket.recv_from(&mut buffer).unwrap();
            String::from_utf8_lossy(&buffer[..length]).into_owned()
        };
        assert_eq!(ask(), "p1", "{family:?} {mode:?}");
        rules.sync(&second).await.unwrap();
        assert_eq!(ask(), "p1", "without dropping, the old entry would still be used");
        conntrack.drop_flows(&stale(&first.udp, &second.udp)).await.unwrap();
        assert_eq!(ask(), "p2", "{mode:?}");
        // A restarted agent has no record of old endpoints, and finds their entries in the kernel.
        rules.sync(&first).await.unwrap();
        Conntrack::new(lab.netns("node"), family).reconcile(&first.udp).await.unwrap();
        assert_eq!(ask(), "p1", "{mode:?}");
        assert_eq!(conntrack.problem(), None);
    }
}

/// The client repeats its SYN, and the kernel sends each one where it sent the first.
#[tokio::test]
async fn unanswered_connection_never_reaches_the_next_pod_with_that_address() {
    if !may_run() {
        return;
    }
    let lab = Lab::new();
    lab.serve("p1", 8080);
    lab.serve("p2", 8080);
    let mut rules = opened(&lab).await;
    let led_to = |ip| program(ProxyMode::Iptables, &[web(), web_at(&[(ip, "n1")])]);
    let (first, second) = (led_to(P1), led_to(P2));
    // Without the deletion, by a running agent, and by one that has just started.
    for (before, expected) in [(None, "p1"), (Some(Some(&first.tcp)), "p2"), (Some(None), "p2")] {
        rules.sync(&first).await.unwrap();
        lab.tool("p1", "iptables -A INPUT -p tcp -j DROP");
        let (netns, to) = (lab.path("node"), SocketAddr::from((WEB_IP, 80)));
        let client = std::thread::spawn(move || lab::call(&netns, to).unwrap());
        while !lab.tool("node", "conntrack -L -p tcp --state SYN_SENT").contains("10.244.1.5") {
            assert!(!client.is_finished());
        }
        rules.sync(&second).await.unwrap();
        if let Some(before) = before {
            let mut conntrack = Conntrack::new(lab.netns("node"), Family::Ipv4);
            conntrack.drop_unanswered(before, &second.tcp).await.unwrap();
        }
        // A pod of another Service starts at the address.
        lab.tool("p1", "iptables -F INPUT");
        assert_eq!(client.join().unwrap().split(' ').next(), Some(expected));
    }
}

#[tokio::test]
async fn host_sysctls_are_set_and_reported() {
    if !may_run() {
        return;
    }
    let lab = Lab::new();
    // A new namespace starts with the host's settings.
    lab.tool("node", "sysctl -qw net.ipv4.ip_forward=0 net.ipv4.conf.all.route_localnet=0");
    let checked = network::ensure_host(&lab.netns("node"), &network()).await.unwrap();
    assert_eq!(checked.problems, Vec::<String>::new());
    expect![[r#"
        set /proc/sys/net/ipv4/ip_forward to 1, so that pods can reach other nodes
        set /proc/sys/net/ipv4/conf/all/route_localnet to 1, so that node ports are reachable on 127.0.0.1
        enabled iptables for podbr0 so that Services work between pods on the same node
        enabled hairpin mode for p1 on podbr0 so that a pod can reach itself through its Service
        enabled hairpin mode for p2 on podbr0 so that a pod can reach itself through its Service"#]]
    .assert_eq(&checked.changed.join("\n"));
    let again = network::ensure_host(&lab.netns("node"), &network()).await.unwrap();
    assert_eq!(again, network::HostCheck::default());
}

#[tokio::test]
async fn routes_are_added_and_removed() {
    if !may_run() {
        return;
    }
    let lab = Lab::new();
    let netns = lab.netns("node");
    lab.tool("node", "ip route add 10.9.0.0/16 via 192.168.7.1");
    let via = Ipv4Addr::new(192, 168, 7, 1);
    let far = Ipv4Addr::new(172, 30, 0, 1);
    let entry = |range: &str| Entry { range: range.parse().unwrap(), rank: 0 };
    let want = Routes::from([(entry("10.244.2.0/24"), Hop::Via(via.into()))]);
    assert_eq!(routes::sync(&netns, &want).await.unwrap().made.len(), 1);
    assert_eq!(routes::read(&netns).await.unwrap().routes, want);
    assert_eq!(routes::sync(&netns, &want).await.unwrap().made, Vec::<String>::new());
    // A node behind a router cannot be a next hop; the other nodes are still reachable.
    let mixed = Routes::from([
        (entry("10.244.3.0/24"), Hop::Via(far.into())),
        (entry("10.244.4.0/24"), Hop::Via(via.into())),
    ]);
    lab.ip("node", "route del default");
    let synced = routes::sync(&netns, &mixed).await.unwrap();
    assert_eq!(synced.refused.len(), 1, "{synced:?}");
    assert!(synced.refused[0].starts_with("cannot route 10.244.3.0/24 via 172.30.0.1: "));
    let there: Vec<_> = routes::read(&netns).await.unwrap().routes.into_keys().collect();
    assert_eq!(there, [entry("10.244.4.0/24")]);
    routes::remove_all(&netns).await.unwrap();
    assert!(lab.tool("node", "ip route").contains("10.9.0.0/16"), "others' routes stay");
    assert!(!lab.tool("node", "ip route").contains("10.244.4.0"));
}

fn zone() -> Zone {
    let many: Vec<_> = (1..=100).map(|i| (Ipv4Addr::new(10, 244, 2, i), "n2")).collect();
    let objects = [
        web(),
        service("many", json!({"clusterIP": "None", "ports": [{"name": "http", "port": 80}]})),
        slice("many", ("http", 8080), "TCP", &many),
        service(
            "alias",
            json!({"type": "ExternalName", "externalName": "web.shop.svc.cluster.local"}),
        ),
        service("out", json!({"type": "ExternalName", "externalName": "example.org"})),
    ];
    let services = objects.iter().filter_map(|o| o.view());
    Zone::new("cluster.local", services, objects.iter().filter_map(|o| o.view()))
}

fn question(name: &str, kind: RecordType) -> Message {
    let mut message = Message::new(7, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    message
}

async fn ask_udp(server: SocketAddr, message: &Message) -> Message {
    let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    socket.send_to(&message.to_vec().unwrap(), server).await.unwrap();
    let mut buffer = vec![0; 65_535];
    let length = timeout(PATIENCE, socket.recv(&mut buffer)).await.unwrap().unwrap();
    Message::from_vec(&buffer[..length]).unwrap()
}

async fn ask_tcp(server: SocketAddr, message: &Message) -> Message {
    let mut stream = TcpStream::connect(server).await.unwrap();
    let bytes = message.to_vec().unwrap();
    stream.write_u16(u16::try_from(bytes.len()).unwrap()).await.unwrap();
    stream.write_all(&bytes).await.unwrap();
    let length = timeout(PATIENCE, stream.read_u16()).await.unwrap().unwrap();
    let mut buffer = vec![0; usize::from(length)];
    timeout(PATIENCE, stream.read_exact(&mut buffer)).await.unwrap().unwrap();
    Message::from_vec(&buffer).unwrap()
}

/// The response code, flags and answers of a message in one line.
fn say(message: &Message) -> String {
    let meta = &message.metadata;
    let answers: Vec<_> = message.answers.iter().map(|r| r.data.to_string()).collect();
    let flags = [(meta.authoritative, " aa"), (meta.truncation, " tc")];
    let flags: String = flags.into_iter().filter(|(set, _)| *set).map(|(_, flag)| flag).collect();
    format!("{:?}{flags} {}", meta.response_code, answers.join(" "))
}

#[tokio::test]
async fn names_are_answered_over_udp_and_tcp() {
    // A second server with another domain acts as the node's resolver.
    let any = "127.0.0.1:0".parse().unwrap();
    let upstream = Dns::start(any, Resolvers::default(), Arc::default()).await.unwrap();
    let example = service("x", json!({"clusterIP": "10.96.0.99", "ports": [{"port": 80}]}));
    upstream.set_zone(Zone::new("corp.example", [example.view().unwrap()], []).into());
    let resolvers = vec![upstream.address()].into();
    let dns = Dns::start(any, resolvers, Arc::default()).await.unwrap();
    dns.set_zone(zone().into());
    let mut text = String::new();
    for (name, kind) in [
        ("web.shop.svc.cluster.local.", RecordType::A),
        ("WEB.shop.svc.cluster.local.", RecordType::A),
        ("web.shop.svc.cluster.local.", RecordType::AAAA),
        ("nothing.shop.svc.cluster.local.", RecordType::A),
        ("_http._tcp.web.shop.svc.cluster.local.", RecordType::SRV),
        ("20.0.96.10.in-addr.arpa.", RecordType::PTR),
        ("alias.shop.svc.cluster.local.", RecordType::A),
        ("x.shop.svc.corp.example.", RecordType::A),
        ("nothing.shop.svc.corp.example.", RecordType::A),
    ] {
        let query = question(name, kind);
        let answer = ask_udp(dns.address(), &query).await;
        assert_eq!(say(&answer), say(&ask_tcp(dns.address(), &query).await), "{name}");
        assert_eq!(answer.queries, query.queries);
        text.push_str(&format!("{kind} {name} {}\n", say(&answer)));
    }
    expect![[r#"
        A web.shop.svc.cluster.local. NoError aa 10.96.0.20
        A WEB.shop.svc.cluster.local. NoError aa 10.96.0.20
        AAAA web.shop.svc.cluster.local. NoError aa 
        A nothing.shop.svc.cluster.local. NXDomain aa 
        SRV _http._tcp.web.shop.svc.cluster.local. NoError aa 0 100 80 web.shop.svc.cluster.local.
        PTR 20.0.96.10.in-addr.arpa. NoError aa web.shop.svc.cluster.local.
        A alias.shop.svc.cluster.local. NoError aa web.shop.svc.cluster.local. 10.96.0.20
        A x.shop.svc.corp.example. NoError 10.96.0.99
        A nothing.shop.svc.corp.example. NXDomain 
    "#]]
    .assert_eq(&text);
    // A response of more than 512 bytes is truncated over UDP, and complete over TCP.
    let many = question("many.shop.svc.cluster.local.", RecordType::A);
    assert!(ask_udp(dns.address(), &many).await.metadata.truncation);
    assert_eq!(ask_tcp(dns.address(), &many).await.answers.len(), 100);
    // Without a resolver, outside names fail with a clear error, and the cluster's own names still
    // work.
    dns.set_resolvers(Resolvers::default());
    let outside = ask_udp(dns.address(), &question("example.org.", RecordType::A)).await;
    assert_eq!(say(&outside), "ServFail ");
    let inside = question("web.shop.svc.cluster.local.", RecordType::A);
    assert_eq!(say(&ask_udp(dns.address(), &inside).await), "NoError aa 10.96.0.20");
}

fn config(lab: &Lab) -> Config {
    config_in(lab.netns("node"), facts(), network(), lab.folder.path())
}

fn config_with_ipv6(lab: &Lab) -> Config {
    let network = Network { ipv6: Some(ipv6()), ..network() };
    Config { network, ..config(lab) }
}

/// The configuration of a proxy that runs in the namespace, with defaults for everything else. The
/// directory is for its keys.
fn config_in(netns: Netns, facts: Facts, network: Network, folder: &Path) -> Config {
    let keys = folder.join(facts.node.as_str());
    Config {
        facts,
        netns,
        network,
        dns: "127.0.0.1:0".parse().unwrap(),
        domain: "cluster.local".into(),
        // No test queries the host's resolvers.
        resolv_conf: "/dev/null".into(),
        resolvers: Resolvers::default(),
        tunnel: Tunnel::Auto,
        encryption: super::network::encryption::Settings {
            is_required: false,
            keys,
            clock: || Timestamp(0),
        },
        loads: Arc::default(),
        names: Arc::default(),
    }
}

fn desired(generation: u64, endpoints: &[(Ipv4Addr, &str)]) -> ProxyInput {
    let nodes = [
        node("n1", "10.244.1.0/24", "192.168.7.2"),
        node("n2", "10.244.2.0/24", "192.168.7.1"),
        object(json!({"metadata": {"name": "x", "namespace": "shop"}}), "v1", "ConfigMap"),
    ];
    let objects = of_both_families(&[web(), web_at(endpoints)]).into_iter().chain(nodes).collect();
    ProxyInput { generation: Revision(generation), objects, ..ProxyInput::default() }
}

#[tokio::test]
async fn proxy_programs_the_latest_state_and_repairs_flushed_rules() {
    if !may_run() {
        return;
    }
    let lab = Lab::new();
    lab.serve("p1", 8080);
    lab.serve("p2", 8080);
    let proxy = Proxy::start(config_with_ipv6(&lab));
    let mut report = proxy.report();
    proxy.desire(desired(3, &[(P1, "n1")]));
    proxy.desire(desired(4, &[(P2, "n1")]));
    let done = |generation| move |r: &proxy::Report| r.programmed == Some(Revision(generation));
    let now = timeout(PATIENCE * 3, report.wait_for(done(4))).await.unwrap().unwrap().clone();
    assert_eq!(now.problems, Vec::<String>::new());
    let is_served = || {
        let of = |family| lab.calls("p1", (at(family, WEB_IP), 80));
        Family::ALL.into_iter().all(|family| of(family) == ["p2 called by 10.244.1.5"])
    };
    assert!(is_served());
    assert!(lab.tool("node", "ip route").contains("10.244.2.0/24 via 192.168.7.1"));
    // Rules that were flushed manually are restored on request, or else at the next regular check.
    lab.tool("node", "iptables -t nat -F");
    lab.tool("node", "ip6tables -t nat -F");
    lab.tool("node", "ip route flush proto 77");
    proxy.look();
    let repaired = |r: &proxy::Report| {
        r.changes.iter().any(|c| c.starts_with("restored rules"))
            && r.changes.iter().any(|c| c.starts_with("route 10.244.2.0/24"))
    };
    timeout(PATIENCE * 3, report.wait_for(repaired)).await.unwrap().unwrap();
    assert!(is_served());
    // The rules stay when the agent stops, until they are removed.
    drop(proxy);
    assert!(is_served());
    proxy::remove_all(&lab.netns("node")).await.unwrap();
    assert_eq!(tables(&lab), Vec::<String>::new());
}

#[tokio::test]
async fn programming_failure_is_reported_and_no_revision_is_confirmed() {
    let nowhere = Netns::at("/run/netns/mainstay-there-is-no-such-namespace");
    let folder = tempfile::tempdir().unwrap();
    let proxy = Proxy::start(config_in(nowhere, facts(), network(), folder.path()));
    let mut report = proxy.report();
    proxy.desire(desired(1, &[]));
    let failed = |r: &proxy::Report| r.problems.iter().any(|p| p.contains("no-such-namespace"));
    let now = timeout(Duration::from_secs(60), report.wait_for(failed)).await.unwrap().unwrap();
    assert_eq!(now.programmed, None);
}
