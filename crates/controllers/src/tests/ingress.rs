//! The addresses of Ingresses, the nodes that get their Secrets, and the warnings about
//! certificates.

use k8s_openapi::api::{
    core::v1::{Event, Secret},
    networking::v1::{Ingress, IngressClass},
};
use model::{Key, NodeName};
use serde_json::{Value, json};
use state::Command;

use super::world::World;
use crate::cluster::assign::objects_for;

/// A node with this address. `answers` is the status of its condition for Ingresses: `True`, or
/// `False` when its port is taken.
pub(super) fn node(world: &mut World, name: &str, address: &str, answers: Option<&str>) {
    let since = world.now.to_time();
    let condition = |kind: &str, status: &str| json!({ "type": kind, "status": status, "lastTransitionTime": since });
    let own = answers.map(|status| condition("IngressReady", status));
    let conditions: Vec<Value> = [condition("Ready", "True")].into_iter().chain(own).collect();
    let status = json!({
        "allocatable": { "cpu": "4", "memory": "8Gi", "pods": "110" },
        "addresses": [{ "type": "InternalIP", "address": address }], "conditions": conditions,
    });
    let node = NodeName::new(name);
    world.last_contacts.insert(node.clone(), world.now);
    let (labels, pod_range) = (Default::default(), String::new());
    world.done(vec![Command::ObserveNode { node, labels, status, pod_range, merged: None }]);
    world.settle();
}

fn ingress(secret: &str) -> Value {
    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
        "metadata": { "name": "web", "namespace": "default" },
        "spec": {
            "defaultBackend": { "service": { "name": "web", "port": { "number": 80 } } },
            "tls": [{ "hosts": ["a.example"], "secretName": secret }],
        },
    })
}

fn secret(name: &str, data: Value) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Secret",
        "metadata": { "name": name, "namespace": "default" }, "data": data,
    })
}

/// The addresses of the Ingress, each with its error.
fn reached(world: &World) -> Vec<String> {
    let status = world.get::<Ingress>("web").status.clone().unwrap_or_default();
    let all = status.load_balancer.and_then(|balancer| balancer.ingress).unwrap_or_default();
    let error = |at: &k8s_openapi::api::networking::v1::IngressLoadBalancerIngress| {
        let ports = at.ports.iter().flatten().filter_map(|port| port.error.clone());
        ports.map(|error| format!(" {error}")).collect::<String>()
    };
    all.iter().map(|at| format!("{}{}", at.ip.clone().unwrap_or_default(), error(at))).collect()
}

#[test]
fn an_unknown_class_gets_a_warning() {
    let warnings = |class: &str| {
        let backend = json!({ "service": { "name": "web", "port": { "number": 80 } } });
        let ingress = json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": { "name": "admin" },
            "spec": { "ingressClassName": class, "defaultBackend": backend },
        });
        let files = [("admin.yaml", &*ingress.to_string())];
        super::guest::saying(&World::new(), state::MAIN_SOURCE, 'a', &files, &[]).warnings
    };
    assert_eq!(warnings("nginx"), []);
    expect_test::expect!["admin.yaml:1: spec.ingressClassName: IngressClass nginx-internal does not exist, so every node serves Ingress default/admin to all clients: add the class, or restrict client addresses with allowlist-source-range"].assert_eq(&warnings("nginx-internal")[0].to_string());
}

#[test]
fn ingress_status_lists_the_addresses_of_serving_nodes() {
    let mut world = World::new();
    node(&mut world, "b", "192.0.2.2", Some("True"));
    node(&mut world, "a", "192.0.2.1", Some("True"));
    node(&mut world, "taken", "192.0.2.3", Some("False"));
    node(&mut world, "off", "192.0.2.4", None);
    let mut plain = ingress("");
    plain["spec"].as_object_mut().unwrap().remove("tls");
    world.put(plain.clone());
    world.settle();
    assert_eq!(reached(&world), ["192.0.2.1", "192.0.2.2"]);
    node(&mut world, "a", "192.0.2.1", Some("False"));
    assert_eq!(reached(&world), ["192.0.2.2"]);

    // An Ingress of another controller is left alone.
    world.put(json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "IngressClass",
        "metadata": { "name": "other" }, "spec": { "controller": "example.com/other" },
    }));
    plain["metadata"]["name"] = "other".into();
    plain["spec"]["ingressClassName"] = "other".into();
    world.put(plain);
    world.settle();
    let status = world.get::<Ingress>("other").status.clone().unwrap();
    assert_eq!(status.load_balancer.unwrap().ingress, None);
    assert_eq!(world.full_pass(), Vec::<String>::new());
}

