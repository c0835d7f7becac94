//! Measures the free memory, disk space and process ids of the host, and their use by pods.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use agent_core::node_status::{
    eviction::PodUse,
    pressure::{Signal, Supply},
};
use k8s_openapi::api::core::v1::Pod;
use nix::sys::statvfs::statvfs;

use crate::{
    runtime::{PodRuntime, engine::ContainerEngine},
    stats::usage::Usage,
};

/// Measures the host.
pub(super) struct Gauge<E> {
    dir: PathBuf,
    runtime: PodRuntime<E>,
    /// The engine's storage directory; `None` until the engine has reported it.
    images: Option<PathBuf>,
}

impl<E: ContainerEngine> Gauge<E> {
    pub(super) fn new(dir: PathBuf, runtime: PodRuntime<E>) -> Self {
        Self { dir, runtime, images: None }
    }

    /// The free amounts that the host reports.
    pub(super) async fn supplies(&mut self) -> BTreeMap<Signal, Supply> {
        if self.images.is_none() {
            self.images = self.runtime.engine().storage_root().await;
        }
        let mut all = BTreeMap::new();
        let disks = [
            (Some(&self.dir), Signal::PodDisk, Signal::PodFiles),
            (self.images.as_ref(), Signal::ImageDisk, Signal::ImageFiles),
        ];
        for (path, of_bytes, of_files) in disks {
            if let Some((bytes, files)) = path.and_then(|path| disk(path)) {
                all.insert(of_bytes, bytes);
                // Some file systems have no limit for files, and report 0.
                all.extend((files.capacity > 0).then_some((of_files, files)));
            }
        }
        let text = |path| fs::read_to_string(path).unwrap_or_default();
        all.extend(memory_left(&text("/proc/meminfo")).map(|left| (Signal::Memory, left)));
        let processes = processes_left(&text("/proc/loadavg"), &text("/proc/sys/kernel/pid_max"));
        all.extend(processes.map(|left| (Signal::Processes, left)));
        all
    }

    /// A directory on the disk that a signal refers to; `None` for memory and process ids.
    pub(super) fn disk_of(&self, signal: Signal) -> Option<&Path> {
        match signal {
            Signal::PodDisk | Signal::PodFiles => Some(&self.dir),
            Signal::ImageDisk | Signal::ImageFiles => self.images.as_deref(),
            Signal::Memory | Signal::Processes => None,
        }
    }

    /// The disk space that a pod uses.
    pub(super) async fn storage(&self, pod: &Pod) -> PodUse {
        let uid = pod.metadata.uid.clone().unwrap_or_default();
        let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let on_disk = volumes.filter(|volume| {
            let dir = volume.empty_dir.as_ref();
            dir.is_some_and(|dir| dir.medium.as_deref() != Some("Memory"))
        });
        let names: Vec<String> = on_disk.map(|volume| volume.name.clone()).collect();
        let volumes = self.runtime.volume_sizes(uid, names).await;
        let statuses = pod.status.iter().flat_map(|s| s.container_statuses.iter().flatten());
        let mut written = BTreeMap::new();
        for status in statuses {
            let id = status.container_id.as_deref().and_then(|id| id.rsplit('/').next());
            if let Some(id) = id
                && let Some(bytes) = self.runtime.engine().written_bytes(id).await
            {
                written.insert(status.name.clone(), bytes);
            }
        }
        PodUse { written, volumes, ..PodUse::default() }
    }
}

/// The memory that the containers of a pod use.
pub(super) fn memory(pod: &Pod, usage: &[Usage]) -> PodUse {
    let own = usage.iter().filter(|usage| Some(&usage.of.uid) == pod.metadata.uid.as_ref());
    let memory = own.map(|usage| (usage.of.container.clone(), usage.working_set_bytes)).collect();
    PodUse { memory, ..PodUse::default() }
}

/// Bytes and inodes of the file system that contains `path`. As in `df`, the part reserved for root
/// is excluded, because pods cannot use it.
fn disk(path: &Path) -> Option<(Supply, Supply)> {
    let found = statvfs(path).ok()?;
    let supply = |unit: u64, all: u64, free: u64, available: u64| {
        let capacity = all.saturating_sub(free).saturating_add(available);
        Supply {
            available: available.saturating_mul(unit),
            capacity: capacity.saturating_mul(unit),
        }
    };
    let size = found.fragment_size();
    Some((
        supply(size, found.blocks(), found.blocks_free(), found.blocks_available()),
        supply(1, found.files(), found.files_free(), found.files_available()),
    ))
}

fn memory_left(meminfo: &str) -> Option<Supply> {
    let kib = |name: &str| {
        let line = meminfo.lines().find_map(|line| line.strip_prefix(name))?;
        line.split_whitespace().next()?.parse::<u64>().ok()
    };
    let capacity = kib("MemTotal:")? * 1024;
    Some(Supply { available: kib("MemAvailable:")? * 1024, capacity })
}

/// The fourth word of `/proc/loadavg` is `running/all`.
fn processes_left(loadavg: &str, most: &str) -> Option<Supply> {
    let all = loadavg.split_whitespace().nth(3)?.split('/').nth(1)?.parse::<u64>().ok()?;
    let capacity = most.trim().parse::<u64>().ok()?;
    Some(Supply { available: capacity.saturating_sub(all), capacity })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn available_memory_and_pids_are_parsed_from_proc() {
        let meminfo = "MemTotal:  2048 kB\nMemFree: 10 kB\nMemAvailable:   1024 kB\n";
        let left = Supply { available: 1 << 20, capacity: 2 << 20 };
        assert_eq!(memory_left(meminfo), Some(left));
        let left = Supply { available: 32_768 - 450, capacity: 32_768 };
        assert_eq!(processes_left("1.0 0.5 0.2 3/450 7777\n", "32768\n"), Some(left));
        assert_eq!((memory_left(""), processes_left("", "")), (None, None));
    }
}
