//! Maintains the routes to the pods of other nodes.
//!
//! In: the wanted routes. Out: the agent's routes in the kernel's routing table, marked by a
//! protocol number. Called by `agent::network::proxy`.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use agent_core::network::{
    encryption::Slot,
    paths::Path,
    routes::{Change, Entry, Hop, Routes, diff},
};
use model::Cidr;
use serde::Deserialize;

use super::{encryption::names, tunnel};
use crate::command::{CommandError, Netns, run};

/// The protocol number that marks the agent's routes in the kernel (free in
/// `/etc/iproute2/rt_protos`).
const PROTOCOL: &str = "77";

/// Maximum time one call of `ip` may take; 5,000 routes take a second.
const DEADLINE: Duration = Duration::from_secs(20);

/// The reason why the routes could not be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// `ip` is missing, hangs or fails.
    #[error(transparent)]
    Command(#[from] CommandError),
    /// The output of `ip -j` is not a list of routes.
    #[error("ip -j route: {0}; iproute2 4.18 or newer is required")]
    Json(#[from] serde_json::Error),
}

/// One route, in the output of `ip -j`.
#[derive(Deserialize)]
struct RouteLine {
    #[serde(rename = "type")]
    kind: Option<String>,
    dst: String,
    gateway: Option<String>,
    /// A next hop in a different address family than the destination.
    via: Option<OtherHop>,
    dev: Option<String>,
    #[serde(default)]
    metric: u32,
}

#[derive(Deserialize)]
struct OtherHop {
    host: String,
}

/// The agent's routes in the kernel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KernelRoutes {
    /// The next hop of each route.
    pub routes: Routes,
    /// The device of the direct route to each range.
    pub direct: BTreeMap<Cidr, String>,
}

impl KernelRoutes {
    /// The path in use to each range.
    pub fn used(&self) -> BTreeMap<Cidr, Path> {
        let first = self.routes.iter().filter(|(entry, _)| entry.rank == 0);
        let path = |hop: &Hop| match hop {
            Hop::Via(_) => Some(Path::Direct),
            Hop::Tunnel => Some(Path::Tunnel),
            Hop::Encrypted(slot) => Some(Path::Encrypted(*slot)),
            Hop::Nowhere => None,
        };
        let known = first.filter_map(|(entry, hop)| Some((ipv4(entry.range)?, path(hop)?)));
        known.collect()
    }
}

/// The range of an entry for IPv4 addresses.
fn ipv4(range: Cidr<IpAddr>) -> Option<Cidr> {
    match range.base() {
        IpAddr::V4(base) => Some(Cidr::around(base, range.prefix())),
        IpAddr::V6(_) => None,
    }
}

/// Reads the agent's routes.
pub async fn read(netns: &Netns) -> Result<KernelRoutes, Error> {
    let mut found = KernelRoutes::default();
    for family in ["-4", "-6"] {
        let args = [family, "-j", "route", "show", "proto", PROTOCOL];
        let text = run(netns, "ip", &args, "", DEADLINE).await?;
        let text = if text.trim().is_empty() { "[]" } else { &text };
        let printed: Vec<RouteLine> = serde_json::from_str(text)?;
        printed.into_iter().for_each(|line| found.add(line));
    }
    Ok(found)
}

impl KernelRoutes {
    fn add(&mut self, line: RouteLine) {
        let (hop, single) = (line.hop(), line.dst.parse().ok().map(Cidr::single));
        let Some(range) = line.dst.parse().ok().or(single) else { return };
        if let (Hop::Via(_), Some(device), Some(range)) = (hop, line.dev, ipv4(range)) {
            self.direct.insert(range, device);
        }
        let rank = line.metric.saturating_sub(lowest_metric(range));
        self.routes.insert(Entry { range, rank }, hop);
    }
}

/// The metric of rank 0. For IPv6, the kernel treats metric 0 as unset.
fn lowest_metric(range: Cidr<IpAddr>) -> u32 {
    u32::from(range.base().is_ipv6())
}

/// The next hop for IPv6 packets tunneled to the node with this pod range: a link-local address,
/// whose hardware address [`tunnel`] sets.
pub(crate) fn tunnel_hop(base: Ipv4Addr) -> Ipv6Addr {
    const LINK: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0);
    Cidr::around(LINK, 64).embed(base)
}

