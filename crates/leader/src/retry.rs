//! The backoff after a failed task.

use std::time::Duration;

use model::Timestamp;

use super::pause::Pause;

/// Longest pause in seconds between two attempts to push.
const PAUSE_SECONDS_MAX: u64 = 60;

/// The failures in a row, and the pause before the next attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Retry {
    failures: u32,
    pause: Option<Pause>,
    /// The longest pause.
    seconds_max: u64,
}

impl Default for Retry {
    fn default() -> Self {
        Self::up_to(PAUSE_SECONDS_MAX)
    }
}

impl Retry {
    /// Starts without failures; no delay exceeds this maximum.
    pub(crate) fn up_to(seconds_max: u64) -> Self {
        Self { failures: 0, pause: None, seconds_max }
    }

    /// Forgets the failures.
    pub(crate) fn succeeded(&mut self) {
        *self = Self::up_to(self.seconds_max);
    }

    /// Counts a failure. Each pause is twice as long as the one before.
    pub(crate) fn failed(&mut self, now: Timestamp) {
        self.failures += 1;
        let seconds = (1 << self.failures.min(16)).min(self.seconds_max);
        self.pause = Some(Pause::new(now, Duration::from_secs(seconds)));
    }

    /// The time of the next attempt; `None` after a success.
    pub(crate) fn at(&self, now: Timestamp) -> Option<Timestamp> {
        self.pause.map(|pause| pause.end(now))
    }

    /// Whether it is too early for the next attempt.
    pub(crate) fn is_pause(&self, now: Timestamp) -> bool {
        self.pause.is_some_and(|pause| !pause.is_over(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_backoff_doubles_up_to_a_minute() {
        let mut retry = Retry::default();
        assert!(!retry.is_pause(Timestamp(0)));
        let pauses = [2, 4, 8, 16, 32, 60, 60].map(|seconds| seconds * 1000);
        for pause in pauses {
            retry.failed(Timestamp(0));
            assert_eq!(retry.at(Timestamp(0)), Some(Timestamp(pause)));
        }
        assert!(retry.is_pause(Timestamp(59_999)));
        assert!(!retry.is_pause(Timestamp(60_000)));
    }
}
