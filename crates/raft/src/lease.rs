//! The read lease: the time after a quorum's acknowledgment during which no other server can be
//! elected, so the leader can serve reads from memory.
//!
//! A follower rejects vote requests for a while after each message from the leader. That duration
//! depends on the follower's own configuration, so it reports it with each response, and the
//! shortest one applies. A restarted server does not know when it last received a message from the
//! leader, and waits for the longest time that a leader may rely on.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::mutex::lock;
use super::types::NodeId;

/// The longest vote hold that a leader relies on, and how long a restarted server rejects vote
/// requests. It equals the hold under the default timeouts.
pub(super) const VOTE_HOLD_MAX: Duration = Duration::from_millis(600);

/// How long each peer rejects vote requests, as of its last response.
#[derive(Clone, Debug, Default)]
pub(super) struct VoteHolds(Arc<Mutex<BTreeMap<NodeId, Duration>>>);

impl VoteHolds {
    /// Records a peer's response before it counts toward a quorum. A server of an older release
    /// reports no duration, so nothing can be relied on.
    pub(super) fn note(&self, peer: NodeId, hold_ms: Option<u64>) {
        lock(&self.0).insert(peer, Duration::from_millis(hold_ms.unwrap_or(0)));
    }

    /// The lease of a leader that itself rejects vote requests for `own`, shortened by more than
    /// clocks can drift. A voter that never responded is not part of any quorum, and is ignored.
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
