//! Limits the events that the agent sends about one pod.
//!
//! Each event is a Raft log entry and a disk write on every server, so a probe that fails every
//! second must not fill the Raft log.

use std::time::Duration;

use model::Timestamp;

/// Maximum burst of events for a pod (as in client-go's spam filter).
pub const BURST: u32 = 25;
/// Time after which one more event is allowed (as in the kubelet).
pub const REFILL: Duration = Duration::from_secs(300);

/// The number of events that a pod may still send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Budget {
    left: u32,
    /// The time of the last addition to the budget.
    since: Timestamp,
}

impl Budget {
    /// A full budget.
    pub fn new(now: Timestamp) -> Self {
        Self { left: BURST, since: now }
    }

    /// Whether an event would be dropped.
    pub fn is_empty(&self, now: Timestamp) -> bool {
        !Self { ..*self }.take(now)
    }

    /// Takes one event from the budget; returns false when the budget is empty.
    pub fn take(&mut self, now: Timestamp) -> bool {
        let refill = REFILL.as_millis() as i64;
        let earned = (now.0 - self.since.0).max(0) / refill;
        self.left = u32::try_from(earned).unwrap_or(BURST).saturating_add(self.left).min(BURST);
        // A full budget does not grow, and a clock that was set back starts a new interval.
        self.since = match self.left {
            BURST => now,
            _ => Timestamp(self.since.0.min(now.0) + earned * refill),
        };
        let any = self.left > 0;
        self.left = self.left.saturating_sub(1);
        any
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of allowed events in this number of seconds, with one attempt each second.
    fn allowed(seconds: i64) -> usize {
        let mut budget = Budget::new(Timestamp(0));
        (0..seconds).filter(|second| budget.take(Timestamp(second * 1000))).count()
    }

    #[test]
    fn repeated_pod_events_are_rate_limited() {
        assert_eq!([allowed(10), allowed(25), allowed(290), allowed(3600)], [10, 25, 25, 25 + 11]);
    }

    #[test]
    fn event_budget_refills_up_to_the_burst_size() {
        let mut budget = Budget::new(Timestamp(0));
        let taken = (0..50).filter(|_| budget.take(Timestamp(0))).count();
        assert_eq!(taken, BURST as usize);
        let later = Timestamp(1_000_000_000);
        assert_eq!((0..50).filter(|_| budget.take(later)).count(), BURST as usize);
    }

    #[test]
    fn clock_set_back_neither_refills_nor_freezes_the_budget() {
        let mut budget = Budget::new(Timestamp(10_000_000));
        let taken = (0..50).filter(|_| budget.take(Timestamp(10_000_000))).count();
        assert_eq!(taken, BURST as usize);
        assert!(!budget.take(Timestamp(0)));
        assert!(budget.take(Timestamp(300_000)));
    }
}
