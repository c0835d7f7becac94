//! Finds the start of a CronJob that is due, the starts that were missed, and the next start.
//!
//! As in Kubernetes, the number of missed starts is estimated from the first two, and only the last
//! of several missed starts is made up for. So a schedule with uneven intervals may have a start
//! overlooked when many were missed; `startingDeadlineSeconds` prevents that.

use kinds::{Schedule, Zone};
use model::Timestamp;

/// More missed starts than this lead to a warning, because the clocks may be wrong.
const MISSED_MAX: i64 = 100;

/// The schedule of one CronJob, and its last start.
#[derive(Clone, Copy)]
pub(super) struct Starts<'a> {
    pub(super) schedule: &'a Schedule,
    pub(super) zone: &'a Zone,
    /// The last start, or the creation of the CronJob.
    pub(super) since: Timestamp,
    /// Seconds by which a start may be late.
    pub(super) deadline_seconds: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Due {
    pub(super) at: Timestamp,
    /// Whether more than a hundred starts were missed before this one.
    pub(super) many: bool,
}

/// The missed starts between two times.
#[derive(Clone, Copy, Debug, Default)]
struct MissedStarts {
    last: Option<Timestamp>,
    /// The estimated number of missed starts.
    count: i64,
}

impl Starts<'_> {
    /// The start that is due, the last one of several. Starts that are later than the deadline
    /// allows do not count. Returns an error message when the schedule has no times.
    pub(super) fn due(&self, now: Timestamp) -> Result<Option<Due>, &'static str> {
        let earliest = self.deadline_seconds.map(|seconds| now.plus_seconds(-seconds));
        let since = earliest.map_or(self.since, |earliest| earliest.max(self.since));
        let missed = self.missed_between(since, now)?;
        Ok(missed.last.map(|at| Due { at, many: missed.count > MISSED_MAX }))
    }

    /// The last start that was missed because its deadline has passed.
    pub(super) fn missed(&self, now: Timestamp) -> Option<Timestamp> {
        let seconds = self.deadline_seconds?;
        let last = self.missed_between(self.since, now).ok()?.last;
        last.filter(|at| at.plus_seconds(seconds) <= now)
    }

    /// The next start after `now`.
    pub(super) fn next(&self, now: Timestamp) -> Option<Timestamp> {
        let from = match self.missed_between(self.since, now) {
            Ok(MissedStarts { last: Some(at), .. }) => at,
            Ok(MissedStarts { count: 0, .. }) => self.since,
            Ok(_) | Err(_) => now,
        };
        self.after(from)
    }

    fn after(&self, at: Timestamp) -> Option<Timestamp> {
        self.schedule.next(at, self.zone)
    }

    fn missed_between(
        &self,
        since: Timestamp,
        now: Timestamp,
    ) -> Result<MissedStarts, &'static str> {
        const NO_TIMES: &str = "time difference between two schedules is less than 1 second";
        let first = self.after(since).ok_or(NO_TIMES)?;
        if now < first {
            return Ok(MissedStarts::default());
        }
        let second = self.after(first).ok_or(NO_TIMES)?;
        if now < second {
            return Ok(MissedStarts { last: Some(first), count: 1 });
        }
        let apart_seconds = (second.0 - first.0) / 1000;
        let count = (now.0 - first.0) / 1000 / apart_seconds + 1;
        let from = first.plus_seconds((count - 2) * apart_seconds);
        let later = std::iter::successors(self.after(from), |at| self.after(*at));
        Ok(MissedStarts { last: later.take_while(|at| *at <= now).last(), count })
    }
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;

    fn at(text: &str) -> Timestamp {
        Timestamp(text.parse::<jiff::Timestamp>().unwrap().as_millisecond())
    }

    /// Checks the due start, the missed start and the next start; the time of day is UTC.
    fn check(schedule: &str, since: &str, now: &str, deadline: Option<i64>, expect: &Expect) {
        let schedule = Schedule::parse(schedule).unwrap();
        let (zone, since, now) = (Zone::default(), at(since), at(now));
        let starts = Starts { schedule: &schedule, zone: &zone, since, deadline_seconds: deadline };
        let text = |at: Option<Timestamp>| at.map_or("nothing".to_owned(), |at| at.to_string());
        let due = match starts.due(now) {
            Ok(due) => {
                let many = due.is_some_and(|due| due.many);
                text(due.map(|due| due.at)) + if many { " after many" } else { "" }
            }
            Err(why) => why.to_owned(),
        };
        let (missed, next) = (text(starts.missed(now)), text(starts.next(now)));
        expect.assert_eq(&format!("due {due}, too late {missed}, next {next}"));
    }

    #[test]
    fn most_recent_missed_schedule_is_due() {
        let (night, made) = ("0 3 * * *", "2026-11-20T12:00:00Z");
        check(
            night,
            made,
            "2026-11-21T02:59:59Z",
            None,
            &expect!["due nothing, too late nothing, next 2026-11-21T03:00:00Z"],
        );
        check(
            night,
            made,
            "2026-11-21T03:00:00Z",
            None,
            &expect!["due 2026-11-21T03:00:00Z, too late nothing, next 2026-11-22T03:00:00Z"],
        );
        check(
            night,
            made,
            "2026-11-24T01:00:00Z",
            None,
            &expect!["due 2026-11-23T03:00:00Z, too late nothing, next 2026-11-24T03:00:00Z"],
        );
        check(
            "*/5 * * * *",
            made,
            "2026-11-20T20:22:00Z",
            None,
            &expect!["due 2026-11-20T20:20:00Z, too late nothing, next 2026-11-20T20:25:00Z"],
        );
        check(
            "* * * * *",
            made,
            "2026-11-20T13:40:30Z",
            None,
            &expect!["due 2026-11-20T13:40:00Z, too late nothing, next 2026-11-20T13:41:00Z"],
        );
        check(
            "* * * * *",
            made,
            "2026-11-20T13:41:30Z",
            None,
            &expect![
                "due 2026-11-20T13:41:00Z after many, too late nothing, next 2026-11-20T13:42:00Z"
            ],
        );
        check(
            "@every 90s",
            made,
            "2026-11-20T12:10:00Z",
            None,
            &expect!["due 2026-11-20T12:09:00Z, too late nothing, next 2026-11-20T12:10:30Z"],
        );
        check(
            "0 0 30 2 *",
            made,
            "2026-11-24T01:00:00Z",
            None,
            &expect![
                "due time difference between two schedules is less than 1 second, too late nothing, next nothing"
            ],
        );
    }

    #[test]
    fn schedule_past_the_starting_deadline_is_skipped() {
        let (night, made) = ("0 3 * * *", "2026-11-20T12:00:00Z");
        check(
            night,
            made,
            "2026-11-21T03:01:00Z",
            Some(120),
            &expect!["due 2026-11-21T03:00:00Z, too late nothing, next 2026-11-22T03:00:00Z"],
        );
        check(
            night,
            made,
            "2026-11-21T03:02:00Z",
            Some(120),
            &expect!["due nothing, too late 2026-11-21T03:00:00Z, next 2026-11-22T03:00:00Z"],
        );
        check(
            night,
            made,
            "2026-11-21T09:00:00Z",
            Some(120),
            &expect!["due nothing, too late 2026-11-21T03:00:00Z, next 2026-11-22T03:00:00Z"],
        );
        // Missed starts before the deadline do not count towards the limit for the warning.
        check(
            "* * * * *",
            made,
            "2026-11-21T12:00:30Z",
            Some(600),
            &expect!["due 2026-11-21T12:00:00Z, too late nothing, next 2026-11-21T12:01:00Z"],
        );
    }

    /// As in Kubernetes, the number of missed starts is estimated from the first two.
    #[test]
    fn irregular_schedule_may_miss_a_run_as_in_kubernetes() {
        let made = "2026-11-20T07:00:00Z";
        check(
            "30 6-16/4 * * 1-5",
            made,
            "2026-11-23T12:00:00Z",
            None,
            &expect!["due 2026-11-23T10:30:00Z, too late nothing, next 2026-11-23T14:30:00Z"],
        );
        check(
            "* 8 * * *",
            made,
            "2026-11-23T12:00:00Z",
            None,
            &expect!["due nothing, too late nothing, next 2026-11-24T08:00:00Z"],
        );
    }
}
