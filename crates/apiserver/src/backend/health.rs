//! The part of the backend that reports the health and the metrics of this server and of the Raft
//! group.

use futures_util::{FutureExt, future::BoxFuture};
use report::{LogFacts, Sample};

/// Reports the health and the metrics of this server and of the Raft group.
pub trait HealthBackend: Send + Sync {
    /// The status of the Raft log.
    fn log(&self) -> LogFacts;

    /// The status of the Raft log, and which servers the leader can reach.
    fn servers(&self) -> BoxFuture<'_, LogFacts> {
        std::future::ready(self.log()).boxed()
    }

    /// The checks that a server must pass to serve requests.
    fn checks(&self) -> BoxFuture<'_, Vec<Check>>;

    /// The metrics that are not derived from State: this server's counters.
    fn samples(&self) -> Vec<Sample>;
}

/// A condition that a server must meet to serve requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    /// One word (`log`, `source`).
    pub name: &'static str,
    /// The failure of the check; `None` when it passes.
    pub failed: Option<String>,
}
