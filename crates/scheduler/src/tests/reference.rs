//! Compares the fast code with a simple implementation of the rules in Kubernetes' manual, which
//! reads the manifests pod by pod.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Node, Pod};
use model::{Key, Labels, RequestId, Selector, Timestamp};
use proptest::{prelude::*, test_runner::Config};
use serde_json::{Value, json};
use state::{Command, Entry, Expect as Assumed, Op, Part, State};

use super::{admitted, node, pod, state};
use crate::Cluster;

const KEYS: [&str; 2] = ["kubernetes.io/hostname", "zone"];

fn labels(of: &Value) -> Labels {
    serde_json::from_value(of["metadata"]["labels"].clone()).unwrap_or_default()
}

fn selects(selector: &Value, pod: &Value) -> bool {
    let selector = serde_json::from_value(selector.clone()).unwrap();
    Selector::from_label_selector(&selector).unwrap().matches(Some(&labels(pod)))
}

fn terms<'a>(pod: &'a Value, kind: &str) -> impl Iterator<Item = &'a Value> {
    let all = &pod["spec"]["affinity"][kind]["requiredDuringSchedulingIgnoredDuringExecution"];
    all.as_array().into_iter().flatten()
}

/// Whether an affinity term of the pod `of` selects another pod.
fn means(of: &Value, term: &Value, pod: &Value) -> bool {
    let own = json!([of["metadata"]["namespace"]]);
    let names = term.get("namespaces").unwrap_or(&own);
    names.as_array().unwrap().contains(&pod["metadata"]["namespace"])
        && selects(&term["labelSelector"], pod)
}

struct Scene {
    nodes: Vec<Value>,
    /// The pods, each with the name of its node.
    pods: Vec<(String, Value)>,
}

impl Scene {
    fn value(&self, node: &str, key: &str) -> Option<String> {
        let node = self.nodes.iter().find(|n| n["metadata"]["name"] == node)?;
        node["metadata"]["labels"][key].as_str().map(str::to_owned)
    }

    /// The pods in the same domain as a node.
    fn around<'a>(&'a self, node: &str, key: &'a str) -> impl Iterator<Item = &'a Value> {
        let here = self.value(node, key);
        let same = move |at: &str| here.is_some() && self.value(at, key) == here;
        self.pods.iter().filter(move |(at, _)| same(at)).map(|(_, pod)| pod)
    }

    fn allows(&self, pod: &Value, node: &str) -> bool {
        self.is_near(pod, node)
            && self.is_apart(pod, node)
            && self.is_even(pod, node)
            && self.has_capacity(pod, node)
    }

    fn is_near(&self, pod: &Value, node: &str) -> bool {
        let key = |term: &Value| term["topologyKey"].as_str().unwrap().to_owned();
        let all = |other: &Value| terms(pod, "podAffinity").all(|term| means(pod, term, other));
        let there = |term: &Value| self.around(node, &key(term)).any(&all);
        let nobody = |term: &Value| {
            self.value(node, &key(term)).is_some()
                && !self
                    .pods
                    .iter()
                    .any(|(at, other)| self.value(at, &key(term)).is_some() && all(other))
        };
        terms(pod, "podAffinity").all(there) || all(pod) && terms(pod, "podAffinity").all(nobody)
    }

    fn is_apart(&self, pod: &Value, node: &str) -> bool {
        let key = |term: &Value| term["topologyKey"].as_str().unwrap().to_owned();
        let mine =
            |term: &Value| self.around(node, &key(term)).any(|other| means(pod, term, other));
        let theirs = self.pods.iter().any(|(at, other)| {
            terms(other, "podAntiAffinity").any(|term| {
                let here = self.value(node, &key(term));
                here.is_some() && here == self.value(at, &key(term)) && means(other, term, pod)
            })
        });
        !terms(pod, "podAntiAffinity").any(mine) && !theirs
    }

