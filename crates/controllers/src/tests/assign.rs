//! Agent assignments: above all, a pod terminates only after every proxy has confirmed that it no
//! longer sends traffic to it.

use std::collections::BTreeMap;

use k8s_openapi::api::{
    certificates::v1::ClusterTrustBundle, core::v1::Pod, discovery::v1::EndpointSlice,
    networking::v1::NetworkPolicy, node::v1::RuntimeClass,
};
use model::{Key, NodeName, Object, Revision, session::AssignmentUpdate};
use serde_json::json;

use super::world::{World, deployment};
use crate::cluster::assign::{CONFIRM_SECONDS_MAX, SentState, objects_for};

/// The generation that all proxies have confirmed when there are none.
const NO_PROXIES: Revision = Revision(u64::MAX);

/// The objects of an agent, as received over its session.
pub(super) struct Agent {
    node: NodeName,
    sent: SentState,
    objects: BTreeMap<Key, Object>,
}

impl Agent {
    pub(super) fn of(node: &str) -> Self {
        let node = NodeName::new(node);
        Self { sent: SentState::nothing(node.clone()), node, objects: BTreeMap::new() }
    }

    /// Applies the updates, and asserts that the agent now has every object it needs. A pod's
    /// deletion may be held back.
    pub(super) fn follow(&mut self, world: &World) {
        for update in self.sent.update(world.view(), NO_PROXIES, world.now) {
            if update.whole {
                self.objects.clear();
            }
            update.deletes.iter().for_each(|key| drop(self.objects.remove(key)));
            self.objects.extend(update.upserts.into_iter().map(|o| (o.key().clone(), o)));
        }
        let needed = objects_for(world.view(), &self.node);
        assert_eq!(self.objects.keys().collect::<Vec<_>>(), needed.keys().collect::<Vec<_>>());
        let ends = |object: &Object| object.key().is::<Pod>() && object.is_terminating();
        for object in needed.values().filter(|object| !ends(object)) {
            assert_eq!(&self.objects[object.key()], object);
        }
    }
}

/// A Service with one pod, on node `a`; node `b` sends requests to it too.
struct Bench {
    world: World,
    sent: SentState,
    programmed: BTreeMap<NodeName, Revision>,
    pod: Key,
}

impl Bench {
    fn new(selector: &str) -> Self {
        let mut world = World::new();
        world.node("a", "200", "80Gi");
        world.put(deployment("web", 1, "web:1", json!({})));
        world.put(json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": { "name": "web", "namespace": "default" },
            "spec": { "selector": { "app": selector }, "ports": [{ "port": 80 }] },
        }));
        world.settle();
        world.run_pods();
        world.settle();
        world.run_pods();
        world.settle();
        let pod = world.all::<Pod>()[0].0.key().clone();
        let programmed = ["a", "b"].map(|n| (NodeName::new(n), Revision(0))).into();
        let mut bench =
            Self { world, sent: SentState::nothing(NodeName::new("a")), programmed, pod };
        assert!(bench.updates().iter().any(|d| d.whole));
        bench.program(&["a", "b"]);
        assert_eq!(bench.updates(), []);
        bench
    }

    fn updates(&mut self) -> Vec<AssignmentUpdate> {
        let programmed = self.programmed.values().min().copied().unwrap_or(NO_PROXIES);
        self.sent.update(self.world.view(), programmed, self.world.now)
    }

    /// Whether the agent is now told to terminate the pod.
    fn ends(&mut self) -> bool {
        let updates = self.updates();
        let mut objects = updates.iter().flat_map(|d| &d.upserts);
        objects.any(|o| o.key() == &self.pod && o.is_terminating())
    }

    /// These nodes confirm that their proxies have the present state.
    fn program(&mut self, nodes: &[&str]) {
        let revision = self.world.view().revision();
        self.programmed.extend(nodes.iter().map(|n| (NodeName::new(n), revision)));
    }

    fn delete(&mut self) {
        let name = self.pod.name.to_string();
        self.world.delete::<Pod>("default", &name);
    }
}

