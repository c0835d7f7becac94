use controller_core::Pool;
use expect_test::{Expect, expect};
use k8s_openapi::api::core::v1::{Event, Node, Service};
use serde_json::{Value, json};

use super::world::World;
use crate::WorkQueue;

/// Checks the addresses of each Service, or the reason why it has none.
fn check(world: &World, expect: Expect) {
    let mut text = String::new();
    for (object, service) in world.all::<Service>() {
        let status = service.status.clone().unwrap_or_default();
        let ingress = status.load_balancer.and_then(|b| b.ingress).unwrap_or_default();
        let ips: Vec<String> = ingress.into_iter().filter_map(|i| i.ip).collect();
        let why =
            status.conditions.iter().flatten().map(|c| format!("{}: {}", c.reason, c.message));
        let why: Vec<String> = why.collect();
        text += &format!("{} {}{}\n", object.key().name, ips.join(" "), why.join(" "));
    }
    expect.assert_eq(&text);
}

fn service(name: &str, port: u16, more: Value) -> Value {
    let mut spec = json!({ "type": "LoadBalancer", "ports": [{ "port": port }] });
    for (field, value) in more.as_object().unwrap() {
        spec[field] = value.clone();
    }
    let metadata = json!({ "name": name, "namespace": "default" });
    json!({ "apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec })
}

fn node(world: &mut World, name: &str, address: &str) {
    world.node(name, "4", "8Gi");
    world.edit::<Node>(name, |_| {});
    status(world, name, |status| {
        status["addresses"] = json!([{ "type": "InternalIP", "address": address }]);
        status["daemonEndpoints"] = json!({ "kubeletEndpoint": { "Port": 10250 } });
    });
}

fn status(world: &mut World, name: &str, change: impl FnOnce(&mut Value)) {
    let key = model::Key::of::<Node>("", name);
    let mut status = world.view().object(&key).unwrap().value()["status"].clone();
    change(&mut status);
    let (node, labels) = (model::NodeName::new(name), Default::default());
    world.done(vec![state::Command::ObserveNode {
        node,
        labels,
        status,
        pod_range: String::new(),
        merged: None,
    }]);
}

pub(super) fn world() -> World {
    let mut world = World::new();
    node(&mut world, "n1", "192.0.2.1");
    node(&mut world, "n2", "192.0.2.2");
    world.settle();
    world
}

#[test]
fn load_balancer_uses_node_addresses_with_one_service_per_port() {
    let mut world = world();
    world.put(service("web", 80, json!({})));
    world.settle();
    world.wait(1);
    world.put(service("a-later", 80, json!({})));
    world.put(service("other", 443, json!({})));
    world.put(service("foreign", 81, json!({ "loadBalancerClass": "example.com/lb" })));
    world.put(service("kubelet", 10250, json!({})));
    world.settle();
    check(
        &world,
        expect![[r#"
            a-later PortTaken: port 80/TCP on the nodes is in use by Service default/web
            foreign 
            kubelet PortTaken: port 10250/TCP on the nodes is in use by the agent
            other 192.0.2.1 192.0.2.2
            web 192.0.2.1 192.0.2.2
        "#]],
    );
    assert_eq!(world.full_pass(), Vec::<String>::new());
    let count_of = |world: &World, reason| {
        let events = world.all::<Event>();
        events.iter().filter(|(_, event)| event.reason.as_deref() == Some(reason)).count()
    };
    assert_eq!((count_of(&world, "PortTaken"), count_of(&world, "EnsuredLoadBalancer")), (2, 2));
    // The port of a deleted Service is free for another one; a node that is not ready gets no
    // Service's address.
    world.delete::<Service>("default", "web");
    status(&mut world, "n2", |status| status["conditions"][0]["status"] = "False".into());
    world.put(json!({ "apiVersion": "v1", "kind": "Service",
        "metadata": { "name": "other", "namespace": "default" },
        "spec": { "type": "ClusterIP", "ports": [{ "port": 443 }] } }));
    world.settle();
    check(
        &world,
        expect![[r#"
            a-later 192.0.2.1
            foreign 
            kubelet PortTaken: port 10250/TCP on the nodes is in use by the agent
            other 
        "#]],
    );
    // When no node is ready, the Service keeps its addresses.
    status(&mut world, "n1", |status| status["conditions"][0]["status"] = "False".into());
    world.settle();
    check(
        &world,
        expect![[r#"
            a-later 192.0.2.1
            foreign 
            kubelet NoReadyNode: no node is ready to receive traffic
            other 
        "#]],
    );
}

#[test]
fn a_pool_gives_each_service_an_address() {
    let mut world = world();
    world.pool = Pool::parse(&["192.0.2.10-192.0.2.12".to_owned()]).unwrap();
    world.work_queue = WorkQueue::default();
    world.put(service("b", 80, json!({ "loadBalancerIP": "192.0.2.11" })));
    world.put(service("wrong", 80, json!({ "loadBalancerIP": "192.0.2.99" })));
    world.settle();
    world.put(service("a", 80, json!({})));
    world.put(service("c", 80, json!({})));
    world.settle();
    world.put(service("d", 80, json!({})));
    world.put(service("same", 80, json!({ "loadBalancerIP": "192.0.2.11" })));
    world.put(service("shares", 81, json!({ "loadBalancerIP": "192.0.2.11" })));
    world.settle();
    check(
        &world,
        expect![[r#"
            a 192.0.2.12
            b 192.0.2.11
            c 192.0.2.10
            d PoolExhausted: all addresses in the cluster's pool are in use
            same PortTaken: port 80/TCP on 192.0.2.11 is in use by Service default/b
            shares 192.0.2.11
            wrong AddressNotInPool: 192.0.2.99 is not in the cluster's address pool
        "#]],
    );
    assert_eq!(world.full_pass(), Vec::<String>::new());
}

#[test]
fn local_traffic_policy_publishes_only_nodes_with_ready_endpoints() {
    let mut world = world();
    world.put(service("web", 80, json!({ "externalTrafficPolicy": "Local" })));
    world.put(service("two", 81, json!({ "externalTrafficPolicy": "Local" })));
    world.settle();
    world.put(json!({ "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": { "name": "web-1", "namespace": "default",
            "labels": { "kubernetes.io/service-name": "web" } },
        "addressType": "IPv4", "endpoints": [
            { "addresses": ["10.244.1.5"], "nodeName": "n2", "conditions": { "ready": true } },
            { "addresses": ["10.244.0.5"], "nodeName": "n1", "conditions": { "ready": false } },
        ], "ports": [{ "port": 8080 }] }));
    world.settle();
    check(
        &world,
        expect![[r#"
            two 192.0.2.1 192.0.2.2
            web 192.0.2.2
        "#]],
    );
    let port = |name| {
        let service: &Service = world.get(name);
        service.spec.as_ref().unwrap().health_check_node_port.unwrap()
    };
    assert!((30000..=32767).contains(&port("web")));
    assert_ne!(port("web"), port("two"));
    assert_eq!(world.full_pass(), Vec::<String>::new());
}

/// The plan of a branch names the Services that would get no address.
#[test]
fn plan_warns_of_services_that_would_get_no_address() {
    let mut world = world();
    world.put(service("web", 80, json!({})));
    world.settle();
    let desired = |value: Value| state::DesiredObject {
        base: None,
        object: kinds::admit(value, kinds::Strictness::Warn).unwrap().object,
        origin: state::Origin {
            source: state::MAIN_SOURCE.into(),
            commit: model::CommitId::parse(&"1".repeat(40)).unwrap(),
            file: "shop.yaml".into(),
            line: 7,
            made_by: None,
            open: false,
            ended: None,
            digest: Default::default(),
            manifest_hash: Default::default(),
            rollouts: Default::default(),
        },
    };
    let wanted = [("a", 80), ("b", 81), ("c", 81), ("web", 80)]
        .map(|(name, port)| desired(service(name, port, json!({}))));
    let clashes = |world: &World, deletes: &[model::Key]| {
        let found = crate::clashes(world.view(), &wanted[..3], deletes);
        found.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
    };
    expect![[r#"
        shop.yaml:7: spec.ports: port 80/TCP on the nodes is in use by Service default/web: Service default/a will not get an address unless the cluster has an address pool
        shop.yaml:7: spec.ports: port 81/TCP on the nodes is in use by Service default/b: Service default/c will not get an address unless the cluster has an address pool"#]].assert_eq(&clashes(&world, &[]));
    let gone = [model::Key::of::<Service>("default", "web")];
    assert!(!clashes(&world, &gone).contains("default/a"));
    assert_eq!(crate::clashes(world.view(), &wanted[3..], &[]), []);
    world.pool = Pool::parse(&["192.0.2.10/31".to_owned()]).unwrap();
    world.work_queue = WorkQueue::default();
    world.settle();
    assert_eq!(clashes(&world, &[]), "");
}

#[test]
fn older_service_cannot_take_the_address_of_another() {
    let mut world = world();
    world.pool = Pool::parse(&["192.0.2.10-192.0.2.12".to_owned()]).unwrap();
    world.work_queue = WorkQueue::default();
    world.put(service("old", 80, json!({ "loadBalancerIP": "192.0.2.10" })));
    world.settle();
    world.wait(1);
    world.put(service("young", 80, json!({ "loadBalancerIP": "192.0.2.11" })));
    world.settle();
    world.edit::<Service>("old", |old| old["spec"]["loadBalancerIP"] = "192.0.2.11".into());
    world.settle();
    check(
        &world,
        expect![[r#"
            old PortTaken: port 80/TCP on 192.0.2.11 is in use by Service default/young
            young 192.0.2.11
        "#]],
    );
}

#[test]
fn an_annotation_chooses_an_address_of_the_pool() {
    let mut world = world();
    world.pool = Pool::parse(&["192.0.2.10-192.0.2.11".to_owned()]).unwrap();
    world.work_queue = WorkQueue::default();
    for (name, ips) in [("inside", "fd00::1,192.0.2.11"), ("outside", "198.51.100.1")] {
        let mut service = service(name, 80, json!({}));
        service["metadata"]["annotations"] = json!({ "metallb.io/loadBalancerIPs": ips });
        world.put(service);
        world.settle();
    }
    check(
        &world,
        expect![[r#"
            inside 192.0.2.11
            outside 192.0.2.10AddressNotInPool: 198.51.100.1 is not in the servers' loadBalancer.pool, so the Service was assigned a different address
        "#]],
    );
    assert_eq!(world.full_pass(), Vec::<String>::new());
}
