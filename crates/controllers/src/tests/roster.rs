//! Witness rosters: when they are published and retired, and which pods they let the leader
//! replace.

use k8s_openapi::api::core::v1::{ConfigMap, Node};
use model::{Key, NodeName, Revision};
use serde_json::json;

use super::world::World;
use crate::cluster::roster::{self, Contact};

/// A cluster with a StatefulSet, and nodes with one letter each.
fn world(nodes: &str) -> World {
    let mut world = World::new();
    world.witnesses.may_publish = true;
    world.put(json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet",
        "metadata": { "name": "db", "namespace": "default" },
        "spec": {
            "replicas": 0, "selector": { "matchLabels": { "app": "db" } },
            "template": {
                "metadata": { "labels": { "app": "db" } },
                "spec": { "containers": [{ "name": "db", "image": "db:1" }] },
            },
        },
    }));
    join(&mut world, nodes);
    world
}

fn join(world: &mut World, nodes: &str) {
    nodes.chars().for_each(|name| world.node(&name.to_string(), "4", "8Gi"));
    world.settle();
}

/// Lets time pass, in which these nodes are in contact and have the newest roster.
fn record_message(world: &mut World, nodes: &str, seconds: i64) {
    let (start, serial) = (world.now, roster::newest_serial(world.view()).unwrap_or(Revision(0)));
    world.live(seconds);
    for name in nodes.chars().map(|name| NodeName::new(&name.to_string())) {
        let first = Contact { since: start, last: start, roster: None };
        let contact = world.witnesses.contacts.entry(name).or_insert(first);
        contact.last = world.now;
        contact.roster = contact.roster.filter(|(own, _)| *own == serial).or(Some((serial, start)));
    }
    world.settle();
}

fn rosters(world: &World) -> Vec<String> {
    let record = world.view().get::<ConfigMap>("kube-system", "mainstay-rosters");
    let data = record.and_then(|record| record.data.clone()).unwrap_or_default();
    let mut all: Vec<String> = data.into_values().map(|names| names.replace(' ', "")).collect();
    all.sort();
    all
}

fn is_outvoted(world: &World, node: &str) -> bool {
    let node = world.view().object(&Key::of::<Node>("", node)).unwrap();
    roster::outvoted_at(world.view(), node, &world.inputs()).is_some_and(|at| at <= world.now)
}

#[test]
fn node_is_outvoted_only_when_unreachable_nodes_are_not_a_majority() {
    for (nodes, heard, expected) in [
        ("a", "a", false),
        ("ab", "b", true),
        ("abc", "ac", false),
        ("abc", "bc", true),
        ("abcd", "d", false),
        ("abcd", "cd", true),
    ] {
        let mut world = world(nodes);
        record_message(&mut world, heard, 179);
        assert!(!is_outvoted(&world, "a"), "{heard} of {nodes}, too early");
        record_message(&mut world, heard, 1);
        assert_eq!(is_outvoted(&world, "a"), expected, "{heard} of {nodes}");
        record_message(&mut world, "", 15);
        assert!(!is_outvoted(&world, "a"), "{heard} of {nodes}, whose contact has ended");
    }
}

/// New nodes must not outvote a majority that does not know about them.
#[test]
fn an_old_roster_stays_until_it_is_out_of_use_for_the_fencing_period() {
    let mut world = world("abc");
    join(&mut world, "defg");
    record_message(&mut world, "cdefg", 1000);
    assert_eq!(rosters(&world), ["abc", "abcdefg"]);
    record_message(&mut world, "bcdefg", 179);
    assert!(!is_outvoted(&world, "a"));
    record_message(&mut world, "bcdefg", 1);
    assert_eq!(rosters(&world), ["abcdefg"]);
    assert!(is_outvoted(&world, "a"));
}

/// The host of a deleted node may still confirm the lease of a node that has not seen the deletion.
#[test]
fn deleted_node_stays_in_the_roster_until_the_others_see_the_deletion() {
    let mut world = world("abc");
    world.delete::<Node>("", "b");
    world.settle();
    record_message(&mut world, "c", 1000);
    assert!(!is_outvoted(&world, "a"));
    world.delete::<Node>("", "a");
    world.settle();
    record_message(&mut world, "c", 180);
    assert_eq!(rosters(&world), ["c"]);
}

#[test]
fn the_first_roster_waits_for_all_servers() {
    let mut world = world("");
    world.witnesses.may_publish = false;
    join(&mut world, "ab");
    assert_eq!(rosters(&world), [""; 0]);
    world.witnesses.may_publish = true;
    record_message(&mut world, "ab", 5);
    assert_eq!(rosters(&world), ["ab"]);
}

#[test]
fn the_number_of_rosters_is_bounded() {
    let (mut world, nodes) = (world(""), "abcdefghijklmnopqr");
    nodes.chars().for_each(|name| join(&mut world, &name.to_string()));
    assert_eq!(rosters(&world).len(), 16);
    record_message(&mut world, nodes, 180);
    record_message(&mut world, nodes, 180);
    assert_eq!(rosters(&world), [nodes]);
}
