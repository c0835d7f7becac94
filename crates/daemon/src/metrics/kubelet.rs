//! The metrics of a node at the kubelet's paths, for scrape jobs that were made for kubelets and
//! cAdvisor.

use std::{collections::BTreeMap, sync::Arc};

use agent::stats::{
    rates::Counts,
    traffic::{Counters, Traffic},
    usage::{Look, RootDisk, Running, Usage, Vitals},
};
use agent_core::MachineFacts;
use axum::Router;
use futures_util::{FutureExt, future::BoxFuture};
use report::{
    Sample,
    kubelet::{CADVISOR, KUBELET, PROBES, RESOURCE},
};

use super::agent as agent_metrics;
use crate::component_logs;

/// The router for the metrics endpoints and the logs of the agent's components.
pub fn pages(vitals: &Vitals) -> Router {
    let source = |read: fn(Vitals) -> BoxFuture<'static, Vec<Sample>>| {
        let vitals = vitals.clone();
        Arc::new(move || read(vitals.clone()))
    };
    let kubelet = source(|vitals| {
        async move {
            let mut samples = kubelet(vitals.machine().node.name.as_str(), &vitals.look().await);
            samples.extend(agent_metrics::space(&vitals).await);
            samples
        }
        .boxed()
    });
    let cadvisor = source(|vitals| {
        async move {
            let usage = vitals.look().await.usage;
            let whole = Whole { counts: Counts::now(), disk: RootDisk::look() };
            cadvisor(vitals.machine(), &whole, &usage, &vitals.traffic().await)
        }
        .boxed()
    });
    let resource =
        source(|vitals| async move { resource(Counts::now(), &vitals.look().await) }.boxed());
    let probes = source(|vitals| async move { probes(&vitals.probes()) }.boxed());
    apiserver::metrics_page("/metrics", apiserver::encode, kubelet)
        .merge(apiserver::metrics_page("/metrics/cadvisor", apiserver::encode_only, cadvisor))
        .merge(apiserver::metrics_page("/metrics/resource", apiserver::encode_only, resource))
        .merge(apiserver::metrics_page("/metrics/probes", apiserver::encode_only, probes))
        .merge(component_logs::router())
}

fn kubelet(node: &str, look: &Look) -> Vec<Sample> {
    let mut samples = agent_metrics::own(look);
    samples.extend(running(node, look));
    samples
}

/// The metrics that a kubelet reports about its node.
pub fn running(node: &str, look: &Look) -> [Sample; 3] {
    let pods = look.health.pods.get("Running").copied().unwrap_or_default();
    let containers = look.health.running.len() as f64;
    [
        Sample::on(KUBELET, "kubelet_node_name", &[node], 1.0),
        Sample::on(KUBELET, "kubelet_running_containers", &["running"], containers),
        Sample::on(KUBELET, "kubelet_running_pods", &[], pods as f64),
    ]
}

fn probes(all: &[(Running, &'static str, &'static str, u64)]) -> Vec<Sample> {
    let sample = |(of, kind, result, count): &(Running, &str, &str, u64)| {
        let labels = [of.container.as_str(), &of.namespace, &of.pod, &of.uid, kind, result];
        Sample::on(PROBES, "prober_probe_total", &labels, *count as f64)
    };
    all.iter().map(sample).collect()
}

/// Usage of the whole host.
pub struct Whole {
    /// CPU time and memory.
    pub counts: Counts,
    /// The root file system.
    pub disk: Option<RootDisk>,
}

impl Whole {
    /// Reported as cAdvisor does: as the root container `/`, which contains all others.
    fn samples(&self) -> Vec<Sample> {
        let labels = ["", "/", "", "", "", ""];
        let memory = self.counts.memory_bytes as f64;
        let mut samples = vec![
            Sample::on(
                CADVISOR,
                "container_cpu_usage_seconds_total",
                &labels,
                self.counts.cpu_seconds,
            ),
            Sample::on(CADVISOR, "container_memory_usage_bytes", &labels, memory),
            Sample::on(CADVISOR, "container_memory_working_set_bytes", &labels, memory),
        ];
        if let Some(disk) = &self.disk {
            let labels = ["", disk.device.as_str(), "/", "", "", "", ""];
            let (size, used) = (disk.size_bytes as f64, disk.used_bytes as f64);
            samples.push(Sample::on(CADVISOR, "container_fs_limit_bytes", &labels, size));
            samples.push(Sample::on(CADVISOR, "container_fs_usage_bytes", &labels, used));
        }
        samples
    }
}

