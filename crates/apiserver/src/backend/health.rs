//! The part of the backend that reports the health and the metrics of this server and of the Raft
//! group.

use futures_util::{FutureExt, future::BoxFuture};
use report::{LogFacts, Sample};

/// Reports the health and the metrics of this server and of the Raft group.
pub trait HealthBackend: Send + Sync {
    /// The state of the log.
    fn log(&self) -> LogFacts;

    /// The state of the log, and which servers answer the leader.
    fn servers(&self) -> BoxFuture<'_, LogFacts> {
        std::future::ready(self.log()).boxed()
    }

    /// The checks that a server must pass to answer requests.
    fn checks(&self) -> BoxFuture<'_, Vec<Check>>;

    /// The metrics that do not follow from State: counters of this server.
    fn samples(&self) -> Vec<Sample>;
}

/// A condition that must hold for a server that answers requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    /// One word (`log`, `source`).
    pub name: &'static str,
    /// The failure of the check; `None` when it passes.
    pub failed: Option<String>,
}
