mod neighbours;
mod preempt;
mod reference;

use expect_test::{Expect, expect};
use k8s_openapi::api::core::v1::PodSpec;
use model::{Object, RequestId, Timestamp};
use serde_json::{Value, json};
use state::{Command, Entry, Expect as Assumed, Op, Part, State};

use super::{Cluster, place, requests};

fn node(name: &str, cpu: &str, more: Value) -> Value {
    let mut value = json!({
        "apiVersion": "v1", "kind": "Node",
        "metadata": { "name": name, "labels": { "kubernetes.io/hostname": name } },
        "spec": {},
        "status": {
            "allocatable": { "cpu": cpu, "memory": "4Gi", "pods": "3", "example.com/gpu": "1" },
            "conditions": [{ "type": "Ready", "status": "True" }],
        },
    });
    merge(&mut value, more);
    value
}

fn pod(name: &str, spec: Value) -> Value {
    let mut value = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": { "name": name, "namespace": "default", "uid": name },
        "spec": { "containers": [{ "name": "c", "image": "c:1" }] },
    });
    merge(&mut value["spec"], spec);
    value
}

fn merge(into: &mut Value, from: Value) {
    match (into, from) {
        (Value::Object(into), Value::Object(from)) => {
            from.into_iter().for_each(|(k, v)| merge(into.entry(k).or_insert(Value::Null), v));
        }
        (into, from) => *into = from,
    }
}

fn cpu(amount: &str) -> Value {
    let requests = json!({ "requests": { "cpu": amount } });
    json!({ "containers": [{ "name": "c", "image": "c:1", "resources": requests }] })
}

fn admitted(value: Value) -> Object {
    kinds::admit(value, kinds::Strictness::Strict).unwrap_or_else(|e| panic!("{e:?}")).object
}

fn state(objects: Vec<Value>) -> State {
    let mut state = State::default();
    let ops = objects.into_iter().map(|value| Op::Put {
        object: admitted(value),
        expect: Assumed::Absent,
        part: Part::Main,
    });
    let entry = Entry::new(RequestId(1), Timestamp(0), vec![Command::Write(ops.collect())]);
    state.apply(entry);
    state
}

/// Checks the node that is chosen for a pod, or the reason for none.
fn check(objects: Vec<Value>, new_pod: Value, expect: Expect) {
    let state = state(objects);
    let answer = match place(state.view(), &admitted(new_pod)) {
        Ok(node) => node.to_string(),
        Err(why) => why.to_string(),
    };
    expect.assert_eq(&answer);
}

#[test]
fn refusals_are_worded_as_kubernetes_words_them() {
    let two = || vec![node("a", "2", json!({})), node("b", "2", json!({}))];
    check(Vec::new(), pod("p", json!({})), expect!["no nodes available to schedule pods"]);
    check(two(), pod("p", cpu("3")), expect!["0/2 nodes are available: 2 Insufficient cpu."]);
    check(
        two(),
        pod("p", json!({ "nodeSelector": { "disk": "ssd" } })),
        expect!["0/2 nodes are available: 2 node(s) didn't match Pod's node affinity/selector."],
    );
    let taint =
        json!({ "taints": [{ "key": "node.kubernetes.io/unreachable", "effect": "NoSchedule" }] });
    let mixed = vec![
        node("a", "2", json!({ "spec": taint })),
        node("b", "1", json!({})),
        node("c", "2", json!({ "spec": { "unschedulable": true } })),
        node(
            "d",
            "2",
            json!({ "status": { "conditions": [{ "type": "Ready", "status": "False" }] } }),
        ),
    ];
    check(
        mixed,
        pod("p", cpu("2")),
        expect![
            "0/4 nodes are available: 1 Insufficient cpu, 1 node(s) had untolerated taint \
             {node.kubernetes.io/not-ready: }, 1 node(s) had untolerated taint \
             {node.kubernetes.io/unreachable: }, 1 node(s) were unschedulable."
        ],
    );
    let gpu =
        json!({ "limits": { "example.com/gpu": "2" }, "requests": { "example.com/gpu": "2" } });
    let gpu = json!({ "containers": [{ "name": "c", "image": "c:1", "resources": gpu }] });
    check(
        two(),
        pod("p", gpu),
        expect!["0/2 nodes are available: 2 Insufficient example.com/gpu."],
    );
}

#[test]
fn host_port_conflicts_and_the_pod_limit_filter_nodes() {
    let port = |number: u16| {
        json!({ "containers": [{ "name": "c", "image": "c:1",
        "ports": [{ "containerPort": 80, "hostPort": number }] }] })
    };
    let on = |node: &str, mut value: Value| {
        value["spec"]["nodeName"] = node.into();
        value
    };
    let taken = || vec![node("a", "2", json!({})), on("a", pod("one", port(80)))];
    check(
        taken(),
        pod("p", port(80)),
        expect![
            "0/1 nodes are available: 1 node(s) didn't have free ports for the requested pod ports."
        ],
    );
    check(taken(), pod("p", port(81)), expect!["a"]);
    let mut full = taken();
    full.extend([on("a", pod("two", json!({}))), on("a", pod("three", json!({})))]);
    check(full, pod("p", cpu("2")), expect!["0/1 nodes are available: 1 Too many pods."]);
}

