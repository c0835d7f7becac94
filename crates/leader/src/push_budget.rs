//! Limits the pushes of status commits and notes in any minute.

use std::{collections::VecDeque, num::NonZero, time::Duration};

use model::Timestamp;

/// The span of time in which pushes are counted.
const WINDOW: Duration = Duration::from_secs(60);

/// The pushes of the last minute.
#[derive(Clone, Debug, Default)]
pub(crate) struct PushBudget {
    /// Maximum pushes per minute; `None` for no limit.
    limit: Option<NonZero<usize>>,
    /// The times at which the pushes ended, oldest first.
    recent: VecDeque<Timestamp>,
}

impl PushBudget {
    pub(crate) fn new(limit: Option<NonZero<usize>>) -> Self {
        Self { limit, recent: VecDeque::new() }
    }

    /// Counts a push that has just ended.
    pub(crate) fn spend(&mut self, now: Timestamp) {
        if self.limit.is_some() {
            self.expire(now);
            self.recent.push_back(now);
        }
    }

    /// The time from which this many pushes, or a whole minute's, are free; `None` if they are now.
    pub(crate) fn free_at(&mut self, pushes: usize, now: Timestamp) -> Option<Timestamp> {
        let limit = self.limit?.get();
        self.expire(now);
        let last_to_expire = (self.recent.len() + pushes.min(limit)).checked_sub(limit + 1)?;
        self.recent.get(last_to_expire).map(|at| *at + WINDOW)
    }

    fn expire(&mut self, now: Timestamp) {
        // The clock may have been set back.
        self.recent.iter_mut().for_each(|at| *at = now.min(*at));
        self.recent.retain(|at| *at + WINDOW > now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn push_counts_against_the_rate_limit_for_a_minute() {
        let mut budget = PushBudget::new(NonZero::new(3));
        budget.spend(Timestamp(1000));
        budget.spend(Timestamp(5000));
        let free = [0, 1, 2, 3, 9].map(|n| budget.free_at(n, Timestamp(6000)).map(|at| at.0));
        assert_eq!(free, [None, None, Some(61_000), Some(65_000), Some(65_000)]);
        assert_eq!(budget.free_at(2, Timestamp(61_000)), None);
    }

    #[test]
    fn setting_the_clock_back_delays_a_push_by_at_most_a_minute() {
        let mut budget = PushBudget::new(NonZero::new(1));
        budget.spend(Timestamp(3_600_000));
        assert_eq!(budget.free_at(1, Timestamp(0)), Some(Timestamp(60_000)));
        assert_eq!(budget.free_at(1, Timestamp(60_000)), None);
    }
}