/// The samples of `/metrics/cadvisor`.
pub fn cadvisor(
    machine: &MachineFacts,
    whole: &Whole,
    usage: &[Usage],
    traffic: &[Traffic],
) -> Vec<Sample> {
    let info = &machine.info;
    let labels = [info.boot_id.as_str(), &info.machine_id, &info.system_uuid];
    let (cores, memory) = (machine.node.cpu_milli as f64 / 1000.0, machine.node.memory_bytes);
    let mut samples = vec![
        Sample::on(CADVISOR, "machine_cpu_cores", &labels, cores),
        Sample::on(CADVISOR, "machine_memory_bytes", &labels, memory as f64),
    ];
    samples.extend(whole.samples());
    let memory = u64::try_from(memory).unwrap_or_default();
    samples.extend(usage.iter().flat_map(|usage| of_container(usage, memory)));
    samples.extend(traffic.iter().flat_map(of_interface));
    samples
}

/// `memory_bytes` is the host's total memory, used as the limit of containers that have none.
fn of_container(usage: &Usage, memory_bytes: u64) -> Vec<Sample> {
    let (of, detail) = (&usage.of, &usage.detail);
    // The labels in the order of `CADVISOR`.
    let labels = [of.container.as_str(), &of.id, &of.image, &usage.name, &of.namespace, &of.pod];
    let count = |n: u64| n as f64;
    let limit = Some(detail.memory_limit_bytes).filter(|limit| *limit < memory_bytes);
    let limit = limit.unwrap_or_default();
    let values = [
        ("container_cpu_cfs_periods_total", count(detail.cpu_periods)),
        ("container_cpu_cfs_throttled_periods_total", count(detail.cpu_throttled_periods)),
        ("container_cpu_cfs_throttled_seconds_total", detail.cpu_throttled_seconds),
        ("container_cpu_system_seconds_total", detail.cpu_system_seconds),
        ("container_cpu_usage_seconds_total", usage.cpu_seconds),
        ("container_cpu_user_seconds_total", detail.cpu_user_seconds),
        ("container_memory_cache", count(detail.cache_bytes)),
        ("container_memory_rss", count(detail.rss_bytes)),
        ("container_memory_usage_bytes", count(detail.memory_bytes)),
        ("container_memory_working_set_bytes", count(usage.working_set_bytes)),
        ("container_spec_memory_limit_bytes", count(limit)),
        ("container_start_time_seconds", started(usage)),
    ];
    let samples = values.map(|(name, value)| Sample::on(CADVISOR, name, &labels, value));
    let disks = [
        (&detail.disks, ["container_fs_reads_bytes_total", "container_fs_writes_bytes_total"]),
        (&detail.disk_calls, ["container_fs_reads_total", "container_fs_writes_total"]),
    ];
    let of_disks = disks.into_iter().flat_map(|(disks, names)| {
        disks.iter().flat_map(move |(device, (read, written))| {
            let labels = [
                of.container.as_str(),
                device,
                &of.id,
                &of.image,
                &usage.name,
                &of.namespace,
                &of.pod,
            ];
            [(names[0], read), (names[1], written)]
                .map(|(name, value)| Sample::on(CADVISOR, name, &labels, count(*value)))
        })
    });
    samples.into_iter().chain(of_disks).collect()
}

fn started(usage: &Usage) -> f64 {
    usage.of.started.0 as f64 / 1000.0
}

fn of_interface(traffic: &Traffic) -> Vec<Sample> {
    let Traffic { namespace, pod, id, name, image, interface, received, sent } = traffic;
    let labels = [id.as_str(), image, interface, name, namespace, pod];
    let direction = |word: &str, Counters { bytes, packets, errors, dropped }: &Counters| {
        let values = [
            ("bytes", *bytes),
            ("packets", *packets),
            ("errors", *errors),
            ("packets_dropped", *dropped),
        ];
        values.map(|(what, count)| {
            let name = format!("container_network_{word}_{what}_total");
            Sample::on(CADVISOR, &name, &labels, count as f64)
        })
    };
    [direction("receive", received), direction("transmit", sent)].concat()
}