#[test]
fn node_affinity_soft_taints_and_image_locality_select_the_node() {
    let nodes = || {
        let label = |n: &str| json!({ "metadata": { "labels": { "disk": n, "cores": n.len().to_string() } } });
        vec![node("a", "2", label("ssd")), node("b", "2", label("rotating"))]
    };
    let term = |operator: &str, key: &str, values: Value| {
        let expression = json!({ "key": key, "operator": operator, "values": values });
        json!({ "matchExpressions": [expression] })
    };
    let required = |term: Value| {
        json!({ "affinity": { "nodeAffinity": {
            "requiredDuringSchedulingIgnoredDuringExecution": { "nodeSelectorTerms": [term] } } } })
    };
    check(nodes(), pod("p", required(term("In", "disk", json!(["rotating"])))), expect!["b"]);
    check(nodes(), pod("p", required(term("NotIn", "disk", json!(["rotating"])))), expect!["a"]);
    check(nodes(), pod("p", required(term("Gt", "cores", json!(["3"])))), expect!["b"]);
    let preferred = json!({ "affinity": { "nodeAffinity": {
        "preferredDuringSchedulingIgnoredDuringExecution": [
            { "weight": 5, "preference": term("In", "disk", json!(["rotating"])) }] } } });
    check(nodes(), pod("p", preferred), expect!["b"]);
    let soft = json!({ "spec": { "taints": [{ "key": "k", "effect": "PreferNoSchedule" }] } });
    let soft = || vec![node("a", "2", soft.clone()), node("b", "2", json!({}))];
    for name in ["p", "q", "r", "s"] {
        check(soft(), pod(name, json!({})), expect!["b"]);
    }
    let image = json!({ "status": { "images": [{ "names": ["c:1"], "sizeBytes": 900_000_000 }] } });
    let image = || vec![node("a", "2", json!({})), node("b", "2", image.clone())];
    for name in ["p", "q", "r", "s"] {
        check(image(), pod(name, json!({})), expect!["b"]);
    }
}

#[test]
fn cached_results_are_not_shared_between_operating_systems() {
    let linux = json!({ "metadata": { "labels": { "kubernetes.io/os": "linux" } } });
    let state = state(vec![node("a", "2", linux)]);
    let cluster = &mut Cluster::of(state.view());
    assert!(cluster.place(&admitted(pod("p", json!({})))).is_ok());
    assert!(cluster.place(&admitted(pod("q", json!({ "os": { "name": "windows" } })))).is_err());
}

#[test]
fn windows_pods_are_scheduled_only_to_windows_nodes() {
    let of = |os: &str| json!({ "metadata": { "labels": { "kubernetes.io/os": os } } });
    let windows = || pod("p", json!({ "os": { "name": "windows" } }));
    let text =
        expect!["0/1 nodes are available: 1 node(s) didn't match Pod's node affinity/selector."];
    check(vec![node("a", "2", of("linux"))], windows(), text);
    check(
        vec![node("a", "2", of("linux")), node("b", "2", of("windows"))],
        windows(),
        expect!["b"],
    );
    check(
        vec![node("a", "2", of("linux"))],
        pod("p", json!({ "os": { "name": "linux" } })),
        expect!["a"],
    );
}

/// Requests of sidecars are added to those of the containers; of the init containers only the
/// highest request counts.
#[test]
fn requests_are_summed_as_kubernetes_sums_them() {
    let container = |cpu: &str, sidecar: bool| {
        let mut value = json!({ "name": "x", "resources": { "requests": { "cpu": cpu } } });
        if sidecar {
            value["restartPolicy"] = "Always".into();
        }
        value
    };
    let sum = |main: &[&str], init: &[(&str, bool)]| {
        let main: Vec<Value> = main.iter().map(|c| container(c, false)).collect();
        let init: Vec<Value> = init.iter().map(|(c, sidecar)| container(c, *sidecar)).collect();
        let value = json!({ "containers": main, "initContainers": init });
        requests(&serde_json::from_value::<PodSpec>(value).unwrap()).cpu
    };
    assert_eq!(sum(&["100m", "200m"], &[]), 300);
    assert_eq!(sum(&["100m"], &[("500m", false), ("300m", false)]), 500);
    assert_eq!(sum(&["100m"], &[("200m", true)]), 300);
    assert_eq!(sum(&["100m"], &[("200m", true), ("500m", false)]), 700);
    assert_eq!(sum(&["100m"], &[("500m", false), ("200m", true)]), 500);
}

/// The overhead of a runtime class counts as a request, of a new pod and of running ones.
#[test]
fn pod_overhead_counts_toward_requests() {
    let mut heavy = cpu("1");
    heavy["overhead"] = json!({ "cpu": "500m" });
    let nodes = || vec![node("a", "1400m", json!({}))];
    check(nodes(), pod("p", cpu("1")), expect!["a"]);
    check(
        nodes(),
        pod("p", heavy.clone()),
        expect!["0/1 nodes are available: 1 Insufficient cpu."],
    );
    heavy["nodeName"] = "a".into();
    let full = vec![node("a", "2", json!({})), pod("there", heavy)];
    check(full, pod("p", cpu("600m")), expect!["0/1 nodes are available: 1 Insufficient cpu."]);
}

/// 1,000 pods on 100 nodes, where each placement counts for the next: all fit, evenly spread.
#[test]
fn a_thousand_pods_are_spread_over_a_hundred_nodes() {
    let nodes = (0..100).map(|i| {
        let more = json!({ "status": { "allocatable": { "pods": "110" } } });
        node(&format!("n{i:03}"), "4", more)
    });
    let state = state(nodes.collect());
    let mut cluster = Cluster::of(state.view());
    let mut counts = std::collections::BTreeMap::new();
    for i in 0..1000 {
        let pod = admitted(pod(&format!("p{i}"), cpu("250m")));
        let node = cluster.place(&pod).unwrap_or_else(|why| panic!("{why}"));
        cluster.assume(&pod, &node);
        *counts.entry(node).or_insert(0) += 1;
    }
    assert_eq!(counts.len(), 100);
    assert!(counts.values().all(|n| *n == 10), "{counts:?}");
}
