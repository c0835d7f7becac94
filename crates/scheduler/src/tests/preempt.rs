//! The choice of pods to evict for a pod of higher priority.

use expect_test::{Expect, expect};
use model::Selector;
use serde_json::{Value, json};

use super::{admitted, cpu, merge, node, pod, state};
use crate::{Budget, Cluster, Preemption};

/// A pod that has been running on a node since this time, in seconds.
fn on(at: &str, name: &str, priority: i32, amount: &str, since: i64) -> Value {
    let mut value = pod(name, cpu(amount));
    merge(&mut value["spec"], json!({ "nodeName": at, "priority": priority }));
    value["metadata"]["labels"] = json!({ "app": name });
    let since = model::Timestamp(since * 1000).to_time();
    value["status"] = json!({ "phase": "Running", "startTime": since });
    value
}

fn asking(priority: i32, amount: &str) -> Value {
    let mut value = pod("vip", cpu(amount));
    value["spec"]["priority"] = priority.into();
    value
}

fn rooms(objects: Vec<Value>, budgets: Vec<Budget>, new_pods: Vec<Value>) -> String {
    let state = state(objects);
    let mut cluster = Cluster::of(state.view());
    let mut preemption = Preemption::of(state.view(), budgets);
    let mut lines = Vec::new();
    for pod in new_pods.into_iter().map(admitted) {
        assert!(cluster.place(&pod).is_err(), "it fits as things are");
        let Some(room) = preemption.find_preemption(&mut cluster, &pod) else {
            lines.push("no room".to_owned());
            continue;
        };
        cluster.assume(&pod, &room.node);
        let names: Vec<&str> = room.victims.iter().map(|pod| &*pod.key().name).collect();
        lines.push(format!("{} without [{}]", room.node, names.join(" ")));
    }
    lines.join("\n")
}

fn check(objects: Vec<Value>, new_pod: Value, expect: Expect) {
    expect.assert_eq(&rooms(objects, Vec::new(), vec![new_pod]));
}

#[test]
fn preemption_evicts_only_as_many_lower_priority_pods_as_needed() {
    let full = || {
        vec![
            node("a", "2", json!({})),
            on("a", "low", 1, "500m", 0),
            on("a", "middle", 5, "500m", 0),
            on("a", "high", 10, "1", 0),
        ]
    };
    check(full(), asking(10, "400m"), expect!["a without [low]"]);
    check(full(), asking(10, "1"), expect!["a without [middle low]"]);
    check(full(), asking(10, "1100m"), expect!["no room"]);
    check(full(), asking(5, "600m"), expect!["no room"]);
    check(full(), asking(1, "100m"), expect!["no room"]);
    let mut polite = asking(10, "400m");
    polite["spec"]["preemptionPolicy"] = "Never".into();
    check(full(), polite, expect!["no room"]);
}

/// The order of preference: pods of the lowest priority, then the fewest pods, then those that ran
/// for the shortest time.
#[test]
fn preemption_picks_the_node_with_the_least_disruption() {
    let two = |a: Vec<Value>, b: Vec<Value>| {
        let nodes = vec![node("a", "2", json!({})), node("b", "2", json!({}))];
        nodes.into_iter().chain(a).chain(b).collect::<Vec<_>>()
    };
    let lower = two(
        vec![on("a", "five", 5, "2", 0)],
        vec![on("b", "three", 3, "1", 0), on("b", "two", 2, "1", 0)],
    );
    check(lower, asking(10, "2"), expect!["b without [three two]"]);
    let fewer = two(
        vec![on("a", "one", 3, "2", 0)],
        vec![on("b", "three", 3, "1", 0), on("b", "two", 2, "1", 0)],
    );
    check(fewer, asking(10, "2"), expect!["a without [one]"]);
    let younger = two(vec![on("a", "old", 3, "2", 10)], vec![on("b", "young", 3, "2", 20)]);
    check(younger, asking(10, "2"), expect!["a without [old]"]);
}