#[test]
fn pod_termination_waits_until_every_proxy_has_removed_the_endpoint() {
    let mut bench = Bench::new("web");
    bench.delete();
    bench.program(&["a", "b"]);
    assert!(!bench.ends(), "its EndpointSlice still has it in");
    bench.world.settle();
    assert!(!bench.ends(), "no proxy has the new EndpointSlice");
    bench.program(&["a"]);
    assert!(!bench.ends(), "b still sends to it");
    bench.program(&["b"]);
    assert!(bench.ends());
    assert_eq!(bench.sent.wake_at(), None);
    assert_eq!(bench.updates(), [], "it is told once");
}

#[test]
fn later_endpoint_slice_changes_do_not_delay_pod_termination() {
    let mut bench = Bench::new("web");
    bench.delete();
    bench.world.settle();
    assert!(!bench.ends());
    bench.program(&["a", "b"]);
    // The replacement pod becomes ready, which changes the same EndpointSlice again.
    let before = bench.world.view().revision();
    let successor = bench.world.bound().into_iter().map(|(key, _)| key).find(|k| *k != bench.pod);
    bench.world.report(&successor.unwrap(), true);
    bench.world.settle();
    assert!(bench.world.all::<EndpointSlice>()[0].0.revision() > before);
    assert!(bench.ends());
}

#[test]
fn other_updates_are_sent_while_pod_termination_is_delayed() {
    let mut bench = Bench::new("web");
    bench.delete();
    bench.world.settle();
    let updates = bench.updates();
    let keys: Vec<&Key> = updates.iter().flat_map(|d| &d.upserts).map(|o| o.key()).collect();
    assert!(keys.iter().any(|k| k.kind.kind == "EndpointSlice"), "{keys:?}");
    assert!(keys.iter().any(|k| k.is::<Pod>() && **k != bench.pod), "{keys:?}");
    assert!(updates.iter().all(|d| d.deletes.is_empty()), "what is kept back is not taken away");
}

#[test]
fn wait_for_proxy_confirmation_times_out() {
    let mut bench = Bench::new("web");
    bench.delete();
    bench.world.settle();
    assert!(!bench.ends());
    let until = bench.sent.wake_at();
    assert_eq!(until, Some(bench.world.now.plus_seconds(CONFIRM_SECONDS_MAX)));
    bench.world.wait(CONFIRM_SECONDS_MAX - 1);
    assert!(!bench.ends());
    bench.world.wait(1);
    assert!(bench.ends());
}

#[test]
fn pod_termination_does_not_wait_for_a_disconnected_node() {
    let mut bench = Bench::new("web");
    bench.delete();
    bench.world.settle();
    bench.program(&["a"]);
    assert!(!bench.ends());
    bench.programmed.remove(&NodeName::new("b"));
    assert!(bench.ends());
}

#[test]
fn pod_without_a_service_terminates_immediately() {
    let mut bench = Bench::new("other");
    bench.delete();
    assert!(bench.ends());
}

#[test]
fn new_agent_session_receives_pod_termination_without_delay() {
    let mut bench = Bench::new("web");
    bench.delete();
    bench.world.settle();
    assert!(!bench.ends());
    bench.sent = SentState::nothing(NodeName::new("a"));
    assert!(bench.ends());
}

#[test]
fn removed_pod_is_deleted_on_the_agent_even_if_termination_was_delayed() {
    let mut bench = Bench::new("web");
    bench.delete();
    bench.world.settle();
    assert!(!bench.ends());
    bench.world.observe(&bench.pod.clone(), Default::default(), true);
    assert!(bench.world.view().object(&bench.pod).is_none());
    let updates = bench.updates();
    assert!(updates.iter().any(|d| d.deletes.contains(&bench.pod)), "{updates:?}");
    assert_eq!(bench.sent.wake_at(), None);
}

