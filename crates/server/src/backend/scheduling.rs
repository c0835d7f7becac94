//! Explains the decisions of the scheduler.

use apiserver::SchedulerBackend;
use controllers::cluster::rebalance::rebalance;
use model::Object;
use report::{MoveLine, NodeVerdict, ObstacleLine, RebalanceReport};
use scheduler::Cluster;
use state::View;

use super::Backend;
use crate::clock;

impl SchedulerBackend for Backend {
    fn verdicts(&self, view: &View, pod: &Object) -> Vec<NodeVerdict> {
        Cluster::of(view)
            .refusals(pod)
            .into_iter()
            .map(|(node, reason)| NodeVerdict { node: node.to_string(), reason })
            .collect()
    }

    fn moves(&self, view: &View, singles: bool) -> RebalanceReport {
        let found = rebalance(view, singles, clock::now());
        let moves = found.moves.into_iter().map(|one| MoveLine {
            namespace: one.pod.namespace.to_string(),
            pod: one.pod.name.to_string(),
            uid: one.uid,
            workload: one.workload.to_string(),
            from: one.from.to_string(),
            to: one.to.to_string(),
        });
        let obstacles = found.obstacles.into_iter().map(|one| ObstacleLine {
            namespace: one.pod.namespace.to_string(),
            pod: one.pod.name.to_string(),
            node: one.node.to_string(),
            reason: one.reason,
        });
        RebalanceReport {
            moves: moves.collect(),
            obstacles: obstacles.collect(),
            unready: found.unready.iter().map(ToString::to_string).collect(),
        }
    }
}