/// No pod is evicted from a node that would reject the new pod anyway.
#[test]
fn no_pod_is_preempted_on_a_node_that_would_still_not_fit() {
    let cordoned = json!({ "spec": { "unschedulable": true } });
    let objects = vec![node("a", "2", cordoned), on("a", "low", 1, "2", 0)];
    check(objects, asking(10, "1"), expect!["no room"]);
}

#[test]
fn preemption_avoids_violating_pdbs_when_possible() {
    let objects = || {
        vec![
            node("a", "2", json!({})),
            node("b", "2", json!({})),
            on("a", "guarded", 1, "2", 0),
            on("b", "free", 5, "2", 0),
        ]
    };
    let budget = || {
        let labels = [("app".to_owned(), "guarded".to_owned())];
        let selector = Selector::from_labels(labels.iter().map(|(k, v)| (k, v)));
        vec![Budget { namespace: "default".to_owned(), selector, allowed: 0 }]
    };
    let new_pods = || vec![asking(10, "2"), asking(10, "2")];
    expect![[r#"
        a without [guarded]
        b without [free]"#]]
    .assert_eq(&rooms(objects(), Vec::new(), new_pods()));
    expect![[r#"
        b without [free]
        a without [guarded]"#]]
    .assert_eq(&rooms(objects(), budget(), new_pods()));
}

/// A new pod may wait for the capacity of a terminating pod; that capacity is given out only once.
#[test]
fn capacity_of_a_terminating_pod_is_given_to_only_one_preemptor() {
    let mut leaving = on("a", "leaving", 1, "1", 0);
    leaving["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
    let objects = vec![node("a", "2", json!({})), leaving, on("a", "low", 1, "1", 0)];
    let new_pods = vec![asking(10, "1"), asking(10, "1"), asking(10, "1")];
    expect![[r#"
        a without [low]
        a without [leaving]
        no room"#]]
    .assert_eq(&rooms(objects, Vec::new(), new_pods));
}

/// Evicting the pod that uses a host port frees the port.
#[test]
fn preemption_frees_a_host_port() {
    let port = json!([{ "containerPort": 80, "hostPort": 80 }]);
    let mut holder = on("a", "holder", 1, "100m", 0);
    holder["spec"]["containers"][0]["ports"] = port.clone();
    let mut new_pod = asking(10, "100m");
    new_pod["spec"]["containers"][0]["ports"] = port;
    let objects = vec![node("a", "2", json!({})), holder, on("a", "other", 1, "100m", 0)];
    check(objects, new_pod, expect!["a without [holder]"]);
}

/// Running pods whose anti-affinity excludes the new pod are evicted too, and a trial leaves no
/// trace in the cluster's data.
#[test]
fn preemption_evicts_pods_that_conflict_by_anti_affinity() {
    let apart = |app: &str| {
        json!({ "podAntiAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": [{
            "topologyKey": "kubernetes.io/hostname",
            "labelSelector": { "matchLabels": { "app": app } },
        }] } })
    };
    let mut hermit = on("a", "hermit", 1, "100m", 0);
    hermit["spec"]["affinity"] = apart("vip");
    let mut vip = asking(10, "100m");
    vip["metadata"]["labels"] = json!({ "app": "vip" });
    vip["spec"]["affinity"] = apart("rival");
    let others = [on("a", "rival", 2, "100m", 0), on("a", "bystander", 1, "100m", 0)];
    let nodes = [node("a", "2", json!({})), node("b", "50m", json!({}))];
    let objects: Vec<Value> = nodes.into_iter().chain(others).chain([hermit]).collect();
    check(objects.clone(), vip.clone(), expect!["a without [rival hermit]"]);
    let (state, vip) = (state(objects), admitted(vip));
    let mut cluster = Cluster::of(state.view());
    let before = cluster.refusals(&vip);
    assert!(Preemption::of(state.view(), Vec::new()).find_preemption(&mut cluster, &vip).is_some());
    assert_eq!(cluster.refusals(&vip), before);
}
