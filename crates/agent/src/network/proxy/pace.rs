//! Decides when to program the rules and when to check the host, as a value.

use std::time::Duration;

use model::Timestamp;

/// Minimum average time between two syncs. A rolling update changes endpoints many times a second;
/// 200 ms keeps the cost at a few percent of a core.
const PROGRAM_INTERVAL: Duration = Duration::from_millis(200);

/// The burst allowance in seconds: the first changes after an idle period are programmed without
/// delay.
const BURST_SECONDS: i64 = 2;

/// Time between two checks of the host, for the changes of which the kernel sends no notification.
/// A check costs about 50 ms of CPU.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Minimum time between two requested checks: a check after each start of a pod would cost too
/// much.
const CHECK_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Pause after the first failure; doubles up to [`RETRY_MAX`].
const RETRY_MIN: Duration = Duration::from_secs(1);

/// Maximum pause after a failure: by then, another process has usually released the lock.
const RETRY_MAX: Duration = Duration::from_secs(15);

/// The work that is due now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    /// Program the newest desired state.
    Program,
    /// Check the host.
    Check,
}

/// The times of past and future work.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Pace {
    /// Whether a desired state is not programmed yet.
    waiting: bool,
    /// The earliest time for the next sync.
    program_at: Timestamp,
    /// The earliest time for an attempt after a failure, unless there is a new input.
    retry_at: Timestamp,
    failures: u32,
    /// The time of the next check; immediately after the start.
    check_at: Timestamp,
    /// The earliest time for a requested check.
    check_from: Timestamp,
    /// Whether the host was checked once. Rules are only programmed after that: a connection to a
    /// pod that the host does not accept yet would be lost.
    looked: bool,
}

impl Pace {
    /// Records a new input. It may succeed where the old one failed, so the back-off ends.
    pub(super) fn wanted(&mut self) {
        self.waiting = true;
        self.retry_at = self.program_at;
    }

    /// Records a request for a check.
    pub(super) fn nudged(&mut self) {
        self.check_at = self.check_at.min(self.check_from);
    }

    /// Records the end of a sync.
    pub(super) fn programmed(&mut self, done: bool, now: Timestamp) {
        self.waiting = !done;
        self.program_at = self.program_at.max(now.plus_seconds(-BURST_SECONDS)) + PROGRAM_INTERVAL;
        self.failures = if done { 0 } else { self.failures.saturating_add(1) };
        let doubled = RETRY_MIN.saturating_mul(1 << self.failures.saturating_sub(1).min(8));
        self.retry_at = if done { self.program_at } else { now + doubled.min(RETRY_MAX) };
    }

    /// Records the end of a check.
    pub(super) fn checked(&mut self, now: Timestamp) {
        self.looked = true;
        self.check_at = now + CHECK_INTERVAL;
        self.check_from = now + CHECK_INTERVAL_MIN;
    }

    /// The work that is due at `now`.
    pub(super) fn due(&self, now: Timestamp) -> Option<Work> {
        if !self.looked {
            Some(Work::Check)
        } else if self.waiting && now >= self.retry_at {
            Some(Work::Program)
        } else if now >= self.check_at {
            Some(Work::Check)
        } else {
            None
        }
    }

    /// The time at which work is due if there is no event before.
    pub(super) fn wake_at(&self) -> Timestamp {
        if self.waiting { self.retry_at.min(self.check_at) } else { self.check_at }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: i64) -> Timestamp {
        Timestamp(ms)
    }

    #[test]
    fn first_sync_is_immediate_and_later_changes_are_coalesced() {
        let mut pace = Pace::default();
        assert_eq!(pace.due(ms(0)), Some(Work::Check));
        pace.checked(ms(5));
        assert_eq!(pace.due(ms(5)), None);
        pace.wanted();
        assert_eq!(pace.due(ms(6)), Some(Work::Program));
        pace.programmed(true, ms(10));
        pace.wanted();
        pace.wanted();
        assert_eq!(pace.due(ms(11)), None);
        assert_eq!(pace.wake_at(), ms(200));
        assert_eq!(pace.due(ms(210)), Some(Work::Program));
        pace.programmed(true, ms(220));
        assert_eq!(pace.due(ms(9_000)), None);
        assert_eq!(pace.due(ms(10_005)), Some(Work::Check));
    }

    #[test]
    fn quiet_period_allows_a_burst_of_immediate_syncs() {
        let mut pace = Pace::default();
        pace.checked(ms(0));
        let at_once = std::iter::from_fn(|| {
            pace.wanted();
            pace.due(ms(9_000)).map(|_| pace.programmed(true, ms(9_000)))
        });
        assert_eq!((at_once.take(100).count(), pace.wake_at()), (11, ms(9_200)));
    }

    /// The host must accept packets to pods before the first rule sends any to them.
    #[test]
    fn host_check_runs_before_the_first_sync() {
        let mut pace = Pace::default();
        pace.wanted();
        assert_eq!(pace.due(ms(0)), Some(Work::Check));
        pace.checked(ms(5));
        assert_eq!(pace.due(ms(5)), Some(Work::Program));
    }

    #[test]
    fn failed_syncs_back_off_until_the_desired_state_changes() {
        let mut pace = Pace::default();
        pace.checked(ms(0));
        pace.wanted();
        let mut waits = vec![];
        for _ in 0..6 {
            pace.programmed(false, ms(0));
            waits.push(pace.retry_at.0);
        }
        assert_eq!(waits, [1_000, 2_000, 4_000, 8_000, 15_000, 15_000]);
        assert_eq!(pace.due(ms(999)), None);
        pace.wanted();
        assert_eq!(pace.due(ms(1_200)), Some(Work::Program));
    }

    #[test]
    fn requested_check_runs_early_but_is_rate_limited() {
        let mut pace = Pace::default();
        pace.checked(ms(0));
        pace.nudged();
        pace.nudged();
        assert_eq!(pace.due(ms(999)), None);
        assert_eq!(pace.due(ms(1_000)), Some(Work::Check));
    }
}
