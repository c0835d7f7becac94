use admission::TIMES;
use k8s_openapi::api::core::v1::{ConfigMap, Node, Pod};
use model::{NodeName, Timestamp};
use serde_json::json;

use super::world::{World, deployment, pod};
use crate::WorkQueue;

const UNREACHABLE: [&str; 2] =
    ["node.kubernetes.io/unreachable:NoSchedule", "node.kubernetes.io/unreachable:NoExecute"];

fn world(names: &[&str]) -> World {
    let mut world = World::new();
    for name in names {
        world.node(name, "8", "8Gi");
    }
    world
}

/// Advances time while only these nodes send heartbeats.
fn record_message(world: &mut World, seconds: i64, names: &[&str]) {
    world.wait(seconds);
    for name in names {
        world.last_contacts.insert(NodeName::new(name), world.now);
    }
    world.settle();
}

fn ready(world: &World, node: &str) -> String {
    let status = world.get::<Node>(node).status.clone().unwrap();
    status.conditions.unwrap().into_iter().find(|c| c.type_ == "Ready").unwrap().status
}

fn ready_pods(world: &World) -> usize {
    world.all::<Pod>().iter().filter(|(_, p)| controller_core::pods::is_ready(p)).count()
}

/// An unreachable node is tainted, loses its pods after 300 seconds, and recovers.
#[test]
fn unreachable_node_is_tainted_evicted_after_300_seconds_and_recovers() {
    let mut world = world(&["a", "b", "c"]);
    world.put(deployment("web", 3, "web:1", json!({})));
    world.roll();
    assert_eq!(ready_pods(&world), 3);
    record_message(&mut world, 40, &["a", "b"]);
    assert_eq!(ready(&world, "c"), "True");
    record_message(&mut world, 10, &["a", "b"]);
    assert_eq!(ready(&world, "c"), "Unknown");
    assert_eq!(world.taints("c"), UNREACHABLE);
    // The pods there get no requests any more, but are not replaced yet.
    assert_eq!((ready_pods(&world), world.all::<Pod>().len()), (2, 3));
    record_message(&mut world, 299, &["a", "b"]);
    assert_eq!(world.all::<Pod>().len(), 3);
    record_message(&mut world, 1, &["a", "b"]);
    assert_eq!(world.messages("TaintManagerEviction").len(), 1);
    assert_eq!(world.all::<Pod>().iter().filter(|(o, _)| !o.is_terminating()).count(), 3);
    record_message(&mut world, 5, &["a", "b", "c"]);
    assert_eq!(ready(&world, "c"), "True");
    assert!(world.taints("c").is_empty());
    assert!(world.get::<Node>("c").metadata.annotations.as_ref().is_none_or(|a| a.is_empty()));
    world.roll();
    assert_eq!((ready_pods(&world), world.all::<Pod>().len()), (3, 3));
    assert_eq!(world.full_pass(), Vec::<String>::new());
}

/// A node that is back in time keeps its pods, ready again.
#[test]
fn briefly_unreachable_node_keeps_its_pods() {
    let mut world = world(&["a", "b", "c"]);
    world.put(deployment("web", 3, "web:1", json!({})));
    world.roll();
    let before = world.bound();
    record_message(&mut world, 60, &["a", "b"]);
    assert_eq!(ready_pods(&world), 2);
    record_message(&mut world, 30, &["a", "b", "c"]);
    assert_eq!(ready_pods(&world), 3);
    assert_eq!(world.bound(), before);
}

/// The agent's report arrives before the leader notices the connection: the node counts as ready,
/// and so do its pods.
#[test]
fn status_report_makes_an_unreachable_node_ready_again() {
    let mut world = world(&["a", "b", "c"]);
    world.put(deployment("web", 3, "web:1", json!({})));
    world.roll();
    record_message(&mut world, 60, &["a", "b"]);
    assert_eq!((ready(&world, "c"), ready_pods(&world)), ("Unknown".to_owned(), 2));
    world.node("c", "4", "8Gi");
    record_message(&mut world, 0, &["a", "b", "c"]);
    assert_eq!((ready(&world, "c"), ready_pods(&world)), ("True".to_owned(), 3));
    assert!(world.taints("c").is_empty());
    assert_eq!(world.full_pass(), Vec::<String>::new());
}

