use std::net::IpAddr;

use expect_test::{Expect, expect};
use model::{Object, Objects};
use serde_json::{Value, json};

use super::*;
use crate::network::rules::SERVICE_NAME_LABEL;

fn zone() -> Zone {
    let services: Vec<Service> = [
        json!({"metadata": {"name": "web", "namespace": "shop"}, "spec": {"clusterIP": "10.96.0.20",
            "ports": [{"name": "http", "port": 80}, {"name": "dns", "protocol": "UDP", "port": 53}]}}),
        json!({"metadata": {"name": "db", "namespace": "shop"}, "spec": {"clusterIP": "None",
            "ports": [{"name": "pg", "port": 5432}]}}),
        json!({"metadata": {"name": "idle", "namespace": "shop"}, "spec": {"clusterIP": "None"}}),
        json!({"metadata": {"name": "out", "namespace": "shop"},
            "spec": {"type": "ExternalName", "externalName": "Example.org."}}),
    ]
    .map(|v| serde_json::from_value(v).unwrap())
    .into();
    let slices: Vec<EndpointSlice> = [
        slice(
            "db-1",
            json!([
                {"addresses": ["10.244.1.5"], "hostname": "db-0", "conditions": {"ready": true}},
                {"addresses": ["10.244.2.6"], "conditions": {"ready": true}},
                {"addresses": ["10.244.2.7"], "conditions": {"ready": false}},
            ]),
        ),
        slice("db-2", json!([{"addresses": ["10.244.1.5"], "hostname": "db-0"}])),
    ]
    .map(|v| serde_json::from_value(v).unwrap())
    .into();
    Zone::new("Cluster.Local.", &services, &slices)
}

fn slice(name: &str, endpoints: Value) -> Value {
    json!({"metadata": {"name": name, "namespace": "shop",
        "labels": {"kubernetes.io/service-name": "db"}}, "addressType": "IPv4",
        "endpoints": endpoints, "ports": [{"name": "pg", "port": 5432, "protocol": "TCP"}]})
}

/// The zone's response to a query, on one line.
fn say(zone: &Zone, name: &str, question: Question) -> String {
    let record = |r: &Record| match &r.data {
        Data::Address(ip @ IpAddr::V4(_)) => format!("{} A {ip}", r.name),
        Data::Address(ip @ IpAddr::V6(_)) => format!("{} AAAA {ip}", r.name),
        Data::Srv { port, target, weight } => format!("{} SRV 0 {weight} {port} {target}", r.name),
        Data::Ptr(target) => format!("{} PTR {target}", r.name),
    };
    let text = match zone.answer(name, question) {
        Answer::Records { answers, additionals } => {
            let all: Vec<_> = answers.iter().map(record).collect();
            let more: Vec<_> = additionals.iter().map(|r| format!("+ {}", record(r))).collect();
            [all, more].concat().join("\n  ")
        }
        other => format!("{other:?}"),
    };
    format!("{question:?} {name}\n  {text}\n")
}

fn check(questions: &[(&str, Question)], expect: Expect) {
    let zone = zone();
    let text: String = questions.iter().map(|(name, q)| say(&zone, name, *q)).collect();
    expect.assert_eq(&text);
}

use Question::{A, Aaaa, Other, Ptr, Srv};

