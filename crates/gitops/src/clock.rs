//! Reads the clock, for all code of this crate.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use model::Timestamp;
use tokio::time::Instant;

/// The wall clock.
pub(crate) fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// The monotonic time at which the wall clock will show `at`, but at most a day from now: callers
/// then set their timers again.
pub(crate) fn instant_of(at: Timestamp) -> Instant {
    Instant::now() + at.since(now()).min(Duration::from_secs(86_400))
}

/// Waits until the wall clock shows `at`; forever when there is no such time.
pub(crate) async fn wait_until(at: Option<Timestamp>) {
    match at {
        Some(at) => tokio::time::sleep_until(instant_of(at)).await,
        None => std::future::pending().await,
    }
}
