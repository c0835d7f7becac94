//! One source: when the leader fetches from its remote.

use std::time::Duration;

use delivery::{admit::is_news, freeze, source_order, source_policy, waiting};
use kinds::{GitSource, GitSourceSpec};
use model::{CommitId, Timestamp};
use state::View;

use super::pause::Pause;

/// Maximum wait between two failing fetches: a remote that recovers is noticed within this time.
const POLL_SECONDS_MAX: u64 = 300;

/// Maximum random fraction added to the wait, so that many servers do not poll a Git host at the
/// same time.
const POLL_JITTER_SHARE: f64 = 0.2;

/// Minimum time between two syncs triggered by State. It doubles while the trigger persists: one
/// that a sync does not resolve must not keep the leader busy.
pub(crate) const REASON_EVERY: Duration = Duration::from_millis(100);

/// The wait before the next fetch.
///
/// `every` is the configured interval. `failures` is the number of failed fetches in a row: each
/// doubles the wait, up to [`POLL_SECONDS_MAX`]. `jitter` is a random number from 0 to 1 that adds
/// up to [`POLL_JITTER_SHARE`].
pub fn poll_after(every: Duration, failures: u32, jitter: f64) -> Duration {
    let longest = Duration::from_secs(POLL_SECONDS_MAX).max(every);
    let doubled = every.saturating_mul(1_u32.checked_shl(failures.min(31)).unwrap_or(u32::MAX));
    let wait = doubled.min(longest);
    wait + wait.mul_f64(POLL_JITTER_SHARE * jitter.clamp(0.0, 1.0))
}

/// The next work for a source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PollWork {
    /// Fetch from the remote, and apply its latest commit depending on [`tip`].
    Fetch,
    /// Sync the latest commit again, without a fetch.
    Resync,
}

/// Decides when a source is synced: immediately after a hint, otherwise periodically, and when a
/// commit no longer has to wait for a freeze or for other sources. A commit that lacks an input is
/// retried without a fetch.
#[derive(Clone, Debug)]
pub struct SourcePoller {
    source: String,
    /// The time until the next sync without a reason; `None` when it is due.
    pause: Option<Pause>,
    /// The syncs that failed in a row.
    failures: u32,
    /// The time until the next sync for a reason in State.
    brief: Option<Pause>,
    /// The syncs in a row after which there was still a reason.
    repeats: u32,
}

impl SourcePoller {
    /// For the source with this name. The first sync is due at once.
    pub fn new(source: &str) -> Self {
        let source = source.to_owned();
        Self { source, pause: None, failures: 0, brief: None, repeats: 0 }
    }

    /// The next task, if one is due. The View must reflect the result of the previous task.
    pub fn next(&mut self, view: &View, now: Timestamp) -> Option<PollWork> {
        if is_over(self.pause, now) {
            return Some(PollWork::Fetch);
        }
        let has_reason = self.has_reason(view, now);
        if !has_reason {
            self.repeats = 0;
        }
        (has_reason && is_over(self.retry_pause(view), now)).then_some(PollWork::Resync)
    }

    /// Whether the latest commit waits for an input, or no longer has to wait for anything else.
    fn has_reason(&self, view: &View, now: Timestamp) -> bool {
        let status = view.get::<GitSource>("", &self.source).map(|source| &source.status);
        let tip = status.and_then(|s| CommitId::parse(s.observed_commit.as_deref()?));
        // A commit that a freeze still blocks does not trigger a sync.
        self.failures == 0
            && tip.is_some_and(|tip| is_news(view, &self.source, &tip, now))
            && source_order::is_due(view, &self.source, now)
    }

    fn retry_pause(&self, view: &View) -> Option<Pause> {
        let delay =
            waiting::latest(view, &self.source).map(|(_, status)| waiting::retry_delay(status));
        self.brief.map(|pause| delay.map_or(pause, |delay| pause.within(&delay)))
    }

    /// When to request the next task if State does not change first. It is later than `now` once
    /// [`next`](Self::next) has no task.
    pub fn wake_at(&self, view: &View, now: Timestamp) -> Timestamp {
        let end = |pause: Option<Pause>| pause.map_or(now, |pause| pause.end(now));
        let reason = self.has_reason(view, now).then(|| end(self.retry_pause(view)));
        let thaw = freeze::wake_at(view, &self.source).filter(|at| *at > now);
        thaw.into_iter().chain(reason).fold(end(self.pause), Timestamp::min)
    }

    /// Makes a sync due: the remote may have something new.
    pub fn hint(&mut self) {
        (self.pause, self.repeats) = (None, 0);
    }

    /// Notes how a sync ended. The next one is due after `pause`.
    pub fn fetched(&mut self, is_done: bool, now: Timestamp, pause: impl Fn(u32) -> Duration) {
        self.synced(is_done, now);
        self.pause = Some(Pause::new(now, pause(self.failures)));
    }

    /// Notes the result of a sync without a fetch.
    pub fn synced(&mut self, is_done: bool, now: Timestamp) {
        self.failures = if is_done { 0 } else { self.failures + 1 };
        self.brief = Some(Pause::new(now, poll_after(REASON_EVERY, self.repeats, 0.0)));
        self.repeats += 1;
    }
}

fn is_over(pause: Option<Pause>, now: Timestamp) -> bool {
    pause.is_none_or(|pause| pause.is_over(now))
}

/// How to handle the latest commit of a source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tip {
    /// The cluster has synced it already.
    Known,
    /// It waits for other sources, for this reason.
    Waits(String),
    /// It is to be synced now.
    New,
}

/// How to handle the latest commit of a source with this spec.
pub fn tip(view: &View, name: &str, spec: &GitSourceSpec, tip: &CommitId, now: Timestamp) -> Tip {
    // Each unit syncs the tip independently.
    let is_known = !spec.is_by_unit() && !is_news(view, name, tip, now);
    if is_known || !source_policy::is_current(view, name, spec) {
        return Tip::Known;
    }
    source_order::waits_for(view, name, tip).map_or(Tip::New, Tip::Waits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn poll_interval_backs_off_exponentially_with_a_cap_and_positive_jitter() {
        let check = |failures, jitter, seconds: f64| {
            let wait = poll_after(Duration::from_secs(10), failures, jitter).as_secs_f64();
            assert!((wait - seconds).abs() < 1e-6, "{failures} {jitter}: {wait}");
        };
        check(0, 0.0, 10.0);
        check(0, 1.0, 12.0);
        check(1, 0.0, 20.0);
        check(4, 0.5, 176.0);
        check(5, 0.0, 300.0);
        check(u32::MAX, 1.0, 360.0);
        check(0, 7.0, 12.0);
        // A configured interval above the bound is kept.
        assert_eq!(poll_after(Duration::from_secs(900), 3, 0.0), Duration::from_secs(900));
    }
}
