//! ReplicationControllers: they work like ReplicaSets, in an older API.

use k8s_openapi::api::core::v1::{Pod, ReplicationController};
use serde_json::{Value, json};

use super::world::{World, pod};

fn controller(replicas: i32) -> Value {
    json!({
        "apiVersion": "v1", "kind": "ReplicationController",
        "metadata": { "name": "web", "namespace": "default" },
        "spec": {
            "replicas": replicas,
            "template": {
                "metadata": { "labels": { "app": "web" } },
                "spec": { "containers": [{ "name": "c", "image": "web" }] },
            },
        },
    })
}

fn world() -> World {
    let mut world = World::new();
    world.node("a", "4", "8Gi");
    world
}

fn counts(world: &World) -> (i32, Option<i32>, Option<i32>) {
    let status = world.get::<ReplicationController>("web").status.clone().unwrap();
    (status.replicas, status.ready_replicas, status.available_replicas)
}

#[test]
fn replication_controller_maintains_its_replica_count() {
    let mut world = world();
    world.put(controller(3));
    world.roll();
    assert_eq!((world.all::<Pod>().len(), counts(&world)), (3, (3, Some(3), Some(3))));
    assert!(world.all::<Pod>().iter().all(|(pod, _)| pod.key().name.starts_with("web-")));
    assert_eq!(world.full_pass(), Vec::<String>::new());
    world.edit::<ReplicationController>("web", |of| of["spec"]["replicas"] = 1.into());
    world.roll();
    assert_eq!((world.all::<Pod>().len(), counts(&world)), (1, (1, Some(1), Some(1))));
}

/// A matching pod without an owner is adopted. A pod that no longer matches is released: it keeps
/// running, and is replaced.
#[test]
fn replication_controller_adopts_and_releases_pods_by_label() {
    let mut world = world();
    world.put(pod("web", "100m", json!({})));
    world.settle();
    world.put(controller(2));
    world.roll();
    let owned = |world: &World| {
        let pods = world.all::<Pod>();
        let owned = pods.iter().filter(|(o, _)| o.controller_uid().is_some());
        (owned.count(), pods.len())
    };
    assert_eq!(owned(&world), (2, 2), "the one that was there is one of the two");
    world.edit::<Pod>("web", |pod| pod["metadata"]["labels"] = json!({ "app": "debug" }));
    world.roll();
    assert_eq!(owned(&world), (2, 3));
    let uid = world.get::<Pod>("web").metadata.owner_references.clone().unwrap_or_default();
    assert!(uid.is_empty(), "{uid:?}");
}

/// The condition reports pods that a quota rejects, and is removed when the quota allows them.
#[test]
fn exceeded_quota_sets_the_replica_failure_condition() {
    let mut world = world();
    let quota = |pods: &str| {
        json!({
            "apiVersion": "v1", "kind": "ResourceQuota",
            "metadata": { "name": "q", "namespace": "default" }, "spec": { "hard": { "pods": pods } },
        })
    };
    world.put(quota("1"));
    world.put(controller(2));
    world.roll();
    let failures = |world: &World| {
        let status = world.get::<ReplicationController>("web").status.clone().unwrap();
        status.conditions.into_iter().flatten().map(|c| c.type_).collect::<Vec<_>>()
    };
    assert_eq!(counts(&world).0, 1);
    assert_eq!(failures(&world), ["ReplicaFailure", "Unavailable"]);
    assert_eq!(world.full_pass(), Vec::<String>::new(), "what was told is not told again");
    world.put(quota("2"));
    world.roll();
    assert_eq!((counts(&world).0, failures(&world)), (2, vec![]));
}

/// A commit is healthy when all its pods are available, and not before.
#[test]
fn commit_is_healthy_only_when_all_replicas_are_available() {
    let mut world = world();
    world.commit('a', vec![controller(2)], None);
    world.settle();
    let state = |world: &World| world.get_commit('a').status.state;
    assert_eq!(state(&world), kinds::CommitState::Progressing);
    world.roll();
    assert_eq!(state(&world), kinds::CommitState::Healthy);
}
