//! Simulated load: requests that the agents count, and memory use that autoscalers measure.

use std::{collections::BTreeMap, time::Duration};

use canary::{
    observation::PERIOD_SECONDS,
    tally::{NodeReports, RequestTally},
};
use controllers::autoscaler::{self, Figures, Memories};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use kinds::canary::{RequestOutcome, Split, TrafficReport};
use model::{
    NodeName,
    session::{ContainerUse, NodeUsage, Use},
};
use state::View;

use crate::world::World;

/// The requests for each Service between two rounds of observations.
const REQUESTS: usize = 1000;

/// What the agents and the leader remember about the load.
#[derive(Debug, Default)]
pub(crate) struct ClientLoad {
    /// The counts of each agent process, by its node and the number of its start.
    counts: BTreeMap<(NodeName, u64), TrafficReport>,
    /// By the leader and the name of the release.
    tallies: BTreeMap<(Option<usize>, String), RequestTally>,
    autoscalers: Memories,
}

impl ClientLoad {
    /// Sends requests to the first node that responds, and lets the leader observe them.
    pub(super) fn send_requests(
        &mut self,
        world: &mut World,
        time: Duration,
        error_percent: usize,
    ) {
        for _ in 0..time.as_secs() / PERIOD_SECONDS {
            world.run_until(world.now + Duration::from_secs(PERIOD_SECONDS));
            let Some(view) = world.view() else { continue };
            let mut nodes = NodeReports::default();
            for (name, node) in world
                .nodes
                .iter()
                .filter(|(name, node)| node.agent.is_some() && !world.is_cut(name))
            {
                let counts = self.counts.entry((name.clone(), node.epoch)).or_default();
                if nodes.counts.is_empty() {
                    count_round(world, &view, error_percent, counts);
                }
                nodes.counts.insert(name.clone(), counts.clone());
            }
            self.tallies.retain(|(leader, _), _| *leader == world.log.leader);
            for (record, release) in canary::records(&view).filter(|(_, one)| one.is_observed()) {
                let mut next = release.clone();
                let tally =
                    self.tallies.entry((world.log.leader, release.name.clone())).or_default();
                tally.record(&view, &mut next, &nodes);
                drop(world.propose(vec![next.replace(record)]));
            }
        }
    }

    /// Runs the autoscalers once, while each pod uses this much memory.
    pub(super) fn autoscale(&mut self, world: &mut World, memory_mib: u64) {
        let Some(view) = world.view() else { return };
        let now = world.clocks().now;
        let usage = |node: NodeName| {
            let containers = view.pods_on(&node).map(|pod| ContainerUse {
                namespace: pod.key().namespace.to_string(),
                pod: pod.key().name.to_string(),
                container: "main".to_owned(),
                amount: Use { cpu_nano: 0, memory_bytes: memory_mib << 20 },
            });
            let containers = containers.collect();
            (node, NodeUsage { at: now, window_ms: 1000, node: Use::default(), containers })
        };
        let figures = Figures {
            nodes: autoscaler::nodes(&view).into_iter().map(usage).collect(),
            ..Figures::default()
        };
        for command in autoscaler::scale(&view, &figures, &mut self.autoscalers, now) {
            drop(world.propose(vec![command]));
        }
    }
}

/// Divides requests as the EndpointSlices say. Those to a node without power fail.
fn count_round(world: &World, view: &View, error_percent: usize, counts: &mut TrafficReport) {
    let is_lost = |endpoint: &Endpoint| {
        let node =
            endpoint.node_name.as_ref().and_then(|name| world.nodes.get(&NodeName::new(name)));
        agent_core::network::rules::conditions(endpoint).0
            && node.is_none_or(|node| !node.machine.powered)
    };
    for (object, slice) in view.list::<EndpointSlice>(None) {
        let split = Split::of(slice).filter(|one| one.weight > 0);
        let Some((split, service)) = split.zip(object.controller()) else { continue };
        let lost = Vec::from_iter(slice.endpoints.iter().flatten().filter(|one| is_lost(one)));
        let both = counts.entry(split.counter(&object.key().namespace, &service.name)).or_default();
        for number in 0..REQUESTS {
            let is_canary = number * 100 / REQUESTS < split.weight.into();
            let traffic = &mut both[usize::from(is_canary)];
            traffic.count(Duration::ZERO);
            if is_canary && number % 100 < error_percent
                || lost.iter().any(|one| split.contains(one) == is_canary)
            {
                traffic.record(RequestOutcome::Failed);
            } else {
                traffic.duration.count(Duration::ZERO);
            }
        }
    }
}
