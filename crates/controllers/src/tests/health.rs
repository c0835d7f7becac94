//! Since when a workload counts as unavailable, with the real controllers.

use controller_core::pods;
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use kinds::CommitState;
use model::Timestamp;
use serde_json::{Value, json};

use super::world::{World, deployment, pod};

const KINDS: [&str; 4] = ["Deployment", "StatefulSet", "DaemonSet", "ReplicaSet"];

fn workload(kind: &str, replicas: i32, image: &str) -> Value {
    let mut value = deployment("app", replicas, image, json!({}));
    value["kind"] = kind.into();
    if kind == "DaemonSet" {
        value["spec"].as_object_mut().unwrap().remove("replicas");
    }
    value
}

/// A healthy commit with one workload, and as many nodes as it has pods.
fn running(kind: &str, replicas: i32) -> World {
    let mut world = World::new();
    (0..replicas).for_each(|n| world.node(&format!("n{n}"), "4", "8Gi"));
    world.commit('1', vec![workload(kind, replicas, "app:1")], None);
    world.roll();
    assert_eq!(world.get_commit('1').status.state, CommitState::Healthy, "{kind}");
    world.live(100);
    world
}

fn away_since(world: &World) -> Option<Timestamp> {
    let (key, _) = world.view().origins().next()?;
    health::shortfall(world.view(), world.view().object(key)?)?.unavailable_since
}

/// Replacing the pod must not restart the grace period.
#[test]
fn an_outage_keeps_its_start_while_evicted_pods_are_replaced() {
    for kind in KINDS {
        let mut world = running(kind, 1);
        let start = world.now;
        for _ in 0..4 {
            for (key, _) in world.bound() {
                let object = world.view().object(&key).unwrap();
                let gone = object.is_terminating();
                let (phase, reason) = (Some("Failed".to_owned()), Some("Evicted".to_owned()));
                world.observe(&key, PodStatus { phase, reason, ..PodStatus::default() }, gone);
            }
            world.settle();
            assert_eq!(away_since(&world), Some(start), "{kind}");
            world.live(10);
            world.settle();
        }
        assert_eq!(world.get_commit('1').status.state, CommitState::Degraded, "{kind}");
        world.live(60);
        world.roll();
        assert_eq!(away_since(&world), None, "{kind}");
        assert_eq!(world.get_commit('1').status.state, CommitState::Healthy, "{kind}");
    }
}

/// The last pod of an update must not count as an outage just because no old pod is left.
#[test]
fn a_rolling_update_within_its_limit_is_not_an_outage() {
    for kind in ["Deployment", "StatefulSet", "DaemonSet"] {
        let mut world = running(kind, 3);
        world.commit('2', vec![workload(kind, 3, "app:2")], None);
        for _ in 0..20 {
            world.settle();
            assert_eq!(away_since(&world), None, "{kind}");
            world.run_pods();
        }
        assert_eq!(world.get_commit('2').status.state, CommitState::Healthy, "{kind}");
        // After the update, a set needs each of its pods again.
        world.report(&world.bound()[0].0, false);
        world.settle();
        assert_eq!(away_since(&world), Some(world.now), "{kind}");
    }
}

#[test]
fn a_pod_without_a_node_is_unavailable_since_its_creation() {
    let mut world = World::new();
    let start = world.now;
    world.commit('1', vec![pod("solo", "1", json!({}))], None);
    world.live(10);
    world.settle();
    assert_eq!(pods::phase(world.get::<Pod>("solo")), "Pending");
    assert_eq!(away_since(&world), Some(start));
}
