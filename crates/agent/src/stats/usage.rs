//! The use of CPU and memory by the node's containers, and the state of the engine: read on
//! request, never in a loop.
//!
//! In: the engine and the agent's [`Health`]. Out: [`Vitals`], of which each scrape of the agent's
//! metrics takes one sample. A sample asks the engine about each container once; requests soon
//! after get the same sample, so many scrapes do not cost more than a few.

use std::{collections::BTreeMap, os::unix::fs::MetadataExt, sync::Arc, time::Duration};

use agent_core::node_status::pressure::{Signal, Supply};
use futures_util::StreamExt;
use ingress::{Counts, Series};
use k8s_openapi::api::core::v1::PodStatus;
use model::Timestamp;
use tokio::{
    sync::{Mutex, watch},
    time::{Instant, timeout},
};

use super::{traffic, traffic::Traffic};
pub use crate::runtime::engine::Detail;
use crate::{
    Health,
    counters::{Calls, Loads, Probes},
    filesystem::device_path,
    network::{conntrack::TableSize, dns},
    runtime::engine::{ContainerStats, StatsService},
    storage::claim_directories::{ClaimDirectories, DirectorySpace},
};
use agent_core::MachineFacts;

/// The time for which a sample is reused: shorter than any usual scrape interval.
const SAMPLE_TTL: Duration = Duration::from_secs(5);
/// Maximum wait for one container's statistics (some 2 ms each when the engine is idle).
const CONTAINER_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum wait for the statistics of all containers, below Prometheus' usual 10 s for a scrape.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of containers that are read at the same time.
const CONCURRENT_READS: usize = 8;

/// A running container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Running {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub pod: String,
    /// The pod's uid.
    pub uid: String,
    /// The container's name in the pod.
    pub container: String,
    /// The container's id in the engine.
    pub id: String,
    /// The container's image, as the pod names it.
    pub image: String,
    /// The time of the container's start.
    pub started: Timestamp,
}

impl Running {
    /// The running containers of a pod, by its status.
    pub(crate) fn of<'a>(
        namespace: &'a str,
        pod: &'a str,
        uid: &'a str,
        status: &'a PodStatus,
    ) -> impl Iterator<Item = Self> + 'a {
        let statuses = status.container_statuses.iter().flatten();
        statuses.filter_map(move |status| {
            let running = status.state.as_ref()?.running.as_ref()?;
            Some(Self {
                namespace: namespace.to_owned(),
                pod: pod.to_owned(),
                uid: uid.to_owned(),
                container: status.name.clone(),
                id: status.container_id.as_deref()?.rsplit('/').next()?.to_owned(),
                image: status.image.clone(),
                started: Timestamp::from(&running.started_at.clone()?),
            })
        })
    }
}

/// The usage of one container.
#[derive(Clone, Debug, PartialEq)]
pub struct Usage {
    /// The container.
    pub of: Running,
    /// CPU time since the container started, in seconds.
    pub cpu_seconds: f64,
    /// The container's memory without the file pages that can be dropped immediately, in bytes.
    pub working_set_bytes: u64,
    /// The container's name in the engine.
    pub name: String,
    /// Further statistics.
    pub detail: Detail,
}

/// The state of an agent at one moment.
#[derive(Clone, Debug, Default)]
pub struct Look {
    /// The agent's health.
    pub health: Health,
    /// The groups of replicated Services.
    pub replication: Vec<replication::GroupStatus>,
    /// Whether the engine answered the last request.
    pub docker_up: bool,
    /// Requests that were rejected or not answered.
    pub docker_errors: u64,
    /// The connections that the kernel tracks.
    pub connections: Option<TableSize>,
    /// Successful loads of Service rules.
    pub loads_done: u64,
    /// Failed loads of Service rules.
    pub loads_failed: u64,
    /// The packets that NetworkPolicies rejected, by policy (`shop/deny`).
    pub refusals: BTreeMap<String, u64>,
    /// The responses of the DNS server.
    pub names: dns::Counts,
    /// The usage of the containers, without containers whose statistics were late.
    pub usage: Vec<Usage>,
    /// Requests to Ingresses: their number, and the total time until their responses started.
    pub requests: Vec<(Series, u64, Duration)>,
}

/// The last sample, and when it was taken.
type Sample = (Instant, Vec<Usage>);

/// Reads the state of an agent on request. Cheap to clone.
#[derive(Clone)]
pub struct Vitals {
    pub(crate) engine: Arc<dyn StatsService>,
    pub(crate) health: watch::Receiver<Health>,
    pub(crate) calls: Arc<Calls>,
    pub(crate) probes: Arc<Probes>,
    pub(crate) loads: Arc<Loads>,
    pub(crate) names: Arc<dns::Context>,
    pub(crate) last: Arc<Mutex<Option<Sample>>>,
    pub(crate) traffic: traffic::Counter,
    pub(crate) machine: Arc<MachineFacts>,
    pub(crate) requests: Option<Arc<Counts>>,
    pub(crate) supplies: watch::Receiver<BTreeMap<Signal, Supply>>,
    pub(crate) claims: ClaimDirectories,
    pub(crate) replication: Arc<replication::Manager>,
}

