//! The Service `kube-dns`.

use k8s_openapi::api::{
    core::v1::{Node, Service},
    discovery::v1::EndpointSlice,
};
use serde_json::{Value, json};

use super::world::World;

/// A cluster with a server and two nodes, before its first commit.
fn world() -> World {
    let mut world = World::new();
    world.servers = vec!["192.0.2.1:6443".parse().unwrap()];
    world.work_queue = crate::WorkQueue::default();
    for name in ["n1", "n2"] {
        world.put(json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": name } }));
    }
    world.settle();
    world
}

fn service(name: &str, address: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": { "name": name, "namespace": "kube-system" },
        "spec": { "clusterIP": address, "selector": { "a": "b" }, "ports": [{ "port": 53 }] },
    })
}

fn commit(world: &mut World, digit: char, objects: Vec<Value>) {
    world.commit(digit, objects, None);
    world.settle();
}

fn address(world: &World) -> Option<&str> {
    let service: &Service = world.view().get("kube-system", "kube-dns")?;
    service.spec.as_ref()?.cluster_ip.as_deref()
}

fn endpoints(world: &World) -> Vec<&str> {
    let slice = world.view().get::<EndpointSlice>("kube-system", "kube-dns-nodes");
    let endpoints = slice.into_iter().flat_map(|slice| slice.endpoints.iter().flatten());
    endpoints.map(|endpoint| endpoint.addresses[0].as_str()).collect()
}

#[test]
fn kube_dns_service_has_the_node_dns_servers_as_endpoints() {
    let mut world = world();
    assert_eq!(address(&world), None);
    commit(&mut world, '1', vec![]);
    assert_eq!(address(&world), Some("10.96.0.10"));
    assert_eq!(endpoints(&world), ["10.244.0.1", "10.244.1.1"]);
    world.delete::<Service>("kube-system", "kube-dns");
    world.delete::<Node>("", "n1");
    world.settle();
    assert_eq!((address(&world), endpoints(&world)), (Some("10.96.0.10"), vec!["10.244.1.1"]));
    world.delete::<Node>("", "n2");
    world.settle();
    assert_eq!((address(&world), endpoints(&world)), (None, vec![]));
}

#[test]
fn kube_dns_service_does_not_take_a_cluster_ip_in_use() {
    let mut world = world();
    commit(&mut world, '1', vec![service("other", "10.96.0.10")]);
    assert!(address(&world).is_some_and(|address| address != "10.96.0.10"));
}

#[test]
fn committed_kube_dns_service_replaces_the_built_in_one_until_removed() {
    let mut world = world();
    commit(&mut world, '1', vec![]);
    commit(&mut world, '2', vec![service("kube-dns", "10.96.0.53")]);
    assert_eq!((address(&world), endpoints(&world)), (Some("10.96.0.53"), vec![]));
    assert_eq!(world.view().holder_of_address("10.96.0.10".parse().unwrap()), None);
    commit(&mut world, '3', vec![]);
    assert_eq!((address(&world), endpoints(&world).len()), (Some("10.96.0.10"), 2));
}
