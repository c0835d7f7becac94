//! Spans of time to wait, on a clock that may be set back.

use std::{ops::RangeInclusive, time::Duration};

use model::Timestamp;

/// A time span. It expires early when the clock is stepped: the leader then checks once too often
/// instead of waiting for hours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pause {
    since: Timestamp,
    length: Duration,
}

impl Pause {
    pub(crate) fn new(since: Timestamp, length: Duration) -> Self {
        Self { since, length }
    }

    /// The same pause with a length in `range`.
    pub(crate) fn within(self, range: &RangeInclusive<Duration>) -> Self {
        Self { length: self.length.clamp(*range.start(), *range.end()), ..self }
    }

    /// The end; now, when the clock was set back.
    pub(crate) fn end(self, now: Timestamp) -> Timestamp {
        if now < self.since { now } else { self.since + self.length }
    }

    pub(crate) fn is_over(self, now: Timestamp) -> bool {
        now >= self.end(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_the_clock_back_does_not_extend_a_pause() {
        let pause = Pause::new(Timestamp(3_600_000), Duration::from_secs(30));
        let is_over = [3_600_000, 3_629_999, 3_630_000, 0].map(|ms| pause.is_over(Timestamp(ms)));
        assert_eq!(is_over, [false, false, true, true]);
        assert_eq!(pause.end(Timestamp(7)), Timestamp(7));
    }
}
