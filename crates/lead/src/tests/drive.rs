//! The rounds of the controllers.

use std::time::Duration;

use fixture::{Cluster, START};
use k8s_openapi::api::core::v1::Node;
use model::{Clocks, NodeName, RequestId, Timestamp};
use state::Entry;

use crate::{Agents, Driver, ServerFacts, entries};

pub(super) fn clocks(now_seconds: i64, uptime_seconds: u64) -> Clocks {
    let uptime = Duration::from_secs(uptime_seconds);
    Clocks { now: Timestamp(START + now_seconds * 1000), uptime }
}

pub(super) fn n1() -> NodeName {
    NodeName::new("n1")
}

/// Lets the controllers work until they rest.
pub(super) fn settle(driver: &mut Driver, cluster: &mut Cluster, agents: &Agents, clocks: Clocks) {
    for round in 0..20 {
        let view = cluster.state.view().clone();
        let planned = driver.next(&view, agents, ServerFacts::default(), clocks);
        if planned.is_empty() {
            return;
        }
        let mut outcomes = Vec::new();
        for (entry, commands) in entries(&planned).into_iter().enumerate() {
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

/// Must not happen: somebody sets a clock, and nodes lose their pods, or a node that dies then is
/// noticed an hour later.
#[test]
fn silence_is_measured_by_a_clock_that_nobody_sets() {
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

/// A new leader has heard nobody yet.
#[test]
fn a_node_has_its_full_time_to_contact_a_new_leader() {
    let mut cluster = Cluster::empty();
    let mut agents = Agents::default();
    // This server has led before, and heard the node then.
    agents.begin(&n1(), Duration::from_secs(1));
    let mut driver = Driver::new(Default::default(), clocks(1000, 1000), Default::default());
    settle(&mut driver, &mut cluster, &agents, clocks(1049, 1049));
    assert!(is_ready(&cluster));
    settle(&mut driver, &mut cluster, &agents, clocks(1050, 1050));
    assert!(!is_ready(&cluster));
}
