//! The endpoints that hints prefer for a node.

use std::net::SocketAddr;

use k8s_openapi::api::core::v1::Node;
use serde_json::json;

use super::{super::endpoints, *};

/// The endpoints for clients on node n1 in zone a. Each one is `address@node/zone`, with `!` when
/// it is not ready; a missing node or zone is a missing hint.
fn near(all: &[&str]) -> String {
    let endpoint = |text: &&str| {
        let (address, hints) = text.trim_end_matches('!').split_once('@').unwrap();
        let (node, zone) = hints.split_once('/').unwrap();
        let named = |name: &str| match name {
            "" => json!([]),
            name => json!([{"name": name}]),
        };
        json!({"addresses": [format!("10.244.0.{address}")], "nodeName": "n9",
            "conditions": {"ready": !text.ends_with('!')},
            "hints": {"forNodes": named(node), "forZones": named(zone)}})
    };
    let mut slice = slice("web", "http", 80, &[]);
    slice.endpoints = serde_json::from_value(all.iter().map(endpoint).collect()).unwrap();
    let slices = [slice];
    let services = endpoints::by_service(&slices, &Facts { zone: Some("a".to_owned()), ..facts() });
    let usable = endpoints::usable(&services[&("shop", "web")]["http"]);
    let last = |at: &SocketAddr| at.ip().to_string().replace("10.244.0.", "");
    usable.cluster.iter().map(last).collect::<Vec<_>>().join(" ")
}

#[test]
fn topology_hints_select_endpoints_for_the_node() {
    for (case, all, expect) in [
        ("no hints", &["1@/", "2@/"][..], "1 2"),
        ("the own zone", &["1@/a", "2@/b", "3@/a"], "1 3"),
        ("the own node before the zone", &["1@n1/a", "2@n2/a"], "1"),
        ("the zone when no endpoint is for the node", &["1@n2/a", "2@n3/b"], "1"),
        ("all when none is near", &["1@n2/b", "2@n3/c"], "1 2"),
        ("all when one has no hint", &["1@/a", "2@/"], "1 2"),
        ("the zone when one has no hint for nodes", &["1@n1/a", "2@/a", "3@/b"], "1 2"),
        ("not a near endpoint that is not ready", &["1@/a!", "2@/b"], "2"),
        ("hints of endpoints that are not ready do not matter", &["1@/a", "2@/!"], "1"),
    ] {
        assert_eq!(near(all), expect, "{case}");
    }
}

#[test]
fn the_zone_of_a_node_is_its_label() {
    let node = |name: &str, labels: Value| -> Node {
        serde_json::from_value(json!({"metadata": {"name": name, "labels": labels}})).unwrap()
    };
    let nodes = [node("n1", json!({"topology.kubernetes.io/zone": "a"})), node("n2", json!({}))];
    assert_eq!(zone(&nodes, &NodeName::new("n1")).as_deref(), Some("a"));
    assert_eq!(zone(&nodes, &NodeName::new("n2")), None);
}

#[test]
fn a_slice_with_too_many_addresses_and_ports_is_ignored() {
    let mut slice = slice("web", "http", 80, &["10.244.0.1@n1"; 1000]);
    assert_eq!(endpoints::by_service([&slice], &facts()).len(), 1);
    slice.ports = slice.ports.map(|ports| vec![ports[0].clone(); 1000]);
    assert_eq!(endpoints::by_service([&slice], &facts()).len(), 0);
}
