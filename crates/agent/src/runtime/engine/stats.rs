//! The resource usage of containers, as the engine reports it.

use std::collections::BTreeMap;

use agent_core::runtime::Error;
use futures_util::future::BoxFuture;

/// The CPU, memory and disk statistics of one container.
#[derive(Clone, Debug, PartialEq)]
pub struct ContainerStats {
    /// The container's name in the engine.
    pub name: String,
    /// CPU time since the container started, in seconds.
    pub cpu_seconds: f64,
    /// The memory in use without inactive file pages, in bytes.
    pub working_set_bytes: u64,
    /// Further statistics.
    pub detail: Detail,
}

/// cAdvisor's statistics other than CPU time and memory in use; counted since the container
/// started.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Detail {
    /// CPU time in user mode, in seconds.
    pub cpu_user_seconds: f64,
    /// CPU time in the kernel, in seconds.
    pub cpu_system_seconds: f64,
    /// Periods for which the CPU limit was checked.
    pub cpu_periods: u64,
    /// Periods in which the container was throttled.
    pub cpu_throttled_periods: u64,
    /// The time for which the container was throttled, in seconds.
    pub cpu_throttled_seconds: f64,
    /// The container's memory, file pages included.
    pub memory_bytes: u64,
    /// Memory without file pages.
    pub rss_bytes: u64,
    /// File pages.
    pub cache_bytes: u64,
    /// The container's memory limit; without a limit, the host's memory.
    pub memory_limit_bytes: u64,
    /// The bytes read from and written to each disk.
    pub disks: BTreeMap<String, (u64, u64)>,
    /// The numbers of reads from and writes to each disk.
    pub disk_calls: BTreeMap<String, (u64, u64)>,
}

/// A running sandbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SandboxSummary {
    /// The id.
    pub id: String,
    /// The name in the engine.
    pub name: String,
    /// The image.
    pub image: String,
    /// The labels; see [`agent_core::pod::state::labels`].
    pub labels: BTreeMap<String, String>,
}

/// The traffic of one network interface of a sandbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InterfaceStats {
    /// The name of the interface: `eth0`.
    pub name: String,
    /// Received packets and bytes.
    pub received: Counters,
    /// Sent packets and bytes.
    pub sent: Counters,
}

/// The counters of one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Bytes.
    pub bytes: u64,
    /// Packets.
    pub packets: u64,
    /// Packets with an error.
    pub errors: u64,
    /// Packets that were dropped.
    pub dropped: u64,
}

/// Reads statistics. The caller sets the timeouts. The futures are boxed, so that the metrics
/// endpoints can hold a `dyn StatsService` and need no type parameter.
pub trait StatsService: Send + Sync {
    /// The statistics of a container; `None` when the engine has none.
    fn container_stats<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Option<ContainerStats>>;

    /// The running sandboxes.
    fn running_sandboxes(&self) -> BoxFuture<'_, Result<Vec<SandboxSummary>, Error>>;

    /// The interfaces of a sandbox that the engine connected; none when the sandbox has ended.
    fn interface_stats<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Vec<InterfaceStats>>;
}
