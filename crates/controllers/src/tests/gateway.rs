//! Tests the status of Gateways and their routes, and which nodes get the objects that they name.

use controller_core::Pool;
use k8s_openapi::api::core::v1::{Namespace, Secret, Service};
use kinds::networking::gateway::{Gateway, GatewayClass, HttpRoute};
use model::{Key, NodeName};
use serde_json::{Value, json};

use super::{ingress::node, world::World};
use crate::cluster::assign::objects_for;

fn object(kind: &str, namespace: &str, name: &str, spec: Value) -> Value {
    json!({
        "apiVersion": "gateway.networking.k8s.io/v1", "kind": kind,
        "metadata": { "name": name, "namespace": namespace }, "spec": spec,
    })
}

fn gateway(listeners: Value) -> Value {
    let spec = json!({ "gatewayClassName": "mainstay", "listeners": listeners });
    object("Gateway", "default", "edge", spec)
}

fn http() -> Value {
    json!({ "name": "http", "port": 80, "protocol": "HTTP" })
}

fn route(namespace: &str, service: &str) -> Value {
    let rules = json!([{ "backendRefs": [{ "name": service, "port": 80 }] }]);
    let parents = json!([{ "name": "edge", "namespace": "default" }]);
    object("HTTPRoute", namespace, "web", json!({ "parentRefs": parents, "rules": rules }))
}

fn service() -> Value {
    json!({
        "apiVersion": "v1", "kind": "Service", "metadata": { "name": "web", "namespace": "default" },
        "spec": { "ports": [{ "port": 80 }] },
    })
}

fn status<T: k8s_openapi::Resource>(world: &World, namespace: &str, name: &str) -> Value {
    let object = world.view().object(&Key::of::<T>(namespace, name)).unwrap();
    object.value()["status"].clone()
}

/// The reasons of conditions.
fn reasons(part: &Value) -> Vec<String> {
    let conditions = part["conditions"].as_array().into_iter().flatten();
    conditions.map(|condition| condition["reason"].as_str().unwrap().to_owned()).collect()
}

fn of_route(world: &World, namespace: &str) -> Vec<String> {
    reasons(&status::<HttpRoute>(world, namespace, "web")["parents"][0])
}

#[test]
fn route_attaches_to_its_gateway_and_reports_conditions() {
    let mut world = World::new();
    node(&mut world, "a", "192.0.2.1", Some("True"));
    node(&mut world, "off", "192.0.2.2", None);
    world.put(gateway(json!([http()])));
    world.put(route("default", "web"));
    world.settle();
    assert_eq!(of_route(&world, "default"), ["Accepted", "BackendNotFound"]);
    world.put(service());
    world.settle();
    assert_eq!(of_route(&world, "default"), ["Accepted", "ResolvedRefs"]);
    let edge = status::<Gateway>(&world, "default", "edge");
    assert_eq!(edge["addresses"], json!([{ "type": "IPAddress", "value": "192.0.2.1" }]));
    assert_eq!(edge["listeners"][0]["attachedRoutes"], 1);
    assert_eq!(reasons(&edge), ["Accepted", "Programmed"]);
    assert_eq!(reasons(&status::<GatewayClass>(&world, "", "mainstay")), ["Accepted"]);
    assert_eq!(world.full_pass(), Vec::<String>::new());
    world.delete::<Service>("default", "web");
    world.settle();
    assert_eq!(of_route(&world, "default"), ["Accepted", "BackendNotFound"]);
    let events = world.messages("BackendNotFound");
    assert!(events.iter().all(|text| text == "Service default/web not found"), "{events:?}");
}

/// A listener must not accept clients that its author wants to reject.
#[test]
fn listener_with_client_certificate_validation_is_rejected() {
    let mut world = World::new();
    node(&mut world, "a", "192.0.2.1", Some("True"));
    let https = json!({
        "name": "https", "port": 443, "protocol": "HTTPS",
        "tls": { "certificateRefs": [{ "name": "web" }] },
    });
    let mut edge = gateway(json!([http(), https]));
    let authorities = json!([{ "group": "", "kind": "ConfigMap", "name": "clients" }]);
    edge["spec"]["tls"]["frontend"]["default"]["validation"]["caCertificateRefs"] = authorities;
    world.put(edge);
    world.settle();
    let listeners = &status::<Gateway>(&world, "default", "edge")["listeners"];
    assert!(!reasons(&listeners[0]).contains(&"UnsupportedValue".to_owned()));
    assert!(reasons(&listeners[1]).contains(&"UnsupportedValue".to_owned()));
}

/// A route in another namespace must not receive requests without permission.
#[test]
fn routes_of_other_namespaces_are_allowed_by_namespace_selector() {
    let mut world = World::new();
    node(&mut world, "a", "192.0.2.1", Some("True"));
    let namespace = |labels: Value| {
        let metadata = json!({ "name": "shop", "labels": labels });
        json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": metadata })
    };
    world.put(namespace(json!({})));
    world.put(route("shop", "web"));
    world.put(gateway(json!([http()])));
    world.settle();
    assert_eq!(of_route(&world, "shop")[0], "NotAllowedByListeners");
    let mut listener = http();
    let selector = json!({ "matchLabels": { "edge": "yes" } });
    listener["allowedRoutes"] =
        json!({ "namespaces": { "from": "Selector", "selector": selector } });
    world.delete::<Gateway>("default", "edge");
    world.settle();
    world.put(gateway(json!([listener])));
    world.settle();
    assert_eq!(of_route(&world, "shop")[0], "NotAllowedByListeners");
    world.edit::<Namespace>("shop", |value| value["metadata"]["labels"] = json!({ "edge": "yes" }));
    world.settle();
    assert_eq!(of_route(&world, "shop")[0], "Accepted");
}

