//! The leader logs when a server becomes unreachable and when it is reachable again, once each.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Weak,
    time::Duration,
};

use super::{
    StateMachine,
    node::{Inner, RaftNode},
    types::NodeId,
};

/// The time without a response after which a server is reported; allows for some late heartbeats.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(3);

/// The time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Checks while this node is the leader, since followers are not in contact with all servers. Runs
/// until the node stops.
pub(super) async fn watch<M: StateMachine>(inner: Weak<Inner<M>>) {
    let Some(mut role) = inner.upgrade().map(|inner| inner.role.clone()) else { return };
    let mut silent = BTreeSet::new();
    while role.wait_for(|role| role.is_leader).await.is_ok() {
        let Some(node) = inner.upgrade().map(RaftNode) else { return };
        let answers = changes(&mut silent, &node.last_contact().unwrap_or_default());
        for member in node.members() {
            let (id, address) = (format!("{:016x}", member.id), member.address);
            match answers.get(&member.id) {
                Some(true) => tracing::info!(id, address, "server is reachable again"),
                Some(false) => tracing::warn!(id, address, "server is unreachable"),
                None => {}
            }
        }
        drop(node);
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// The servers that became unreachable (`false`) or reachable again (`true`) since the last check.
fn changes(
    silent: &mut BTreeSet<NodeId>,
    last_contact: &BTreeMap<NodeId, Duration>,
) -> BTreeMap<NodeId, bool> {
    let now = last_contact
        .iter()
        .filter(|(_, ago)| **ago >= UNREACHABLE_AFTER)
        .map(|(id, _)| *id)
        .collect();
    let before = std::mem::replace(silent, now);
    before.symmetric_difference(silent).map(|id| (*id, before.contains(id))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A missed heartbeat must not be logged every time.
    #[test]
    fn peer_reachability_change_is_reported_once() {
        let mut silent = BTreeSet::new();
        let mut look = |seconds: [u64; 2]| {
            let last_contact = seconds.map(Duration::from_secs).into_iter().zip(2..);
            let last_contact = last_contact.map(|(ago, id)| (id, ago)).collect();
            changes(&mut silent, &last_contact).into_iter().collect::<Vec<_>>()
        };
        assert_eq!(look([0, 0]), []);
        assert_eq!(look([2, 0]), []);
        assert_eq!(look([3, 0]), [(2, false)]);
        assert_eq!(look([4, 1]), []);
        assert_eq!(look([0, 5]), [(2, true), (3, false)]);
        assert_eq!(look([0, 6]), []);
    }
}
