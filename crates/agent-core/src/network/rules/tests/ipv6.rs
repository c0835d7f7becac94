//! The rules of IPv6, from the objects of a cluster with both families.

use expect_test::expect;
use k8s_openapi::api::{core::v1::Pod, networking::v1::NetworkPolicy};
use serde_json::json;

use super::{
    super::{host_ports, nftables},
    EndpointSlice, Facts, IpAddr, LocalPod, NodeName, Program, ProxyMode, Service, build, diff,
    service, slice,
};

fn facts(mode: ProxyMode) -> Facts {
    Facts {
        mode,
        node: NodeName::new("n1"),
        zone: None,
        pod_cidr: "10.244.1.0/24".parse().unwrap(),
        cluster_cidr: "10.244.0.0/16".parse().unwrap(),
        node_port_addresses: vec!["192.168.0.0/16".parse().unwrap()],
        host_ports: vec![],
        isolation: None,
        tunnel: Some(["192.168.0.2".parse().unwrap()].into()),
        encrypted: vec!["10.244.2.0/24".parse().unwrap()],
        name_servers: crate::network::rules::NameServers {
            other: "10.244.2.1".parse().ok(),
            is_stopping: false,
        },
    }
}

fn in_ipv6(facts: Facts) -> Facts<IpAddr> {
    facts.in_ipv6("fd00::/96".parse().unwrap())
}

/// A Service of both families with an endpoint of each.
fn web() -> (Service, [EndpointSlice; 2]) {
    let web = service(
        "web",
        json!({"clusterIP": "10.96.0.20", "clusterIPs": ["10.96.0.20", "fd00::a60:14"],
            "externalIPs": ["192.0.2.7", "2001:db8::7"], "sessionAffinity": "ClientIP",
            "ports": [{"name": "http", "port": 80, "nodePort": 30080}]}),
    );
    let ipv4 = slice("web", "http", 8080, &["10.244.1.5@n1"]);
    let mut ipv6 = slice("web", "http", 8080, &["fd00::af4:105@n1"]);
    ipv6.address_type = "IPv6".to_owned();
    (web, [ipv4, ipv6])
}

