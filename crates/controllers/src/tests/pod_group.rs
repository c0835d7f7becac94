//! Groups of pods that start together or not at all.

use expect_test::expect;
use k8s_openapi::api::core::v1::Pod;
use model::Object;
use serde_json::{Value, json};
use state::{Command, Expect, Op, Part};

use super::world::{World, pod};

/// Two nodes, each with capacity for one pod with one CPU, and the PodGroup kind as the scheduler
/// plugins define it.
fn world() -> World {
    let mut world = World::new();
    ["a", "b"].iter().for_each(|name| world.node(name, "1", "4Gi"));
    let anything = json!({ "openAPIV3Schema": {
        "type": "object", "x-kubernetes-preserve-unknown-fields": true } });
    world.put(json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": { "name": "podgroups.scheduling.x-k8s.io" },
        "spec": {
            "group": "scheduling.x-k8s.io", "scope": "Namespaced",
            "names": { "plural": "podgroups", "singular": "podgroup", "kind": "PodGroup",
                "listKind": "PodGroupList" },
            "versions": [{ "name": "v1alpha1", "served": true, "storage": true,
                "schema": anything }],
        },
    }));
    world.settle();
    world
}

fn group(world: &mut World, least: u32) {
    let value = json!({
        "apiVersion": "scheduling.x-k8s.io/v1alpha1", "kind": "PodGroup",
        "metadata": { "name": "train", "namespace": "default" }, "spec": { "minMember": least },
    });
    let object = Object::from_value(&value).unwrap();
    let put = Op::Put { object, expect: Expect::Any, part: Part::Main };
    world.done(vec![Command::Write(vec![put])]);
}

fn member(name: &str) -> Value {
    let mut value = pod(name, "1", json!({}));
    value["metadata"]["labels"]["scheduling.x-k8s.io/pod-group"] = "train".into();
    value
}

fn nodes(world: &World) -> Vec<Option<String>> {
    let pods = world.all::<Pod>();
    pods.iter().map(|(_, pod)| pod.spec.as_ref().unwrap().node_name.clone()).collect()
}

/// The reasons why pods wait, each once.
fn why(world: &World) -> String {
    let reason = |(_, pod): &(&Object, &Pod)| {
        let scheduled =
            controller_core::pods::condition(pod, "PodScheduled").filter(|c| c.status == "False");
        scheduled.and_then(|c| c.message.clone())
    };
    let mut reasons: Vec<String> = world.all::<Pod>().iter().filter_map(reason).collect();
    reasons.dedup();
    reasons.join("\n")
}

#[test]
fn pod_group_is_scheduled_all_or_nothing() {
    let mut world = world();
    world.put(member("p1"));
    world.settle();
    expect!["PodGroup default/train not found; its pods are waiting for it."]
        .assert_eq(&why(&world));
    group(&mut world, 3);
    world.settle();
    expect!["PodGroup default/train requires 3 pods to start together, but has only 1."]
        .assert_eq(&why(&world));
    world.put(member("p2"));
    world.put(member("p3"));
    world.settle();
    expect!["PodGroup default/train requires 3 pods to start together, but only 2 can be scheduled: 0/2 nodes are available: 2 Insufficient cpu."].assert_eq(&why(&world));
    assert_eq!(nodes(&world), [None, None, None], "none has taken room that it cannot use");
    assert_eq!(world.full_pass(), Vec::<String>::new());
    // Other pods can use the capacity that the group does not take.
    world.put(pod("other", "1", json!({})));
    world.settle();
    assert_eq!(nodes(&world).iter().flatten().count(), 1);
    world.delete::<Pod>("default", "other");
    world.node("c", "1", "4Gi");
    world.roll();
    let mut together: Vec<String> = nodes(&world).into_iter().flatten().collect();
    together.sort();
    assert_eq!(together, ["a", "b", "c"]);
}

/// A replacement pod must not wait for pods that have terminated.
#[test]
fn running_pod_group_schedules_replacement_pods_individually() {
    let mut world = world();
    group(&mut world, 2);
    world.put(member("p1"));
    world.put(member("p2"));
    world.roll();
    assert_eq!(nodes(&world).iter().flatten().count(), 2);
    world.delete::<Pod>("default", "p1");
    world.roll();
    world.put(member("p3"));
    world.roll();
    assert_eq!(nodes(&world).iter().flatten().count(), 2);
    world.put(member("p4"));
    world.settle();
    expect!["0/2 nodes are available: 2 Insufficient cpu."].assert_eq(&why(&world));
}
