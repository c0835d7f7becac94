//! The wall clock and uptime of a host, and the detection of wall-clock steps from the two.

use std::time::Duration;

use super::Timestamp;

/// The smallest step that is detected. The two clocks are not read at the same moment.
const STEP_MS_MIN: i64 = 2_000;

/// Maximum number of recorded steps. A clock is stepped only a few times in the life of a process.
const STEPS_MAX: usize = 16;

/// Seconds by which the clocks of two machines may differ (docs/getting-started/requirements.md).
const SKEW_SECONDS_MAX: i64 = 60;

impl Timestamp {
    /// Whether this time is later than `now` by more than the clocks of two machines may differ.
    pub fn is_future(self, now: Self) -> bool {
        self > now.plus_seconds(SKEW_SECONDS_MAX)
    }
}

/// The time on both clocks of a machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Clocks {
    /// The wall clock, which can be stepped.
    pub now: Timestamp,
    /// The monotonic time since a fixed start, which cannot be set.
    pub uptime: Duration,
}

impl Clocks {
    /// The wall-clock time at which the uptime was `uptime`, in terms of the current wall clock.
    pub fn time_at(self, uptime: Duration) -> Timestamp {
        let ago = self.uptime.saturating_sub(uptime).as_millis();
        Timestamp(self.now.0.saturating_sub(i64::try_from(ago).unwrap_or(i64::MAX)))
    }

    /// The step of the wall clock since an earlier reading; `None` if it was not stepped.
    pub fn step_since(self, earlier: Self) -> Option<ClockStep> {
        let from = earlier.now + self.uptime.saturating_sub(earlier.uptime);
        ((self.now.0 - from.0).abs() >= STEP_MS_MIN).then_some(ClockStep { from, to: self.now })
    }
}

/// A jump of a wall clock, ahead or back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockStep {
    /// The time that the clock would show without the step.
    pub from: Timestamp,
    /// The time that it shows.
    pub to: Timestamp,
}

impl ClockStep {
    /// Converts a time recorded before the step to the current clock.
    pub fn shift(self, at: &mut Timestamp) {
        at.0 = at.0.saturating_add(self.to.0 - self.from.0);
    }
}

/// The last steps of a wall clock, for stored times that cannot be [shifted](ClockStep::shift).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClockSteps(Vec<ClockStep>);

impl ClockSteps {
    /// The steps of a clock that was never stepped.
    pub const NONE: &'static Self = &Self(Vec::new());

    /// Records a step.
    pub fn push(&mut self, step: ClockStep) {
        if self.0.len() == STEPS_MAX {
            self.0.remove(0);
        }
        self.0.push(step);
    }

    /// Converts the past time `at`, as the clock showed it then, to the current clock.
    ///
    /// A clock that was set back shows some times twice. Such a time is taken as the later moment,
    /// unless that is in the future: an interval measured from it may end late, but never early.
    pub fn corrected(&self, mut at: Timestamp, now: Timestamp) -> Timestamp {
        for step in &self.0 {
            if at <= step.from && (step.to > step.from || at.is_future(now)) {
                step.shift(&mut at);
            }
        }
        at
    }
}

/// Detects the steps of a wall clock between its readings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClockWatch {
    last: Option<Clocks>,
    steps: ClockSteps,
}

impl ClockWatch {
    /// Records a reading. Returns whether the clock was stepped since the last one.
    pub fn note(&mut self, clocks: Clocks) -> bool {
        let step = self.last.replace(clocks).and_then(|last| clocks.step_since(last));
        step.inspect(|step| self.steps.push(*step)).is_some()
    }

    /// The steps so far.
    pub fn steps(&self) -> &ClockSteps {
        &self.steps
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> Timestamp {
        Timestamp(seconds * 1000)
    }

    #[test]
    fn clock_step_is_detected_by_comparing_wall_clock_and_uptime() {
        let clocks = |now, uptime| Clocks { now: at(now), uptime: Duration::from_secs(uptime) };
        let step = |now| clocks(now, 70).step_since(clocks(5000, 10));
        assert_eq!([step(5060), step(5061), step(5059)], [None; 3]);
        assert_eq!(step(9000), Some(ClockStep { from: at(5060), to: at(9000) }));
        assert_eq!(step(5000), Some(ClockStep { from: at(5060), to: at(5000) }));
    }

    #[test]
    fn stored_timestamp_keeps_its_age_across_clock_steps() {
        let age = |steps: &[(i64, i64)], stored, now| {
            let mut all = ClockSteps::default();
            steps
                .iter()
                .for_each(|(from, to)| all.push(ClockStep { from: at(*from), to: at(*to) }));
            now - all.corrected(at(stored), at(now)).0 / 1000
        };
        let (ahead, back) = ((5000, 9000), (5000, 1000));
        assert_eq!([age(&[ahead], 4990, 9020), age(&[ahead], 9010, 9020)], [30, 10]);
        assert_eq!([age(&[back], 4990, 1020), age(&[back], 1010, 1020)], [30, 10]);
        assert_eq!(age(&[back], 1025, 1020), -5, "by a machine that is a little ahead");
        let ages = [4990, 9005, 5015].map(|stored| age(&[ahead, (9010, 5010)], stored, 5020));
        assert_eq!(ages, [30, 15, 5]);
        let ages = [4990, 1005, 5015].map(|stored| age(&[back, (1010, 5010)], stored, 5020));
        assert_eq!(ages, [30, 15, 5]);
    }
}
