//! Reads the clock, for all code of the agent.

use std::time::{SystemTime, UNIX_EPOCH};

use model::{Clocks, Timestamp};
use nix::time::ClockId;

/// The wall clock.
pub(super) fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// Both clocks. The uptime keeps advancing while the host is suspended, as the servers' time does.
pub(super) fn both() -> Clocks {
    let uptime = ClockId::CLOCK_BOOTTIME.now().expect("Linux has this clock");
    Clocks { now: now(), uptime: uptime.into() }
}
