//! Determines whether a disk is too slow for a leader. Pure.
//!
//! One long fsync means little: a briefly busy disk is no reason to change the leader. A server
//! that was slow is considered slow for several more minutes, so that leadership does not flap.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The threshold for a slow fsync: half the minimum election timeout.
const SLOW: Duration = Duration::from_millis(300);

/// The fsyncs that are considered: those of the last half minute, up to a maximum number.
const RECENT: Duration = Duration::from_secs(30);
const RECENT_MAX: usize = 64;

/// Fewer fsyncs are too small a sample.
const RECENT_MIN: usize = 5;

/// A single fsync that blocks for this long marks the disk as slow.
const STUCK: Duration = Duration::from_secs(10);

/// The time without slowness after which a disk is considered fast again.
const CALM: Duration = Duration::from_secs(300);

/// The recent fsyncs of a log.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// End times and durations, oldest first.
    recent: VecDeque<(Instant, Duration)>,
    /// The start time of the fsync in progress.
    pending: Option<Instant>,
    /// The last moment at which the disk was slow.
    slow_at: Option<Instant>,
}

impl Pace {
    /// Records the start of an fsync.
    pub(super) fn begin(&mut self, now: Instant) {
        self.pending = Some(now);
    }

    /// Records the end of the fsync, and returns its duration.
    pub(super) fn end(&mut self, now: Instant) -> Duration {
        let took = self.pending.take().map_or(Duration::ZERO, |begun| now - begun);
        self.recent.push_back((now, took));
        if self.recent.len() > RECENT_MAX {
            self.recent.pop_front();
        }
        took
    }

    /// Whether the disk is slow, or was recently.
    pub(super) fn is_slow(&mut self, now: Instant) -> bool {
        while self.recent.front().is_some_and(|(end, _)| now - *end > RECENT) {
            self.recent.pop_front();
        }
        let is_stuck = self.pending.is_some_and(|begun| now - begun >= STUCK);
        if is_stuck || self.median().is_some_and(|median| median >= SLOW) {
            self.slow_at = Some(now);
        }
        self.slow_at.is_some_and(|at| now - at < CALM)
    }

    fn median(&self) -> Option<Duration> {
        let mut all: Vec<Duration> = self.recent.iter().map(|(_, took)| *took).collect();
        all.sort_unstable();
        all.get(all.len() / 2).copied().filter(|_| all.len() >= RECENT_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The fsyncs (start second, duration in milliseconds), the seconds at which the disk is
    /// checked, and those of them at which it is slow.
    type Row<'a> = (&'a str, Vec<(u64, u64)>, &'a [u64], &'a [u64]);

    #[test]
    fn disk_is_flagged_slow_only_after_sustained_latency() {
        let all = |from: u64, to: u64, step: usize, ms: u64| -> Vec<(u64, u64)> {
            (from..to).step_by(step).map(|second| (second, ms)).collect()
        };
        let rows: [Row<'_>; 7] = [
            ("a quick disk", all(0, 60, 1, 20), &[10, 59], &[]),
            ("nothing to write", vec![], &[10, 600], &[]),
            ("one long pause", [all(0, 20, 1, 5), vec![(20, 9000)]].concat(), &[21, 30, 40], &[]),
            ("a few slow ones say nothing", all(0, 8, 2, 900), &[9, 20], &[]),
            ("a slow disk", all(0, 60, 1, 400), &[3, 10, 59], &[10, 59]),
            (
                "a slow disk that recovers",
                [all(0, 20, 1, 400), all(20, 500, 1, 5)].concat(),
                &[19, 60, 300, 400],
                &[19, 60, 300],
            ),
            ("a disk that does not return", vec![(5, 40_000)], &[10, 16, 44, 200], &[16, 44, 200]),
        ];
        let start = Instant::now();
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        for (what, fsyncs, looks, slow) in rows {
            let mut pace = Pace::default();
            let mut fsyncs = fsyncs.into_iter().peekable();
            let mut found = Vec::new();
            let mut ends: Option<Instant> = None;
            for second in 0..=*looks.last().unwrap() {
                if let Some(end) = ends.take_if(|end| *end <= at(second)) {
                    pace.end(end);
                }
                if let Some((_, ms)) = fsyncs.next_if(|(begun, _)| *begun == second) {
                    pace.begin(at(second));
                    ends = Some(at(second) + Duration::from_millis(ms));
                }
                let is_slow = pace.is_slow(at(second));
                if is_slow && looks.contains(&second) {
                    found.push(second);
                }
            }
            assert_eq!(found, slow, "{what}");
        }
    }
}
