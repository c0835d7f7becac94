//! The statistics of containers and sandboxes in Docker.

use std::collections::BTreeMap;

use agent_core::{pod::state::labels, runtime::Error};
use bollard::{
    models::{ContainerBlkioStatEntry, ContainerNetworkStats, ContainerStatsResponse},
    query_parameters::{ListContainersOptionsBuilder, StatsOptionsBuilder},
};
use futures_util::{StreamExt, future::BoxFuture};

use super::client::{DockerRuntime, error};
use crate::{
    filesystem::device_path,
    runtime::engine::{
        ContainerStats, Counters, Detail, InterfaceStats, SandboxSummary, StatsService,
    },
};

impl StatsService for DockerRuntime {
    fn container_stats<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Option<ContainerStats>> {
        Box::pin(async move { self.read_stats(id).await.as_ref().map(convert) })
    }

    fn running_sandboxes(&self) -> BoxFuture<'_, Result<Vec<SandboxSummary>, Error>> {
        Box::pin(async move {
            let label = format!("{}=sandbox", labels::KIND);
            let filters = [("label".to_owned(), vec![label])].into_iter().collect();
            let options = ListContainersOptionsBuilder::new().filters(&filters).build();
            let listed = self.client.list_containers(Some(options)).await.map_err(error)?;
            let summaries = listed.into_iter().map(|sandbox| {
                let name = sandbox.names.into_iter().flatten().next().unwrap_or_default();
                SandboxSummary {
                    id: sandbox.id.unwrap_or_default(),
                    name: name.trim_start_matches('/').to_owned(),
                    image: sandbox.image.unwrap_or_default(),
                    labels: sandbox.labels.into_iter().flatten().collect(),
                }
            });
            Ok(summaries.collect())
        })
    }

    fn interface_stats<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Vec<InterfaceStats>> {
        Box::pin(async move {
            let networks = self.read_stats(id).await.and_then(|stats| stats.networks);
            networks.into_iter().flatten().map(|(name, counts)| interface(name, &counts)).collect()
        })
    }
}

impl DockerRuntime {
    async fn read_stats(&self, id: &str) -> Option<ContainerStatsResponse> {
        let options = StatsOptionsBuilder::new().stream(false).one_shot(true).build();
        let mut stats = std::pin::pin!(self.client.stats(id, Some(options)));
        stats.next().await?.ok()
    }
}

fn interface(name: String, counts: &ContainerNetworkStats) -> InterfaceStats {
    let of = |[bytes, packets, errors, dropped]: [Option<u64>; 4]| Counters {
        bytes: bytes.unwrap_or_default(),
        packets: packets.unwrap_or_default(),
        errors: errors.unwrap_or_default(),
        dropped: dropped.unwrap_or_default(),
    };
    InterfaceStats {
        name,
        received: of([counts.rx_bytes, counts.rx_packets, counts.rx_errors, counts.rx_dropped]),
        sent: of([counts.tx_bytes, counts.tx_packets, counts.tx_errors, counts.tx_dropped]),
    }
}

/// As in cAdvisor, the working set is the memory in use without inactive file pages.
fn convert(stats: &ContainerStatsResponse) -> ContainerStats {
    let cpu = stats.cpu_stats.as_ref().and_then(|c| c.cpu_usage.as_ref()?.total_usage);
    let memory = stats.memory_stats.as_ref();
    let used = memory.and_then(|m| m.usage).unwrap_or_default();
    // The first name is from version 1 of control groups, and includes the groups below.
    let inactive = memory_part(stats, ["total_inactive_file", "inactive_file"]);
    ContainerStats {
        cpu_seconds: cpu.unwrap_or_default() as f64 / 1e9,
        working_set_bytes: used.saturating_sub(inactive),
        name: stats.name.as_deref().unwrap_or_default().trim_start_matches('/').to_owned(),
        detail: detail(stats),
    }
}

/// One memory statistic, under the first of these names that the kernel reports.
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

#[cfg(test)]
mod tests {
    use super::*;

    fn stats(json: &str) -> ContainerStatsResponse {
        serde_json::from_str(json).unwrap()
    }

    #[test]
    fn cpu_and_working_set_are_computed_as_in_cadvisor() {
        let v1 = r#"{"cpu_stats": {"cpu_usage": {"total_usage": 1500000000}}, "memory_stats":
            {"usage": 9000, "stats": {"inactive_file": 1, "total_inactive_file": 4000}}}"#;
        let usage = convert(&stats(v1));
        assert_eq!((usage.cpu_seconds, usage.working_set_bytes), (1.5, 5000));
        let v2 = r#"{"memory_stats": {"usage": 9000, "stats": {"inactive_file": 10000}}}"#;
        assert_eq!(convert(&stats(v2)).working_set_bytes, 0);
        assert_eq!(convert(&stats("{}")).cpu_seconds, 0.0);
    }

    #[test]
    fn detailed_stats_are_read_from_cgroup_v1_and_v2() {
        let v1 = r#"{"name": "/k8s_web", "cpu_stats": {"throttling_data": {"periods": 9,
            "throttled_periods": 2, "throttled_time": 500000000}},
            "memory_stats": {"usage": 90, "stats": {"total_rss": 40, "rss": 1, "total_cache": 50}},
            "blkio_stats": {"io_service_bytes_recursive": [
                {"major": 9999, "minor": 1, "op": "Read", "value": 7},
                {"major": 9999, "minor": 1, "op": "Write", "value": 8},
                {"major": 9999, "minor": 1, "op": "Total", "value": 15}]}}"#;
        let usage = convert(&stats(v1));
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
        let detail = convert(&stats(v2)).detail;
        assert_eq!((detail.rss_bytes, detail.cache_bytes), (30, 60));
    }
}
