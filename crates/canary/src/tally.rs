//! Adds up the request counts of the nodes.
//!
//! Each node reports what it has counted since its agent started. The leader adds the increases, so
//! neither a restart nor the loss of a node takes evidence away.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Pod;
use kinds::{
    canary::{Traffic, TrafficReport},
    node_fault::is_ready,
};
use model::{NodeName, Object};
use state::View;

use crate::{
    Member, Release,
    observation::{Interruption, PERIOD_SECONDS, is_serving},
    sizing::lacks_pods,
    versions,
};

/// The complete rounds after which requests count again, and then those until a step may end.
const RECOVERY_ROUNDS: u8 = 2;

/// What the nodes have said in one round.
#[derive(Debug, Default)]
pub struct NodeReports {
    /// The counts of those that responded.
    pub counts: BTreeMap<NodeName, TrafficReport>,
    /// Those whose pods may be unreachable, whether they responded or not.
    pub faulty: BTreeSet<NodeName>,
}

/// The leader's memory of one release. The record has only the sums, so its size does not depend on
/// the number of nodes.
#[derive(Debug, Default)]
pub struct RequestTally {
    /// The weight that the counts are for; `None` before the first round.
    weight: Option<u8>,
    /// The last counts that each node reported for the release.
    readings: BTreeMap<NodeName, TrafficReport>,
    /// The requests by member. They outlast a failed write of the record.
    sums: BTreeMap<String, [Traffic; 2]>,
}

impl RequestTally {
    /// Records one round in the observations of a release.
    pub fn record(&mut self, view: &View, release: &mut Release, nodes: &NodeReports) {
        let weight = Some(release.status.weight);
        let is_first_round = self.weight != weight;
        if is_first_round {
            *self =
                Self { weight, readings: BTreeMap::new(), sums: release.observed.traffic.clone() };
        }
        let silent = self.find_silent_node(view, release, nodes);
        update_interruption(view, release, silent);
        if release.observed.is_suspended() {
            return;
        }
        let mut all_counters = BTreeSet::new();
        for member in &release.members {
            let counters = counters(view, release, member);
            let increase = self.increase(&counters, nodes);
            let sums = self.sums.entry(member.name()).or_default();
            for (sum, increase) in sums.iter_mut().zip(increase) {
                sum.in_flight = 0;
                if !is_first_round {
                    sum.add(&increase);
                } else if increase.requests() >= sum.requests() {
                    // A new leader cannot tell which requests the record has already.
                    *sum = increase;
                }
            }
            all_counters.extend(counters);
        }
        for (node, report) in &nodes.counts {
            let own = all_counters
                .iter()
                .filter_map(|name| Some((name.clone(), report.get(name)?.clone())));
            self.readings.insert(node.clone(), own.collect());
        }
        release.observed.traffic.clone_from(&self.sums);
    }

    /// What these counters have gained since the last readings, on all nodes together.
    fn increase(&self, counters: &[String], nodes: &NodeReports) -> [Traffic; 2] {
        let mut sums = <[Traffic; 2]>::default();
        for (node, report) in &nodes.counts {
            for (counter, now) in counters.iter().filter_map(|name| report.get_key_value(name)) {
                let before = self.readings.get(node).and_then(|report| report.get(counter));
                let increase = before.and_then(|[stable, canary]| {
                    Some([now[0].increase_since(stable)?, now[1].increase_since(canary)?])
                });
                sums.iter_mut()
                    .zip(increase.as_ref().unwrap_or(now))
                    .for_each(|(sum, more)| sum.add(more));
            }
        }
        sums
    }

    /// A node with pods that get requests, or else one with counts, that is not known to work.
    fn find_silent_node(
        &self,
        view: &View,
        release: &Release,
        nodes: &NodeReports,
    ) -> Option<Interruption> {
        let is_silent = |node: &NodeName| !nodes.counts.contains_key(node);
        let of_stable =
            release.members.iter().filter_map(|member| view.object(&member.stable_key()));
        let of_stable = BTreeSet::from_iter(of_stable.flat_map(|set| serving_nodes(view, set)));
        let of_canary =
            release.members.iter().filter_map(|member| versions::newest(view, &member.deployment));
        let with_pods = of_canary
            .flat_map(|set| serving_nodes(view, set))
            .find(|node| is_silent(node) || nodes.faulty.contains(node))
            .or_else(|| of_stable.iter().find(|node| is_silent(node)).cloned());
        // A fault may last. Under the stable version, it must not prevent an abort.
        let faulty = of_stable.intersection(&nodes.faulty).next();
        let with_counts = self.readings.iter().find(|(node, counts)| {
            !counts.is_empty()
                && is_silent(node)
                && view.get("", node.as_str()).and_then(is_ready) == Some(true)
        });
        let has_pods = with_pods.is_some();
        let node = with_pods.or(faulty.or(with_counts.map(|(node, _)| node)).cloned())?;
        Some(Interruption { node, has_pods, complete_rounds: 0, rounds: 0 })
    }
}

fn serving_nodes<'a>(view: &'a View, set: &'a Object) -> impl Iterator<Item = NodeName> + 'a {
    let pods = view.owned_by(set.uid()).filter(|pod| is_serving(pod));
    pods.filter_map(|pod| pod.view::<Pod>()?.spec.as_ref()?.node_name.as_deref().map(NodeName::new))
}

fn counters(view: &View, release: &Release, member: &Member) -> Vec<String> {
    let split = release.split();
    let services = versions::services(view, member).map(|(service, _)| service.key());
    services.map(|key| split.counter(&key.namespace, &key.name)).collect()
}

fn update_interruption(view: &View, release: &mut Release, silent: Option<Interruption>) {
    let mut deployments = release.members.iter().filter_map(|one| view.object(&one.deployment));
    let is_short = release.observed.interruption.is_some()
        && deployments.any(|one| lacks_pods(view, release, one));
    let Release { observed, status, .. } = release;
    let rounds = observed.interruption.as_ref().map_or(0, |earlier| earlier.rounds) + 1;
    if let Some(silent) = silent.filter(|one| one.has_pods || !observed.is_suspended()) {
        observed.interruption = Some(Interruption { rounds, ..silent });
        return;
    }
    let Some(interruption) = &mut observed.interruption else { return };
    interruption.rounds = rounds;
    interruption.complete_rounds += u8::from(interruption.has_pods || !is_short);
    if interruption.complete_rounds < RECOVERY_ROUNDS {
        return;
    }
    if interruption.has_pods {
        // Requests to the lost pods may time out much later; they stay with the old counters.
        *observed.epoch.get_or_insert(0) += 1;
        interruption.has_pods = false;
        interruption.complete_rounds = 0;
    } else {
        observed.interruption = None;
        let lost_ms =
            i64::from(rounds.saturating_sub(RECOVERY_ROUNDS.into())) * PERIOD_SECONDS as i64 * 1000;
        status.step_started_at = status.step_started_at.map(|at| at + lost_ms);
    }
}
