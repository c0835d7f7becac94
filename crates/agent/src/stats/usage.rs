//! The use of CPU and memory by the node's containers, and the state of the engine: read on
//! request, never in a loop.
//!
//! In: the engine and the agent's [`Health`]. Out: [`Vitals`], of which each scrape of the agent's
//! metrics takes one sample. A sample asks the engine about each container once; requests soon
//! after get the same sample, so many scrapes do not cost more than a few.

use std::{collections::BTreeMap, os::unix::fs::MetadataExt, sync::Arc, time::Duration};

use agent_core::node_status::pressure::{Signal, Supply};
use bollard::{
    Docker,
    models::{ContainerBlkioStatEntry, ContainerStatsResponse},
    query_parameters::StatsOptionsBuilder,
};
use futures_util::StreamExt;
use ingress::{Counts, Series};
use k8s_openapi::api::core::v1::PodStatus;
use model::Timestamp;
use tokio::{
    sync::{Mutex, watch},
    time::{Instant, timeout},
};

use super::{traffic, traffic::Traffic};
use crate::{
    Health,
    counters::{Calls, Loads, Probes},
    filesystem::device_path,
    network::{conntrack::TableSize, dns},
    storage::claim_directories::{ClaimDirectories, FolderSpace},
};
use agent_core::MachineFacts;

/// The time for which a sample is reused: shorter than any usual scrape interval.
const LOOK_KEPT: Duration = Duration::from_secs(5);
/// Longest wait for one container's figures (some 2 ms each when the engine is idle).
const LOOK_ONE: Duration = Duration::from_secs(2);
/// Longest wait for the figures of all containers, below Prometheus' usual 10 s for a scrape.
const LOOK_ALL: Duration = Duration::from_secs(5);
/// Most containers that are read at the same time.
const LOOKS_TOGETHER: usize = 8;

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
        (namespace, pod, uid): (&'a str, &'a str, &'a str),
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
    /// The container's memory without the file pages that can be dropped at once, in bytes.
    pub working_set_bytes: u64,
    /// The container's name in the engine.
    pub name: String,
    /// Further figures.
    pub detail: Detail,
}

/// cAdvisor's figures beside CPU time and memory in use; counts since the container started.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Detail {
    /// CPU time in the container's programs, in seconds.
    pub cpu_user_seconds: f64,
    /// CPU time in the kernel, in seconds.
    pub cpu_system_seconds: f64,
    /// Periods for which the CPU limit was checked.
    pub cpu_periods: u64,
    /// Periods in which the CPU limit held the container back.
    pub cpu_throttled_periods: u64,
    /// The time for which the CPU limit held the container back, in seconds.
    pub cpu_throttled_seconds: f64,
    /// The container's memory, file pages included.
    pub memory_bytes: u64,
    /// Memory without file pages.
    pub rss_bytes: u64,
    /// File pages.
    pub cache_bytes: u64,
    /// The container's memory limit; without a limit, the machine's memory.
    pub memory_limit_bytes: u64,
    /// The bytes read from and written to each disk.
    pub disks: BTreeMap<String, (u64, u64)>,
    /// The numbers of reads from and writes to each disk.
    pub disk_calls: BTreeMap<String, (u64, u64)>,
}

/// The state of an agent at one moment.
#[derive(Clone, Debug, Default)]
pub struct Look {
    /// The agent's health.
    pub health: Health,
    /// Whether the engine answered the last request.
    pub docker_up: bool,
    /// Requests that were refused or not answered.
    pub docker_errors: u64,
    /// The connections that the kernel tracks.
    pub connections: Option<TableSize>,
    /// Successful loads of Service rules.
    pub loads_done: u64,
    /// Failed loads of Service rules.
    pub loads_failed: u64,
    /// The packets that NetworkPolicies refused, by policy (`shop/deny`).
    pub refusals: BTreeMap<String, u64>,
    /// The answers of the name server.
    pub names: dns::Counts,
    /// The usage of the containers, without containers whose figures were late.
    pub usage: Vec<Usage>,
    /// Requests to Ingresses: their number, and the total time until their answers began.
    pub requests: Vec<(Series, u64, Duration)>,
}

/// The last sample, and when it was taken.
type Sample = (Instant, Vec<Usage>);

/// Reads the state of an agent on request. Cheap to clone.
#[derive(Clone)]
pub struct Vitals {
    pub(crate) docker: Docker,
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
}

