//! Tests that pods are evicted from a node that lacks a resource, or when they use more disk than
//! allowed; the agent only deletes images that it pulled.

use std::path::Path;

use k8s_openapi::api::core::v1::Pod;
use mainstay::{
    agent::{
        eviction_manager::{EvictionManager, Rules},
        runtime::docker::DockerRuntime,
    },
    agent_core::node_status::pressure::{Condition, Signal, Threshold},
};
use serde_json::{Value, json};

use super::{Agent, ObservedPod, is_running, node, pod};

fn serving(name: &str, priority: i32, volume: Value) -> Value {
    let mounts = json!([{"name": "tmp", "mountPath": "/tmp"}]);
    let run = |name: &str, args: Value| {
        json!({"name": name, "image": node::IMAGE, "imagePullPolicy": "Never", "args": args,
            "volumeMounts": mounts})
    };
    let text = "x".repeat(100_000);
    let spec = json!({"priority": priority, "terminationGracePeriodSeconds": 1,
        "volumes": [{"name": "tmp", "emptyDir": volume}],
        "initContainers": [run("fill", json!(["write", "/tmp/file", text]))],
        "containers": [run("c", json!(["serve", "8080"]))]});
    pod(name, spec)
}

fn evicted(p: &ObservedPod) -> bool {
    p.status.phase.as_deref() == Some("Failed") && p.status.reason.as_deref() == Some("Evicted")
}

fn manager(rules: Rules, dir: &Path, agent: &Agent) -> EvictionManager<DockerRuntime> {
    EvictionManager::new(rules, dir.to_owned(), agent.handle.clone())
}

#[test]
fn pods_are_evicted_for_storage_limits_and_node_memory_pressure() {
    node::inside(&testutil::test_name(), async {
        let dir = tempfile::tempdir().unwrap();
        node::load_image().await;
        let mut agent = Agent::start(dir.path()).await;
        let pods = [
            serving("large", 0, json!({"sizeLimit": "64Ki"})),
            serving("low", 0, json!({"sizeLimit": "1Mi"})),
            serving("high", 5, json!({})),
        ];
        let typed: Vec<Pod> =
            pods.iter().map(|pod| serde_json::from_value(pod.clone()).unwrap()).collect();
        assert!(typed.iter().all(|pod| pod.metadata.uid.is_some()));
        agent.desired(&pods).await;
        for name in ["large", "low", "high"] {
            agent.until("it runs", name, |p| is_running(p, "c")).await;
        }

        // The node has enough resources: only the pod that uses too much disk is evicted.
        let mut rules = Rules::default();
        rules.eviction.hard.clear();
        manager(rules.clone(), dir.path(), &agent).synchronize().await;
        let seen = agent.until("too large", "large", evicted).await;
        let text = "Usage of EmptyDir volume \"tmp\" exceeds the limit \"64Ki\". ";
        assert_eq!(seen.status.message.as_deref(), Some(text));
        assert!(is_running(&agent.pods["low"], "c") && is_running(&agent.pods["high"], "c"));

        // The node never has enough memory: each check evicts one pod, beginning with the lowest
        // priority.
        rules.eviction.hard.insert(Signal::Memory, Threshold::Percent(100));
        let mut manager = manager(rules, dir.path(), &agent);
        manager.synchronize().await;
        let conditions = manager.conditions().borrow().clone();
        assert_eq!(conditions, [Condition::Memory].into());
        let seen = agent.until("low priority", "low", evicted).await;
        let message = seen.status.message.unwrap();
        assert!(message.starts_with("The node was low on resource: memory."), "{message}");
        assert!(message.contains("Container c was using"), "{message}");
        assert!(is_running(&agent.pods["high"], "c"));

        agent.desired(&[]).await;
        node::until_empty(dir.path()).await;
        agent.die().await;
    });
}
