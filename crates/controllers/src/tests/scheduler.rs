use k8s_openapi::api::core::v1::{Node, NodeStatus, Pod};
use model::{NodeName, session::ToServer};
use serde_json::json;

use super::world::{World, deployment, pod};
use crate::cluster::agent_reports;

fn node_of(world: &World, name: &str) -> Option<String> {
    world.get::<Pod>(name).spec.as_ref()?.node_name.clone()
}

#[test]
fn bound_pod_gets_the_scheduled_event_and_condition() {
    let mut world = World::new();
    world.node("a", "2", "4Gi");
    world.put(pod("one", "1", json!({})));
    world.settle();
    assert_eq!(node_of(&world, "one").as_deref(), Some("a"));
    assert_eq!(world.messages("Scheduled"), ["Successfully assigned default/one to a"]);
    let bound = controller_core::pods::condition(world.get::<Pod>("one"), "PodScheduled").cloned();
    assert_eq!(bound.unwrap().status, "True");
}

/// A pod that does not fit gets one event with the reason, and is scheduled as soon as capacity is
/// free.
#[test]
fn unschedulable_pod_reports_why_and_is_bound_when_capacity_frees_up() {
    let mut world = World::new();
    world.node("a", "2", "4Gi");
    world.node("b", "1", "4Gi");
    world.put(pod("first", "2", json!({})));
    world.settle();
    world.put(pod("second", "2", json!({})));
    world.settle();
    let why = "0/2 nodes are available: 2 Insufficient cpu.";
    assert_eq!(world.messages("FailedScheduling"), [why]);
    let condition =
        controller_core::pods::condition(world.get::<Pod>("second"), "PodScheduled").cloned();
    assert_eq!(condition.unwrap().message.as_deref(), Some(why));
    assert_eq!(world.full_pass(), Vec::<String>::new());
    world.delete::<Pod>("default", "first");
    world.roll();
    assert_eq!(node_of(&world, "second").as_deref(), Some("a"));
    world.put(pod("third", "2", json!({})));
    world.settle();
    world.node("c", "4", "4Gi");
    world.settle();
    assert_eq!(node_of(&world, "third").as_deref(), Some("c"));
}

/// Pods placed in one pass take each other into account: they are spread, and never exceed the
/// nodes' capacity.
#[test]
fn scheduling_pass_accounts_for_its_own_placements() {
    let mut world = World::new();
    for name in ["a", "b", "c"] {
        world.node(name, "2", "4Gi");
    }
    let mut web = deployment("web", 8, "web:1", json!({}));
    web["spec"]["template"]["spec"]["containers"][0]["resources"] =
        json!({ "requests": { "cpu": "1" } });
    world.put(web);
    world.settle();
    let mut nodes: Vec<String> = world
        .all::<Pod>()
        .iter()
        .filter_map(|(_, p)| p.spec.as_ref().unwrap().node_name.clone())
        .collect();
    nodes.sort();
    assert_eq!(nodes, ["a", "a", "b", "b", "c", "c"]);
    assert_eq!(world.messages("FailedScheduling").len(), 2);
}

#[test]
fn gates_and_other_schedulers_are_respected() {
    let mut world = World::new();
    world.node("a", "2", "4Gi");
    world.put(pod("gated", "1", json!({ "schedulingGates": [{ "name": "example.com/wait" }] })));
    world.put(pod("foreign", "1", json!({ "schedulerName": "mine" })));
    world.settle();
    assert_eq!((node_of(&world, "gated"), node_of(&world, "foreign")), (None, None));
    assert!(world.messages("FailedScheduling").is_empty());
    let scheduled = |world: &World| {
        controller_core::pods::condition(world.get("gated"), "PodScheduled").cloned().unwrap()
    };
    assert_eq!(scheduled(&world).reason.as_deref(), Some("SchedulingGated"));
    world.edit::<Pod>("gated", |pod| pod["spec"]["schedulingGates"] = json!([]));
    world.settle();
    assert_eq!(node_of(&world, "gated").as_deref(), Some("a"));
    assert_eq!(scheduled(&world).status, "True");
}

/// A pod with affinity to another is tried again when the other pod has its node.
#[test]
fn pod_with_affinity_is_scheduled_once_the_matching_pod_is() {
    let mut world = World::new();
    ["a", "b", "c"].iter().for_each(|name| world.node(name, "2", "4Gi"));
    let near = json!({ "podAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": [{
        "topologyKey": "kubernetes.io/hostname",
        "labelSelector": { "matchLabels": { "app": "later" } },
    }] } });
    world.put(pod("first", "1", json!({ "affinity": near })));
    world.settle();
    let why = "0/3 nodes are available: 3 node(s) didn't match pod affinity rules.";
    assert_eq!(world.messages("FailedScheduling"), [why]);
    world.put(pod("later", "1", json!({})));
    world.settle();
    assert!(node_of(&world, "first").is_some());
    assert_eq!(node_of(&world, "first"), node_of(&world, "later"));
    assert_eq!(world.full_pass(), Vec::<String>::new());
}

/// Extended resources that a user writes into a node's status are available to pods, and stay when
/// the agent reports.
#[test]
fn extended_resources_are_allocated_and_survive_node_reports() {
    let mut world = World::new();
    world.node("a", "2", "4Gi");
    let asks = json!({ "limits": { "example.com/dongle": "2" } });
    let dongle = |name: &str| {
        let container = json!({ "name": "c", "image": "c", "resources": asks });
        pod(name, "1", json!({ "containers": [container] }))
    };
    world.put(dongle("one"));
    world.settle();
    let why = "0/1 nodes are available: 1 Insufficient example.com/dongle.";
    assert_eq!(world.messages("FailedScheduling"), [why]);
    let mut status = world.get::<Node>("a").status.clone().unwrap();
    let pieces = serde_json::from_value(json!({ "example.com/dongle": "3" })).unwrap();
    status.capacity = Some(pieces);
    let observed = |world: &mut World, status: NodeStatus| {
        let report = ToServer::Node(Box::new(status));
        let command = agent_reports::command(world.view(), &NodeName::new("a"), report);
        world.done(command.into_iter().collect());
        world.settle();
    };
    observed(&mut world, status.clone());
    assert_eq!(node_of(&world, "one").as_deref(), Some("a"));
    status.capacity = None;
    observed(&mut world, status);
    let status = world.get::<Node>("a").status.clone().unwrap();
    assert_eq!(status.allocatable.unwrap()["example.com/dongle"].0, "3");
    world.put(dongle("two"));
    world.settle();
    assert_eq!(node_of(&world, "two"), None);
}

#[test]
fn pod_scheduled_condition_has_the_observed_generation() {
    let mut world = World::new();
    let observed = |world: &mut World| {
        world.settle();
        controller_core::pods::condition(world.get::<Pod>("one"), "PodScheduled")?
            .observed_generation
    };
    world.node("small", "1", "4Gi");
    world.put(pod("one", "2", json!({})));
    assert_eq!(observed(&mut world), Some(1));
    world.edit::<Pod>("one", |pod| pod["spec"]["containers"][0]["image"] = "d".into());
    assert_eq!(observed(&mut world), Some(2));
    world.node("large", "4", "4Gi");
    world.settle();
    let status = serde_json::from_value(json!({ "observedGeneration": 2 })).unwrap();
    world.observe(&model::Key::of::<Pod>("default", "one"), status, false);
    assert_eq!(observed(&mut world), Some(2));
}
