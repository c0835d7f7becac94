//! Repeats a write that conflicts with another one. Of concurrent writes to one object, or to
//! objects that share a quota or a disruption budget, one succeeds in each round. The others are
//! not at fault, and their clients do not expect a conflict unless they named a version.

use std::time::Duration;

use super::commit;
use crate::{Api, Failure};

/// Maximum attempts after a conflict that may be permanent. They follow each other at once.
const QUICK_ATTEMPTS_MAX: u64 = 5;

/// Maximum attempts while other writes keep coming first. Their pauses add up to about 25 s.
const ATTEMPTS_MAX: u64 = 100;

/// How much each attempt adds to the longest pause. A random pause spreads the competitors out.
const PAUSE_STEP_MS: u64 = 10;

/// The failed attempts of one request.
#[derive(Default)]
pub(super) struct ConflictRetries(u64);

impl ConflictRetries {
    /// Returns when the next attempt can start from the latest state, or else the failure.
    #[expect(clippy::disallowed_methods, reason = "an event would wake all competitors at once")]
    pub(super) async fn after(&mut self, api: &Api, failure: Failure) -> Result<(), Failure> {
        self.0 += 1;
        let attempts_max = if failure.is_lost_race { ATTEMPTS_MAX } else { QUICK_ATTEMPTS_MAX };
        if self.0 >= attempts_max || commit::is_real_conflict(&failure) {
            return Err(failure);
        }
        if self.0 >= QUICK_ATTEMPTS_MAX {
            let pause_ms = api.backend.random() as u64 % (self.0 * PAUSE_STEP_MS);
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        }
        // A follower may not have applied the other write yet.
        api.backend.barrier().await
    }
}
