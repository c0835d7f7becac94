//! Tests that the static pods of a node are shown, and that a node can only show its own pods.

use k8s_openapi::api::core::v1::Pod;
use kinds::MIRROR;
use model::{NodeName, Object, session::ToServer};
use serde_json::{Value, json};

use super::world::World;
use crate::cluster::agent_reports;

/// A pod as a node reports it.
fn reported(name: &str, hash: &str, spec: Value) -> Object {
    let mut value = json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "namespace": "shop", "uid": hash,
            "annotations": {"kubernetes.io/config.hash": hash}},
        "spec": {"nodeName": "a", "containers": [{"name": "c", "image": "c:1"}]}});
    value["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
    Object::from_value(&value).unwrap()
}

fn world() -> World {
    let mut world = World::new();
    world.node("a", "2", "8Gi");
    world.node("b", "2", "8Gi");
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}});
    world.put(namespace);
    world.settle();
    world
}

/// Reports the pods of node `a`; returns whether anything changed.
fn report(world: &mut World, pods: &[Object]) -> bool {
    let message = ToServer::StaticPods(pods.to_vec());
    let command = agent_reports::command(world.view(), &NodeName::new("a"), message);
    let changed = command.is_some();
    world.done(command.into_iter().collect());
    world.settle();
    changed
}

fn shown(world: &World) -> Vec<(String, String)> {
    let pods = world.all::<Pod>();
    let mirrors = pods.iter().filter_map(|(object, _)| {
        Some((object.key().name.to_string(), object.annotation(MIRROR)?.to_owned()))
    });
    mirrors.collect()
}

#[test]
fn mirror_pods_track_the_static_pods_reported_by_the_node() {
    let mut world = world();
    let one = |hash: &str| reported("web-a", hash, json!({}));
    assert!(report(&mut world, &[one("1")]));
    assert_eq!(shown(&world), [("web-a".to_owned(), "1".to_owned())]);
    assert!(!report(&mut world, &[one("1")]), "nothing to do, nothing in the log");
    assert!(report(&mut world, &[one("2")]));
    assert_eq!(shown(&world), [("web-a".to_owned(), "2".to_owned())]);
    assert!(report(&mut world, &[]));
    assert_eq!(shown(&world), []);
}

/// An attacker who controls a node must not get a Secret through a pod that the node reports.
#[test]
fn mirror_pods_for_other_nodes_or_with_secrets_or_pvcs_are_rejected() {
    let mut world = world();
    let secret = json!({"volumes": [{"name": "v", "secret": {"secretName": "s"}}]});
    let claim = json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "s"}}]});
    let pods = [
        reported("web-b", "1", json!({"nodeName": "b"})),
        reported("web", "2", json!({})),
        reported("secret-a", "3", secret),
        reported("claim-a", "4", claim),
    ];
    assert!(!report(&mut world, &pods));
    assert_eq!(shown(&world), []);
}
