//! The part of the backend that explains the decisions of the scheduler.

use model::Object;
use report::{NodeVerdict, RebalanceReport};
use state::View;

/// Explains the decisions of the scheduler.
pub trait SchedulerBackend: Send + Sync {
    /// For each node, the reason why a waiting pod cannot run there.
    fn verdicts(&self, view: &View, pod: &Object) -> Vec<NodeVerdict>;

    /// The pods that would run better on other nodes; with `singles`, also pods that are the only
    /// pod of their workload.
    fn moves(&self, view: &View, singles: bool) -> RebalanceReport;
}
