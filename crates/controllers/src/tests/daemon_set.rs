//! DaemonSets: one pod on each node that accepts it, whatever changes in nodes, pods and templates.

use std::collections::BTreeMap;

use controller_core::pods;
use k8s_openapi::api::{
    apps::v1::{ControllerRevision, DaemonSet},
    core::v1::{Node, Pod, PodStatus},
};
use proptest::{prelude::*, test_runner::Config};
use serde_json::{Value, json};

use super::world::{World, deployment};

fn daemon(image: &str, strategy: Value) -> Value {
    let mut value = deployment("log", 1, image, json!({ "updateStrategy": strategy }));
    value["kind"] = "DaemonSet".into();
    value["spec"].as_object_mut().unwrap().remove("replicas");
    value
}

fn rolling(field: &str, most: &str) -> Value {
    let other = if field == "maxSurge" { "maxUnavailable" } else { "maxSurge" };
    json!({ "type": "RollingUpdate", "rollingUpdate": { field: most, other: 0 } })
}

fn world(nodes: &[&str]) -> World {
    let mut world = World::new();
    nodes.iter().for_each(|name| world.node(name, "4", "8Gi"));
    world
}

/// The images of the running pods, by node.
fn running(world: &World) -> BTreeMap<String, Vec<String>> {
    let mut found: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (object, pod) in world.all::<Pod>() {
        if pods::is_active(object, pod) {
            let image = pod.spec.as_ref().unwrap().containers[0].image.clone().unwrap();
            found.entry(pods::node(pod).unwrap_or("-").to_owned()).or_default().push(image);
        }
    }
    found
}

fn on(nodes: &[&str], image: &str) -> BTreeMap<String, Vec<String>> {
    nodes.iter().map(|node| ((*node).to_owned(), vec![image.to_owned()])).collect()
}

/// The counts of the status: desired, current, ready, updated, available, misscheduled.
fn counts(world: &World) -> [i32; 6] {
    let status = world.get::<DaemonSet>("log").status.clone().unwrap();
    [
        status.desired_number_scheduled,
        status.current_number_scheduled,
        status.number_ready,
        status.updated_number_scheduled.unwrap_or(0),
        status.number_available.unwrap_or(0),
        status.number_misscheduled,
    ]
}

#[test]
fn each_node_has_one_pod_and_new_nodes_get_theirs() {
    let mut world = world(&["a", "b"]);
    world.put(daemon("log:1", json!({})));
    world.roll();
    assert_eq!((running(&world), counts(&world)), (on(&["a", "b"], "log:1"), [2, 2, 2, 2, 2, 0]));
    assert_eq!(world.full_pass(), Vec::<String>::new());
    world.node("c", "4", "8Gi");
    world.roll();
    assert_eq!(running(&world), on(&["a", "b", "c"], "log:1"));
    let pods = world.all::<Pod>();
    let kept = ["not-ready", "unreachable", "unschedulable"];
    for (_, pod) in pods {
        let all = pod.spec.as_ref().unwrap().tolerations.clone().unwrap();
        let keys: Vec<String> = all.into_iter().filter_map(|t| t.key).collect();
        let has = |name: &&str| keys.contains(&format!("node.kubernetes.io/{name}"));
        assert!(kept.iter().all(has), "{keys:?}");
    }
}

/// Labels and taints decide on which nodes the pods run, also when they change; a cordon does not.
#[test]
fn daemon_pods_follow_labels_and_taints_and_stay_on_cordoned_nodes() {
    let mut world = world(&["a", "b", "c"]);
    let mut set = daemon("log:1", json!({}));
    set["spec"]["template"]["spec"]["nodeSelector"] = json!({ "disk": "ssd" });
    world.put(set);
    let label = |world: &mut World, node: &str, disk: &str| {
        world.edit::<Node>(node, |value| value["metadata"]["labels"]["disk"] = disk.into());
    };
    ["a", "b"].iter().for_each(|node| label(&mut world, node, "ssd"));
    world.roll();
    assert_eq!(running(&world), on(&["a", "b"], "log:1"));
    label(&mut world, "a", "hdd");
    world.edit::<Node>("b", |value| value["spec"]["unschedulable"] = true.into());
    world.roll();
    assert_eq!((running(&world), counts(&world)[0]), (on(&["b"], "log:1"), 1));
    let taint = |effect: &str| json!([{ "key": "gpu", "effect": effect }]);
    world.edit::<Node>("b", |value| value["spec"]["taints"] = taint("NoSchedule"));
    world.roll();
    assert_eq!(running(&world), on(&["b"], "log:1"), "a pod that is there stays");
    assert_eq!(counts(&world)[5], 1, "and is where none would be made");
    world.edit::<Node>("b", |value| value["spec"]["taints"] = taint("NoExecute"));
    world.roll();
    assert_eq!(running(&world), BTreeMap::new());
}