impl RouteLine {
    /// Routes without a next hop, which the agent never creates, get the next hop 0.0.0.0, so that
    /// a comparison replaces or removes them.
    fn hop(&self) -> Hop {
        if self.kind.as_deref() == Some("unreachable") {
            return Hop::Nowhere;
        }
        let device = self.dev.as_deref();
        let encrypted = Slot::ALL.into_iter().find(|slot| device == Some(names::device(*slot)));
        match encrypted {
            Some(slot) => Hop::Encrypted(slot),
            None if device == Some(tunnel::DEVICE) => Hop::Tunnel,
            None => {
                let other = self.via.as_ref().map(|via| via.host.as_str());
                let via = self.gateway.as_deref().or(other).and_then(|via| via.parse().ok());
                Hop::Via(via.unwrap_or([0, 0, 0, 0].into()))
            }
        }
    }
}

/// Changes the agent's routes to `want`. Returns a message for each change, and one for each route
/// in use that the kernel rejected, for example because the next hop is not on a common link. The
/// other routes are still set.
pub async fn sync(netns: &Netns, want: &Routes) -> Result<SyncResult, Error> {
    let found = read(netns).await?;
    let changes = diff(&found.routes, want);
    if changes.is_empty() {
        return Ok(SyncResult { found, ..SyncResult::default() });
    }
    let batch: String = changes.iter().map(line).collect();
    let args = ["-force", "-batch", "-"];
    let refused = match run(netns, "ip", &args, &batch, DEADLINE).await {
        Ok(_) => vec![],
        Err(CommandError::Failed { stderr, .. }) => vec![stderr],
        Err(other) => return Err(other.into()),
    };
    let found = read(netns).await?;
    let missing = diff(&found.routes, want);
    let made = changes.iter().filter(|change| is_used(change) && !missing.contains(change));
    let why = refused.concat().replace('\n', "; ");
    let refused = missing
        .iter()
        .filter(|change| is_used(change))
        .map(|change| {
            format!("cannot {}: {why} (nodes must be on the same layer 2 network)", say(change))
        })
        .collect();
    Ok(SyncResult { made: made.map(say).collect(), refused, found })
}

/// Whether the entry of a change is the path in use. The other path is there for probes; the kernel
/// may reject it.
fn is_used(change: &Change) -> bool {
    let (Change::Replace(entry, _) | Change::Delete(entry)) = change;
    entry.rank == 0
}

/// The changes of [`sync`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SyncResult {
    /// A message for each change.
    pub made: Vec<String>,
    /// A message for each route that the kernel rejected.
    pub refused: Vec<String>,
    /// The routes afterwards.
    pub found: KernelRoutes,
}

/// Removes all routes of the agent.
pub async fn remove_all(netns: &Netns) -> Result<(), Error> {
    sync(netns, &Routes::new()).await.map(drop)
}

fn line(change: &Change) -> String {
    match change {
        Change::Replace(entry @ Entry { range, .. }, hop) => {
            let target = match (hop, range.base()) {
                (Hop::Via(node @ IpAddr::V6(_)), IpAddr::V4(_)) => {
                    format!("{range} via inet6 {node}")
                }
                (Hop::Via(node), _) => format!("{range} via {node}"),
                // The neighbors behind the tunnel have no address on a common link. The next hop is
                // the first address of their pod range, which no pod has.
                (Hop::Tunnel, IpAddr::V4(base)) => {
                    format!("{range} via {base} dev {} onlink", tunnel::DEVICE)
                }
                (Hop::Tunnel, IpAddr::V6(base)) => {
                    let [.., a, b, c, d] = base.octets();
                    let via = tunnel_hop(Ipv4Addr::new(a, b, c, d));
                    format!("{range} via {via} dev {}", tunnel::DEVICE)
                }
                (Hop::Encrypted(slot), _) => format!("{range} dev {}", names::device(*slot)),
                (Hop::Nowhere, _) => format!("unreachable {range}"),
            };
            format!("route replace {target} proto {PROTOCOL} metric {}\n", metric(entry))
        }
        Change::Delete(entry) => {
            format!("route del {} proto {PROTOCOL} metric {}\n", entry.range, metric(entry))
        }
    }
}

fn metric(entry: &Entry) -> u32 {
    entry.rank + lowest_metric(entry.range)
}

fn say(change: &Change) -> String {
    match change {
        Change::Replace(Entry { range, .. }, hop) => match hop {
            Hop::Via(node) => format!("route {range} via {node}"),
            Hop::Tunnel => format!("route {range} through the tunnel"),
            Hop::Encrypted(_) => format!("route {range} through WireGuard"),
            Hop::Nowhere => format!("reject packets for {range}"),
        },
        Change::Delete(Entry { range, .. }) => format!("remove the route to {range}"),
    }
}