#[test]
fn ipv6_service_has_the_same_chains_with_ipv6_addresses() {
    let (web, endpoints) = web();
    expect![[r#"
        *raw
        :KUBE-PODS - [0:0]
        :KUBE-TUNNEL - [0:0]
        -A KUBE-PODS -s fd00::af4:200/120 ! -i podwg+ -j DROP
        -A KUBE-PODS -d fd00::af4:100/120 -j ACCEPT
        -A KUBE-PODS -p udp -m udp --dport 9347 -m addrtype --dst-type LOCAL -j CT --notrack
        -A KUBE-TUNNEL -p udp -m udp --dport 9347 -m addrtype --src-type LOCAL -j CT --notrack
        COMMIT
        *filter
        :KUBE-EXTERNAL-SERVICES - [0:0]
        :KUBE-FIREWALL - [0:0]
        :KUBE-FORWARD - [0:0]
        :KUBE-INPUT - [0:0]
        :KUBE-SERVICES - [0:0]
        -A KUBE-EXTERNAL-SERVICES -d ::1/128 -j RETURN
        -A KUBE-FORWARD -p ipv6-icmp -m icmp6 --icmpv6-type neighbour-solicitation -j ACCEPT
        -A KUBE-FORWARD -p ipv6-icmp -m icmp6 --icmpv6-type neighbour-advertisement -j ACCEPT
        -A KUBE-FORWARD -m conntrack --ctstate INVALID -j DROP
        -A KUBE-FORWARD -m mark --mark 0x4000/0x4000 -j ACCEPT
        -A KUBE-FORWARD -s fd00::af4:0/112 -j ACCEPT
        -A KUBE-FORWARD -d fd00::af4:0/112 -j ACCEPT
        -A KUBE-FORWARD -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
        -A KUBE-INPUT -p ipv6-icmp -m icmp6 --icmpv6-type neighbour-solicitation -j ACCEPT
        -A KUBE-INPUT -p ipv6-icmp -m icmp6 --icmpv6-type neighbour-advertisement -j ACCEPT
        -A KUBE-INPUT -s fd00::af4:100/120 -m conntrack --ctstate DNAT -j ACCEPT
        -A KUBE-INPUT -p udp -m udp --dport 9349 -j ACCEPT
        -A KUBE-INPUT -p udp -m udp --dport 9350 -j ACCEPT
        COMMIT
        *nat
        :KUBE-EXT-67NZLRHBNDSAWJRO - [0:0]
        :KUBE-HAIRPIN - [0:0]
        :KUBE-MARK-MASQ - [0:0]
        :KUBE-NODEPORTS - [0:0]
        :KUBE-POSTROUTING - [0:0]
        :KUBE-SERVICES - [0:0]
        :KUBE-SVC-67NZLRHBNDSAWJRO - [0:0]
        -A KUBE-EXT-67NZLRHBNDSAWJRO -j KUBE-MARK-MASQ
        -A KUBE-EXT-67NZLRHBNDSAWJRO -j KUBE-SVC-67NZLRHBNDSAWJRO
        -A KUBE-HAIRPIN -s fd00::af4:105/128 -d fd00::af4:105/128 -j MASQUERADE --random-fully
        -A KUBE-MARK-MASQ -j MARK --set-xmark 0x4000/0x4000
        -A KUBE-NODEPORTS -p tcp -m comment --comment "shop/web:http node port" -m tcp --dport 30080 -j KUBE-MARK-MASQ
        -A KUBE-NODEPORTS -p tcp -m comment --comment "shop/web:http node port" -m tcp --dport 30080 -j KUBE-SVC-67NZLRHBNDSAWJRO
        -A KUBE-POSTROUTING -s fd00::af4:100/120 -d fd00::af4:100/120 -j KUBE-HAIRPIN
        -A KUBE-POSTROUTING -s fd00::af4:100/120 -d ff00::/8 -j RETURN
        -A KUBE-POSTROUTING -s fd00::af4:100/120 ! -d fd00::af4:0/112 -j MASQUERADE --random-fully
        -A KUBE-POSTROUTING -m mark ! --mark 0x4000/0x4000 -j RETURN
        -A KUBE-POSTROUTING -j MARK --set-xmark 0x4000/0x0
        -A KUBE-POSTROUTING -j MASQUERADE --random-fully
        -A KUBE-SERVICES -d fd00::a60:14/128 -p tcp -m comment --comment "shop/web:http cluster IP" -m tcp --dport 80 -j KUBE-SVC-67NZLRHBNDSAWJRO
        -A KUBE-SERVICES -d 2001:db8::7/128 -p tcp -m comment --comment "shop/web:http external IP" -m tcp --dport 80 -j KUBE-EXT-67NZLRHBNDSAWJRO
        -A KUBE-SERVICES -d ::1/128 -j RETURN
        -A KUBE-SERVICES -m addrtype --dst-type LOCAL -j KUBE-NODEPORTS
        -A KUBE-SVC-67NZLRHBNDSAWJRO ! -s fd00::af4:0/112 -d fd00::a60:14/128 -p tcp -m comment --comment "shop/web:http from outside" -m tcp --dport 80 -j KUBE-MARK-MASQ
        -A KUBE-SVC-67NZLRHBNDSAWJRO -p tcp -m recent --update --seconds 10800 --reap --name KUBE-SEP-Z2FZC3FOESJZOZN4 --mask ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff --rsource -j DNAT --to-destination [fd00::af4:105]:8080
        -A KUBE-SVC-67NZLRHBNDSAWJRO -p tcp -m recent --set --name KUBE-SEP-Z2FZC3FOESJZOZN4 --mask ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff --rsource -j DNAT --to-destination [fd00::af4:105]:8080
        COMMIT
    "#]].assert_eq(
        &build(&in_ipv6(facts(ProxyMode::Iptables)), [&web], &endpoints).rules.to_restore(),
    );
    let table = |services: &[Service]| {
        build(&in_ipv6(facts(ProxyMode::Nftables)), services, &endpoints).table.unwrap()
    };
    let nothing = nftables::Contents::default();
    expect![[r#"
        add set ip6 mainstay allowed { type ipv6_addr . ipv6_addr . inet_service; flags interval; }
        add map ip6 mainstay endpoints { typeof ip6 daddr . tcp dport . numgen random mod 2 : ip6 daddr . tcp dport; }
        add set ip6 mainstay guarded { type ipv6_addr . inet_proto . inet_service; }
        add set ip6 mainstay hairpin { type ipv6_addr . ipv6_addr; }
        add map ip6 mainstay host-ports { type ipv6_addr . inet_proto . inet_service : ipv6_addr . inet_service; }
        add map ip6 mainstay local-endpoints { typeof ip6 daddr . tcp dport . numgen random mod 2 : ip6 daddr . tcp dport; }
        add map ip6 mainstay local-sctp-endpoints { typeof ip6 daddr . sctp dport . numgen random mod 2 : ip6 daddr . sctp dport; }
        add map ip6 mainstay local-udp-endpoints { typeof ip6 daddr . udp dport . numgen random mod 2 : ip6 daddr . udp dport; }
        add map ip6 mainstay outsiders { type ipv6_addr . inet_proto . inet_service : verdict; }
        add map ip6 mainstay refusals { type ipv6_addr . inet_proto . inet_service : verdict; }
        add set ip6 mainstay sctp-allowed { type ipv6_addr . ipv6_addr . inet_service; flags interval; }
        add map ip6 mainstay sctp-endpoints { typeof ip6 daddr . sctp dport . numgen random mod 2 : ip6 daddr . sctp dport; }
        add map ip6 mainstay services { type ipv6_addr . inet_proto . inet_service : verdict; }
        add set ip6 mainstay udp-allowed { type ipv6_addr . ipv6_addr . inet_service; flags interval; }
        add map ip6 mainstay udp-endpoints { typeof ip6 daddr . udp dport . numgen random mod 2 : ip6 daddr . udp dport; }
        add chain ip6 mainstay filter-forward { type filter hook forward priority -1; }
        add chain ip6 mainstay filter-input { type filter hook input priority -1; }
        add chain ip6 mainstay filter-output { type filter hook output priority -1; }
        add chain ip6 mainstay nat-output { type nat hook output priority -101; }
        add chain ip6 mainstay nat-postrouting { type nat hook postrouting priority 99; }
        add chain ip6 mainstay nat-prerouting { type nat hook prerouting priority -101; }
        add chain ip6 mainstay node
        add chain ip6 mainstay node-ports
        add chain ip6 mainstay refusals
        add chain ip6 mainstay refuse
        add chain ip6 mainstay services
        add rule ip6 mainstay filter-forward ct state new goto refusals
        add rule ip6 mainstay filter-input ct state new goto refusals
        add rule ip6 mainstay filter-output ct state new goto refusals
        add rule ip6 mainstay nat-output goto services
        add rule ip6 mainstay nat-postrouting ip6 saddr . ip6 daddr @hairpin masquerade fully-random
        add rule ip6 mainstay nat-postrouting meta mark & 0x4000 == 0x4000 meta mark set meta mark & 0xffffbfff masquerade fully-random
        add rule ip6 mainstay nat-prerouting goto services
        add rule ip6 mainstay node dnat ip6 to ip6 daddr . meta l4proto . th dport map @host-ports
        add rule ip6 mainstay node dnat ip6 to ip6 daddr & :: . meta l4proto . th dport map @host-ports
        add rule ip6 mainstay node goto node-ports
        add rule ip6 mainstay node-ports ip6 saddr != fd00::af4:0/112 fib saddr type != local ip6 daddr & :: . meta l4proto . th dport vmap @outsiders
        add rule ip6 mainstay node-ports ip6 daddr & :: . meta l4proto . th dport vmap @services
        add rule ip6 mainstay refusals ip6 daddr . meta l4proto . th dport vmap @refusals
        add rule ip6 mainstay refusals ip6 daddr != ::1 fib daddr type local ip6 daddr & :: . meta l4proto . th dport vmap @refusals
        add rule ip6 mainstay refuse meta l4proto 6 reject with tcp reset
        add rule ip6 mainstay refuse reject with icmpv6 port-unreachable
        add rule ip6 mainstay services meta l4proto 6 ip6 daddr . meta l4proto . th dport @guarded ip6 saddr . ip6 daddr . th dport != @allowed accept
        add rule ip6 mainstay services meta l4proto 17 ip6 daddr . meta l4proto . th dport @guarded ip6 saddr . ip6 daddr . th dport != @udp-allowed accept
        add rule ip6 mainstay services meta l4proto 132 ip6 daddr . meta l4proto . th dport @guarded ip6 saddr . ip6 daddr . th dport != @sctp-allowed accept
        add rule ip6 mainstay services ip6 saddr != fd00::af4:0/112 fib saddr type != local ip6 daddr . meta l4proto . th dport vmap @outsiders
        add rule ip6 mainstay services ip6 daddr . meta l4proto . th dport vmap @services
        add rule ip6 mainstay services ip6 daddr != ::1 fib daddr type local goto node
    "#]].assert_eq(&nftables::diff(&nothing, &table(&[])));
    expect![[r#"
        add set ip6 mainstay clients-Z2FZC3FOESJZOZN4 { type ipv6_addr; size 65536; flags dynamic,timeout; }
        add chain ip6 mainstay keep-none-1
        add chain ip6 mainstay keep-pods-1
        add chain ip6 mainstay node-keep-none-1
        add chain ip6 mainstay sticky-EJFB5OOEE6TOAUGB
        add chain ip6 mainstay sticky-ERNMXW2E25PTIUIR
        add chain ip6 mainstay sticky-PDDGQ3D3VM3REDIP
        add rule ip6 mainstay keep-none-1 meta mark set meta mark | 0x4000
        add rule ip6 mainstay keep-none-1 dnat ip6 to ip6 daddr . tcp dport . numgen random mod 1 map @endpoints
        add rule ip6 mainstay keep-pods-1 ip6 saddr != fd00::af4:0/112 meta mark set meta mark | 0x4000
        add rule ip6 mainstay keep-pods-1 dnat ip6 to ip6 daddr . tcp dport . numgen random mod 1 map @endpoints
        add rule ip6 mainstay node-keep-none-1 meta mark set meta mark | 0x4000
        add rule ip6 mainstay node-keep-none-1 dnat ip6 to ip6 daddr & :: . tcp dport . numgen random mod 1 map @endpoints
        add rule ip6 mainstay sticky-EJFB5OOEE6TOAUGB ip6 saddr != fd00::af4:0/112 meta mark set meta mark | 0x4000
        add rule ip6 mainstay sticky-EJFB5OOEE6TOAUGB ip6 saddr @clients-Z2FZC3FOESJZOZN4 update @clients-Z2FZC3FOESJZOZN4 { ip6 saddr timeout 10800s } meta l4proto 6 dnat to [fd00::af4:105]:8080
        add rule ip6 mainstay sticky-EJFB5OOEE6TOAUGB update @clients-Z2FZC3FOESJZOZN4 { ip6 saddr timeout 10800s } meta l4proto 6 dnat to [fd00::af4:105]:8080
        add rule ip6 mainstay sticky-EJFB5OOEE6TOAUGB goto keep-pods-1
        add rule ip6 mainstay sticky-ERNMXW2E25PTIUIR meta mark set meta mark | 0x4000
        add rule ip6 mainstay sticky-ERNMXW2E25PTIUIR ip6 saddr @clients-Z2FZC3FOESJZOZN4 update @clients-Z2FZC3FOESJZOZN4 { ip6 saddr timeout 10800s } meta l4proto 6 dnat to [fd00::af4:105]:8080
        add rule ip6 mainstay sticky-ERNMXW2E25PTIUIR update @clients-Z2FZC3FOESJZOZN4 { ip6 saddr timeout 10800s } meta l4proto 6 dnat to [fd00::af4:105]:8080
        add rule ip6 mainstay sticky-ERNMXW2E25PTIUIR goto keep-none-1
        add rule ip6 mainstay sticky-PDDGQ3D3VM3REDIP meta mark set meta mark | 0x4000
        add rule ip6 mainstay sticky-PDDGQ3D3VM3REDIP ip6 saddr @clients-Z2FZC3FOESJZOZN4 update @clients-Z2FZC3FOESJZOZN4 { ip6 saddr timeout 10800s } meta l4proto 6 dnat to [fd00::af4:105]:8080
        add rule ip6 mainstay sticky-PDDGQ3D3VM3REDIP update @clients-Z2FZC3FOESJZOZN4 { ip6 saddr timeout 10800s } meta l4proto 6 dnat to [fd00::af4:105]:8080
        add rule ip6 mainstay sticky-PDDGQ3D3VM3REDIP goto node-keep-none-1
        add element ip6 mainstay endpoints {
        2001:db8::7 . 80 . 0 : fd00::af4:105 . 8080,
        :: . 30080 . 0 : fd00::af4:105 . 8080,
        fd00::a60:14 . 80 . 0 : fd00::af4:105 . 8080,
        }
        add element ip6 mainstay hairpin {
        fd00::af4:105 . fd00::af4:105,
        }
        add element ip6 mainstay services {
        2001:db8::7 . 6 . 80 : goto sticky-ERNMXW2E25PTIUIR,
        :: . 6 . 30080 : goto sticky-PDDGQ3D3VM3REDIP,
        fd00::a60:14 . 6 . 80 : goto sticky-EJFB5OOEE6TOAUGB,
        }
    "#]].assert_eq(&nftables::diff(&table(&[]), &table(&[web])));
}

/// The addresses of one family must not change the rules of the other.
#[test]
fn addresses_of_the_other_family_have_no_effect() {
    let (web, [ipv4, ipv6]) = web();
    let mut only = web.clone();
    let spec = only.spec.as_mut().unwrap();
    spec.cluster_ips = None;
    spec.external_ips = Some(vec!["192.0.2.7".to_owned()]);
    for mode in [ProxyMode::Iptables, ProxyMode::Nftables] {
        let both = |facts: &Facts<IpAddr>| build(facts, [&web], [&ipv4, &ipv6]);
        assert_eq!(both(&facts(mode).into()), build(&facts(mode).into(), [&only], [&ipv4]));
        // An IPv4-only Service has no IPv6 rules, even if it has an IPv6 slice.
        let nothing: Program = build(&in_ipv6(facts(mode)), [], []);
        assert_eq!(build(&in_ipv6(facts(mode)), [&only], [&ipv4, &ipv6]), nothing);
    }
}

#[test]
fn host_ports_and_policies_follow_the_addresses_of_a_pod() {
    let pod: Pod = serde_json::from_value(json!({
        "metadata": {"name": "db", "namespace": "shop"},
        "spec": {"containers": [{"name": "c", "ports": [
            {"containerPort": 1, "hostPort": 1001}, {"containerPort": 2, "hostPort": 1002, "hostIP": "0.0.0.0"},
            {"containerPort": 3, "hostPort": 1003, "hostIP": "2001:db8::7"}]}]},
        "status": {"phase": "Running", "podIP": "10.244.1.5",
            "podIPs": [{"ip": "10.244.1.5"}, {"ip": "fd00::af4:105"}]},
    }))
    .unwrap();
    let status = pod.status.as_ref().unwrap();
    let policy: NetworkPolicy = serde_json::from_value(json!({
        "metadata": {"name": "web", "namespace": "shop"},
        "spec": {"podSelector": {}, "policyTypes": ["Ingress"], "ingress": [
            {"from": [{"ipBlock": {"cidr": "10.244.2.7/32"}}, {"ipBlock": {"cidr": "fd00::af4:207/128"}}]}]},
    }))
    .unwrap();
    let local = LocalPod::of(&pod, status, [&policy].into_iter());
    let with = Facts {
        host_ports: host_ports(&pod, status),
        isolation: Some(local.into_iter().collect()),
        ..facts(ProxyMode::Iptables)
    };
    let nothing = build(&in_ipv6(facts(ProxyMode::Iptables)), [], []).rules;
    expect![[r#"
        *filter
        :KUBE-FORWARD - [0:0]
        :KUBE-FROM-PODS - [0:0]
        :KUBE-NWP-4MDQLDYNUJAMCYUQ - [0:0]
        :KUBE-POD-DYNEI5OWRK3AOFFC - [0:0]
        :KUBE-POLICY - [0:0]
        :KUBE-TO-PODS - [0:0]
        -A KUBE-FORWARD -p ipv6-icmp -m icmp6 --icmpv6-type neighbour-solicitation -j ACCEPT
        -A KUBE-FORWARD -p ipv6-icmp -m icmp6 --icmpv6-type neighbour-advertisement -j ACCEPT
        -A KUBE-FORWARD -m conntrack --ctstate INVALID -j DROP
        -A KUBE-FORWARD -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
        -A KUBE-FORWARD -s fd00::af4:101/128 -j DROP
        -A KUBE-FORWARD -j KUBE-POLICY
        -A KUBE-FORWARD -m mark --mark 0x4000/0x4000 -j ACCEPT
        -A KUBE-FORWARD -s fd00::af4:0/112 -j ACCEPT
        -A KUBE-FORWARD -d fd00::af4:0/112 -j ACCEPT
        -A KUBE-FORWARD -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
        -A KUBE-FROM-PODS -s fd00::af4:105/128 -j RETURN
        -A KUBE-FROM-PODS -s fd00::af4:100/120 -m conntrack --ctstate DNAT -m comment --comment "no pod is known here yet" -j REJECT
        -A KUBE-FROM-PODS -p tcp -m comment --comment "no pod is known here yet" -j REJECT --reject-with tcp-reset
        -A KUBE-FROM-PODS -m comment --comment "no pod is known here yet" -j REJECT
        -A KUBE-NWP-4MDQLDYNUJAMCYUQ -s fd00::af4:207/128 -j MARK --set-xmark 0x10000/0x10000
        -A KUBE-POD-DYNEI5OWRK3AOFFC -s fd00::af4:105/128 -j RETURN
        -A KUBE-POD-DYNEI5OWRK3AOFFC -j MARK --set-xmark 0x0/0x10000
        -A KUBE-POD-DYNEI5OWRK3AOFFC -j KUBE-NWP-4MDQLDYNUJAMCYUQ
        -A KUBE-POD-DYNEI5OWRK3AOFFC -s fd00::af4:100/120 -m conntrack --ctstate DNAT -m mark ! --mark 0x10000/0x10000 -m comment --comment "refused by shop/web" -j REJECT
        -A KUBE-POD-DYNEI5OWRK3AOFFC -p tcp -m mark ! --mark 0x10000/0x10000 -m comment --comment "refused by shop/web" -j REJECT --reject-with tcp-reset
        -A KUBE-POD-DYNEI5OWRK3AOFFC -m mark ! --mark 0x10000/0x10000 -m comment --comment "refused by shop/web" -j REJECT
        -A KUBE-POLICY -s fd00::af4:1/ffff:ffff:ffff:ffff:ffff:ffff:ffff:ff -j RETURN
        -A KUBE-POLICY -s fd00::af4:100/120 -j KUBE-FROM-PODS
        -A KUBE-POLICY -d fd00::af4:100/120 -j KUBE-TO-PODS
        -A KUBE-TO-PODS -d fd00::af4:105/128 -j KUBE-POD-DYNEI5OWRK3AOFFC
        -A KUBE-TO-PODS -d fd00::af4:105/128 -j RETURN
        -A KUBE-TO-PODS -s fd00::af4:100/120 -m conntrack --ctstate DNAT -m comment --comment "no pod is known here yet" -j REJECT
        -A KUBE-TO-PODS -p tcp -m comment --comment "no pod is known here yet" -j REJECT --reject-with tcp-reset
        -A KUBE-TO-PODS -m comment --comment "no pod is known here yet" -j REJECT
        COMMIT
        *nat
        :KUBE-HAIRPIN - [0:0]
        :KUBE-HOSTPORTS - [0:0]
        :KUBE-SERVICES - [0:0]
        -A KUBE-HAIRPIN -s fd00::af4:105/128 -d fd00::af4:105/128 -j MASQUERADE --random-fully
        -A KUBE-HOSTPORTS -p tcp -m comment --comment "shop/db host port" -m tcp --dport 1001 -j DNAT --to-destination [fd00::af4:105]:1
        -A KUBE-HOSTPORTS -d 2001:db8::7/128 -p tcp -m comment --comment "shop/db host port" -m tcp --dport 1003 -j DNAT --to-destination [fd00::af4:105]:3
        -A KUBE-SERVICES -d ::1/128 -j RETURN
        -A KUBE-SERVICES -m addrtype --dst-type LOCAL -j KUBE-HOSTPORTS
        -A KUBE-SERVICES -m addrtype --dst-type LOCAL -j KUBE-NODEPORTS
        COMMIT
    "#]].assert_eq(&diff(&nothing, &build(&in_ipv6(with), [], []).rules));
}
