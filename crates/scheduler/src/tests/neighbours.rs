//! Affinity, anti-affinity, and topology spread.

use expect_test::expect;
use serde_json::{Value, json};

use super::{check, merge, node, pod};

fn labelled(name: &str, labels: Value, spec: Value) -> Value {
    let mut value = pod(name, spec);
    value["metadata"]["labels"] = labels;
    value
}

/// A pod that runs on a node.
fn on(at: &str, name: &str, labels: Value, mut spec: Value) -> Value {
    merge(&mut spec, json!({ "nodeName": at }));
    labelled(name, labels, spec)
}

fn zoned(name: &str, zone: &str) -> Value {
    let labels = json!({ "topology.kubernetes.io/zone": zone });
    node(name, "2", json!({ "metadata": { "labels": labels } }))
}

/// The nodes `a` and `b` in the zone `x`, and `c` in `y`.
fn zones() -> Vec<Value> {
    vec![zoned("a", "x"), zoned("b", "x"), zoned("c", "y")]
}

const ZONE: &str = "topology.kubernetes.io/zone";
const HOST: &str = "kubernetes.io/hostname";

fn term(app: &str, key: &str) -> Value {
    json!({ "labelSelector": { "matchLabels": { "app": app } }, "topologyKey": key })
}

fn required(kind: &str, term: Value) -> Value {
    json!({ "affinity": { kind: { "requiredDuringSchedulingIgnoredDuringExecution": [term] } } })
}

fn preferred(kind: &str, weight: u32, term: Value) -> Value {
    let preferred = json!({ "weight": weight, "podAffinityTerm": term });
    json!({ "affinity": { kind: { "preferredDuringSchedulingIgnoredDuringExecution": [preferred] } } })
}

fn with(mut objects: Vec<Value>, more: Vec<Value>) -> Vec<Value> {
    objects.extend(more);
    objects
}

#[test]
fn required_pod_affinity_colocates_pods() {
    let friend = || with(zones(), vec![on("c", "db", json!({ "app": "db" }), json!({}))]);
    let near = |key| pod("p", required("podAffinity", term("db", key)));
    check(friend(), near(ZONE), expect!["c"]);
    check(friend(), near(HOST), expect!["c"]);
    check(
        zones(),
        near(ZONE),
        expect!["0/3 nodes are available: 3 node(s) didn't match pod affinity rules."],
    );
    // The first pod of a group with affinity to itself may start on any node.
    let own = || labelled("p", json!({ "app": "db" }), required("podAffinity", term("db", "rack")));
    check(
        zones(),
        own(),
        expect!["0/3 nodes are available: 3 node(s) didn't match pod affinity rules."],
    );
    let rack = node("d", "2", json!({ "metadata": { "labels": { "rack": "1" } } }));
    check(with(zones(), vec![rack]), own(), expect!["d"]);
}

#[test]
fn required_pod_anti_affinity_separates_pods() {
    let one = || with(zones(), vec![on("a", "web", json!({ "app": "web" }), json!({}))]);
    let apart = |key| pod("p", required("podAntiAffinity", term("web", key)));
    check(one(), apart(ZONE), expect!["c"]);
    let all =
        ["a", "b", "c"].map(|at| on(at, &format!("w{at}"), json!({ "app": "web" }), json!({})));
    check(
        with(zones(), all.into()),
        apart(HOST),
        expect!["0/3 nodes are available: 3 node(s) didn't match pod anti-affinity rules."],
    );
    // The anti-affinity of running pods counts too.
    let hermit = required("podAntiAffinity", term("web", ZONE));
    let alone = || {
        let hermits = [("a", "one"), ("c", "two")];
        hermits.map(|(at, name)| on(at, name, json!({ "app": "hermit" }), hermit.clone())).into()
    };
    check(
        with(zones(), alone()),
        labelled("p", json!({ "app": "web" }), json!({})),
        expect![
            "0/3 nodes are available: 3 node(s) didn't satisfy existing pods anti-affinity rules."
        ],
    );
    check(
        with(vec![zoned("d", "z")], with(zones(), alone())),
        labelled("p", json!({ "app": "web" }), json!({})),
        expect!["d"],
    );
}

#[test]
fn pod_affinity_honors_namespaces_and_namespace_selector() {
    let namespace = |name: &str, team: &str| {
        json!({ "apiVersion": "v1", "kind": "Namespace",
            "metadata": { "name": name, "labels": { "team": team } } })
    };
    let objects = || {
        let mut far = on("c", "db", json!({ "app": "db" }), json!({}));
        far["metadata"]["namespace"] = "other".into();
        with(zones(), vec![namespace("other", "red"), far])
    };
    let near = |more: Value| {
        let mut term = term("db", HOST);
        merge(&mut term, more);
        pod("p", required("podAffinity", term))
    };
    let nowhere = || expect!["0/3 nodes are available: 3 node(s) didn't match pod affinity rules."];
    check(objects(), near(json!({})), nowhere());
    check(objects(), near(json!({ "namespaces": ["other"] })), expect!["c"]);
    check(objects(), near(json!({ "namespaceSelector": {} })), expect!["c"]);
    let team = |name: &str| json!({ "namespaceSelector": { "matchLabels": { "team": name } } });
    check(objects(), near(team("red")), expect!["c"]);
    check(objects(), near(team("blue")), nowhere());
}

