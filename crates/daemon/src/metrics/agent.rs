//! The agent's metrics, under the names of the common list.

use std::sync::Arc;

use agent::{
    stats::usage::{Look, Vitals},
    storage::claim_directories::DirectorySpace,
};
use futures_util::FutureExt;
use report::{Sample, kubelet::KUBELET};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

/// The phases of pods, each of which has a series from the start.
const PHASES: [&str; 5] = ["Failed", "Pending", "Running", "Succeeded", "Unknown"];

/// Serves `/metrics` until `stop`.
pub async fn serve(listener: TcpListener, vitals: Vitals, stop: CancellationToken) {
    let source = move || {
        let vitals = vitals.clone();
        async move { [samples(&vitals.look().await), space(&vitals).await].concat() }.boxed()
    };
    let served = axum::serve(listener, apiserver::metrics_router(Arc::new(source)))
        .with_graceful_shutdown(stop.cancelled_owned());
    if let Err(error) = served.await {
        tracing::warn!(
            event = "metrics listener ended", %error,
            "the metrics listener exited; restart the process to serve metrics again"
        );
    }
}

fn samples(look: &Look) -> Vec<Sample> {
    let mut samples = own(look);
    for usage in &look.usage {
        let of = &usage.of;
        let labels = [of.namespace.as_str(), &of.pod, &of.container];
        let memory = usage.working_set_bytes as f64;
        samples.push(Sample::new("container_cpu_usage_seconds_total", &labels, usage.cpu_seconds));
        samples.push(Sample::new("container_memory_working_set_bytes", &labels, memory));
    }
    samples
}

/// Space usage of the node's disks and PVCs.
pub(crate) async fn space(vitals: &Vitals) -> Vec<Sample> {
    let mut samples: Vec<Sample> = vitals.volumes().await.iter().flat_map(of_volume).collect();
    for (disk, supply) in vitals.disks() {
        let sample = |name, bytes: u64| Sample::new(name, &[disk], bytes as f64);
        samples.push(sample("mainstay_agent_disk_available_bytes", supply.available));
        samples.push(sample("mainstay_agent_disk_capacity_bytes", supply.capacity));
    }
    samples
}

/// Space usage of a PVC's volume.
fn of_volume(space: &DirectorySpace) -> [Sample; 6] {
    let labels = [space.folder.namespace.as_str(), &space.folder.claim];
    let (files, files_free) = space.files;
    let sample = |name: &str, value: u64| {
        Sample::on(KUBELET, &format!("kubelet_volume_stats_{name}"), &labels, value as f64)
    };
    [
        sample("available_bytes", space.free_bytes),
        sample("capacity_bytes", space.size_bytes),
        sample("inodes", files),
        sample("inodes_free", files_free),
        sample("inodes_used", files.saturating_sub(files_free)),
        sample("used_bytes", space.size_bytes.saturating_sub(space.free_bytes)),
    ]
}

/// The samples of replicated Services.
fn replication(look: &Look) -> Vec<Sample> {
    let mut samples = Vec::new();
    let mut add =
        |name, labels: &[&str], value: u64| samples.push(Sample::new(name, labels, value as f64));
    for group in look.replication.iter().filter(|group| group.active) {
        let labels = [group.namespace.as_str(), &group.service];
        add("mainstay_replication_up", &labels, group.problem.is_empty().into());
        add(
            "mainstay_replication_leader",
            &labels,
            (group.leader.as_ref() == Some(&group.node)).into(),
        );
        add("mainstay_replication_sequence", &labels, group.sequence);
        add("mainstay_replication_log_bytes", &labels, group.log_bytes as u64);
        add("mainstay_replication_stuck_sequence", &labels, group.stuck.unwrap_or(0));
        for replica in &group.replicas {
            let labels = [labels[0], labels[1], &replica.pod];
            add("mainstay_replication_lag_requests", &labels, replica.lag as u64);
            add("mainstay_replication_divergences_total", &labels, replica.divergences);
        }
    }
    samples
}

/// The agent's own samples.
pub(crate) fn own(look: &Look) -> Vec<Sample> {
    let number = |n: u64| n as f64;
    let flag = |on: bool| f64::from(u8::from(on));
    let health = &look.health;
    let mut samples = vec![
        Sample::new("mainstay_agent_session_up", &[], flag(health.session)),
        Sample::new("mainstay_agent_generation", &[], number(health.generation.0)),
        Sample::new("mainstay_agent_rules_generation", &[], number(health.programmed.0)),
        Sample::new("mainstay_agent_docker_up", &[], flag(look.docker_up)),
        Sample::new("mainstay_agent_docker_errors_total", &[], number(look.docker_errors)),
        Sample::new("mainstay_agent_rule_loads_total", &["done"], number(look.loads_done)),
        Sample::new("mainstay_agent_rule_loads_total", &["failed"], number(look.loads_failed)),
    ];
    samples.extend(replication(look));
    if let Some(size) = look.connections {
        samples.push(Sample::new("mainstay_agent_conntrack_entries", &[], number(size.entries)));
        samples.push(Sample::new("mainstay_agent_conntrack_limit", &[], number(size.limit)));
    }
    for (policy, packets) in &look.refusals {
        let (namespace, name) = policy.split_once('/').unwrap_or(("", policy));
        let labels = [namespace, name];
        let name = "mainstay_agent_refused_packets_total";
        samples.push(Sample::new(name, &labels, number(*packets)));
    }
    for (source, result, answers) in &look.names.answers {
        let labels = [*source, *result];
        samples.push(Sample::new("mainstay_agent_dns_answers_total", &labels, number(*answers)));
    }
    let failures = number(look.names.failures);
    samples.push(Sample::new("mainstay_agent_dns_resolver_failures_total", &[], failures));
    let reach = &health.reach;
    for (path, nodes) in [
        ("direct", reach.direct),
        ("tunnel", reach.tunnel),
        ("encrypted", reach.encrypted),
        ("none", reach.unreached()),
    ] {
        samples.push(Sample::new("mainstay_agent_reach", &[path], nodes as f64));
    }
    for phase in PHASES {
        let count = health.pods.get(phase).copied().unwrap_or_default();
        samples.push(Sample::new("mainstay_agent_pods", &[phase], number(count)));
    }
    for (series, count, time) in &look.requests {
        let status = series.status.to_string();
        let labels = [series.namespace.as_str(), &series.ingress, &series.service, &status];
        let of = |name, value| Sample::new(name, &labels, value);
        samples.push(of("mainstay_agent_ingress_requests_total", number(*count)));
        let seconds = time.as_secs_f64();
        samples.push(of("mainstay_agent_ingress_response_seconds_total", seconds));
    }
    samples
}
