//! The network traffic of pods, counted at their sandboxes, which hold the pods' networks.

use std::{sync::Arc, time::Duration};

use agent_core::pod::state::labels;
use futures_util::StreamExt;
use tokio::{
    sync::Mutex,
    time::{Instant, timeout},
};

pub use crate::runtime::engine::Counters;
use crate::{
    network::veth,
    runtime::engine::{InterfaceStats, SandboxSummary, StatsService},
};

/// The counts of the node's own interfaces.
const INTERFACES: &str = "/proc/net/dev";
/// Time for which counts are kept.
const KEPT: Duration = Duration::from_secs(5);
/// Maximum time for all sandboxes, below Prometheus' usual limit of 10 s for a scrape.
const ALL: Duration = Duration::from_secs(5);
/// Maximum number of sandboxes that are read at the same time.
const TOGETHER: usize = 8;

/// The traffic of one network interface of a pod since the start of its network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod.
    pub pod: String,
    /// The id of the sandbox in the engine.
    pub id: String,
    /// The name of the sandbox in the engine.
    pub name: String,
    /// The image of the sandbox.
    pub image: String,
    /// `eth0`
    pub interface: String,
    /// Received packets and bytes.
    pub received: Counters,
    /// Sent packets and bytes.
    pub sent: Counters,
}

/// The last counts, with the time of their reading.
type Sample = (Instant, Vec<Traffic>);

/// Reads the counts of the sandboxes on request. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Counter {
    engine: Arc<dyn StatsService>,
    last: Arc<Mutex<Option<Sample>>>,
}

impl Counter {
    pub(crate) fn new(engine: Arc<dyn StatsService>) -> Self {
        Self { engine, last: Arc::default() }
    }

    /// The traffic of all pods with their own network. Pods whose counts the engine did not give in
    /// time are left out.
    pub(crate) async fn read(&self) -> Vec<Traffic> {
        let mut last = self.last.lock().await;
        if let Some((at, known)) = last.as_ref()
            && at.elapsed() < KEPT
        {
            return known.clone();
        }
        let ports = std::fs::read_to_string(INTERFACES).unwrap_or_default();
        let mut found = Vec::new();
        let all = async {
            let sandboxes = self.sandboxes().await.into_iter();
            let reads: Vec<_> =
                sandboxes.map(|sandbox| of_sandbox(&*self.engine, &ports, sandbox)).collect();
            let mut reads = futures_util::stream::iter(reads).buffer_unordered(TOGETHER);
            while let Some(of_pod) = reads.next().await {
                found.extend(of_pod);
            }
        };
        if timeout(ALL, all).await.is_err() {
            tracing::debug!(event = "figures of networks are late");
        }
        *last = Some((Instant::now(), found.clone()));
        found
    }

    async fn sandboxes(&self) -> Vec<SandboxSummary> {
        self.engine.running_sandboxes().await.unwrap_or_else(|error| {
            tracing::debug!(event = "sandboxes not listed", %error);
            Vec::new()
        })
    }
}

async fn of_sandbox(
    engine: &dyn StatsService,
    ports: &str,
    sandbox: SandboxSummary,
) -> Vec<Traffic> {
    let label = |name: &str| sandbox.labels.get(name).cloned().unwrap_or_default();
    let port = label(labels::IP).parse().ok().and_then(|ip| at_port(ports, &veth::port(ip)));
    let interfaces = match port {
        Some((received, sent)) => vec![InterfaceStats { name: "eth0".to_owned(), received, sent }],
        None => engine.interface_stats(&sandbox.id).await,
    };
    let traffic = interfaces.into_iter().map(|InterfaceStats { name, received, sent }| Traffic {
        namespace: label(labels::NAMESPACE),
        pod: label(labels::POD),
        id: sandbox.id.clone(),
        name: sandbox.name.clone(),
        image: sandbox.image.clone(),
        interface: name,
        received,
        sent,
    });
    traffic.collect()
}

/// The counts of a pod that the agent connected, from the pod's port on the bridge: what the port
/// receives, the pod sends.
fn at_port(interfaces: &str, port: &str) -> Option<(Counters, Counters)> {
    let line = interfaces.lines().find_map(|line| line.trim().strip_prefix(port))?;
    let counts: Vec<u64> =
        line.strip_prefix(':')?.split_whitespace().map_while(|count| count.parse().ok()).collect();
    let of = |at: usize| {
        let &[bytes, packets, errors, dropped] = counts.get(at..at + 4)? else { return None };
        Some(Counters { bytes, packets, errors, dropped })
    };
    Some((of(8)?, of(0)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_veth_counters_are_swapped_for_the_pod() {
        let text = "Inter-|   Receive\n face |bytes\n    lo: 9 9 0 0 0 0 0 0 9 9 0 0 0 0 0 0\n\
                    pod0af40105: 100 2 3 4 0 0 0 0 500 6 7 8 0 0 0 0\n";
        let counters = |[bytes, packets, errors, dropped]: [u64; 4]| Counters {
            bytes,
            packets,
            errors,
            dropped,
        };
        let passed = at_port(text, "pod0af40105");
        assert_eq!(passed, Some((counters([500, 6, 7, 8]), counters([100, 2, 3, 4]))));
        assert_eq!(at_port(text, "pod0af40106"), None);
    }
}
