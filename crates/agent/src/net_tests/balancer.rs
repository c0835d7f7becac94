//! Services of type LoadBalancer, with the real kernel.

use std::{collections::BTreeMap, io::ErrorKind, net::Ipv4Addr};

use agent_core::network::{
    balancer::HealthCheck,
    rules::{Family, ProxyMode},
};
use k8s_openapi::api::core::v1::Service;
use model::Object;
use serde_json::{Value, json};

use super::{
    super::network::balancer::{HealthPorts, HeldAddresses, remove_all, sync},
    MODES,
    lab::{Lab, NODE, P1, at, may_run, object, slice},
    opened, opened_in, program, program_in,
};

const POOL: Ipv4Addr = Ipv4Addr::new(192, 168, 7, 50);

/// A Service `lb` of type LoadBalancer with port 80 at the address `ip`.
fn balanced(ip: Ipv4Addr, more: &Value) -> Object {
    let mut spec = json!({"clusterIP": "10.96.0.60", "type": "LoadBalancer",
        "ports": [{"port": 80}]});
    for (field, value) in more.as_object().unwrap() {
        spec[field] = value.clone();
    }
    let status = json!({"loadBalancer": {"ingress": [{"ip": ip, "ipMode": "VIP"}]}});
    let metadata = json!({"name": "lb", "namespace": "shop"});
    let object =
        object(json!({"metadata": metadata, "spec": spec, "status": status}), "v1", "Service");
    assert!(object.view::<Service>().is_some());
    object
}

#[tokio::test]
async fn load_balancer_service_is_reachable_on_the_node_address() {
    if !may_run() {
        return;
    }
    let lab = Lab::new();
    lab.serve("p1", 8080);
    // Another process listens on the Service's port already.
    lab.serve("node", 80);
    let here = slice("lb", ("", 8080), "TCP", &[(P1, "n1")]);
    let cases = MODES.map(|mode| (Family::Ipv4, mode)).into_iter();
    for (family, mode) in cases.chain([(Family::Ipv6, ProxyMode::Nftables)]) {
        let case = format!("{family:?} {mode:?}");
        let program = |objects: &[Object]| program_in(family, mode, objects);
        let mut rules = opened_in(family, &lab).await;
        let at = (at(family, NODE), 80);
        rules.sync(&program(&[])).await.unwrap();
        assert_eq!(lab.calls("out", at), ["node called by 192.168.7.1"], "{case}");
        let with =
            |more: Value, slices: &[Object]| program(&[&[balanced(NODE, &more)], slices].concat());
        let near = std::slice::from_ref(&here);
        rules.sync(&with(json!({}), near)).await.unwrap();
        assert_eq!(lab.calls("out", at), ["p1 called by 10.244.1.1"], "{case}");
        assert_eq!(lab.calls("p2", at), ["p1 called by 10.244.1.1"], "{case}");
        assert_eq!(lab.calls("node", at), ["p1 called by 10.244.1.1"], "{case}");
        assert_eq!(rules.check().await.unwrap(), Vec::<String>::new());
        // With externalTrafficPolicy Local the client's address is kept.
        let local = json!({"externalTrafficPolicy": "Local"});
        rules.sync(&with(local, near)).await.unwrap();
        assert_eq!(lab.calls("out", at), ["p1 called by 192.168.7.1"], "{case}");
        // Clients outside the allowed ranges get no response, not even from the node's own process
        // on that port. One range contains the other.
        let ranges = json!({"loadBalancerSourceRanges": ["10.244.0.0/16", "10.244.1.0/24"]});
        rules.sync(&with(ranges, near)).await.unwrap();
        assert_eq!(lab.calls("p2", at), ["p1 called by 10.244.1.1"], "{case}");
        assert!(lab.is_silent("out", at), "{case}");
        assert_eq!(rules.check().await.unwrap(), Vec::<String>::new());
        // Without endpoints connections are refused.
        rules.sync(&with(json!({}), &[])).await.unwrap();
        let refused = lab.call("out", at).map_err(|e| e.kind());
        assert_eq!(refused, Err(ErrorKind::ConnectionRefused), "{case}");
        rules.sync(&program(&[])).await.unwrap();
        assert_eq!(lab.calls("out", at), ["node called by 192.168.7.1"], "{case}");
    }
}

#[tokio::test]
async fn node_takes_over_a_load_balancer_ip() {
    if !may_run() {
        return;
    }
    let lab = Lab::new();
    lab.serve("p1", 8080);
    let objects = [balanced(POOL, &json!({})), slice("lb", ("", 8080), "TCP", &[(P1, "n1")])];
    opened(&lab).await.sync(&program(ProxyMode::Nftables, &objects)).await.unwrap();
    // The neighbor still has the MAC address of the node that previously owned the address.
    lab.ip("out", "neigh replace 192.168.7.50 lladdr 02:00:00:00:00:01 dev eth0 nud reachable");
    let netns = lab.netns("node");
    let held = HeldAddresses { addresses: [POOL].into(), by: NODE };
    assert_eq!(sync(&netns, &held).await.unwrap(), ["added load balancer address 192.168.7.50"]);
    assert_eq!(lab.calls("out", (POOL, 80)), ["p1 called by 10.244.1.1"]);
    assert_eq!(sync(&netns, &held).await.unwrap(), Vec::<String>::new());
    let neighbours = lab.tool("out", "ip neigh show 192.168.7.50");
    assert!(!neighbours.contains("02:00:00:00:00:01"), "{neighbours}");
    let none = HeldAddresses { addresses: [].into(), by: NODE };
    assert_eq!(sync(&netns, &none).await.unwrap(), ["removed load balancer address 192.168.7.50"]);
    remove_all(&netns).await.unwrap();
    remove_all(&netns).await.unwrap();
    assert!(!lab.tool("node", "ip link").contains("podlb0"));
}

#[tokio::test]
async fn health_check_node_port_reports_local_endpoints() {
    if !may_run() {
        return;
    }
    let lab = Lab::new();
    let mut ports = HealthPorts::default();
    let check = |endpoints| {
        let (namespace, name) = ("shop".to_owned(), "lb".to_owned());
        BTreeMap::from([(30999, HealthCheck { namespace, name, endpoints })])
    };
    let ask = async || {
        let netns = lab.netns("out");
        let args = ["-s", "-w", " %{http_code}", "http://192.168.7.2:30999/healthz"];
        let deadline = std::time::Duration::from_secs(20);
        crate::command::run(&netns, "curl", &args, "", deadline).await
    };
    let netns = lab.netns("node");
    assert_eq!(ports.serve(&netns, check(2)).await, Vec::<String>::new());
    let body = r#"{"localEndpoints":2,"service":{"name":"lb","namespace":"shop"}}"#;
    assert_eq!(ask().await.unwrap(), format!("{body} 200"));
    assert_eq!(ports.serve(&netns, check(0)).await, Vec::<String>::new());
    assert!(ask().await.unwrap().ends_with(" 503"));
    let mut others = HealthPorts::default();
    let taken = others.serve(&netns, check(1)).await;
    assert!(
        taken[0].starts_with("cannot serve the health check of shop/lb on port 30999: "),
        "{taken:?}"
    );
    ports.serve(&netns, BTreeMap::new()).await;
    assert!(ask().await.is_err());
}