    fn is_even(&self, pod: &Value, node: &str) -> bool {
        let all = pod["spec"]["topologySpreadConstraints"].as_array().cloned().unwrap_or_default();
        let keys: Vec<&str> = all.iter().map(|c| c["topologyKey"].as_str().unwrap()).collect();
        let name = |node: &Value| node["metadata"]["name"].as_str().unwrap().to_owned();
        let counted: Vec<String> = self
            .nodes
            .iter()
            .map(name)
            .filter(|name| keys.iter().all(|key| self.value(name, key).is_some()))
            .collect();
        all.iter().zip(&keys).all(|(constraint, key)| {
            let Some(here) = self.value(node, key) else { return false };
            let alike = |(at, other): &&(String, Value)| {
                counted.contains(at)
                    && other["metadata"]["namespace"] == pod["metadata"]["namespace"]
                    && selects(&constraint["labelSelector"], other)
            };
            let pods_in = |domain: &str| {
                let pods = self.pods.iter().filter(alike);
                pods.filter(|(at, _)| self.value(at, key).as_deref() == Some(domain)).count()
            };
            let domains: BTreeSet<String> =
                counted.iter().filter_map(|at| self.value(at, key)).collect();
            let wanted = constraint["minDomains"].as_u64().unwrap_or(1) as usize;
            let fewest = domains.iter().map(|domain| pods_in(domain)).min().unwrap_or(0);
            let fewest = if domains.len() < wanted { 0 } else { fewest };
            let own = usize::from(selects(&constraint["labelSelector"], pod));
            pods_in(&here) + own <= fewest + constraint["maxSkew"].as_u64().unwrap() as usize
        })
    }

    /// A node has capacity for three pods, and for one pod with each host port.
    fn has_capacity(&self, pod: &Value, node: &str) -> bool {
        let there: Vec<&Value> =
            self.pods.iter().filter(|(at, _)| at == node).map(|(_, pod)| pod).collect();
        let port = |pod: &Value| pod["spec"]["containers"][0]["ports"][0]["hostPort"].clone();
        let taken = there.iter().any(|other| !port(pod).is_null() && port(other) == port(pod));
        there.len() < 3 && !taken
    }
}

fn app() -> impl Strategy<Value = &'static str> {
    prop::sample::select(vec!["red", "blue"])
}

fn term() -> impl Strategy<Value = Value> {
    let space = prop::option::of(prop::sample::select(vec!["default", "other"]));
    (app(), prop::sample::select(KEYS.to_vec()), space).prop_map(|(app, key, namespace)| {
        let mut term = json!({
            "labelSelector": { "matchLabels": { "app": app } }, "topologyKey": key });
        if let Some(namespace) = namespace {
            term["namespaces"] = json!([namespace]);
        }
        term
    })
}

fn constraint() -> impl Strategy<Value = Value> {
    (app(), prop::sample::select(KEYS.to_vec()), 1..3u32, prop::option::of(1..4u32)).prop_map(
        |(app, key, skew, domains)| {
            let mut constraint = json!({
                "labelSelector": { "matchLabels": { "app": app } }, "topologyKey": key,
                "maxSkew": skew, "whenUnsatisfiable": "DoNotSchedule" });
            if let Some(domains) = domains {
                constraint["minDomains"] = domains.into();
            }
            constraint
        },
    )
}

fn pods() -> impl Strategy<Value = Vec<Value>> {
    let some = |of| prop::collection::vec(of, 0..2);
    let namespace = prop::sample::select(vec!["default", "default", "other"]);
    let port = prop::option::weighted(0.2, 80..82u32);
    let one = (
        app(),
        namespace,
        some(term().boxed()),
        some(term().boxed()),
        some(constraint().boxed()),
        port,
    );
    let one = one.prop_map(|(app, namespace, near, apart, spread, port)| {
        let required = |terms| json!({ "requiredDuringSchedulingIgnoredDuringExecution": terms });
        let mut value = pod(
            "p",
            json!({
                "affinity": { "podAffinity": required(near), "podAntiAffinity": required(apart) },
                "topologySpreadConstraints": spread,
            }),
        );
        value["metadata"]["namespace"] = namespace.into();
        value["metadata"]["labels"] = json!({ "app": app });
        if let Some(port) = port {
            value["spec"]["containers"][0]["ports"] =
                json!([{ "containerPort": port, "hostPort": port }]);
        }
        value
    });
    prop::collection::vec(one, 1..14)
}

fn nodes() -> impl Strategy<Value = Vec<Value>> {
    let zones = prop::collection::vec(prop::option::of(0..3u32), 1..5);
    zones.prop_map(|zones| {
        let node = |(i, zone): (usize, Option<u32>)| {
            let mut value = node(&format!("n{i}"), "4", json!({}));
            if let Some(zone) = zone {
                value["metadata"]["labels"]["zone"] = zone.to_string().into();
            }
            value
        };
        zones.into_iter().enumerate().map(node).collect()
    })
}

