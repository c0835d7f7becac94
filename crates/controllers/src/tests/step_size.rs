//! Steps over many large objects. [`World::apply`] fails on a command that exceeds a log entry.

use k8s_openapi::api::{
    apps::v1::{ReplicaSet, StatefulSet},
    batch::v1::Job,
    core::v1::{ConfigMap, Pod, PodStatus},
};
use serde_json::{Value, json};

use super::world::World;

/// The number of pods or dependents; together they have 1.5 MiB.
const COUNT: usize = 24;

fn padding() -> String {
    "x".repeat(64 << 10)
}

/// A workload named `big` with large pods.
fn workload(api_version: &str, kind: &str, spec: Value) -> Value {
    let container = json!({"name": "c", "image": "c", "env": [{"name": "A", "value": padding()}]});
    let mut value = json!({
        "apiVersion": api_version, "kind": kind,
        "metadata": { "name": "big", "namespace": "default" }, "spec": spec,
    });
    value["spec"]["template"] = json!({ "metadata": { "labels": { "app": "big" } }, "spec": { "containers": [container] } });
    value
}

fn selector() -> Value {
    json!({ "matchLabels": { "app": "big" } })
}

fn running_job() -> World {
    let mut world = World::new();
    world.node("a", "8", "8Gi");
    let mut job = workload("batch/v1", "Job", json!({"parallelism": COUNT, "completions": COUNT}));
    job["spec"]["template"]["spec"]["restartPolicy"] = "Never".into();
    world.put(job);
    world.settle();
    assert_eq!(world.bound().len(), COUNT);
    world
}

#[test]
fn a_parallel_stateful_set_creates_large_pods_in_several_steps() {
    let mut world = World::new();
    let spec =
        json!({"replicas": COUNT, "podManagementPolicy": "Parallel", "selector": selector()});
    world.put(workload("apps/v1", "StatefulSet", spec));
    world.settle();
    assert_eq!(world.all::<Pod>().len(), COUNT);
    assert_eq!(world.get::<StatefulSet>("big").status.as_ref().unwrap().replicas, 24);
}

#[test]
fn large_pods_are_orphaned_and_adopted_in_several_steps() {
    let mut world = World::new();
    let set = workload("apps/v1", "ReplicaSet", json!({"replicas": COUNT, "selector": selector()}));
    world.put(set.clone());
    world.settle();
    let uids = |world: &World| -> Vec<String> {
        world.all::<Pod>().iter().map(|(pod, _)| pod.uid().to_owned()).collect()
    };
    let before = uids(&world);
    assert_eq!(before.len(), COUNT);
    world.edit::<ReplicaSet>("big", |set| set["metadata"]["finalizers"] = json!(["orphan"]));
    world.delete::<ReplicaSet>("default", "big");
    world.settle();
    assert!(world.all::<Pod>().iter().all(|(pod, _)| pod.controller_uid().is_none()));
    world.put(set);
    world.settle();
    assert_eq!(uids(&world), before, "no pod is created in place of one that awaits adoption");
    assert!(world.all::<Pod>().iter().all(|(pod, _)| pod.controller_uid().is_some()));
}

#[test]
fn large_dependents_lose_a_deleted_owner_in_several_steps() {
    let mut world = World::new();
    let map = |name: &str, owners: &[Value]| {
        json!({
            "apiVersion": "v1", "kind": "ConfigMap", "data": { "a": padding() },
            "metadata": { "name": name, "namespace": "default", "ownerReferences": owners },
        })
    };
    let owners = ["goes", "stays"].map(|name| {
        world.put(map(name, &[]));
        let uid = &world.get::<ConfigMap>(name).metadata.uid;
        json!({ "apiVersion": "v1", "kind": "ConfigMap", "name": name, "uid": uid })
    });
    (0..COUNT).for_each(|n| world.put(map(&format!("m{n}"), &owners)));
    let foreground = json!(["foregroundDeletion"]);
    world.edit::<ConfigMap>("goes", |map| map["metadata"]["finalizers"] = foreground);
    world.delete::<ConfigMap>("default", "goes");
    world.settle();
    let maps = world.all::<ConfigMap>();
    assert_eq!(maps.iter().filter(|(map, _)| map.owners().len() == 1).count(), COUNT);
    assert!(maps.iter().all(|(map, _)| map.key().name != "goes"));
}

#[test]
fn a_job_counts_each_of_many_large_pods_once() {
    let mut world = running_job();
    for (key, _) in world.bound() {
        let status = PodStatus { phase: Some("Succeeded".to_owned()), ..PodStatus::default() };
        world.observe(&key, status, false);
    }
    world.settle();
    let status = world.get::<Job>("big").status.clone().unwrap();
    assert_eq!((status.succeeded, status.failed), (Some(24), None));
    assert!(status.completion_time.is_some());
    assert_eq!(world.all::<Pod>().len(), COUNT, "no further pod was created");
}

#[test]
fn a_job_past_its_deadline_stops_many_large_pods_and_counts_each_once() {
    let mut world = running_job();
    world.edit::<Job>("big", |job| job["spec"]["activeDeadlineSeconds"] = 1.into());
    world.live(2);
    world.settle();
    assert!(world.all::<Pod>().iter().all(|(pod, _)| pod.is_terminating()));
    assert_eq!(world.get::<Job>("big").status.as_ref().unwrap().failed, Some(24));
}

#[test]
fn a_suspended_job_deletes_many_large_pods_without_counting_them() {
    let mut world = running_job();
    world.edit::<Job>("big", |job| job["spec"]["suspend"] = true.into());
    world.settle();
    assert!(world.all::<Pod>().iter().all(|(pod, _)| pod.is_terminating()));
    let status = world.get::<Job>("big").status.clone().unwrap();
    assert_eq!((status.active, status.failed), (None, None));
}
