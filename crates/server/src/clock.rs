//! Reads the clock, for all code of the server.

use std::{
    sync::LazyLock,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use model::{Clocks, Timestamp};
use tokio::time::Instant;

/// The wall clock.
pub(super) fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// The first reading of the monotonic clock.
static START: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Both clocks.
pub(super) fn both() -> Clocks {
    Clocks { uptime: START.elapsed(), now: now() }
}

/// The monotonic time at which the wall clock will show `at`, but at most a day from now: callers
/// then set their timers again.
pub(super) fn instant_of(at: Timestamp) -> Instant {
    Instant::now() + at.since(now()).min(Duration::from_secs(86_400))
}

/// Waits until the wall clock reaches `at`; forever if it is `None`.
pub(super) async fn wait_until(at: Option<Timestamp>) {
    match at {
        Some(at) => tokio::time::sleep_until(instant_of(at)).await,
        None => std::future::pending().await,
    }
}