/// A pod that a drain deletes is recreated immediately: DaemonSet pods can run on a cordoned node.
#[test]
fn deleted_pod_is_recreated_only_after_it_has_terminated() {
    let mut world = world(&["a"]);
    world.put(daemon("log:1", json!({})));
    world.roll();
    let old = world.bound()[0].clone();
    world.delete::<Pod>("default", &old.0.name);
    world.settle();
    assert_eq!(world.all::<Pod>().len(), 1, "never two on one node");
    world.roll();
    assert_eq!(running(&world), on(&["a"], "log:1"));
    assert_ne!(world.bound()[0].1, old.1);
}

/// A failed pod is replaced after 1, 2, 4 … seconds, so that it does not fill the log.
#[test]
fn failed_pods_are_replaced_with_exponential_backoff() {
    let mut world = world(&["a"]);
    world.put(daemon("log:1", json!({})));
    world.roll();
    let fail = |world: &mut World| {
        let key = world.bound()[0].0.clone();
        let status = PodStatus { phase: Some("Failed".to_owned()), ..PodStatus::default() };
        world.observe(&key, status, false);
        world.settle();
        key
    };
    for seconds in [1, 2, 4, 8] {
        let failed = fail(&mut world);
        assert_eq!(world.bound()[0].0, failed, "not at once");
        world.live(seconds - 1);
        world.settle();
        assert_eq!(world.bound()[0].0, failed, "not before {seconds} s");
        world.live(1);
        world.roll();
        assert_ne!(world.bound()[0].0, failed, "after {seconds} s");
    }
    assert!(world.messages("FailedDaemonPod").len() >= 4);
}

/// `kubectl rollout history` and `undo` read these versions.
#[test]
fn revision_history_is_limited_and_a_reused_revision_becomes_the_newest() {
    let mut world = world(&["a"]);
    let put = |world: &mut World, image: &str| {
        let mut set = daemon(image, json!({}));
        set["spec"]["revisionHistoryLimit"] = 2.into();
        world.put(set);
        world.roll();
    };
    let versions = |world: &World| {
        let all = world.all::<ControllerRevision>().into_iter().map(|(_, revision)| {
            let containers = &revision.data.0["spec"]["template"]["spec"]["containers"];
            (revision.revision.unwrap(), containers[0]["image"].as_str().unwrap().to_owned())
        });
        let mut all: Vec<_> = all.collect();
        all.sort();
        all
    };
    (1..=4).for_each(|n| put(&mut world, &format!("log:{n}")));
    let named = |n: i64, image: &str| (n, image.to_owned());
    assert_eq!(versions(&world), [named(2, "log:2"), named(3, "log:3"), named(4, "log:4")]);
    put(&mut world, "log:2");
    assert_eq!(versions(&world), [named(3, "log:3"), named(4, "log:4"), named(5, "log:2")]);
    assert_eq!(running(&world), on(&["a"], "log:2"));
    assert_eq!(world.full_pass(), Vec::<String>::new());
}

/// Other controllers also write DaemonSet revisions, with their own hash.
#[test]
fn deleting_a_controller_revision_restarts_no_pods() {
    let mut world = world(&["a"]);
    world.put(daemon("log:1", json!({})));
    world.roll();
    let pods = world.bound();
    let (object, _) = world.all::<ControllerRevision>()[0];
    let (name, mut other) = (object.key().name.to_string(), object.value());
    other["metadata"]["name"] = "other".into();
    other["metadata"]["labels"]["controller-revision-hash"] = "other".into();
    other["revision"] = 2.into();
    world.put(other);
    world.delete::<ControllerRevision>("default", &name);
    world.roll();
    assert_eq!(world.all::<ControllerRevision>().len(), 1);
    assert_eq!(world.bound(), pods);
}