/// The samples of `/metrics/resource`.
pub fn resource(node: Counts, look: &Look) -> Vec<Sample> {
    let missing = look.usage.len() < look.health.running.len();
    let mut samples = vec![
        Sample::on(RESOURCE, "node_cpu_usage_seconds_total", &[], node.cpu_seconds),
        Sample::on(RESOURCE, "node_memory_working_set_bytes", &[], node.memory_bytes as f64),
        Sample::on(RESOURCE, "resource_scrape_error", &[], f64::from(u8::from(missing))),
    ];
    let mut pods: BTreeMap<(&str, &str), (f64, u64)> = BTreeMap::new();
    for usage in &look.usage {
        let of = &usage.of;
        let labels = [of.container.as_str(), &of.namespace, &of.pod];
        for (name, value) in [
            ("container_cpu_usage_seconds_total", usage.cpu_seconds),
            ("container_memory_working_set_bytes", usage.working_set_bytes as f64),
            ("container_start_time_seconds", started(usage)),
        ] {
            samples.push(Sample::on(RESOURCE, name, &labels, value));
        }
        let (cpu, memory) = pods.entry((&of.namespace, &of.pod)).or_default();
        *cpu += usage.cpu_seconds;
        *memory += usage.working_set_bytes;
    }
    for ((namespace, pod), (cpu, memory)) in pods {
        let labels = [namespace, pod];
        samples.push(Sample::on(RESOURCE, "pod_cpu_usage_seconds_total", &labels, cpu));
        samples.push(Sample::on(RESOURCE, "pod_memory_working_set_bytes", &labels, memory as f64));
    }
    samples
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use agent::stats::usage::Detail;
    use model::Timestamp;
    use report::metrics::Metric;

    use super::*;

    fn usage(container: &str) -> Usage {
        let of = Running {
            namespace: "shop".into(),
            pod: "web-1".into(),
            uid: "u1".into(),
            container: container.into(),
            id: format!("id-{container}"),
            image: "web:1".into(),
            started: Timestamp(60_000),
        };
        let disks = BTreeMap::from([("/dev/sda".to_owned(), (1, 2))]);
        Usage {
            of,
            name: format!("k8s_{container}"),
            cpu_seconds: 1.5,
            working_set_bytes: 10,
            detail: Detail { disk_calls: disks.clone(), disks, ..Detail::default() },
        }
    }

    fn text(samples: &[Sample]) -> String {
        apiserver::encode_only(samples).unwrap()
    }

    /// Checks that the samples have every metric of a page, and no other.
    fn complete(samples: &[Sample], page: &[Metric]) {
        let served: BTreeSet<&str> = samples.iter().map(|sample| sample.metric.name).collect();
        let listed: BTreeSet<&str> = page.iter().map(|metric| metric.name).collect();
        assert_eq!(served, listed);
    }

    #[test]
    fn container_and_network_metrics_match_the_cadvisor_format() {
        let name = model::NodeName::new("n1");
        let node = agent_core::NodeFacts {
            name,
            ip: "192.0.2.1".into(),
            second_ip: None,
            cpu_milli: 2000,
            memory_bytes: 1 << 30,
        };
        let machine = MachineFacts { node, disk_bytes: 0, info: Default::default(), port: 10250 };
        let traffic = Traffic {
            namespace: "shop".into(),
            pod: "web-1".into(),
            interface: "eth0".into(),
            sent: Counters { bytes: 7, ..Counters::default() },
            ..Traffic::default()
        };
        let disk = RootDisk { device: "/dev/sda1".into(), size_bytes: 9, used_bytes: 4 };
        let counts = Counts { cpu_seconds: 12.5, memory_bytes: 1, ..Counts::default() };
        let whole = Whole { counts, disk: Some(disk) };
        let samples = cadvisor(&machine, &whole, &[usage("web")], &[traffic]);
        complete(&samples, CADVISOR);
        let text = text(&samples);
        for line in [
            r#"container_cpu_usage_seconds_total{container="web",id="id-web",image="web:1",name="k8s_web",namespace="shop",pod="web-1"} 1.5"#,
            r#"container_cpu_usage_seconds_total{container="",id="/",image="",name="",namespace="",pod=""} 12.5"#,
            r#"container_fs_usage_bytes{container="",device="/dev/sda1",id="/",image="",name="",namespace="",pod=""} 4"#,
            r#"container_network_transmit_bytes_total{id="",image="",interface="eth0",name="",namespace="shop",pod="web-1"} 7"#,
            r#"container_start_time_seconds{container="web",id="id-web",image="web:1",name="k8s_web",namespace="shop",pod="web-1"} 60"#,
        ] {
            assert!(text.lines().any(|found| found == line), "{line} in\n{text}");
        }
    }

    #[test]
    fn pod_usage_is_the_sum_of_container_usage() {
        let look = Look { usage: vec![usage("a"), usage("b")], ..Look::default() };
        let samples = resource(Counts::default(), &look);
        complete(&samples, RESOURCE);
        let line = r#"pod_cpu_usage_seconds_total{namespace="shop",pod="web-1"} 3"#;
        assert!(text(&samples).contains(line));
    }

    #[test]
    fn probe_metrics_are_labeled_by_type_and_result() {
        let of = usage("web").of;
        let samples = probes(&[(of, "Readiness", "failed", 3)]);
        complete(&samples, PROBES);
        let line = r#"prober_probe_total{container="web",namespace="shop",pod="web-1",pod_uid="u1",probe_type="Readiness",result="failed"} 3"#;
        assert!(text(&samples).contains(line));
    }

    #[test]
    fn kubelet_metrics_endpoint_includes_agent_metrics() {
        let text = text(&kubelet("n1", &Look::default()));
        for line in ["kubelet_node_name{node=\"n1\"} 1", "mainstay_agent_docker_up 0"] {
            assert!(text.lines().any(|found| found == line), "{line} in\n{text}");
        }
    }
}
