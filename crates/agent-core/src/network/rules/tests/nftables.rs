//! The table in nftables mode. `agent::net_tests` loads it into the kernel.

use expect_test::{Expect, expect};
use k8s_openapi::api::{core::v1::Service, discovery::v1::EndpointSlice};
use serde_json::json;

use super::{
    super::nftables::{Contents, Listing, diff},
    Facts, Family, ProxyMode, balanced, build, facts, service, slice, web,
};

fn table(services: &[Service], slices: &[EndpointSlice]) -> Contents {
    let facts = Facts { mode: ProxyMode::Nftables, ..facts() };
    let program = build(&facts, services, slices);
    assert_eq!(program.rules, build(&super::facts(), [], []).rules, "iptables has no Services");
    program.table.unwrap().as_ref().clone()
}

/// Checks what `services` add to an empty table.
fn check(services: &[Service], slices: &[EndpointSlice], expect: Expect) {
    expect.assert_eq(&diff(&table(&[], &[]), &table(services, slices)));
}

#[test]
fn base_table_without_services() {
    expect![[r#"
        add set ip mainstay allowed { type ipv4_addr . ipv4_addr . inet_service; flags interval; }
        add map ip mainstay endpoints { typeof ip daddr . tcp dport . numgen random mod 2 : ip daddr . tcp dport; }
        add set ip mainstay guarded { type ipv4_addr . inet_proto . inet_service; }
        add set ip mainstay hairpin { type ipv4_addr . ipv4_addr; }
        add map ip mainstay host-ports { type ipv4_addr . inet_proto . inet_service : ipv4_addr . inet_service; }
        add map ip mainstay local-endpoints { typeof ip daddr . tcp dport . numgen random mod 2 : ip daddr . tcp dport; }
        add map ip mainstay local-sctp-endpoints { typeof ip daddr . sctp dport . numgen random mod 2 : ip daddr . sctp dport; }
        add map ip mainstay local-udp-endpoints { typeof ip daddr . udp dport . numgen random mod 2 : ip daddr . udp dport; }
        add map ip mainstay outsiders { type ipv4_addr . inet_proto . inet_service : verdict; }
        add map ip mainstay refusals { type ipv4_addr . inet_proto . inet_service : verdict; }
        add set ip mainstay sctp-allowed { type ipv4_addr . ipv4_addr . inet_service; flags interval; }
        add map ip mainstay sctp-endpoints { typeof ip daddr . sctp dport . numgen random mod 2 : ip daddr . sctp dport; }
        add map ip mainstay services { type ipv4_addr . inet_proto . inet_service : verdict; }
        add set ip mainstay udp-allowed { type ipv4_addr . ipv4_addr . inet_service; flags interval; }
        add map ip mainstay udp-endpoints { typeof ip daddr . udp dport . numgen random mod 2 : ip daddr . udp dport; }
        add chain ip mainstay filter-forward { type filter hook forward priority -1; }
        add chain ip mainstay filter-input { type filter hook input priority -1; }
        add chain ip mainstay filter-output { type filter hook output priority -1; }
        add chain ip mainstay nat-output { type nat hook output priority -101; }
        add chain ip mainstay nat-postrouting { type nat hook postrouting priority 99; }
        add chain ip mainstay nat-prerouting { type nat hook prerouting priority -101; }
        add chain ip mainstay node
        add chain ip mainstay node-ports
        add chain ip mainstay refusals
        add chain ip mainstay refuse
        add chain ip mainstay services
        add rule ip mainstay filter-forward ct state new goto refusals
        add rule ip mainstay filter-input ct state new goto refusals
        add rule ip mainstay filter-output ct state new goto refusals
        add rule ip mainstay nat-output goto services
        add rule ip mainstay nat-postrouting ip saddr . ip daddr @hairpin masquerade fully-random
        add rule ip mainstay nat-postrouting ip saddr 127.0.0.0/8 oifname != "lo" masquerade fully-random
        add rule ip mainstay nat-postrouting meta mark & 0x4000 == 0x4000 meta mark set meta mark & 0xffffbfff masquerade fully-random
        add rule ip mainstay nat-prerouting goto services
        add rule ip mainstay node ip daddr 10.244.1.1 meta l4proto { 6, 17 } th dport 53 accept
        add rule ip mainstay node dnat ip to ip daddr . meta l4proto . th dport map @host-ports
        add rule ip mainstay node dnat ip to ip daddr & 0.0.0.0 . meta l4proto . th dport map @host-ports
        add rule ip mainstay node goto node-ports
        add rule ip mainstay node-ports ip saddr != 10.244.0.0/16 fib saddr type != local ip daddr & 0.0.0.0 . meta l4proto . th dport vmap @outsiders
        add rule ip mainstay node-ports ip daddr & 0.0.0.0 . meta l4proto . th dport vmap @services
        add rule ip mainstay refusals ip daddr . meta l4proto . th dport vmap @refusals
        add rule ip mainstay refusals fib daddr type local ip daddr & 0.0.0.0 . meta l4proto . th dport vmap @refusals
        add rule ip mainstay refuse reject with icmp port-unreachable
        add rule ip mainstay services meta l4proto 6 ip daddr . meta l4proto . th dport @guarded ip saddr . ip daddr . th dport != @allowed accept
        add rule ip mainstay services meta l4proto 17 ip daddr . meta l4proto . th dport @guarded ip saddr . ip daddr . th dport != @udp-allowed accept
        add rule ip mainstay services meta l4proto 132 ip daddr . meta l4proto . th dport @guarded ip saddr . ip daddr . th dport != @sctp-allowed accept
        add rule ip mainstay services ip saddr != 10.244.0.0/16 fib saddr type != local ip daddr . meta l4proto . th dport vmap @outsiders
        add rule ip mainstay services ip daddr . meta l4proto . th dport vmap @services
        add rule ip mainstay services fib daddr type local goto node
    "#]].assert_eq(&diff(&Contents::default(), &table(&[], &[])));
}

#[test]
fn a_node_port_over_two_endpoints() {
    let endpoints = slice("web", "http", 8080, &["10.244.1.5@n1", "10.244.2.7@n2"]);
    check(
        &[web()],
        &[endpoints],
        expect![[r#"
            add chain ip mainstay keep-pods-2
            add chain ip mainstay node-keep-none-2
            add rule ip mainstay keep-pods-2 ip saddr != 10.244.0.0/16 meta mark set meta mark | 0x4000
            add rule ip mainstay keep-pods-2 dnat ip to ip daddr . tcp dport . numgen random mod 2 map @endpoints
            add rule ip mainstay node-keep-none-2 meta mark set meta mark | 0x4000
            add rule ip mainstay node-keep-none-2 dnat ip to ip daddr & 0.0.0.0 . tcp dport . numgen random mod 2 map @endpoints
            add element ip mainstay endpoints {
            0.0.0.0 . 30080 . 0 : 10.244.1.5 . 8080,
            0.0.0.0 . 30080 . 1 : 10.244.2.7 . 8080,
            10.96.0.20 . 80 . 0 : 10.244.1.5 . 8080,
            10.96.0.20 . 80 . 1 : 10.244.2.7 . 8080,
            }
            add element ip mainstay hairpin {
            10.244.1.5 . 10.244.1.5,
            }
            add element ip mainstay services {
            0.0.0.0 . 6 . 30080 : goto node-keep-none-2,
            10.96.0.20 . 6 . 80 : goto keep-pods-2,
            }
        "#]],
    );
    check(
        &[web()],
        &[],
        expect![[r#"
        add element ip mainstay refusals {
        0.0.0.0 . 6 . 30080 : goto refuse,
        10.96.0.20 . 6 . 80 : goto refuse,
        }
    "#]],
    );
}

#[test]
fn external_addresses_under_the_policy_local() {
    let endpoints = slice("lb", "", 8080, &["10.244.1.5@n1", "10.244.2.7@n2"]);
    check(
        &[balanced("Local")],
        &[endpoints],
        expect![[r#"
            add chain ip mainstay keep-all-1
            add chain ip mainstay keep-pods-2
            add rule ip mainstay keep-all-1 dnat ip to ip daddr . tcp dport . numgen random mod 1 map @local-endpoints
            add rule ip mainstay keep-pods-2 ip saddr != 10.244.0.0/16 meta mark set meta mark | 0x4000
            add rule ip mainstay keep-pods-2 dnat ip to ip daddr . tcp dport . numgen random mod 2 map @endpoints
            add element ip mainstay allowed {
            192.0.2.0/24 . 192.0.2.1 . 80,
            }
            add element ip mainstay endpoints {
            10.96.0.60 . 80 . 0 : 10.244.1.5 . 8080,
            10.96.0.60 . 80 . 1 : 10.244.2.7 . 8080,
            192.0.2.1 . 80 . 0 : 10.244.1.5 . 8080,
            192.0.2.1 . 80 . 1 : 10.244.2.7 . 8080,
            198.51.100.7 . 80 . 0 : 10.244.1.5 . 8080,
            198.51.100.7 . 80 . 1 : 10.244.2.7 . 8080,
            }
            add element ip mainstay guarded {
            192.0.2.1 . 6 . 80,
            }
            add element ip mainstay hairpin {
            10.244.1.5 . 10.244.1.5,
            }
            add element ip mainstay local-endpoints {
            192.0.2.1 . 80 . 0 : 10.244.1.5 . 8080,
            198.51.100.7 . 80 . 0 : 10.244.1.5 . 8080,
            }
            add element ip mainstay outsiders {
            192.0.2.1 . 6 . 80 : goto keep-all-1,
            198.51.100.7 . 6 . 80 : goto keep-all-1,
            }
            add element ip mainstay refusals {
            192.0.2.1 . 6 . 80 : drop,
            }
            add element ip mainstay services {
            10.96.0.60 . 6 . 80 : goto keep-pods-2,
            192.0.2.1 . 6 . 80 : goto keep-pods-2,
            198.51.100.7 . 6 . 80 : goto keep-pods-2,
            }
        "#]],
    );
    let elsewhere = slice("lb", "", 8080, &["10.244.2.7@n2"]);
    check(
        &[balanced("Local")],
        &[elsewhere],
        expect![[r#"
            add chain ip mainstay keep-pods-1
            add rule ip mainstay keep-pods-1 ip saddr != 10.244.0.0/16 meta mark set meta mark | 0x4000
            add rule ip mainstay keep-pods-1 dnat ip to ip daddr . tcp dport . numgen random mod 1 map @endpoints
            add element ip mainstay allowed {
            192.0.2.0/24 . 192.0.2.1 . 80,
            }
            add element ip mainstay endpoints {
            10.96.0.60 . 80 . 0 : 10.244.2.7 . 8080,
            192.0.2.1 . 80 . 0 : 10.244.2.7 . 8080,
            198.51.100.7 . 80 . 0 : 10.244.2.7 . 8080,
            }
            add element ip mainstay guarded {
            192.0.2.1 . 6 . 80,
            }
            add element ip mainstay outsiders {
            192.0.2.1 . 6 . 80 : accept,
            198.51.100.7 . 6 . 80 : accept,
            }
            add element ip mainstay refusals {
            192.0.2.1 . 6 . 80 : drop,
            198.51.100.7 . 6 . 80 : drop,
            }
            add element ip mainstay services {
            10.96.0.60 . 6 . 80 : goto keep-pods-1,
            192.0.2.1 . 6 . 80 : goto keep-pods-1,
            198.51.100.7 . 6 . 80 : goto keep-pods-1,
            }
        "#]],
    );
}

#[test]
fn session_affinity() {
    let sticky = service(
        "sticky",
        json!({"clusterIP": "10.96.0.40", "sessionAffinity": "ClientIP",
            "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": 60}}, "ports": [{"port": 80}]}),
    );
    let endpoints = slice("sticky", "", 8080, &["10.244.1.5@n1", "10.244.2.7@n2"]);
    check(
        &[sticky],
        &[endpoints],
        expect![[r#"
            add set ip mainstay clients-4TW23UFJZSJNEWBX { type ipv4_addr; size 65536; flags dynamic,timeout; }
            add set ip mainstay clients-5PA6INUVJPTCEUCW { type ipv4_addr; size 65536; flags dynamic,timeout; }
            add chain ip mainstay keep-pods-2
            add chain ip mainstay sticky-Q2LDBM2BSZUTVWRW
            add rule ip mainstay keep-pods-2 ip saddr != 10.244.0.0/16 meta mark set meta mark | 0x4000
            add rule ip mainstay keep-pods-2 dnat ip to ip daddr . tcp dport . numgen random mod 2 map @endpoints
            add rule ip mainstay sticky-Q2LDBM2BSZUTVWRW ip saddr != 10.244.0.0/16 meta mark set meta mark | 0x4000
            add rule ip mainstay sticky-Q2LDBM2BSZUTVWRW ip saddr @clients-4TW23UFJZSJNEWBX update @clients-4TW23UFJZSJNEWBX { ip saddr timeout 60s } meta l4proto 6 dnat to 10.244.1.5:8080
            add rule ip mainstay sticky-Q2LDBM2BSZUTVWRW ip saddr @clients-5PA6INUVJPTCEUCW update @clients-5PA6INUVJPTCEUCW { ip saddr timeout 60s } meta l4proto 6 dnat to 10.244.2.7:8080
            add rule ip mainstay sticky-Q2LDBM2BSZUTVWRW numgen random mod 2 0 update @clients-4TW23UFJZSJNEWBX { ip saddr timeout 60s } meta l4proto 6 dnat to 10.244.1.5:8080
            add rule ip mainstay sticky-Q2LDBM2BSZUTVWRW update @clients-5PA6INUVJPTCEUCW { ip saddr timeout 60s } meta l4proto 6 dnat to 10.244.2.7:8080
            add rule ip mainstay sticky-Q2LDBM2BSZUTVWRW goto keep-pods-2
            add element ip mainstay endpoints {
            10.96.0.40 . 80 . 0 : 10.244.1.5 . 8080,
            10.96.0.40 . 80 . 1 : 10.244.2.7 . 8080,
            }
            add element ip mainstay hairpin {
            10.244.1.5 . 10.244.1.5,
            }
            add element ip mainstay services {
            10.96.0.40 . 6 . 80 : goto sticky-Q2LDBM2BSZUTVWRW,
            }
        "#]],
    );
}

#[test]
fn diff_contains_only_changed_elements() {
    let at = |endpoints| table(&[web()], &[slice("web", "http", 8080, endpoints)]);
    let before = at(&["10.244.2.7@n2", "10.244.2.8@n2"]);
    let after = at(&["10.244.2.7@n2", "10.244.2.9@n2"]);
    expect![[r#"
        delete element ip mainstay endpoints {
        0.0.0.0 . 30080 . 1,
        10.96.0.20 . 80 . 1,
        }
        add element ip mainstay endpoints {
        0.0.0.0 . 30080 . 1 : 10.244.2.9 . 8080,
        10.96.0.20 . 80 . 1 : 10.244.2.9 . 8080,
        }
    "#]]
    .assert_eq(&diff(&before, &after));
    assert_eq!(diff(&after, &after), "");
}

/// The table as `nft -n list ruleset ip` shows it, with a set of another program before it.
const LISTED: &str = "\
table ip other {
	chain services {
		drop
	}
}
table ip mainstay {
	map services {
		type ipv4_addr . inet_proto . inet_service : verdict
		elements = { 10.96.0.20 . 6 . 80 : goto keep-pods-1,
			     0.0.0.0 . 6 . 30080 : goto node-keep-none-1 }
	}

	set clients-A {
		type ipv4_addr
		size 65536
		flags dynamic,timeout
		elements = { 10.244.1.5 timeout 1m expires 59s }
	}

	chain node {
		accept
	}
}
";

#[test]
fn missing_or_unexpected_entries_are_detected_as_drift() {
    let listing = Listing::parse(LISTED, Family::Ipv4);
    let want = table(&[web()], &[slice("web", "http", 8080, &["10.244.2.7@n2"])]);
    let parts = listing.damaged_parts(&want, None);
    assert!(parts.contains(&"map endpoints".to_owned()), "{parts:?}");
    assert!(parts.contains(&"chain node".to_owned()), "{parts:?}");
    assert!(parts.contains(&"chain services".to_owned()), "another table has such a chain");
    let elements = listing.damaged_elements(&want);
    assert!(!elements.contains(&"map services".to_owned()), "{elements:?}");
    assert!(elements.contains(&"map endpoints".to_owned()), "{elements:?}");
    // Everything that is there is replaced.
    let text = want.replace(&listing);
    for line in ["flush map ip mainstay services", "delete chain ip mainstay node"] {
        assert!(text.lines().any(|found| found == line), "{text}");
    }
}
