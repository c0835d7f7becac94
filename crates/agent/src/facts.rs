//! Collects information about the host.

use std::{net::IpAddr, path::Path};

use agent_core::{MachineFacts, NodeFacts, runtime::Error};
use k8s_openapi::api::core::v1::{ContainerImage, NodeSystemInfo};
use model::NodeName;

use super::runtime::engine::ImageService;

/// Maximum number of images that a node reports, the largest first (50, as in Kubernetes).
const IMAGES_MAX: usize = 50;

/// Collects information about the host. `root` is on the disk that stores pod files.
pub fn find(node: NodeName, ip: IpAddr, engine: &str, root: &Path, port: u16) -> MachineFacts {
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let memory = memory_bytes(&read("/proc/meminfo"));
    let disk_bytes = nix::sys::statvfs::statvfs(root)
        .map_or(0, |disk| disk.blocks().saturating_mul(disk.fragment_size()));
    let cpu_milli = i64::try_from(cpus).unwrap_or(1).saturating_mul(1000);
    MachineFacts {
        node: NodeFacts {
            name: node,
            ip: ip.to_string(),
            second_ip: None,
            cpu_milli,
            memory_bytes: memory,
        },
        disk_bytes,
        info: system_info(engine),
        port,
    }
}

/// The engine's images, in the format of a Node's status.
pub async fn images(engine: &impl ImageService) -> Result<Vec<ContainerImage>, Error> {
    let mut images = engine.list_images().await?;
    images.retain(|image| image.names.as_ref().is_some_and(|names| !names.is_empty()));
    images.sort_by(|a, b| b.size_bytes.cmp(&a.size_bytes).then_with(|| a.names.cmp(&b.names)));
    images.truncate(IMAGES_MAX);
    Ok(images)
}

/// The text of a file of the kernel or the system; empty when the file cannot be read.
fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

fn memory_bytes(meminfo: &str) -> i64 {
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let kib = total.and_then(|t| t.split_ascii_whitespace().next()?.parse::<i64>().ok());
    kib.unwrap_or(0).saturating_mul(1024)
}

fn system_info(engine: &str) -> NodeSystemInfo {
    let release = read("/etc/os-release");
    let name = release.lines().find_map(|line| line.strip_prefix("PRETTY_NAME="));
    NodeSystemInfo {
        architecture: match std::env::consts::ARCH {
            "x86_64" => "amd64".to_owned(),
            "aarch64" => "arm64".to_owned(),
            other => other.to_owned(),
        },
        boot_id: read("/proc/sys/kernel/random/boot_id").trim().to_owned(),
        container_runtime_version: format!("docker://{engine}"),
        kernel_version: read("/proc/sys/kernel/osrelease").trim().to_owned(),
        kube_proxy_version: String::new(),
        kubelet_version: format!("v1.37.1+mainstay.{}", env!("CARGO_PKG_VERSION")),
        machine_id: read("/etc/machine-id").trim().to_owned(),
        operating_system: "linux".to_owned(),
        os_image: name.unwrap_or("Linux").trim_matches('"').to_owned(),
        system_uuid: read("/sys/class/dmi/id/product_uuid").trim().to_owned(),
        ..NodeSystemInfo::default()
    }
}