#[test]
fn cluster_ip_service_records() {
    check(
        &[
            ("web.shop.svc.cluster.local.", A),
            ("WEB.Shop.svc.CLUSTER.local", A),
            ("web.shop.svc.cluster.local", Other),
            ("web.shop.svc.cluster.local", Srv),
            ("_http._tcp.web.shop.svc.cluster.local", Srv),
            ("_http._tcp.web.shop.svc.cluster.local", A),
            ("_http._udp.web.shop.svc.cluster.local", Srv),
            ("_tcp.web.shop.svc.cluster.local", Srv),
            ("nothing.shop.svc.cluster.local", A),
            ("db-0.web.shop.svc.cluster.local", A),
            ("a.b.c.web.shop.svc.cluster.local", A),
            ("out.shop.svc.cluster.local", A),
        ],
        expect![[r#"
            A web.shop.svc.cluster.local.
              web.shop.svc.cluster.local A 10.96.0.20
            A WEB.Shop.svc.CLUSTER.local
              web.shop.svc.cluster.local A 10.96.0.20
            Other web.shop.svc.cluster.local
              NoData
            Srv web.shop.svc.cluster.local
              web.shop.svc.cluster.local SRV 0 50 53 web.shop.svc.cluster.local
              web.shop.svc.cluster.local SRV 0 50 80 web.shop.svc.cluster.local
              + web.shop.svc.cluster.local A 10.96.0.20
            Srv _http._tcp.web.shop.svc.cluster.local
              _http._tcp.web.shop.svc.cluster.local SRV 0 100 80 web.shop.svc.cluster.local
              + web.shop.svc.cluster.local A 10.96.0.20
            A _http._tcp.web.shop.svc.cluster.local
              NoData
            Srv _http._udp.web.shop.svc.cluster.local
              NoName
            Srv _tcp.web.shop.svc.cluster.local
              NoData
            A nothing.shop.svc.cluster.local
              NoName
            A db-0.web.shop.svc.cluster.local
              NoName
            A a.b.c.web.shop.svc.cluster.local
              NoName
            A out.shop.svc.cluster.local
              Alias("example.org")
        "#]],
    );
}

/// A Service has records for each of its IP families.
#[test]
fn service_records_follow_its_ip_families() {
    let service = |name: &str, ips: &[&str]| -> Service {
        let spec = json!({"clusterIP": ips[0], "clusterIPs": ips,
            "ports": [{"name": "http", "port": 80}]});
        let metadata = json!({"name": name, "namespace": "shop"});
        serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap()
    };
    let services = [
        service("web", &["10.96.0.20", "fd00:96::20"]),
        service("six", &["fd00:96::6"]),
        service("db", &["None"]),
    ];
    let mut slices = [
        slice("db-1", json!([{"addresses": ["10.244.1.5"], "hostname": "db-0"}])),
        slice(
            "db-2",
            json!([{"addresses": ["fd00::af4:105"], "hostname": "db-0"},
            {"addresses": ["fd00::af4:206"]}]),
        ),
    ];
    slices[1]["addressType"] = json!("IPv6");
    let slices = slices.map(|slice| serde_json::from_value::<EndpointSlice>(slice).unwrap());
    let zone = Zone::new("cluster.local", &services, &slices);
    let reverse = |ip: &str| {
        let digits = format!("{:032x}", ip.parse::<Ipv6Addr>().unwrap().to_bits());
        let digits: Vec<_> = digits.chars().rev().map(String::from).collect();
        format!("{}.ip6.arpa", digits.join("."))
    };
    let text: String = [
        ("web.shop.svc.cluster.local", A),
        ("web.shop.svc.cluster.local", Aaaa),
        ("_http._tcp.web.shop.svc.cluster.local", Srv),
        ("six.shop.svc.cluster.local", A),
        ("six.shop.svc.cluster.local", Aaaa),
        ("db.shop.svc.cluster.local", Aaaa),
        ("db-0.db.shop.svc.cluster.local", Aaaa),
        ("fd00--af4-206.db.shop.svc.cluster.local", Aaaa),
        ("fd00--af4-206.shop.pod.cluster.local", Aaaa),
        ("fd00--af4-206.shop.pod.cluster.local", A),
        (&reverse("fd00:96::20"), Ptr),
        (&reverse("fd00::af4:105"), Ptr),
        (&reverse("fd00::1"), Ptr),
        ("1.0.ip6.arpa", Ptr),
    ]
    .iter()
    .map(|(name, question)| say(&zone, name, *question))
    .collect();
    expect![[r#"
        A web.shop.svc.cluster.local
          web.shop.svc.cluster.local A 10.96.0.20
        Aaaa web.shop.svc.cluster.local
          web.shop.svc.cluster.local AAAA fd00:96::20
        Srv _http._tcp.web.shop.svc.cluster.local
          _http._tcp.web.shop.svc.cluster.local SRV 0 100 80 web.shop.svc.cluster.local
          + web.shop.svc.cluster.local A 10.96.0.20
          + web.shop.svc.cluster.local AAAA fd00:96::20
        A six.shop.svc.cluster.local
          NoData
        Aaaa six.shop.svc.cluster.local
          six.shop.svc.cluster.local AAAA fd00:96::6
        Aaaa db.shop.svc.cluster.local
          db.shop.svc.cluster.local AAAA fd00::af4:105
          db.shop.svc.cluster.local AAAA fd00::af4:206
        Aaaa db-0.db.shop.svc.cluster.local
          db-0.db.shop.svc.cluster.local AAAA fd00::af4:105
        Aaaa fd00--af4-206.db.shop.svc.cluster.local
          fd00--af4-206.db.shop.svc.cluster.local AAAA fd00::af4:206
        Aaaa fd00--af4-206.shop.pod.cluster.local
          fd00--af4-206.shop.pod.cluster.local AAAA fd00::af4:206
        A fd00--af4-206.shop.pod.cluster.local
          NoData
        Ptr 0.2.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.6.9.0.0.0.0.d.f.ip6.arpa
          0.2.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.6.9.0.0.0.0.d.f.ip6.arpa PTR web.shop.svc.cluster.local
        Ptr 5.0.1.0.4.f.a.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.d.f.ip6.arpa
          5.0.1.0.4.f.a.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.d.f.ip6.arpa PTR db-0.db.shop.svc.cluster.local
        Ptr 1.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.d.f.ip6.arpa
          Elsewhere
        Ptr 1.0.ip6.arpa
          Elsewhere
    "#]].assert_eq(&text);
}

#[test]
fn headless_service_records() {
    check(
        &[
            ("db.shop.svc.cluster.local", A),
            ("db.shop.svc.cluster.local", Other),
            ("db-0.db.shop.svc.cluster.local", A),
            ("db-0.db.shop.svc.cluster.local", Other),
            ("10-244-2-6.db.shop.svc.cluster.local", A),
            ("10-244-2-7.db.shop.svc.cluster.local", A),
            ("_pg._tcp.db.shop.svc.cluster.local", Srv),
            ("idle.shop.svc.cluster.local", A),
        ],
        expect![[r#"
            A db.shop.svc.cluster.local
              db.shop.svc.cluster.local A 10.244.1.5
              db.shop.svc.cluster.local A 10.244.2.6
            Other db.shop.svc.cluster.local
              NoData
            A db-0.db.shop.svc.cluster.local
              db-0.db.shop.svc.cluster.local A 10.244.1.5
            Other db-0.db.shop.svc.cluster.local
              NoData
            A 10-244-2-6.db.shop.svc.cluster.local
              10-244-2-6.db.shop.svc.cluster.local A 10.244.2.6
            A 10-244-2-7.db.shop.svc.cluster.local
              NoName
            Srv _pg._tcp.db.shop.svc.cluster.local
              _pg._tcp.db.shop.svc.cluster.local SRV 0 50 5432 10-244-2-6.db.shop.svc.cluster.local
              _pg._tcp.db.shop.svc.cluster.local SRV 0 50 5432 db-0.db.shop.svc.cluster.local
              + 10-244-2-6.db.shop.svc.cluster.local A 10.244.2.6
              + db-0.db.shop.svc.cluster.local A 10.244.1.5
            A idle.shop.svc.cluster.local
              NoName
        "#]],
    );
}

#[test]
fn empty_non_terminals_return_nodata_and_unknown_names_nxdomain() {
    check(
        &[
            ("cluster.local", A),
            ("svc.cluster.local", A),
            ("shop.svc.cluster.local", A),
            ("empty.svc.cluster.local", A),
            ("other.cluster.local", A),
            ("xcluster.local", A),
            ("example.org", A),
            ("", A),
        ],
        expect![[r#"
            A cluster.local
              NoData
            A svc.cluster.local
              NoData
            A shop.svc.cluster.local
              NoData
            A empty.svc.cluster.local
              NoName
            A other.cluster.local
              NoName
            A xcluster.local
              Elsewhere
            A example.org
              Elsewhere
            A 
              Elsewhere
        "#]],
    );
}

#[test]
fn pod_address_and_ptr_records() {
    check(
        &[
            ("10-244-1-5.shop.pod.cluster.local", A),
            ("10-244-1-5.shop.pod.cluster.local", Other),
            ("10-244-1-555.shop.pod.cluster.local", A),
            ("shop.pod.cluster.local", A),
            ("20.0.96.10.in-addr.arpa.", Ptr),
            ("20.0.96.10.in-addr.arpa.", A),
            ("5.1.244.10.in-addr.arpa", Ptr),
            ("9.9.9.9.in-addr.arpa", Ptr),
            ("244.10.in-addr.arpa", Ptr),
        ],
        expect![[r#"
            A 10-244-1-5.shop.pod.cluster.local
              10-244-1-5.shop.pod.cluster.local A 10.244.1.5
            Other 10-244-1-5.shop.pod.cluster.local
              NoData
            A 10-244-1-555.shop.pod.cluster.local
              NoName
            A shop.pod.cluster.local
              NoData
            Ptr 20.0.96.10.in-addr.arpa.
              20.0.96.10.in-addr.arpa PTR web.shop.svc.cluster.local
            A 20.0.96.10.in-addr.arpa.
              NoData
            Ptr 5.1.244.10.in-addr.arpa
              5.1.244.10.in-addr.arpa PTR db-0.db.shop.svc.cluster.local
            Ptr 9.9.9.9.in-addr.arpa
              Elsewhere
            Ptr 244.10.in-addr.arpa
              Elsewhere
        "#]],
    );
}

#[test]
fn upstreams_default_to_the_node_resolv_conf() {
    let node = "# made by hand\nnameserver 10.244.1.1\nnameserver 192.0.2.1\nnameserver x\n\
        search corp.example . lab.example\noptions edns0\nnameserver 2001:db8::1\n";
    let server = Ipv4Addr::new(10, 244, 1, 1);
    let chosen = Resolvers::from(vec!["9.9.9.9:53".parse().unwrap()]);
    assert_eq!(chosen.or_of_node(node, IpAddr::V4(server)), chosen);
    let resolvers = Resolvers::default().or_of_node(node, IpAddr::V4(server));
    let expected = ["192.0.2.1:53".parse().unwrap(), "[2001:db8::1]:53".parse().unwrap()];
    assert_eq!(resolvers.of("example.org"), expected);
}

proptest::proptest! {
    /// Every query gets a response, and lookups are case-insensitive.
    #[test]
    fn any_name_gets_a_case_insensitive_answer(name in "([a-z0-9_-]{0,8}\\.){0,7}(cluster\\.local|in-addr\\.arpa|svc)?\\.?") {
        let zone = zone();
        for question in [A, Srv, Ptr, Other] {
            let upper = name.to_ascii_uppercase();
            proptest::prop_assert_eq!(zone.answer(&name, question), zone.answer(&upper, question));
        }
    }
}

proptest::proptest! {
    /// Services of all types and their slices are created, updated and deleted, and share
    /// addresses.
    #[test]
    fn a_zone_that_follows_changes_equals_a_new_one(
        steps in proptest::collection::vec((0..2_u8, 0..3_u8, 0..7_u8, 0..3_u8), 1..32),
    ) {
        let (mut objects, mut services) = (Objects::default(), Services::default());
        let mut zone = Zone::new("cluster.local", [], []);
        for (namespace, name, step, other) in steps {
            let (namespace, name) = (format!("n{namespace}"), format!("s{name}"));
            let labels = json!({SERVICE_NAME_LABEL: format!("s{other}")});
            let (meta, ip) = (json!({"namespace": namespace, "name": name, "labels": labels}), format!("10.0.0.{other}"));
            let service = |spec| json!({"apiVersion": "v1", "kind": "Service", "metadata": meta, "spec": spec});
            let slice = json!({
                "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": meta,
                "addressType": "IPv4", "endpoints": [{"addresses": [ip]}],
            });
            let value = match step {
                0 | 1 => service(json!({"clusterIP": ip})),
                2 => service(json!({"clusterIP": "None"})),
                3 => service(json!({"type": "ExternalName", "externalName": "a.example"})),
                _ => slice,
            };
            let object = Object::from_value(&value).unwrap();
            if matches!(step, 0 | 4) { objects.remove(object.key()) } else { objects.insert(object) }
            let before = services.clone();
            services.follow(&objects);
            zone.follow(&before, &services);
            assert_eq!(zone, Zone::new("cluster.local", objects.views(), objects.views()));
        }
    }
}

#[test]
fn kube_dns_resolves_to_the_node_resolver_unless_the_service_exists() {
    let name = "kube-dns.kube-system.svc.cluster.local";
    let is_at = |zone: Zone, ip: &str| {
        let answer = zone.with_resolver([10, 244, 1, 1].into()).answer(name, Question::A);
        assert_eq!(answer, records(name, [Data::Address(ip.parse().unwrap())]));
    };
    is_at(zone(), "10.244.1.1");
    let own = json!({"metadata": {"name": "kube-dns", "namespace": "kube-system"},
        "spec": {"clusterIP": "10.96.0.10"}});
    is_at(Zone::new("cluster.local", &[serde_json::from_value(own).unwrap()], []), "10.96.0.10");
}
