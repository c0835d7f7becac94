//! The read lease: the time after a majority's answer in which no other server can be elected, so
//! that the leader may answer reads from memory.
//!
//! A follower refuses votes for a time after it has heard the leader. That time follows from the
//! follower's own configuration, so it reports it with each answer, and the shortest one counts. A
//! server that restarts has forgotten when it heard the leader, and waits for the longest time that
//! a leader may rely on.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::mutex::lock;
use super::types::NodeId;

/// The longest refusal of votes on which a leader relies, and the time for which a restarted
/// server refuses them. It is the refusal of the default timeouts.
pub(super) const VOTE_HOLD_MAX: Duration = Duration::from_millis(600);

/// The time for which each peer refuses votes, as of its last answer.
#[derive(Clone, Debug, Default)]
pub(super) struct VoteHolds(Arc<Mutex<BTreeMap<NodeId, Duration>>>);

impl VoteHolds {
    /// Notes a peer's answer, before the answer counts towards a majority. A server of an older
    /// release reports no time, and nothing can be relied on.
    pub(super) fn note(&self, peer: NodeId, hold_ms: Option<u64>) {
        lock(&self.0).insert(peer, Duration::from_millis(hold_ms.unwrap_or(0)));
    }

    /// The lease of a leader that refuses votes for `own` itself, shortened by more than clocks can
    /// differ. A voter that never answered is not part of any majority, and does not count.
    pub(super) fn lease(&self, own: Duration, voters: impl Iterator<Item = NodeId>) -> Duration {
        let holds = lock(&self.0);
        let shortest = voters.filter_map(|id| holds.get(&id).copied()).fold(own, Duration::min);
        shortest.min(VOTE_HOLD_MAX) * 3 / 4
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_is_limited_by_the_shortest_voter_timeout() {
        let holds = VoteHolds::default();
        let lease = |own: u64, voters: &[NodeId]| {
            holds.lease(Duration::from_millis(own), voters.iter().copied()).as_millis()
        };
        assert_eq!(lease(2500, &[2, 3]), 450, "a restarted server waits for no longer");
        assert_eq!(lease(200, &[2, 3]), 150);
        holds.note(2, Some(2500));
        holds.note(3, Some(400));
        assert_eq!(lease(2500, &[2, 3]), 300);
        assert_eq!(lease(2500, &[2]), 450, "a removed server does not count");
        holds.note(2, None);
        assert_eq!(lease(2500, &[2, 3]), 0, "a server of an older release");
    }
}
