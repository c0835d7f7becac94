//! Tests the rebalancing of pods that share one node because other nodes joined later.

use serde_json::{Value, json};

use super::world::{World, deployment};
use crate::cluster::rebalance::rebalance;

/// The pods that would move, and those that stay, with the reason.
fn found(world: &World, singles: bool) -> Vec<String> {
    let found = rebalance(world.view(), singles, world.now);
    // The end of a pod's name depends on its uid.
    let name = |pod: &model::Key| pod.name.split('-').next().unwrap_or_default().to_owned();
    let moves = found.moves.iter().map(|m| format!("{} {} → {}", name(&m.pod), m.from, m.to));
    let obstacles =
        found.obstacles.iter().map(|o| format!("{} on {}: {}", name(&o.pod), o.node, o.reason));
    let unready = found.unready.iter().map(|workload| format!("{workload} lacks a pod"));
    moves.chain(obstacles).chain(unready).collect()
}

fn web(name: &str, replicas: i32) -> Value {
    let mut value = deployment(name, replicas, "web:1", json!({}));
    value["spec"]["template"]["spec"]["containers"][0]["resources"] =
        json!({ "requests": { "cpu": "500m", "memory": "512Mi" } });
    value
}

/// A cluster in which all pods run on one node, before others join.
fn lopsided(workloads: &[(&str, i32)], joined: &[&str]) -> World {
    let mut world = World::new();
    world.node("a", "8", "8Gi");
    workloads.iter().for_each(|(name, replicas)| world.put(web(name, *replicas)));
    world.roll();
    joined.iter().for_each(|name| world.node(name, "8", "8Gi"));
    world.roll();
    world
}

/// Evicts the pods that would move, one after the other, until none would; returns their number.
fn carry_out(world: &mut World, singles: bool) -> usize {
    for moved in 0..20 {
        let Some(next) = rebalance(world.view(), singles, world.now).moves.into_iter().next()
        else {
            return moved;
        };
        world.delete::<k8s_openapi::api::core::v1::Pod>("default", &next.pod.name);
        world.roll();
    }
    panic!("pods move without end");
}

fn on(world: &World, node: &str) -> usize {
    world.view().pods_on(&model::NodeName::new(node)).count()
}

#[test]
fn replicas_are_spread_over_nodes_that_joined_later() {
    let mut world = lopsided(&[("web", 3)], &["b", "c"]);
    assert_eq!(found(&world, false).len(), 2, "{:?}", found(&world, false));
    assert_eq!(carry_out(&mut world, false), 2);
    assert_eq!(["a", "b", "c"].map(|node| on(&world, node)), [1, 1, 1]);
    assert_eq!(found(&world, false), Vec::<String>::new());
}

/// Rebalancing must not interrupt a service without an explicit request.
#[test]
fn single_replica_pod_is_moved_only_on_explicit_request() {
    let mut world = lopsided(&[("db", 1), ("mail", 1), ("shop", 1), ("wiki", 1)], &["b"]);
    let stays = found(&world, false);
    assert!(!stays.is_empty());
    assert!(stays.iter().all(|line| line.contains("it is the only pod")), "{stays:?}");
    assert_eq!(carry_out(&mut world, false), 0);
    assert!(carry_out(&mut world, true) > 0);
    assert!(on(&world, "b") > 0 && on(&world, "a") >= on(&world, "b"));
}

#[test]
fn rebalance_respects_pdbs_and_skips_degraded_workloads() {
    let mut world = lopsided(&[("web", 3), ("wiki", 2)], &["b"]);
    world.put(json!({
        "apiVersion": "policy/v1", "kind": "PodDisruptionBudget",
        "metadata": { "name": "web", "namespace": "default" },
        "spec": { "minAvailable": 3, "selector": { "matchLabels": { "app": "web" } } },
    }));
    world.settle();
    assert_eq!(
        found(&world, false),
        ["wiki a → b", "web on a: its PodDisruptionBudget currently allows no disruptions"]
    );
    let pod = world.bound().into_iter().find(|(key, _)| key.name.starts_with("wiki")).unwrap();
    world.report(&pod.0, false);
    world.settle();
    assert_eq!(
        found(&world, false),
        [
            "web on a: its PodDisruptionBudget currently allows no disruptions",
            "Deployment default/wiki lacks a pod"
        ]
    );
}
