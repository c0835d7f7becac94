//! The connection-tracking entries that no longer match the rules.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use imbl::ordmap::DiffItem;

use super::frontend::{Front, UdpFronts};

/// UDP entries to drop. Otherwise a client that keeps its socket would still send to a deleted pod,
/// or would miss a Service that now has endpoints (kubernetes/kubernetes#126130, #139628).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StaleFlow {
    /// The address to which the client sends.
    pub front: Front,
    /// The endpoint to which the flow was translated; `None` selects all flows of the front end
    /// that were not translated to an existing endpoint.
    pub endpoint: Option<SocketAddr>,
}

/// The entries to drop after the rules changed from `old` to `new`: those of removed endpoints
/// (also when the whole Service was deleted), and those of front ends that got their first
/// endpoint. TCP entries are kept: TCP connections terminate on their own, and dropping the entries
/// would break those that are closing.
pub fn stale(old: &UdpFronts, new: &UdpFronts) -> Vec<StaleFlow> {
    let mut flows = vec![];
    let none = BTreeSet::new();
    for change in old.diff(new) {
        let (front, before, after) = match change {
            DiffItem::Add(front, after) => (*front, &none, after),
            DiffItem::Update { old: (front, before), new: (_, after) } => (*front, before, after),
            DiffItem::Remove(front, before) => (*front, before, &none),
        };
        flows.extend(before.difference(after).map(|at| StaleFlow { front, endpoint: Some(*at) }));
        if before.is_empty() && !after.is_empty() {
            flows.push(StaleFlow { front, endpoint: None });
        }
    }
    flows.sort();
    flows.dedup();
    flows
}

/// Maximum lines of `conntrack -L` output that are read; more than a full table of 262,144 entries.
const ENTRIES_MAX: usize = 300_000;

/// The entries to drop when the earlier rules are unknown, as after a restart of the agent.
/// `listing` is the output of `conntrack -L -p udp`. An entry is stale when its client sent to one
/// of the front ends in `now`, but the reply comes from an address that is not one of its
/// endpoints.
///
/// For a node port, only translated entries are considered: otherwise a process on the node itself
/// serves that port.
pub fn stale_entries(listing: &str, now: &UdpFronts) -> Vec<StaleFlow> {
    let mut flows: Vec<StaleFlow> =
        listing.lines().take(ENTRIES_MAX).filter_map(|line| stale_entry(line, now)).collect();
    flows.sort();
    flows.dedup();
    flows
}

fn stale_entry(line: &str, now: &UdpFronts) -> Option<StaleFlow> {
    // udp 17 25 src=C dst=V sport=1 dport=53 [UNREPLIED] src=E dst=C sport=53 dport=1 mark=0 use=1
    let field = |name: &str, nth: usize| {
        let mut values = line.split_ascii_whitespace().filter_map(|word| word.strip_prefix(name));
        values.nth(nth)
    };
    let sent_to: IpAddr = field("dst=", 0)?.parse().ok()?;
    let port: u16 = field("dport=", 0)?.parse().ok()?;
    let answered_by: IpAddr = field("src=", 1)?.parse().ok()?;
    let answering_port: u16 = field("sport=", 1)?.parse().ok()?;
    let by_address = Front { address: Some(sent_to), port };
    let by_port = Front { address: None, port };
    let (front, behind) = match now.get(&by_address) {
        Some(behind) => (by_address, behind),
        None if answered_by != sent_to => (by_port, now.get(&by_port)?),
        None => return None,
    };
    let endpoint = SocketAddr::new(answered_by, answering_port);
    let live = behind.contains(&endpoint);
    // A front end without endpoints sends no replies: its untranslated entries are harmless until
    // it has an endpoint.
    let harmless = live || behind.is_empty() && answered_by == sent_to;
    (!harmless).then_some(StaleFlow { front, endpoint: Some(endpoint) })
}