/// No node has contacted a new leader yet. A leader change must not make Services send traffic to
/// the pods of a long-dead node.
#[test]
fn unreachable_node_stays_unknown_after_a_leader_change() {
    let mut world = world(&["a", "b", "c"]);
    world.put(deployment("web", 3, "web:1", json!({})));
    world.roll();
    record_message(&mut world, 60, &["a", "b"]);
    // For its deadlines, the node is treated as last seen when the leader took over.
    world.unheard.insert(NodeName::new("c"));
    record_message(&mut world, 5, &["a", "b", "c"]);
    assert_eq!((ready(&world, "c"), ready_pods(&world)), ("Unknown".to_owned(), 2));
    world.unheard.clear();
    record_message(&mut world, 5, &["a", "b", "c"]);
    assert_eq!((ready(&world, "c"), ready_pods(&world)), ("True".to_owned(), 3));
}

/// When most nodes become unreachable at nearly the same time, the failure is elsewhere: no pods
/// are evicted.
#[test]
fn no_pods_are_evicted_when_most_nodes_are_unreachable() {
    let mut world = world(&["a", "b", "c", "d", "e"]);
    world.put(deployment("web", 5, "web:1", json!({})));
    world.roll();
    let start = world.now;
    for (i, name) in ["b", "c", "d", "e"].into_iter().enumerate() {
        world.last_contacts.insert(NodeName::new(name), Timestamp(start.0 + 1500 * i as i64));
    }
    for _ in 0..80 {
        record_message(&mut world, 5, &["a"]);
        for name in ["b", "c", "d", "e"] {
            assert!(!world.taints(name).iter().any(|t| t.ends_with("NoExecute")));
        }
    }
    assert_eq!(ready(&world, "b"), "Unknown");
    assert!(world.all::<Pod>().iter().all(|(o, _)| !o.is_terminating()));
}

/// Pods are never evicted from the only node.
#[test]
fn pods_are_never_evicted_from_the_only_node() {
    let mut world = world(&["a"]);
    world.put(deployment("web", 1, "web:1", json!({})));
    world.roll();
    for _ in 0..100 {
        record_message(&mut world, 5, &[]);
    }
    assert_eq!(world.taints("a"), [UNREACHABLE[0]]);
    assert!(world.messages("TaintManagerEviction").is_empty());
}

/// When two of many nodes become unreachable at the same time, their pods are evicted one node at a
/// time.
#[test]
fn unreachable_nodes_are_tainted_no_execute_one_at_a_time() {
    let mut world = world(&["a", "b", "c", "d", "e"]);
    let tainted = |world: &World| {
        let execute = |n: &&str| world.taints(n).iter().any(|t| t.ends_with("NoExecute"));
        ["d", "e"].iter().filter(|n| execute(n)).count()
    };
    record_message(&mut world, 50, &["a", "b", "c"]);
    assert_eq!(tainted(&world), 1);
    record_message(&mut world, 9, &["a", "b", "c"]);
    assert_eq!(tainted(&world), 1);
    record_message(&mut world, 1, &["a", "b", "c"]);
    assert_eq!(tainted(&world), 2);
}

#[test]
fn cordoned_node_is_tainted_and_gets_no_new_pods() {
    let mut world = world(&["a", "b"]);
    world.edit::<Node>("a", |node| node["spec"]["unschedulable"] = true.into());
    world.settle();
    assert_eq!(world.taints("a"), ["node.kubernetes.io/unschedulable:NoSchedule"]);
    world.put(pod("one", "100m", json!({})));
    world.settle();
    assert_eq!(world.get::<Pod>("one").spec.as_ref().unwrap().node_name.as_deref(), Some("b"));
    world.edit::<Node>("a", |node| node["spec"]["unschedulable"] = false.into());
    world.settle();
    assert!(world.taints("a").is_empty());
}