/// A change of a cluster.
#[derive(Clone, Debug)]
enum Change {
    /// A new pod on a node; it replaces a pod of the same name.
    Pod(usize, Value),
    /// A pod is deleted.
    Gone(usize),
    /// A node is new or changes.
    Node(usize, Option<u32>, bool),
    /// A node is deleted.
    Lost(usize),
}

fn changes() -> impl Strategy<Value = Vec<Change>> {
    let pods = pods().prop_map(|mut pods| pods.remove(0));
    let zone = prop::option::of(0..3u32);
    let change = prop_oneof![
        6 => (0..4usize, pods).prop_map(|(node, pod)| Change::Pod(node, pod)),
        2 => (0..6usize).prop_map(Change::Gone),
        2 => (0..4usize, zone, any::<bool>()).prop_map(|(n, zone, cordon)| Change::Node(n, zone, cordon)),
        1 => (0..4usize).prop_map(Change::Lost),
    ];
    prop::collection::vec(change, 1..16)
}

fn apply(state: &mut State, number: usize, change: Change) {
    let put =
        |value: Value| Op::Put { object: admitted(value), expect: Assumed::Any, part: Part::Main };
    let delete = |key| Op::Delete { key, uid: String::new(), grace_seconds: Some(0) };
    let op = match change {
        Change::Pod(at, mut pod) => {
            pod["metadata"]["name"] = format!("p{}", number % 6).into();
            pod["spec"]["nodeName"] = format!("n{at}").into();
            put(pod)
        }
        Change::Gone(pod) => delete(Key::of::<Pod>("default", &format!("p{pod}"))),
        Change::Node(at, zone, cordon) => {
            let mut value = node(&format!("n{at}"), "4", json!({}));
            value["spec"]["unschedulable"] = cordon.into();
            if let Some(zone) = zone {
                value["metadata"]["labels"]["zone"] = zone.to_string().into();
            }
            put(value)
        }
        Change::Lost(at) => delete(Key::of::<Node>("", &format!("n{at}"))),
    };
    let id = RequestId(number as u128 + 2);
    state.apply(Entry::new(id, Timestamp(0), vec![Command::Write(vec![op])]));
}

proptest! {
    #![proptest_config(Config { cases: 64, failure_persistence: None, ..Config::default() })]

    /// A node accepts a pod exactly when the rules allow it, whatever was placed before.
    #[test]
    fn node_filtering_matches_the_reference_implementation(nodes in nodes(), pods in pods()) {
        let state = state(nodes.clone());
        let mut cluster = Cluster::of(state.view());
        let mut scene = Scene { nodes, pods: Vec::new() };
        for (i, mut pod) in pods.into_iter().enumerate() {
            pod["metadata"]["name"] = format!("p{i}").into();
            pod["metadata"]["uid"] = format!("p{i}").into();
            let object = admitted(pod.clone());
            for (node, reason) in cluster.refusals(&object) {
                let allowed = scene.allows(&pod, node.as_str());
                prop_assert_eq!(reason.is_empty(), allowed, "{} on {}: {}", pod, node, reason);
            }
            if let Ok(node) = cluster.place(&object) {
                prop_assert!(scene.allows(&pod, node.as_str()));
                cluster.assume(&object, &node);
                scene.pods.push((node.to_string(), pod));
            }
        }
    }

    /// A cluster that follows the changes of State equals a rebuilt one, and assumed pods leave no
    /// trace.
    #[test]
    fn incrementally_updated_cache_equals_a_rebuilt_one(changes in changes(), candidates in pods()) {
        let mut state = state(vec![node("n0", "4", json!({})), node("n1", "4", json!({}))]);
        let mut kept = Cluster::of(state.view());
        for (number, change) in changes.into_iter().enumerate() {
            apply(&mut state, number, change);
            kept.follow(state.view());
            let mut anew = Cluster::of(state.view());
            for pod in candidates.iter().take(3).cloned().map(admitted) {
                prop_assert_eq!(kept.refusals(&pod), anew.refusals(&pod));
                let node = kept.place(&pod);
                prop_assert_eq!(&node, &anew.place(&pod));
                if let Ok(node) = node {
                    kept.assume(&pod, &node);
                    anew.assume(&pod, &node);
                }
            }
        }
    }
}