impl Vitals {
    /// Reads the current state. Takes at most five seconds, and does not delay the agent's other
    /// work.
    pub async fn look(&self) -> Look {
        let health = self.health.borrow().clone();
        let usage = self.usage(&health.running).await;
        Look {
            replication: self.replication.statuses(),
            docker_up: self.calls.is_up(),
            docker_errors: self.calls.errors(),
            connections: TableSize::read(),
            loads_done: self.loads.done(),
            loads_failed: self.loads.failed(),
            refusals: self.loads.refusals(),
            names: self.names.counts(),
            usage,
            health,
            requests: self.requests.as_ref().map(|counts| counts.all()).unwrap_or_default(),
        }
    }

    /// The traffic of the pods since the creation of their networks.
    pub async fn traffic(&self) -> Vec<Traffic> {
        self.traffic.read().await
    }

    /// The counts of probes of the running containers, by purpose and result.
    pub fn probes(&self) -> Vec<(Running, &'static str, &'static str, u64)> {
        let running = self.health.borrow().running.clone();
        let of = |((id, kind, result), count): ((String, _, _), u64)| {
            let of = running.iter().find(|of| of.id == id)?;
            Some((of.clone(), kind, result, count))
        };
        let counts = self.probes.retain(|id| running.iter().any(|of| of.id == id));
        counts.into_iter().filter_map(of).collect()
    }

    /// The space of the PVC directories; empty when the list cannot be read.
    pub async fn volumes(&self) -> Vec<DirectorySpace> {
        let claims = self.claims.clone();
        let spaces = tokio::task::spawn_blocking(move || claims.spaces()).await;
        match spaces.map_err(std::io::Error::other).flatten() {
            Ok(spaces) => spaces,
            Err(error) => {
                tracing::warn!(
                    event = "volumes not measured", %error,
                    "cannot measure volume disk usage; usage data is missing for this round"
                );
                Vec::new()
            }
        }
    }

    /// The space of the disks on which evictions depend, under the kubelet's names for them.
    pub fn disks(&self) -> Vec<(&'static str, Supply)> {
        let supplies = self.supplies.borrow();
        let disks = [("nodefs", Signal::PodDisk), ("imagefs", Signal::ImageDisk)].into_iter();
        disks.filter_map(|(name, signal)| Some((name, *supplies.get(&signal)?))).collect()
    }

    /// The facts of the host, from the start of the agent.
    pub fn machine(&self) -> &MachineFacts {
        &self.machine
    }

    async fn usage(&self, running: &[Running]) -> Vec<Usage> {
        // A caller that comes during a sample waits for it and gets its result.
        let mut last = self.last.lock().await;
        if let Some((at, usage)) = last.as_ref()
            && at.elapsed() < SAMPLE_TTL
        {
            return usage.clone();
        }
        let usage = measure_all(&*self.engine, running).await;
        *last = Some((Instant::now(), usage.clone()));
        usage
    }

    /// The current usage of the containers, from a new sample.
    pub(crate) async fn measure(&self) -> Vec<Usage> {
        let running = self.health.borrow().running.clone();
        measure_all(&*self.engine, &running).await
    }
}

/// The current usage of these containers, without containers whose statistics are late.
pub(crate) async fn measure_all(engine: &dyn StatsService, running: &[Running]) -> Vec<Usage> {
    let reads: Vec<_> = running.iter().map(|of| measure_one(engine, of.clone())).collect();
    let mut reads = futures_util::stream::iter(reads).buffer_unordered(CONCURRENT_READS);
    let mut usage = Vec::new();
    let all = async {
        while let Some(found) = reads.next().await {
            usage.extend(found);
        }
    };
    if timeout(SAMPLE_TIMEOUT, all).await.is_err() {
        tracing::debug!(event = "figures of containers are late");
    }
    usage
}

async fn measure_one(engine: &dyn StatsService, of: Running) -> Option<Usage> {
    let stats = timeout(CONTAINER_TIMEOUT, engine.container_stats(&of.id)).await.ok()??;
    let ContainerStats { name, cpu_seconds, working_set_bytes, detail } = stats;
    Some(Usage { of, cpu_seconds, working_set_bytes, name, detail })
}

/// The disk with the host's root directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RootDisk {
    /// `/dev/sda1`
    pub device: String,
    /// The size of the disk's file system.
    pub size_bytes: u64,
    /// The used space of the file system.
    pub used_bytes: u64,
}

impl RootDisk {
    /// Measures the disk; `None` when the kernel gives no statistics.
    pub fn look() -> Option<Self> {
        let number = std::fs::metadata("/").ok()?.dev();
        let disk = nix::sys::statvfs::statvfs("/").ok()?;
        let bytes = |blocks: u64| blocks.saturating_mul(disk.fragment_size());
        Some(Self {
            device: device_path(nix::sys::stat::major(number), nix::sys::stat::minor(number)),
            size_bytes: bytes(disk.blocks()),
            used_bytes: bytes(disk.blocks().saturating_sub(disk.blocks_free())),
        })
    }
}
