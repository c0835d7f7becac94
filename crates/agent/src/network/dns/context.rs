//! State that survives a restart of the DNS server: the search paths of the node's pods, and the
//! counters for metrics.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    sync::atomic::{AtomicU64, Ordering},
};

use agent_core::network::dns::SearchPath;
use hickory_proto::op::ResponseCode;
use tokio::sync::watch;

/// The search paths of the node's pods, and the counts of responses.
#[derive(Debug, Default)]
pub struct Context {
    paths: watch::Sender<BTreeMap<Ipv4Addr, SearchPath>>,
    answers: [[AtomicU64; RESULTS.len()]; SOURCES.len()],
    failures: AtomicU64,
}

/// The origin of a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Source {
    /// The cluster's own names.
    #[default]
    Cluster,
    /// A cached response from a resolver.
    Cache,
    /// An expired cached response, served because no resolver responds.
    Stale,
    /// A resolver.
    Resolver,
}

const SOURCES: [&str; 4] = ["cluster", "cache", "stale", "resolver"];
const RESULTS: [&str; 3] = ["found", "missing", "failed"];

/// The counts of a DNS server since the agent started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Answers by their source and result.
    pub answers: Vec<(&'static str, &'static str, u64)>,
    /// Queries that a resolver did not answer or rejected.
    pub failures: u64,
}

impl Context {
    /// Sets the search paths of the node's pods by their addresses.
    pub fn set_search_paths(&self, paths: BTreeMap<Ipv4Addr, SearchPath>) {
        self.paths.send_if_modified(|known| {
            let is_new = *known != paths;
            *known = paths;
            is_new
        });
    }

    /// The search paths of the node's pods, with their changes.
    pub(super) fn search_paths(&self) -> watch::Receiver<BTreeMap<Ipv4Addr, SearchPath>> {
        self.paths.subscribe()
    }

    /// The current counts.
    pub fn counts(&self) -> Counts {
        let row = |(source, row): (&'static str, &[AtomicU64; RESULTS.len()])| {
            let count = |(result, count): (&'static str, &AtomicU64)| {
                (source, result, count.load(Ordering::Relaxed))
            };
            RESULTS.into_iter().zip(row).map(count).collect::<Vec<_>>()
        };
        Counts {
            answers: SOURCES.into_iter().zip(&self.answers).flat_map(row).collect(),
            failures: self.failures.load(Ordering::Relaxed),
        }
    }

    /// Applies `use_path` to the search path of a pod; `None` when no pod has the address.
    pub(super) fn with_path<T>(
        &self,
        client: IpAddr,
        use_path: impl FnOnce(&SearchPath) -> T,
    ) -> Option<T> {
        let IpAddr::V4(client) = client else { return None };
        self.paths.borrow().get(&client).map(use_path)
    }

    pub(super) fn count(&self, source: Source, code: ResponseCode) {
        let result = match code {
            ResponseCode::NoError => 0,
            ResponseCode::NXDomain => 1,
            _ => 2,
        };
        self.answers[source as usize][result].fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count_failure(&self) {
        self.failures.fetch_add(1, Ordering::Relaxed);
    }
}
