//! Preemption: higher-priority pods that fit on no node.

use controller_core::pods::{condition, node};
use k8s_openapi::api::core::v1::{Node, Pod};
use model::Key;
use serde_json::{Value, json};

use super::world::{World, deployment, pod};

fn with_priority(name: &str, cpu: &str, priority: i32) -> Value {
    pod(name, cpu, json!({ "priority": priority }))
}

fn nominated(world: &World, name: &str) -> Option<String> {
    world.get::<Pod>(name).status.as_ref()?.nominated_node_name.clone()
}

#[test]
fn higher_priority_pod_preempts_lower_priority_pods() {
    let mut world = World::new();
    world.node("a", "2", "4Gi");
    world.put(with_priority("low", "1", 0));
    world.put(with_priority("middle", "1", 5));
    world.roll();
    world.put(with_priority("high", "1", 10));
    world.settle();
    let (low, high) = (world.get::<Pod>("low"), world.get::<Pod>("high"));
    assert!(low.metadata.deletion_timestamp.is_some());
    let why = condition(low, "DisruptionTarget").unwrap();
    assert_eq!(why.reason.as_deref(), Some("PreemptionByScheduler"));
    assert!(world.get::<Pod>("middle").metadata.deletion_timestamp.is_none());
    assert_eq!(nominated(&world, "high").as_deref(), Some("a"));
    let waits = condition(high, "PodScheduled").unwrap().message.clone().unwrap();
    assert!(waits.ends_with("Preempting lower-priority pods on node a."), "{waits}");
    let uid = high.metadata.uid.clone().unwrap();
    assert_eq!(world.messages("Preempted"), [format!("Preempted by pod {uid} on node a")]);
    // The controllers wait until the capacity is free, and no lower-priority pod gets it.
    assert_eq!(world.full_pass(), Vec::<String>::new());
    world.put(with_priority("later", "1", 9));
    world.settle();
    assert!(world.get::<Pod>("middle").metadata.deletion_timestamp.is_some());
    world.roll();
    assert_eq!(node(world.get::<Pod>("high")), Some("a"));
    assert_eq!(node(world.get::<Pod>("later")), Some("a"));
}

/// The owner of an evicted pod creates a new one, which waits and evicts no other.
#[test]
fn replacements_of_preempted_pods_do_not_preempt_again() {
    let mut world = World::new();
    for name in ["a", "b"] {
        world.node(name, "2", "4Gi");
    }
    let of_class = |name: &str, replicas, priority: i32| {
        let mut value = deployment(name, replicas, "web:1", json!({}));
        let spec = &mut value["spec"]["template"]["spec"];
        spec["containers"][0]["resources"] = json!({ "requests": { "cpu": "1" } });
        spec["priorityClassName"] = name.into();
        let class = json!({
            "apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass",
            "metadata": { "name": name }, "value": priority,
        });
        [class, value]
    };
    of_class("low", 4, 1).into_iter().for_each(|value| world.put(value));
    world.roll();
    of_class("high", 3, 2).into_iter().for_each(|value| world.put(value));
    world.roll();
    let on_nodes = |world: &World, of: &str| {
        let bound = world.bound().into_iter().filter(|(key, _)| key.name.starts_with(of));
        bound.count()
    };
    assert_eq!((on_nodes(&world, "high"), on_nodes(&world, "low")), (3, 1));
    assert_eq!(world.messages("Preempted").len(), 3);
    assert_eq!(world.full_pass(), Vec::<String>::new());
}

#[test]
fn preemption_policy_never_evicts_nothing_and_reports_why() {
    let mut world = World::new();
    world.node("a", "1", "4Gi");
    world.put(with_priority("low", "1", 0));
    world.roll();
    world.put(pod("polite", "1", json!({ "priority": 10, "preemptionPolicy": "Never" })));
    world.settle();
    assert!(world.get::<Pod>("low").metadata.deletion_timestamp.is_none());
    let message = world.messages("FailedScheduling").concat();
    assert!(
        message.ends_with("preemption: not eligible due to preemptionPolicy=Never."),
        "{message}"
    );
}

/// A pod stops waiting for capacity on a node that no longer accepts new pods.
#[test]
fn nominated_node_is_cleared_when_the_node_is_cordoned() {
    let mut world = World::new();
    world.node("a", "1", "4Gi");
    world.put(with_priority("low", "1", 0));
    world.roll();
    world.put(with_priority("high", "1", 10));
    world.settle();
    assert_eq!(nominated(&world, "high").as_deref(), Some("a"));
    world.edit::<Node>("a", |node| node["spec"]["unschedulable"] = true.into());
    world.settle();
    assert_eq!(nominated(&world, "high"), None);
    assert!(world.view().object(&Key::of::<Node>("", "a")).is_some());
}
