//! The metrics that agents serve at the kubelet's paths, for dashboards and alerts that were made
//! for the kubelet: the names and labels are those of the kubelet and of cAdvisor.

use super::metrics::{
    Metric,
    MetricType::{Counter, Gauge},
    ServedBy::{Cadvisor, Kubelet, Probes, Resource},
    of,
};

/// The labels by which cAdvisor names a container.
const CONTAINER: &[&str] = &["container", "id", "image", "name", "namespace", "pod"];
const INTERFACE: &[&str] = &["id", "image", "interface", "name", "namespace", "pod"];
const DEVICE: &[&str] = &["container", "device", "id", "image", "name", "namespace", "pod"];
const MACHINE: &[&str] = &["boot_id", "machine_id", "system_uuid"];

/// The labels by which the kubelet identifies the volume of a PVC.
const CLAIM: &[&str] = &["namespace", "persistentvolumeclaim"];

/// The metrics at `/metrics`, beside the agent's own metrics.
pub const KUBELET: &[Metric] = &[
    of(Kubelet, Gauge, "kubelet_node_name", &["node"], "The node's name; always 1"),
    of(
        Kubelet,
        Gauge,
        "kubelet_running_containers",
        &["container_state"],
        "Pod containers, in containers",
    ),
    of(Kubelet, Gauge, "kubelet_running_pods", &[], "Running pods, in pods"),
    of(Kubelet, Gauge, "kubelet_volume_stats_available_bytes", CLAIM, "Free space, in bytes"),
    of(
        Kubelet,
        Gauge,
        "kubelet_volume_stats_capacity_bytes",
        CLAIM,
        "Size of the PVC if the node enforces it, otherwise of the disk, in bytes",
    ),
    of(
        Kubelet,
        Gauge,
        "kubelet_volume_stats_inodes",
        CLAIM,
        "Maximum number of files and directories, in inodes",
    ),
    of(Kubelet, Gauge, "kubelet_volume_stats_inodes_free", CLAIM, "Free inodes, in inodes"),
    of(Kubelet, Gauge, "kubelet_volume_stats_inodes_used", CLAIM, "Used inodes, in inodes"),
    of(Kubelet, Gauge, "kubelet_volume_stats_used_bytes", CLAIM, "Used space, in bytes"),
];

