//! The connection-tracking entries that no longer match the rules.

use std::{collections::BTreeSet, net::SocketAddr};

use imbl::ordmap::DiffItem;

use super::frontend::{Front, Fronts};

/// Entries to drop. Otherwise a UDP client that keeps its socket would still send to a deleted pod,
/// or would miss a Service that now has endpoints (kubernetes/kubernetes#126130, #139628). A TCP
/// client would repeat its SYN to the address of a deleted pod, until another Service's pod has it.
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
/// endpoint.
pub fn stale(old: &Fronts, new: &Fronts) -> Vec<StaleFlow> {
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
/// `listing` is the output of `conntrack -L`. An entry is stale when its client sent to one
/// of the front ends in `now`, but the reply comes from an address that is not one of its
/// endpoints.
///
/// For a node port, only translated entries are considered: otherwise a process on the node itself
/// serves that port.
pub fn stale_entries(listing: &str, now: &Fronts) -> Vec<StaleFlow> {
    let mut flows: Vec<StaleFlow> =
        listing.lines().take(ENTRIES_MAX).filter_map(|line| stale_entry(line, now)).collect();
    flows.sort();
    flows.dedup();
    flows
}

/// Those of `flows` that have an entry in the output of `conntrack -L`.
pub fn with_entries(flows: &[StaleFlow], listing: &str) -> Vec<StaleFlow> {
    let entries = listing.lines().take(ENTRIES_MAX).filter_map(entry);
    let listed: BTreeSet<StaleFlow> = entries
        .flat_map(|(to, endpoint)| {
            let front = |address| Front { address, port: to.port() };
            [Some(to.ip()), None].map(|at| StaleFlow { front: front(at), endpoint: Some(endpoint) })
        })
        .collect();
    flows.iter().filter(|flow| listed.contains(flow)).copied().collect()
}

/// The address to which the client of an entry sends, and the one that answers.
fn entry(line: &str) -> Option<(SocketAddr, SocketAddr)> {
    // udp 17 25 src=C dst=V sport=1 dport=53 [UNREPLIED] src=E dst=C sport=53 dport=1 mark=0 use=1
    let field = |name: &str, nth: usize| {
        let mut values = line.split_ascii_whitespace().filter_map(|word| word.strip_prefix(name));
        values.nth(nth)
    };
    let address = |ip: &str, port: &str, nth: usize| {
        Some(SocketAddr::new(field(ip, nth)?.parse().ok()?, field(port, nth)?.parse().ok()?))
    };
    address("dst=", "dport=", 0).zip(address("src=", "sport=", 1))
}

fn stale_entry(line: &str, now: &Fronts) -> Option<StaleFlow> {
    let (to, endpoint) = entry(line)?;
    let (sent_to, port, answered_by) = (to.ip(), to.port(), endpoint.ip());
    let by_address = Front { address: Some(sent_to), port };
    let by_port = Front { address: None, port };
    let (front, behind) = match now.get(&by_address) {
        Some(behind) => (by_address, behind),
        None if answered_by != sent_to => (by_port, now.get(&by_port)?),
        None => return None,
    };
    let live = behind.contains(&endpoint);
    // A front end without endpoints sends no replies: its untranslated entries are harmless until
    // it has an endpoint.
    let harmless = live || behind.is_empty() && answered_by == sent_to;
    (!harmless).then_some(StaleFlow { front, endpoint: Some(endpoint) })
}
