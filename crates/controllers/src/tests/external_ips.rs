use expect_test::expect;
use k8s_openapi::api::core::v1::Service;
use model::{NodeName, Revision};
use serde_json::{Value, json};

use super::{load_balancer, world::World};
use crate::cluster::assign::SentState;

fn put(world: &mut World, namespace: &str, name: &str, spec: Value) {
    let metadata = json!({ "name": name, "namespace": namespace });
    world.put(json!({ "apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec }));
}

fn external(ip: &str, port: u16) -> Value {
    json!({ "externalIPs": [ip], "ports": [{ "port": port }] })
}

/// Two nodes, a server at 192.0.2.9, and the namespace `bank` beside `default`.
fn world() -> World {
    let mut world = load_balancer::world();
    world.put(json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "bank" } }));
    world.put(json!({ "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": { "name": "kubernetes", "namespace": "default" }, "addressType": "IPv4",
        "endpoints": [{ "addresses": ["192.0.2.9"] }], "ports": [{ "port": 6443 }] }));
    world
}

/// The Services whose external addresses a new agent programs.
fn programmed(world: &World) -> Vec<String> {
    let mut sent = SentState::nothing(NodeName::new("n1"));
    let updates = sent.update(world.view(), Revision::default(), world.inputs().now);
    let objects = updates.iter().flat_map(|update| &update.upserts);
    let names = objects.filter_map(|object| {
        object.view::<Service>()?.spec.as_ref()?.external_ips.as_ref()?.first()?;
        Some(object.key().name.to_string())
    });
    names.collect()
}

fn conditions(world: &World) -> String {
    let lines = world.all::<Service>().into_iter().filter_map(|(object, service)| {
        let condition = service.status.as_ref()?.conditions.as_ref()?.first()?;
        Some(format!("{} {}: {}\n", object.key().name, condition.status, condition.message))
    });
    lines.collect()
}

#[test]
fn external_ips_cannot_take_ports_of_the_cluster_or_other_namespaces() {
    let mut world = world();
    let node_port = json!({ "type": "NodePort", "ports": [{ "port": 80, "nodePort": 30080 }] });
    put(&mut world, "bank", "open", node_port);
    put(&mut world, "bank", "lb", json!({ "type": "LoadBalancer", "ports": [{ "port": 443 }] }));
    world.settle();
    for (name, ip, port) in [
        ("agent", "192.0.2.1", 10250),
        ("api", "192.0.2.9", 6443),
        ("balancer", "192.0.2.2", 443),
        ("cluster-ip", "10.96.0.1", 443),
        ("free", "192.0.2.1", 8080),
        ("git", "203.0.113.250", 22),
        ("node-port", "192.0.2.1", 30080),
        ("pod", "10.244.1.5", 80),
        ("ssh", "::ffff:192.0.2.1", 22),
    ] {
        put(&mut world, "default", name, external(ip, port));
    }
    assert_eq!(programmed(&world), ["free", "git"], "before any condition is written");
    let taker = json!({ "type": "LoadBalancer", "ports": [{ "port": 30080 }] });
    put(&mut world, "default", "taker", taker);
    world.settle();
    assert_eq!(programmed(&world), ["free", "git"]);
    expect![[r#"
        agent False: answers at none of its externalIPs; port 10250/TCP on 192.0.2.1 is in use by the agent
        api False: answers at none of its externalIPs; port 6443/TCP on 192.0.2.9 is in use by the API
        balancer False: answers at none of its externalIPs; port 443/TCP on 192.0.2.2 is in use by Service bank/lb
        cluster-ip False: answers at none of its externalIPs; 10.96.0.1 is in the Service CIDR
        free True: answers at 192.0.2.1 on 8080/TCP
        git True: answers at 203.0.113.250 on 22/TCP
        node-port False: answers at none of its externalIPs; port 30080/TCP on 192.0.2.1 is in use by Service bank/open as a node port
        pod False: answers at none of its externalIPs; 10.244.1.5 is in the pod CIDR
        ssh False: answers at none of its externalIPs; port 22/TCP on 192.0.2.1 is in use by the host's SSH server
        taker False: port 30080/TCP on the nodes is in use by Service bank/open as a node port
    "#]]
    .assert_eq(&conditions(&world));
    assert_eq!(world.messages("ExternalIPRefused").len(), 7);
    assert_eq!(world.full_pass(), Vec::<String>::new());
}

#[test]
fn external_ip_stays_with_its_service_until_released() {
    let mut world = world();
    put(&mut world, "default", "old", external("203.0.113.1", 80));
    world.settle();
    world.wait(1);
    put(&mut world, "bank", "young", external("203.0.113.2", 80));
    world.settle();
    world.edit::<Service>("old", |old| old["spec"]["externalIPs"] = json!(["203.0.113.2"]));
    assert_eq!(programmed(&world), ["young"]);
    world.settle();
    assert_eq!(programmed(&world), ["young"]);
    world.delete::<Service>("bank", "young");
    world.settle();
    assert_eq!(conditions(&world), "old True: answers at 203.0.113.2 on 80/TCP\n");
    world.edit::<Service>("old", |old| {
        old["spec"]["externalIPs"] = json!([]);
        old["spec"]["externalTrafficPolicy"] = Value::Null;
    });
    world.settle();
    assert_eq!(conditions(&world), "");
}

#[test]
fn ingress_ports_are_denied_to_external_ips_once_a_host_is_reserved() {
    let mut world = world();
    put(&mut world, "default", "proxy", external("192.0.2.1", 80));
    world.settle();
    assert_eq!(programmed(&world), ["proxy"]);
    world.edit::<k8s_openapi::api::core::v1::Namespace>("bank", |value| {
        value["metadata"]["annotations"] = json!({ kinds::RESERVED_HOSTS: "bank.example" });
    });
    world.settle();
    assert_eq!(programmed(&world), [""; 0]);
    assert!(conditions(&world).contains("hostnames reserved by other namespaces"));
}

#[test]
fn external_ips_are_limited_to_the_allowlist_of_the_namespace() {
    let mut world = world();
    put(&mut world, "bank", "git-host", external("198.51.100.7", 8000));
    put(&mut world, "bank", "own", external("203.0.113.7", 8000));
    for (allowed, expected) in [("203.0.113.0/24", &["own"][..]), ("", &[]), ("typo", &[])] {
        world.edit::<k8s_openapi::api::core::v1::Namespace>("bank", |value| {
            value["metadata"]["annotations"] = json!({ kinds::ALLOWED_EXTERNAL_IPS: allowed });
        });
        world.settle();
        assert_eq!(programmed(&world), expected, "{allowed}");
        assert!(conditions(&world).contains("198.51.100.7 is not allowed by the Namespace's"));
    }
}

#[test]
fn many_services_are_reconciled_in_one_pass() {
    let mut world = world();
    for port in 1..=200 {
        put(&mut world, "default", &format!("s{port}"), external("203.0.113.1", port));
    }
    let controller = crate::network::external_ips::CONTROLLER;
    let keys = Vec::from_iter((controller.all)(world.view()));
    assert_eq!(keys.len(), 1);
    let commands = (controller.reconcile)(world.view(), &keys[0], &world.inputs()).commands;
    world.done(commands);
    assert_eq!(conditions(&world).matches(" True: ").count(), 200);
}
