//! The rounds of the controllers.

use std::time::Duration;

use k8s_openapi::api::{
    apps::v1::Deployment,
    core::v1::{Event, Node, Pod},
};
use model::{Clocks, NodeName, RequestId, Timestamp};
use serde_json::{Value, json};
use state::Entry;
use testutil::{Cluster, START};

use crate::{Agents, Driver, ServerFacts, entries, fit_in_entry};

pub(super) fn clocks(now_seconds: i64, uptime_seconds: u64) -> Clocks {
    let uptime = Duration::from_secs(uptime_seconds);
    Clocks { now: Timestamp(START + now_seconds * 1000), uptime }
}

pub(super) fn n1() -> NodeName {
    NodeName::new("n1")
}

/// Runs the controllers until they are idle.
pub(super) fn settle(driver: &mut Driver, cluster: &mut Cluster, agents: &Agents, clocks: Clocks) {
    for round in 0..20 {
        let view = cluster.state.view().clone();
        let planned = driver.next(&view, agents, ServerFacts::default(), clocks);
        let planned = driver.fitting(&view, planned, clocks);
        if planned.is_empty() {
            return;
        }
        let mut outcomes = Vec::new();
        let commands = planned.iter().flat_map(|plan| plan.commands.clone()).collect();
        for (entry, commands) in entries(commands).into_iter().enumerate() {
            assert!(fit_in_entry(&commands));
            // The fixture numbers its entries from 1.
            let id = (1 + clocks.uptime.as_millis()) * 1_000_000 + round * 1000 + entry as u128;
            let entry = Entry::new(RequestId(id), clocks.now, commands);
            outcomes.extend(cluster.state.apply(entry));
        }
        driver.ended(&planned, &outcomes, clocks.now);
    }
    panic!("the controllers do not come to rest");
}

fn is_ready(cluster: &Cluster) -> bool {
    let view = cluster.state.view();
    let status = view.get::<Node>("", "n1").and_then(|node| node.status.clone()).unwrap();
    let ready = status.conditions.into_iter().flatten().find(|c| c.type_ == "Ready").unwrap();
    ready.status == "True"
}

/// A clock step must not make nodes lose their pods, or delay noticing a dead node by an hour.
#[test]
fn node_heartbeat_timeout_uses_the_monotonic_clock() {
    let hour = 3600;
    for set in [hour, -hour] {
        let (mut cluster, mut agents) = (Cluster::empty(), Agents::default());
        let mut driver = Driver::new(Default::default(), clocks(0, 100), Default::default());
        agents.begin(&n1(), Duration::from_secs(101));
        settle(&mut driver, &mut cluster, &agents, clocks(1, 101));
        settle(&mut driver, &mut cluster, &agents, clocks(2 + set, 102));
        assert!(is_ready(&cluster), "set by {set}");
        settle(&mut driver, &mut cluster, &agents, clocks(52 + set, 152));
        assert!(!is_ready(&cluster), "set by {set}");
    }
}

/// No node has contacted a new leader yet.
#[test]
fn a_node_has_its_full_time_to_contact_a_new_leader() {
    let mut cluster = Cluster::empty();
    let mut agents = Agents::default();
    // This server was the leader before, and had contact with the node then.
    agents.begin(&n1(), Duration::from_secs(1));
    let mut driver = Driver::new(Default::default(), clocks(1000, 1000), Default::default());
    settle(&mut driver, &mut cluster, &agents, clocks(1049, 1049));
    assert!(is_ready(&cluster));
    settle(&mut driver, &mut cluster, &agents, clocks(1050, 1050));
    assert!(!is_ready(&cluster));
}

/// A Deployment whose pod template has about this many bytes.
fn deployment(name: &str, bytes: usize) -> Value {
    let env = json!([{ "name": "A", "value": "x".repeat(bytes) }]);
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": { "name": name, "namespace": "default" },
        "spec": {
            "replicas": 1, "selector": { "matchLabels": { "app": name } },
            "template": {
                "metadata": { "labels": { "app": name } },
                "spec": { "containers": [{ "name": "c", "image": "c", "env": env }] },
            },
        },
    })
}

/// One step writes a Deployment and its new ReplicaSet, which both have the template.
#[test]
fn an_oversized_command_fails_only_its_object_until_the_object_is_fixed() {
    let (mut cluster, agents) = (Cluster::empty(), Agents::default());
    let mut driver = Driver::new(Default::default(), clocks(0, 0), Default::default());
    cluster.put(&deployment("huge", 600_000));
    cluster.put(&deployment("small", 1));
    let failure = |cluster: &Cluster| {
        let status = cluster.state.view().get::<Deployment>("default", "huge")?.status.clone();
        let status = serde_json::to_value(status).unwrap();
        status["conditions"].as_array()?.iter().find(|c| c["type"] == "ReplicaFailure").cloned()
    };
    let pods = |cluster: &Cluster| cluster.state.view().list::<Pod>(None).count();
    for second in [1, 6, 11] {
        settle(&mut driver, &mut cluster, &agents, clocks(second, second.unsigned_abs()));
        assert_eq!((pods(&cluster), driver.oversized_objects()), (1, 1));
    }
    let condition = failure(&cluster).unwrap();
    assert_eq!(condition["reason"], "TooLarge");
    assert!(condition["message"].as_str().unwrap().contains("exceeds the limit of 1024 KiB"));
    let view = cluster.state.view();
    let events = view.list::<Event>(None).filter(|(_, e)| e.reason.as_deref() == Some("TooLarge"));
    assert_eq!(events.map(|(_, event)| event.count).collect::<Vec<_>>(), [Some(1)]);

    cluster.put(&deployment("huge", 1));
    settle(&mut driver, &mut cluster, &agents, clocks(45, 45));
    assert_eq!((pods(&cluster), driver.oversized_objects(), failure(&cluster)), (2, 0, None));
}
