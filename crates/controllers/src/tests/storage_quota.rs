//! Workloads in a cluster that has reached its storage quota.

use k8s_openapi::api::{apps::v1::Deployment, core::v1::Pod};
use serde_json::{Value, json};

use super::world::{World, deployment};

const FREE_BYTES: u64 = 100 << 10;

fn failure(world: &World, name: &str) -> Option<String> {
    let status = world.get::<Deployment>(name).status.clone()?;
    let status = serde_json::to_value(status).unwrap();
    let failure =
        status["conditions"].as_array()?.iter().find(|c| c["type"] == "ReplicaFailure")?;
    failure["message"].as_str().map(str::to_owned)
}

fn almost_full() -> World {
    let mut world = World::new();
    world.quota_bytes = world.view().bytes() + FREE_BYTES;
    world
}

#[test]
fn a_million_replicas_stop_at_the_quota_and_can_be_scaled_down() {
    let mut world = almost_full();
    // Both plan in the same rounds, and share the free bytes.
    for name in ["one", "two"] {
        world.put(deployment(name, 1_000_000, "web:1", json!({})));
    }
    world.settle();
    let pods = world.all::<Pod>().len();
    assert!(pods > 10, "{pods}");
    // The scheduler adds a condition and an event to each pod.
    assert!(world.view().bytes() < world.quota_bytes + FREE_BYTES / 2, "{}", world.view().bytes());
    for name in ["one", "two"] {
        assert!(failure(&world, name).unwrap().contains("raft.stateMebibytesMax"));
    }
    world.wait(120);
    world.settle();
    assert_eq!(world.all::<Pod>().len(), pods);

    world.edit::<Deployment>("one", |value| value["spec"]["replicas"] = 0.into());
    world.delete::<Deployment>("default", "two");
    world.settle();
    assert_eq!((world.all::<Pod>().len(), failure(&world, "one")), (0, None));
}

#[test]
fn stateful_sets_and_jobs_stop_at_the_quota() {
    let mut set = deployment("db", 5000, "db:1", json!({ "podManagementPolicy": "Parallel" }));
    set["kind"] = "StatefulSet".into();
    let mut job = json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": set["metadata"],
        "spec": { "parallelism": 5000, "template": set["spec"]["template"] },
    });
    job["spec"]["template"]["spec"]["restartPolicy"] = "Never".into();
    let check = |workload: Value| {
        let mut world = almost_full();
        world.put(workload);
        world.settle();
        assert!((10..100).contains(&world.all::<Pod>().len()));
        assert!(world.messages("FailedCreate")[0].contains("storage quota"));
    };
    check(set);
    check(job);
}

/// One tenant that fills the cluster must not take the pods of another.
#[test]
fn lost_pods_are_replaced_and_rollouts_finish_at_the_quota() {
    let mut world = World::new();
    world.node("a", "8", "8Gi");
    world.put(deployment("web", 3, "web:1", json!({ "strategy": { "type": "Recreate" } })));
    world.roll();
    world.quota_bytes = 0;
    let available = |world: &World| {
        let status = world.get::<Deployment>("web").status.clone().unwrap();
        (status.updated_replicas, status.available_replicas)
    };
    for (key, _) in world.bound() {
        world.delete::<Pod>("default", &key.name);
    }
    world.roll();
    assert_eq!(available(&world), (Some(3), Some(3)));
    world.edit::<Deployment>("web", |value| {
        value["spec"]["template"]["spec"]["containers"][0]["image"] = "web:2".into();
    });
    world.roll();
    assert_eq!((available(&world), failure(&world, "web")), ((Some(3), Some(3)), None));
}