#[test]
fn gateways_of_other_controllers_are_ignored() {
    let mut world = World::new();
    node(&mut world, "a", "192.0.2.1", Some("True"));
    world.put(json!({
        "apiVersion": "gateway.networking.k8s.io/v1", "kind": "GatewayClass",
        "metadata": { "name": "other" }, "spec": { "controllerName": "example.com/other" },
    }));
    let mut other = gateway(json!([http()]));
    other["spec"]["gatewayClassName"] = "other".into();
    world.put(other);
    world.put(route("default", "web"));
    world.settle();
    let route = world.view().object(&Key::of::<HttpRoute>("default", "web")).unwrap();
    assert_eq!(route.value().get("status"), None);
    assert!(status::<Gateway>(&world, "default", "edge")["addresses"].is_null());
}

/// A node must not receive a private key that it does not use.
#[test]
fn only_ingress_nodes_receive_gateway_tls_secrets() {
    let mut world = World::new();
    node(&mut world, "answers", "192.0.2.1", Some("True"));
    node(&mut world, "off", "192.0.2.2", None);
    let tls = json!({ "certificateRefs": [{ "name": "cert" }] });
    let https = json!({ "name": "https", "port": 443, "protocol": "HTTPS", "tls": tls });
    world.put(gateway(json!([https])));
    world.settle();
    let edge = status::<Gateway>(&world, "default", "edge");
    let listener = ["Accepted", "NoConflicts", "InvalidCertificateRef", "Invalid"];
    assert_eq!(reasons(&edge["listeners"][0]), listener);
    assert_eq!(reasons(&edge), ["ListenersNotValid", "Invalid"]);
    for name in ["cert", "other"] {
        let metadata = json!({ "name": name, "namespace": "default" });
        world.put(json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata }));
    }
    let has = |node: &str, secret: &str| {
        let objects = objects_for(world.view(), &NodeName::new(node));
        objects.contains_key(&Key::of::<Secret>("default", secret))
    };
    assert!(has("answers", "cert") && !has("answers", "other"));
    assert!(!has("off", "cert") && !has("off", "other"));
}

fn named(name: &str, address: Option<&str>) -> Value {
    let mut gateway = gateway(json!([http()]));
    gateway["metadata"]["name"] = name.into();
    if let Some(address) = address {
        gateway["spec"]["addresses"] = json!([{ "value": address }]);
    }
    gateway
}

/// The first address of a Gateway, and the reason of its last condition.
fn placement(world: &World, name: &str) -> String {
    let status = status::<Gateway>(world, "default", name);
    let address = status["addresses"][0]["value"].as_str().unwrap_or("none");
    format!("{address} {}", reasons(&status).last().unwrap())
}

fn world_with_pool(range: &str) -> World {
    let mut world = World::new();
    world.pool = Pool::parse(&[range.to_owned()]).unwrap();
    node(&mut world, "a", "192.0.2.1", Some("True"));
    world
}

#[test]
fn gateways_with_one_port_and_host_get_dedicated_addresses_and_keep_them() {
    let mut world = world_with_pool("192.0.2.10-192.0.2.11");
    world.put(named("one", None));
    world.settle();
    assert_eq!(placement(&world, "one"), "192.0.2.1 Programmed");
    world.put(named("two", None));
    world.settle();
    let mut both = [placement(&world, "one"), placement(&world, "two")];
    let kept = both[0].clone();
    both.sort();
    assert_eq!(both, ["192.0.2.10 Assigned", "192.0.2.11 Assigned"]);
    world.put(named("three", None));
    world.settle();
    assert_eq!(placement(&world, "three"), "192.0.2.1 AddressShared");
    assert_eq!(world.messages("AddressShared").len(), 1);
    world.delete::<Gateway>("default", "two");
    world.settle();
    assert!(placement(&world, "three").ends_with("Assigned"));
    world.delete::<Gateway>("default", "three");
    world.settle();
    assert_eq!(placement(&world, "one"), kept);
    assert_eq!(world.full_pass(), Vec::<String>::new());
}

#[test]
fn a_service_and_a_gateway_never_share_an_address() {
    let mut world = world_with_pool("192.0.2.10-192.0.2.10");
    let mut balancer = service();
    balancer["spec"]["type"] = "LoadBalancer".into();
    let address = |world: &World| {
        status::<Service>(world, "default", "web")["loadBalancer"]["ingress"][0]["ip"].clone()
    };
    world.put(named("one", Some("192.0.2.10")));
    world.put(balancer.clone());
    world.settle();
    assert_eq!(address(&world), "192.0.2.10");
    assert_eq!(placement(&world, "one"), "none AddressTaken");
    assert!(!world.get::<Gateway>("one").is_served_at_nodes());
    world.delete::<Service>("default", "web");
    world.settle();
    assert_eq!(placement(&world, "one"), "192.0.2.10 Assigned");
    balancer["spec"]["loadBalancerIP"] = "192.0.2.10".into();
    world.put(balancer);
    world.settle();
    assert_eq!(address(&world), Value::Null);
    world.delete::<Gateway>("default", "one");
    world.settle();
    assert_eq!(address(&world), "192.0.2.10");
}