/// The metrics at `/metrics/cadvisor`.
pub const CADVISOR: &[Metric] = &[
    of(
        Cadvisor,
        Counter,
        "container_cpu_cfs_periods_total",
        CONTAINER,
        "Elapsed CPU limit enforcement periods, in periods",
    ),
    of(
        Cadvisor,
        Counter,
        "container_cpu_cfs_throttled_periods_total",
        CONTAINER,
        "Periods in which the container was throttled, in periods",
    ),
    of(
        Cadvisor,
        Counter,
        "container_cpu_cfs_throttled_seconds_total",
        CONTAINER,
        "Time the container was throttled, in seconds",
    ),
    of(
        Cadvisor,
        Counter,
        "container_cpu_system_seconds_total",
        CONTAINER,
        "System CPU time, in seconds",
    ),
    of(
        Cadvisor,
        Counter,
        "container_cpu_usage_seconds_total",
        CONTAINER,
        "CPU time used, in seconds",
    ),
    of(
        Cadvisor,
        Counter,
        "container_cpu_user_seconds_total",
        CONTAINER,
        "User CPU time, in seconds",
    ),
    of(Cadvisor, Gauge, "container_fs_limit_bytes", DEVICE, "Size of the node's disk, in bytes"),
    of(Cadvisor, Counter, "container_fs_reads_bytes_total", DEVICE, "Read from disks, in bytes"),
    of(Cadvisor, Counter, "container_fs_reads_total", DEVICE, "Reads from disks, in reads"),
    of(
        Cadvisor,
        Gauge,
        "container_fs_usage_bytes",
        DEVICE,
        "Used space on the node's disk, in bytes",
    ),
    of(Cadvisor, Counter, "container_fs_writes_bytes_total", DEVICE, "Written to disks, in bytes"),
    of(Cadvisor, Counter, "container_fs_writes_total", DEVICE, "Writes to disks, in writes"),
    of(Cadvisor, Gauge, "container_memory_cache", CONTAINER, "Page cache memory, in bytes"),
    of(
        Cadvisor,
        Gauge,
        "container_memory_rss",
        CONTAINER,
        "Memory excluding the page cache, in bytes",
    ),
    of(
        Cadvisor,
        Gauge,
        "container_memory_usage_bytes",
        CONTAINER,
        "Memory usage including the page cache, in bytes",
    ),
    of(Cadvisor, Gauge, "container_memory_working_set_bytes", CONTAINER, "Memory in use, in bytes"),
    of(
        Cadvisor,
        Counter,
        "container_network_receive_bytes_total",
        INTERFACE,
        "Received by the pod, in bytes",
    ),
    of(
        Cadvisor,
        Counter,
        "container_network_receive_errors_total",
        INTERFACE,
        "Received by the pod with an error, in packets",
    ),
    of(
        Cadvisor,
        Counter,
        "container_network_receive_packets_dropped_total",
        INTERFACE,
        "Sent to the pod and dropped, in packets",
    ),
    of(
        Cadvisor,
        Counter,
        "container_network_receive_packets_total",
        INTERFACE,
        "Received by the pod, in packets",
    ),
    of(
        Cadvisor,
        Counter,
        "container_network_transmit_bytes_total",
        INTERFACE,
        "Sent by the pod, in bytes",
    ),
    of(
        Cadvisor,
        Counter,
        "container_network_transmit_errors_total",
        INTERFACE,
        "Sent by the pod with an error, in packets",
    ),
    of(
        Cadvisor,
        Counter,
        "container_network_transmit_packets_dropped_total",
        INTERFACE,
        "Sent by the pod and dropped, in packets",
    ),
    of(
        Cadvisor,
        Counter,
        "container_network_transmit_packets_total",
        INTERFACE,
        "Sent by the pod, in packets",
    ),
    of(
        Cadvisor,
        Gauge,
        "container_spec_memory_limit_bytes",
        CONTAINER,
        "Memory limit of the container (0 if unlimited), in bytes",
    ),
    of(
        Cadvisor,
        Gauge,
        "container_start_time_seconds",
        CONTAINER,
        "Start time of the container, in Unix seconds",
    ),
    of(Cadvisor, Gauge, "machine_cpu_cores", MACHINE, "CPUs of the node, in cores"),
    of(Cadvisor, Gauge, "machine_memory_bytes", MACHINE, "Memory of the node, in bytes"),
];

/// At `/metrics/probes`.
pub const PROBES: &[Metric] = &[of(
    Probes,
    Counter,
    "prober_probe_total",
    &["container", "namespace", "pod", "pod_uid", "probe_type", "result"],
    "Probes of running containers, in probes",
)];

const PART: &[&str] = &["container", "namespace", "pod"];
const POD: &[&str] = &["namespace", "pod"];

/// The metrics at `/metrics/resource`.
pub const RESOURCE: &[Metric] = &[
    of(Resource, Counter, "container_cpu_usage_seconds_total", PART, "CPU time used, in seconds"),
    of(Resource, Gauge, "container_memory_working_set_bytes", PART, "Memory in use, in bytes"),
    of(
        Resource,
        Gauge,
        "container_start_time_seconds",
        PART,
        "Start time of the container, in Unix seconds",
    ),
    of(Resource, Counter, "node_cpu_usage_seconds_total", &[], "CPU time used, in seconds"),
    of(Resource, Gauge, "node_memory_working_set_bytes", &[], "Memory in use, in bytes"),
    of(Resource, Counter, "pod_cpu_usage_seconds_total", POD, "CPU time used, in seconds"),
    of(Resource, Gauge, "pod_memory_working_set_bytes", POD, "Memory in use, in bytes"),
    of(
        Resource,
        Gauge,
        "resource_scrape_error",
        &[],
        "Whether the metrics of some containers could not be collected, 0 or 1",
    ),
];