/// A user's own taint stays, and evicts the pods that do not tolerate it at once.
#[test]
fn no_execute_taint_evicts_pods_that_do_not_tolerate_it() {
    let mut world = world(&["a"]);
    world.put(pod("plain", "100m", json!({})));
    let toleration = json!({ "key": "maintenance", "operator": "Exists",
        "effect": "NoExecute", "tolerationSeconds": 60 });
    world.put(pod("patient", "100m", json!({ "tolerations": [toleration] })));
    world.roll();
    world.edit::<Node>("a", |node| {
        node["spec"]["taints"] = json!([{ "key": "maintenance", "effect": "NoExecute",
            "timeAdded": "2023-11-14T22:13:20Z" }]);
    });
    world.settle();
    world.assert_sound();
    assert_eq!(world.taints("a"), ["maintenance:NoExecute"]);
    assert!(
        world.view().get::<Pod>("default", "plain").unwrap().metadata.deletion_timestamp.is_some()
    );
    assert!(world.get::<Pod>("patient").metadata.deletion_timestamp.is_none());
    // Reports of the node do not remove the reason of the eviction.
    let key = model::Key::of::<Pod>("default", "plain");
    world.report(&key, true);
    let why =
        controller_core::pods::condition(world.get::<Pod>("plain"), "DisruptionTarget").cloned();
    assert_eq!(why.unwrap().reason.as_deref(), Some("DeletionByTaintManager"));
    world.live(60);
    world.settle();
    assert!(world.get::<Pod>("patient").metadata.deletion_timestamp.is_some());
}

/// On every server, the configured timeout applies to new pods that specify none.
#[test]
fn default_toleration_seconds_follow_the_lost_node_setting() {
    let seconds = |world: &World| {
        let pods = world.all::<Pod>();
        let spec = pods.iter().filter_map(|(_, pod)| pod.spec.as_ref());
        let tolerations = spec.flat_map(|spec| spec.tolerations.iter().flatten());
        tolerations.map(|t| t.toleration_seconds.unwrap()).collect::<Vec<_>>()
    };
    let mut world = world(&["a", "b"]);
    world.timing.lost_node_seconds = 20;
    world.work_queue = WorkQueue::default();
    world.roll();
    let own = json!([{ "key": "node.kubernetes.io/unreachable", "operator": "Exists",
        "effect": "NoExecute", "tolerationSeconds": 40 }]);
    let web = |replicas| {
        let mut web = deployment("web", replicas, "web:1", json!({}));
        web["spec"]["template"]["spec"]["tolerations"] = own.clone();
        web
    };
    world.put(web(1));
    world.roll();
    assert_eq!(seconds(&world), [40, 20], "its own for the one taint, the cluster's for the other");
    assert_eq!(world.full_pass(), Vec::<String>::new());
    // With the default timeout, no trace of the custom one remains.
    world.timing.lost_node_seconds = 300;
    world.work_queue = WorkQueue::default();
    world.roll();
    assert_eq!(world.view().object(&model::Key::of::<ConfigMap>("kube-system", TIMES.0)), None);
    world.put(web(2));
    world.roll();
    let mut seconds = seconds(&world);
    seconds.sort_unstable();
    assert_eq!(seconds, [20, 40, 40, 300]);
}

#[test]
fn pods_of_a_deleted_node_are_replaced_on_other_nodes() {
    let mut world = world(&["a", "b"]);
    world.put(deployment("web", 2, "web:1", json!({})));
    world.roll();
    world.delete::<Node>("", "b");
    world.last_contacts.remove(&NodeName::new("b"));
    world.roll();
    let nodes: Vec<_> = world
        .all::<Pod>()
        .iter()
        .map(|(_, p)| p.spec.as_ref().unwrap().node_name.clone().unwrap())
        .collect();
    assert_eq!(nodes, ["a", "a"]);
}

/// `kubectl taint nodes --all node-role.kubernetes.io/master-` finds a taint to remove, once.
#[test]
fn server_node_starts_with_removable_prefer_no_schedule_taints() {
    let mut world = world(&["n1", "n2"]);
    world.edit::<Node>("n1", |node| {
        node["metadata"]["labels"]["node-role.kubernetes.io/control-plane"] = "".into();
    });
    world.settle();
    let soft = ["control-plane", "master"];
    let soft = soft.map(|role| format!("node-role.kubernetes.io/{role}:PreferNoSchedule"));
    assert_eq!(world.taints("n1"), soft);
    assert_eq!(world.taints("n2"), Vec::<String>::new());
    world.edit::<Node>("n1", |node| node["spec"]["taints"] = json!([]));
    world.settle();
    assert_eq!(world.taints("n1"), Vec::<String>::new());
}
