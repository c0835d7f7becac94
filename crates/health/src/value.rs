//! The results of a health check.

use model::Timestamp;

/// The reason, and the type of the condition, of a workload that waits for its turn.
pub const WAITING: &str = "Waiting";

/// The health of an object: how many of its parts are ready, and a reason.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// How many parts of the object are ready: its replicas, or the object itself when it has no
    /// replicas.
    pub ready: u64,
    /// How many parts the object should have.
    pub desired: u64,
    /// Whether nothing is left to do for the object.
    pub settled: bool,
    /// Whether something is wrong. An object that is neither settled nor faulty only needs time.
    pub is_faulty: bool,
    /// The time since which a workload has had fewer available pods than it needs.
    pub unavailable_since: Option<Timestamp>,
    /// The state in one word (`Running`, `CrashLoopBackOff`).
    pub reason: String,
    /// The reason in one sentence; empty when the word is enough.
    pub message: String,
}

impl Health {
    pub(crate) fn new(ready: u64, desired: u64, reason: &str, message: &str) -> Self {
        let (reason, message) = (reason.to_owned(), message.to_owned());
        Self { ready, desired, settled: ready == desired, reason, message, ..Self::default() }
    }

    pub(crate) fn healthy(reason: &str) -> Self {
        Self::new(1, 1, reason, "")
    }

    pub(crate) fn fault(reason: &str, message: &str) -> Self {
        Self { is_faulty: true, ..Self::new(0, 1, reason, message) }
    }

    /// `3/3`
    pub fn ratio(&self) -> String {
        format!("{}/{}", self.ready, self.desired)
    }
}

/// How a workload falls short of its desired state. The rules are those of kstatus
/// (github.com/kubernetes-sigs/cli-utils, pkg/kstatus).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shortfall {
    /// Whether the workload will not become ready without intervention.
    pub failed: bool,
    /// The state of the rollout in one word: `InProgress`, [`WAITING`], or the reason of a failure.
    pub reason: String,
    /// What is missing, in one sentence.
    pub text: String,
    /// The time since which the workload has had fewer available pods than it needs.
    pub unavailable_since: Option<Timestamp>,
}

impl Shortfall {
    /// A shortfall that may resolve on its own.
    pub fn in_progress(text: impl Into<String>) -> Self {
        let (reason, text) = ("InProgress".to_owned(), text.into());
        Self { failed: false, reason, text, unavailable_since: None }
    }

    /// A shortfall that will not resolve on its own.
    pub fn failure(reason: impl Into<String>, text: impl Into<String>) -> Self {
        Self { failed: true, reason: reason.into(), ..Self::in_progress(text) }
    }

    pub(crate) fn waiting(text: impl Into<String>) -> Self {
        Self { reason: WAITING.to_owned(), ..Self::in_progress(text) }
    }
}

/// Converts a count of Kubernetes (an optional `i32` that is never negative).
pub fn count(n: Option<i32>) -> u64 {
    u64::try_from(n.unwrap_or(0)).unwrap_or(0)
}

/// The state of a workload that has no fault.
pub(crate) fn progress(is_done: bool) -> &'static str {
    if is_done { "Complete" } else { "Progressing" }
}
