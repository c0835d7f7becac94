//! The addresses of removed pods to which an unreachable node may still send requests, because it
//! has not learned of their removal.

use std::{collections::BTreeMap, net::Ipv4Addr, ops::Range};

use k8s_openapi::api::core::v1::Node;
use model::Timestamp;

/// Seconds for which a node may have been silent before it is marked as unreachable, with room for
/// a difference between the clocks.
const UNNOTICED_SECONDS: i64 = 300;

/// Each address with the time during which its last pod had it.
#[derive(Clone, Debug, Default)]
pub(crate) struct FreedAddresses(BTreeMap<Ipv4Addr, Range<Timestamp>>);

impl FreedAddresses {
    pub(crate) fn insert(&mut self, address: Ipv4Addr, used: Range<Timestamp>) {
        self.0.insert(address, used);
    }

    /// Those that were in use when one of the unreachable nodes fell silent.
    pub(crate) fn still_routed<'a>(
        &self,
        nodes: impl Iterator<Item = &'a Node>,
    ) -> impl Iterator<Item = Ipv4Addr> {
        let marked = Vec::from_iter(nodes.filter_map(unreachable_since));
        let is_known = move |used: &Range<Timestamp>| {
            marked
                .iter()
                .any(|at| used.start <= *at && at.plus_seconds(-UNNOTICED_SECONDS) <= used.end)
        };
        self.0.iter().filter(move |(_, used)| is_known(used)).map(|(address, _)| *address)
    }
}

fn unreachable_since(node: &Node) -> Option<Timestamp> {
    let mut conditions = node.status.as_ref()?.conditions.iter().flatten();
    let ready = conditions.find(|one| one.type_ == "Ready" && one.status == "Unknown")?;
    ready.last_transition_time.as_ref().map(Timestamp::from)
}
