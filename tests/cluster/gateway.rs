//! Requests through a Gateway, with and without the Gateway API's definitions in the repository.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{
    ingress::statuses,
    look::why,
    world::{CALM, NAMESPACE, World, deployment, service, until},
};

const GROUP: &str = "gateway.networking.k8s.io";

fn object(version: &str, kind: &str, name: &str, spec: Value) -> String {
    let metadata = json!({ "name": name, "namespace": "shop" });
    let api = format!("{GROUP}/{version}");
    json!({ "apiVersion": api, "kind": kind, "metadata": metadata, "spec": spec }).to_string()
}

/// A definition as in an old release of the API: with one version, and without checks of its
/// fields.
fn definition() -> String {
    let schema = json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true });
    let version = json!({
        "name": "v1beta1", "served": true, "storage": true, "subresources": { "status": {} },
        "schema": { "openAPIV3Schema": schema },
    });
    let annotation = json!({ "api-approved.kubernetes.io": "https://example.org/approved" });
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": { "name": format!("httproutes.{GROUP}"), "annotations": annotation },
        "spec": {
            "group": GROUP, "scope": "Namespaced", "versions": [version],
            "names": { "kind": "HTTPRoute", "plural": "httproutes", "singular": "httproute" },
        },
    })
    .to_string()
}

#[test]
fn gateway_serves_on_every_node_with_or_without_an_installed_crd() {
    let test = "gateway_serves_on_every_node_with_or_without_an_installed_crd";
    let Some(w) = World::up(test, 2) else { return };
    w.servers(1, CALM);
    w.agents(&[1, 2]);
    let listener = json!({ "name": "http", "port": 80, "protocol": "HTTP" });
    let edge = json!({ "gatewayClassName": "nginx", "listeners": [listener] });
    let edge = object("v1", "Gateway", "edge", edge);
    let (web, port, definition) = (deployment("web", 2, "1"), service("web", 30080), definition());
    let push = |version: &str, more: &[(&str, &str)]| {
        let route = json!({
            "parentRefs": [{ "name": "edge" }], "hostnames": ["web.example.com"],
            "rules": [{ "backendRefs": [{ "name": "web", "port": 80 }] }],
        });
        let route = object(version, "HTTPRoute", "web", route);
        let files = [
            ("ns.yaml", NAMESPACE),
            ("web.yaml", &web),
            ("svc.yaml", &port),
            ("gateway.yaml", &edge),
            ("route.yaml", &route),
        ];
        let message = format!("{version}\n\nPrune-Approved: yes");
        w.healthy(1, &w.push(&[&files[..], more].concat(), &message));
        for node in [1, 2] {
            let all_ok = BTreeMap::from([("200".to_owned(), 20)]);
            until("the site answers", || (statuses(&w, node, 20) == all_ok).then_some(()));
        }
        let answer = why(&w, "httproute/web");
        assert!(answer.contains("Answers"), "{answer}");
    };
    push("v1beta1", &[("definition.yaml", &definition)]);
    // The definition is deleted, and the route stays.
    assert!(w.git(&["rm", "-q", "definition.yaml"]).status().unwrap().success());
    push("v1", &[]);
}