#[test]
fn agent_receives_only_the_runtime_classes_and_trust_bundles_of_its_pods() {
    let mut world = World::new();
    world.node("a", "2", "8Gi");
    let class = |name: &str| {
        json!({ "apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass",
            "metadata": { "name": name }, "handler": name })
    };
    let stored = include_str!("../../../../tests/oracle/defaults/clustertrustbundle.json");
    let stored: serde_json::Value = serde_json::from_str(stored).unwrap();
    let anchors = &stored["spec"]["trustBundle"];
    let bundle = |name: &str, signer: Option<&str>| {
        json!({ "apiVersion": "certificates.k8s.io/v1", "kind": "ClusterTrustBundle",
            "metadata": { "name": name }, "spec": { "signerName": signer, "trustBundle": anchors } })
    };
    for object in [class("gpu"), class("other"), bundle("own", None), bundle("other", None)] {
        world.put(object);
    }
    world.put(bundle("a.b:c:1", Some("a.b/c")));
    let sources = json!([
        { "clusterTrustBundle": { "name": "own", "path": "own" } },
        { "clusterTrustBundle": { "signerName": "a.b/c", "labelSelector": {}, "path": "all" } },
    ]);
    world.put(json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": { "name": "p", "namespace": "default" },
        "spec": { "nodeName": "a", "runtimeClassName": "gpu",
            "containers": [{ "name": "c", "image": "c:1" }],
            "volumes": [{ "name": "ca", "projected": { "sources": sources } }] },
    }));
    let objects = objects_for(world.view(), &NodeName::new("a"));
    let names =
        objects.keys().filter(|key| key.is::<RuntimeClass>() || key.is::<ClusterTrustBundle>());
    let names: Vec<String> = names.map(|key| key.name.to_string()).collect();
    assert_eq!(names, ["a.b:c:1", "own", "gpu"]);
}

/// An agent knows only its own pods, so the leader looks up the pods that a policy names.
#[test]
fn agent_receives_network_policies_of_its_pods_with_resolved_ips() {
    let mut world = World::new();
    world.node("a", "2", "8Gi");
    world.node("b", "2", "8Gi");
    let pod = |name: &str, node: &str| {
        json!({ "apiVersion": "v1", "kind": "Pod",
            "metadata": { "name": name, "namespace": "default", "labels": { "app": name } },
            "spec": { "nodeName": node, "containers": [{ "name": "c", "image": "c:1",
                "ports": [{ "name": "sql", "containerPort": 5432 }] }] } })
    };
    let run_at = |world: &mut World, name: &str, ip: &str| {
        let status = json!({ "phase": "Running", "podIP": ip });
        let status = serde_json::from_value(status).unwrap();
        world.observe(&Key::of::<Pod>("default", name), status, false);
    };
    world.put(pod("web", "a"));
    world.put(pod("db", "b"));
    run_at(&mut world, "db", "10.244.2.5");
    let app = |name: &str| json!({ "matchLabels": { "app": name } });
    world.put(json!({ "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
        "metadata": { "name": "web", "namespace": "default" },
        "spec": { "podSelector": app("web"), "policyTypes": ["Egress"],
            "egress": [{ "to": [{ "podSelector": app("db") }], "ports": [{ "port": "sql" }] }] } }));
    let mut sent = SentState::nothing(NodeName::new("a"));
    let mut policies = |world: &World| -> Vec<serde_json::Value> {
        let updates = sent.update(world.view(), NO_PROXIES, model::Timestamp(0));
        let objects = updates.into_iter().flat_map(|update| update.upserts);
        let policies = objects.filter(|object| object.key().is::<NetworkPolicy>());
        policies.map(|object| object.value()["spec"]["egress"].clone()).collect()
    };
    let to = |ip: &str| {
        json!([{ "to": [{ "ipBlock": { "cidr": format!("{ip}/32") } }],
            "ports": [{ "port": 5432, "protocol": "TCP" }] }])
    };
    assert_eq!(policies(&world), [to("10.244.2.5")]);
    assert_eq!(policies(&world), [] as [serde_json::Value; 0]);
    run_at(&mut world, "db", "10.244.2.9");
    assert_eq!(policies(&world), [to("10.244.2.9")]);
    let of_b = objects_for(world.view(), &NodeName::new("b"));
    assert!(!of_b.keys().any(|key| key.is::<NetworkPolicy>()));
}