impl Vitals {
    /// Reads the present state. Takes at most [`LOOK_ALL`], and does not delay the agent's other
    /// work.
    pub async fn look(&self) -> Look {
        let health = self.health.borrow().clone();
        let usage = self.usage(&health.running).await;
        Look {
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
        self.traffic.look().await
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

    /// The space of the folders with the data of claims; none when the list cannot be read.
    pub async fn volumes(&self) -> Vec<FolderSpace> {
        let claims = self.claims.clone();
        let spaces = tokio::task::spawn_blocking(move || claims.spaces()).await;
        match spaces.map_err(std::io::Error::other).flatten() {
            Ok(spaces) => spaces,
            Err(error) => {
                tracing::warn!(event = "volumes not measured", %error);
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

    /// The facts of the machine, from the start of the agent.
    pub fn machine(&self) -> &MachineFacts {
        &self.machine
    }

    async fn usage(&self, running: &[Running]) -> Vec<Usage> {
        // A caller that comes during a sample waits for it and gets its result.
        let mut last = self.last.lock().await;
        if let Some((at, usage)) = last.as_ref()
            && at.elapsed() < LOOK_KEPT
        {
            return usage.clone();
        }
        let usage = measure_all(&self.docker, running).await;
        *last = Some((Instant::now(), usage.clone()));
        usage
    }

    /// The present usage of the containers, from a new sample.
    pub(crate) async fn measure(&self) -> Vec<Usage> {
        let running = self.health.borrow().running.clone();
        measure_all(&self.docker, &running).await
    }
}

/// The present usage of these containers, without containers whose figures are late.
pub(crate) async fn measure_all(docker: &Docker, running: &[Running]) -> Vec<Usage> {
    let looks = running.iter().cloned().map(|of| one(docker, of));
    let mut looks = futures_util::stream::iter(looks).buffer_unordered(LOOKS_TOGETHER);
    let mut usage = Vec::new();
    let all = async {
        while let Some(found) = looks.next().await {
            usage.extend(found);
        }
    };
    if timeout(LOOK_ALL, all).await.is_err() {
        tracing::debug!(event = "figures of containers are late");
    }
    usage
}

async fn one(docker: &Docker, of: Running) -> Option<Usage> {
    let options = StatsOptionsBuilder::new().stream(false).one_shot(true).build();
    let mut stats = std::pin::pin!(docker.stats(&of.id, Some(options)));
    let stats = timeout(LOOK_ONE, stats.next()).await.ok()??.ok()?;
    Some(figures(of, &stats))
}

/// The figures in cAdvisor's form: the working set is the memory in use without the file pages that
/// have not been touched lately.
fn figures(of: Running, stats: &ContainerStatsResponse) -> Usage {
    let cpu = stats.cpu_stats.as_ref().and_then(|c| c.cpu_usage.as_ref()?.total_usage);
    let memory = stats.memory_stats.as_ref();
    let used = memory.and_then(|m| m.usage).unwrap_or_default();
    // The first name is from version 1 of control groups, and includes the groups below.
    let inactive = memory_part(stats, ["total_inactive_file", "inactive_file"]);
    Usage {
        of,
        cpu_seconds: cpu.unwrap_or_default() as f64 / 1e9,
        working_set_bytes: used.saturating_sub(inactive),
        name: stats.name.as_deref().unwrap_or_default().trim_start_matches('/').to_owned(),
        detail: detail(stats),
    }
}

/// One figure of the memory, under the first of these names that the kernel has.
fn memory_part<const N: usize>(stats: &ContainerStatsResponse, names: [&str; N]) -> u64 {
    let parts = stats.memory_stats.as_ref().and_then(|m| m.stats.as_ref());
    names.iter().find_map(|name| parts?.get(*name)).copied().unwrap_or_default()
}

fn detail(stats: &ContainerStatsResponse) -> Detail {
    let seconds = |nanos: Option<u64>| nanos.unwrap_or_default() as f64 / 1e9;
    let cpu = stats.cpu_stats.clone().unwrap_or_default();
    let blkio = stats.blkio_stats.as_ref();
    let (time, held) = (cpu.cpu_usage.unwrap_or_default(), cpu.throttling_data.unwrap_or_default());
    Detail {
        cpu_user_seconds: seconds(time.usage_in_usermode),
        cpu_system_seconds: seconds(time.usage_in_kernelmode),
        cpu_periods: held.periods.unwrap_or_default(),
        cpu_throttled_periods: held.throttled_periods.unwrap_or_default(),
        cpu_throttled_seconds: seconds(held.throttled_time),
        memory_bytes: stats.memory_stats.as_ref().and_then(|m| m.usage).unwrap_or_default(),
        rss_bytes: memory_part(stats, ["total_rss", "rss", "anon"]),
        cache_bytes: memory_part(stats, ["total_cache", "cache", "file"]),
        memory_limit_bytes: stats.memory_stats.as_ref().and_then(|m| m.limit).unwrap_or_default(),
        disks: disks(blkio.and_then(|b| b.io_service_bytes_recursive.as_ref())),
        disk_calls: disks(blkio.and_then(|b| b.io_serviced_recursive.as_ref())),
    }
}

/// The amounts that were read and written, by device.
fn disks(entries: Option<&Vec<ContainerBlkioStatEntry>>) -> BTreeMap<String, (u64, u64)> {
    let mut disks: BTreeMap<String, (u64, u64)> = BTreeMap::new();
    for entry in entries.into_iter().flatten() {
        let device = device_path(entry.major.unwrap_or_default(), entry.minor.unwrap_or_default());
        let (read, written) = disks.entry(device).or_default();
        match entry.op.as_deref() {
            Some("read" | "Read") => *read += entry.value.unwrap_or_default(),
            Some("write" | "Write") => *written += entry.value.unwrap_or_default(),
            _ => {}
        }
    }
    disks
}

/// The disk with the machine's root folder.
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
    /// Measures the disk; `None` when the kernel gives no figures.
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

#[cfg(test)]
mod tests {
    use super::*;

    fn running() -> Running {
        Running {
            namespace: "shop".into(),
            pod: "web-1".into(),
            uid: "u1".into(),
            container: "web".into(),
            id: "1f".into(),
            image: "web:1".into(),
            started: Timestamp(0),
        }
    }

    fn stats(json: &str) -> ContainerStatsResponse {
        serde_json::from_str(json).unwrap()
    }

    #[test]
    fn figures_are_cadvisors() {
        let v1 = r#"{"cpu_stats": {"cpu_usage": {"total_usage": 1500000000}}, "memory_stats":
            {"usage": 9000, "stats": {"inactive_file": 1, "total_inactive_file": 4000}}}"#;
        let usage = figures(running(), &stats(v1));
        assert_eq!((usage.cpu_seconds, usage.working_set_bytes), (1.5, 5000));
        let v2 = r#"{"memory_stats": {"usage": 9000, "stats": {"inactive_file": 10000}}}"#;
        assert_eq!(figures(running(), &stats(v2)).working_set_bytes, 0);
        assert_eq!(figures(running(), &stats("{}")).cpu_seconds, 0.0);
    }

    #[test]
    fn details_are_read_from_both_versions_of_control_groups() {
        let v1 = r#"{"name": "/k8s_web", "cpu_stats": {"throttling_data": {"periods": 9,
            "throttled_periods": 2, "throttled_time": 500000000}},
            "memory_stats": {"usage": 90, "stats": {"total_rss": 40, "rss": 1, "total_cache": 50}},
            "blkio_stats": {"io_service_bytes_recursive": [
                {"major": 9999, "minor": 1, "op": "Read", "value": 7},
                {"major": 9999, "minor": 1, "op": "Write", "value": 8},
                {"major": 9999, "minor": 1, "op": "Total", "value": 15}]}}"#;
        let usage = figures(running(), &stats(v1));
        let detail = Detail {
            cpu_periods: 9,
            cpu_throttled_periods: 2,
            cpu_throttled_seconds: 0.5,
            memory_bytes: 90,
            rss_bytes: 40,
            cache_bytes: 50,
            disks: [("9999:1".to_owned(), (7, 8))].into(),
            ..Detail::default()
        };
        assert_eq!((usage.name.as_str(), usage.detail), ("k8s_web", detail));
        let v2 = r#"{"memory_stats": {"usage": 90, "stats": {"anon": 30, "file": 60}}}"#;
        let detail = figures(running(), &stats(v2)).detail;
        assert_eq!((detail.rss_bytes, detail.cache_bytes), (30, 60));
    }
}
