//! Counters that the agent's subsystems increment and its metrics read.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use agent_core::{
    network::rules::RejectCounts,
    pod::probe::{Kind, Outcome},
};

/// Requests to the engine, counted since the agent started.
#[derive(Debug, Default)]
pub struct Calls {
    errors: AtomicU64,
    silent: AtomicBool,
}

impl Calls {
    /// Whether the engine answered the last request.
    pub(crate) fn is_up(&self) -> bool {
        !self.silent.load(Ordering::Relaxed)
    }

    /// The number of requests that were rejected or not answered.
    pub(crate) fn errors(&self) -> u64 {
        self.errors.load(Ordering::Relaxed)
    }

    /// Records a response from the engine, including "not found".
    pub(crate) fn answered(&self) {
        self.silent.store(false, Ordering::Relaxed);
    }

    /// Records that the engine rejected a request.
    pub(crate) fn refused(&self) {
        self.answered();
        self.errors.fetch_add(1, Ordering::Relaxed);
    }

    /// Records that the engine did not respond in time, or could not be reached.
    pub(crate) fn unanswered(&self) {
        self.silent.store(true, Ordering::Relaxed);
        self.errors.fetch_add(1, Ordering::Relaxed);
    }
}

/// The results of probes, by container, purpose and outcome.
pub type ProbeCounts = BTreeMap<(String, &'static str, &'static str), u64>;

/// Counts of probes since the agent started. The counts of containers that no longer exist are
/// deleted.
#[derive(Debug, Default)]
pub struct Probes(Mutex<ProbeCounts>);

impl Probes {
    /// Counts one probe of a container.
    pub(crate) fn count(&self, container: &str, kind: Kind, outcome: &Outcome) {
        let result = match outcome {
            Outcome::Success | Outcome::Warning(_) => "successful",
            Outcome::Failure(_) => "failed",
            Outcome::Unknown => "unknown",
        };
        // The counts are valid even after a panic under the lock.
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *counts.entry((container.to_owned(), kind.as_str(), result)).or_default() += 1;
    }

    /// Deletes the counts of containers that do not run, and returns the others.
    pub(crate) fn retain(&self, is_running: impl Fn(&str) -> bool) -> ProbeCounts {
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        counts.retain(|(id, ..), _| is_running(id));
        counts.clone()
    }
}

/// Counters for rule loads and for connections that the rules rejected, since the agent started.
#[derive(Debug, Default)]
pub struct Loads {
    done: AtomicU64,
    failed: AtomicU64,
    refusals: Mutex<RejectCounts>,
}

impl Loads {
    /// Adds the rejected connections from a listing of the node's rules.
    pub(crate) fn count_rejections(&self, listing: &str) {
        self.refusals.lock().unwrap_or_else(PoisonError::into_inner).add(listing);
    }

    /// The rejected packets, by policy.
    pub(crate) fn refusals(&self) -> BTreeMap<String, u64> {
        self.refusals.lock().unwrap_or_else(PoisonError::into_inner).by_policy().clone()
    }

    /// The number of successful loads.
    pub(crate) fn done(&self) -> u64 {
        self.done.load(Ordering::Relaxed)
    }

    /// The number of failed loads.
    pub(crate) fn failed(&self) -> u64 {
        self.failed.load(Ordering::Relaxed)
    }

    /// Counts one load.
    pub(crate) fn count(&self, done: bool) {
        let counter = if done { &self.done } else { &self.failed };
        counter.fetch_add(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn docker_counts_as_down_only_after_an_unanswered_call() {
        let calls = Calls::default();
        calls.refused();
        assert!(calls.is_up());
        calls.unanswered();
        assert!(!calls.is_up());
        calls.answered();
        assert!(calls.is_up());
        assert_eq!(calls.errors(), 2);
    }
}