/// `matchLabelKeys` select the pods of the same version, `mismatchLabelKeys` all others.
#[test]
fn match_and_mismatch_label_keys_use_the_labels_of_the_incoming_pod() {
    let objects = || {
        let web = |at: &str, version: &str| {
            on(at, &format!("w{version}"), json!({ "app": "web", "version": version }), json!({}))
        };
        with(zones(), vec![web("a", "1"), web("c", "2")])
    };
    let near = |field: &str| {
        let mut term = term("web", HOST);
        term[field] = json!(["version"]);
        labelled("p", json!({ "app": "web", "version": "2" }), required("podAffinity", term))
    };
    check(objects(), near("matchLabelKeys"), expect!["c"]);
    check(objects(), near("mismatchLabelKeys"), expect!["a"]);
}

#[test]
fn affinity_of_incoming_and_existing_pods_is_scored() {
    let friend = |spec: Value| with(zones(), vec![on("c", "db", json!({ "app": "db" }), spec)]);
    for name in ["p", "q", "r", "s"] {
        let near = preferred("podAffinity", 100, term("db", HOST));
        check(friend(json!({})), pod(name, near), expect!["c"]);
        let away = preferred("podAntiAffinity", 100, term("db", HOST));
        let both = with(friend(json!({})), vec![on("a", "x", json!({ "app": "db" }), json!({}))]);
        check(both, pod(name, away), expect!["b"]);
        // A running pod has an affinity to the new pod, which has none itself.
        let web = || labelled(name, json!({ "app": "web" }), json!({}));
        let wants = preferred("podAffinity", 100, term("web", HOST));
        check(friend(wants), web(), expect!["c"]);
        check(friend(required("podAffinity", term("web", HOST))), web(), expect!["c"]);
    }
}

fn spread(key: &str, skew: u32, more: Value) -> Value {
    let mut constraint = json!({ "topologyKey": key, "maxSkew": skew,
        "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": { "matchLabels": { "app": "web" } } });
    merge(&mut constraint, more);
    json!({ "topologySpreadConstraints": [constraint] })
}

fn web(spec: Value) -> Value {
    labelled("p", json!({ "app": "web" }), spec)
}

fn running(at: &[&str]) -> Vec<Value> {
    let pod =
        |(i, at): (usize, &&str)| on(at, &format!("w{i}"), json!({ "app": "web" }), json!({}));
    at.iter().enumerate().map(pod).collect()
}

#[test]
fn topology_spread_constraint_enforces_max_skew() {
    let objects = |at: &[&str]| with(zones(), running(at));
    check(objects(&["a"]), web(spread(ZONE, 1, json!({}))), expect!["c"]);
    check(objects(&["a", "c", "c"]), web(spread(HOST, 1, json!({}))), expect!["b"]);
    check(
        objects(&["a", "b"]),
        web(merged(spread(ZONE, 1, json!({})), json!({ "nodeSelector": { HOST: "a" } }))),
        expect!["a"],
    );
    check(
        objects(&["a", "b"]),
        web(merged(
            spread(ZONE, 1, json!({ "nodeAffinityPolicy": "Ignore" })),
            json!({ "nodeSelector": { HOST: "a" } }),
        )),
        expect![
            "0/3 nodes are available: 1 node(s) didn't match pod topology spread constraints, 2 \
             node(s) didn't match Pod's node affinity/selector."
        ],
    );
    check(
        zones(),
        web(spread("rack", 1, json!({}))),
        expect![
            "0/3 nodes are available: 3 node(s) didn't match pod topology spread constraints \
             (missing required label)."
        ],
    );
    // With two zones instead of the required three, the lowest count is zero.
    check(
        objects(&["a", "c"]),
        web(spread(ZONE, 1, json!({ "minDomains": 3 }))),
        expect!["0/3 nodes are available: 3 node(s) didn't match pod topology spread constraints."],
    );
}

fn merged(mut one: Value, other: Value) -> Value {
    merge(&mut one, other);
    one
}

/// With a policy that honors taints, a zone whose nodes the pod does not tolerate does not count.
#[test]
fn node_taints_policy_honor_excludes_tainted_nodes_from_the_skew() {
    let objects = || {
        let taint = json!({ "spec": { "taints": [{ "key": "k", "effect": "NoSchedule" }] } });
        let nodes = vec![zoned("a", "x"), merged(zoned("c", "y"), taint)];
        with(nodes, running(&["a"]))
    };
    check(
        objects(),
        web(spread(ZONE, 1, json!({}))),
        expect![
            "0/2 nodes are available: 1 node(s) didn't match pod topology spread constraints, 1 \
             node(s) had untolerated taint {k: }."
        ],
    );
    check(objects(), web(spread(ZONE, 1, json!({ "nodeTaintsPolicy": "Honor" }))), expect!["a"]);
}

/// Pods of one owner without constraints go to different nodes, and preferably to different zones.
#[test]
fn pods_of_one_owner_are_spread_by_default() {
    let owned = |mut pod: Value| {
        pod["metadata"]["ownerReferences"] = json!([{ "apiVersion": "apps/v1",
            "kind": "ReplicaSet", "name": "web", "uid": "web", "controller": true }]);
        pod
    };
    let there = |at| vec![owned(on(at, "w", json!({}), json!({})))];
    for name in ["p", "q", "r", "s"] {
        check(with(zones(), there("a")), owned(pod(name, json!({}))), expect!["c"]);
    }
    let soft = json!({ "whenUnsatisfiable": "ScheduleAnyway" });
    check(with(zones(), running(&["a", "b"])), web(spread(ZONE, 1, soft)), expect!["c"]);
}