#[test]
fn default_ingress_class_exists_and_is_recreated() {
    let mut world = World::new();
    let class = world.view().get::<IngressClass>("", "mainstay").unwrap();
    assert_eq!(class.spec.as_ref().unwrap().controller.as_deref(), Some("mainstay.io/ingress"));
    world.delete::<IngressClass>("", "mainstay");
    world.settle();
    assert!(world.view().get::<IngressClass>("", "mainstay").is_some());
}

/// A node that does not serve Ingresses must not receive a private key.
#[test]
fn only_ingress_nodes_receive_ingress_tls_secrets() {
    let mut world = World::new();
    node(&mut world, "answers", "192.0.2.1", Some("False"));
    node(&mut world, "off", "192.0.2.2", None);
    world.put(ingress("cert"));
    world.put(secret("cert", json!({})));
    world.put(secret("other", json!({})));
    world.settle();
    let has = |node: &str, secret: &str| {
        let objects = objects_for(world.view(), &NodeName::new(node));
        objects.contains_key(&Key::of::<Secret>("default", secret))
    };
    assert!(has("answers", "cert") && !has("answers", "other"));
    assert!(!has("off", "cert") && !has("off", "other"));
}

#[test]
fn missing_or_invalid_tls_secret_emits_one_event_each() {
    let mut world = World::new();
    node(&mut world, "a", "192.0.2.1", Some("True"));
    world.put(ingress("cert"));
    world.settle();
    assert_eq!(reached(&world), ["192.0.2.1 cert/SecretMissing"]);
    world.put(secret("cert", json!({ "tls.crt": "eA==", "tls.key": "eA==" })));
    world.settle();
    assert_eq!(reached(&world), ["192.0.2.1 cert/CertificateBroken"]);
    node(&mut world, "b", "192.0.2.2", Some("True"));
    let events = world.all::<Event>();
    let ours = events.iter().filter(|(_, e)| e.involved_object.kind.as_deref() == Some("Ingress"));
    let messages: Vec<String> = ours.filter_map(|(_, e)| e.message.clone()).collect();
    assert_eq!(messages.len(), 2, "{messages:?}");
    assert!(
        messages.iter().any(|text| text.starts_with("Secret cert not found: ")),
        "{messages:?}"
    );
}

#[test]
fn a_wrong_key_and_an_expired_certificate_are_reported() {
    use base64::{Engine as _, engine::general_purpose::STANDARD};
    // Valid until 2026-04-01. Nothing signs here: a key matches when it contains the public key.
    let chain = include_str!("certificate.pem");
    let with_key = |key: &str| {
        secret(
            "cert",
            json!({ "tls.crt": STANDARD.encode(chain), "tls.key": STANDARD.encode(key) }),
        )
    };
    let mut world = World::new();
    node(&mut world, "a", "192.0.2.1", Some("True"));
    world.put(ingress("cert"));
    world.put(with_key("-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n"));
    world.settle();
    assert_eq!(reached(&world), ["192.0.2.1 cert/KeyMismatch"]);
    assert!(world.messages("KeyMismatch")[0].starts_with("Secret cert has a key in tls.key that"));
    world.put(with_key(&chain.replace("CERTIFICATE", "PRIVATE KEY")));
    world.settle();
    assert_eq!(reached(&world), ["192.0.2.1"]);
    world.live(3 * 365 * 24 * 3600);
    world.settle();
    assert_eq!(reached(&world), ["192.0.2.1 cert/CertificateExpired"]);
}