/// With `OnDelete` a pod is updated only when a user deletes it.
#[test]
fn on_delete_strategy_updates_only_deleted_pods() {
    let mut world = world(&["a", "b"]);
    world.put(daemon("log:1", json!({ "type": "OnDelete" })));
    world.roll();
    world.put(daemon("log:2", json!({ "type": "OnDelete" })));
    world.roll();
    assert_eq!((running(&world), counts(&world)[3]), (on(&["a", "b"], "log:1"), 0));
    let first = world.bound()[0].0.name.clone();
    world.delete::<Pod>("default", &first);
    world.roll();
    assert_eq!(counts(&world)[3], 1);
}

/// A new version that does not come up stops the update after the first node; a corrected version
/// is rolled out to all nodes.
#[test]
fn broken_update_stops_after_one_node_and_a_fixed_one_completes() {
    let mut world = world(&["a", "b", "c"]);
    world.put(daemon("log:1", json!({})));
    world.roll();
    world.put(daemon("log:bad", json!({})));
    for _ in 0..10 {
        world.settle();
        for (key, _) in world.bound() {
            let object = world.view().object(&key).cloned().unwrap();
            let pod = object.view::<Pod>().unwrap();
            let bad = pod.spec.as_ref().unwrap().containers[0].image.as_deref() == Some("log:bad");
            match object.is_terminating() {
                true => world.observe(&key, PodStatus::default(), true),
                false => world.report(&key, !bad),
            }
        }
    }
    let bad = |world: &World| running(world).values().flatten().filter(|i| *i == "log:bad").count();
    assert_eq!((bad(&world), counts(&world)[4]), (1, 2));
    world.put(daemon("log:3", json!({})));
    world.roll();
    assert_eq!(running(&world), on(&["a", "b", "c"], "log:3"));
}

proptest! {
    #![proptest_config(Config { cases: 24, failure_persistence: None, ..Config::default() })]

    /// In whatever order pods come up, no step of the controllers leaves more nodes without an
    /// available pod than allowed, or puts a second pod on more nodes than allowed; and the rollout
    /// ends.
    #[test]
    fn rolling_update_respects_max_unavailable_and_max_surge(
        surges in any::<bool>(),
        most in 1usize..4,
        reports in prop::collection::vec((0usize..8, any::<bool>()), 0..60),
    ) {
        let names = ["a", "b", "c", "d"];
        let mut world = world(&names);
        let strategy = || rolling(if surges { "maxSurge" } else { "maxUnavailable" }, &format!("{}%", most * 25));
        world.put(daemon("log:1", strategy()));
        world.roll();
        world.put(daemon("log:2", strategy()));
        let available = |world: &World| {
            let pods = world.all::<Pod>().into_iter();
            let ready = pods.filter(|(o, p)| pods::is_active(o, p) && pods::is_ready(p));
            let nodes: std::collections::BTreeSet<_> =
                ready.filter_map(|(_, p)| pods::node(p).map(str::to_owned)).collect();
            nodes.len()
        };
        let least = if surges { 4 } else { 4 - most };
        for (pod, gone) in reports {
            world.step();
            prop_assert!(available(&world) >= least, "{} < {least}", available(&world));
            let doubled = running(&world).values().filter(|images| images.len() > 1).count();
            prop_assert!(doubled <= if surges { most } else { 0 }, "{:?}", running(&world));
            let bound = world.bound();
            let Some((key, _)) = bound.get(pod % bound.len().max(1)) else { continue };
            match world.view().object(key).is_some_and(|o| o.is_terminating()) {
                true if gone => world.observe(key, PodStatus::default(), true),
                true => {}
                false => world.report(key, true),
            }
        }
        world.roll();
        prop_assert_eq!(running(&world), on(&names, "log:2"));
        prop_assert_eq!(world.full_pass(), Vec::<String>::new());
    }
}

#[test]
fn agent_of_a_network_plugin_gets_no_pods() {
    let mut world = world(&["a", "b"]);
    let mut set = daemon("flannel/flannel:v0.26.1", json!({}));
    set["spec"]["template"]["spec"]["hostNetwork"] = true.into();
    world.put(set);
    world.roll();
    assert_eq!((running(&world), counts(&world)), (BTreeMap::new(), [0; 6]));
}
