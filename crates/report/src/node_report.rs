//! One node with its pods and its remaining capacity.

use k8s_openapi::api::core::v1::{Node, Pod};
use model::NodeName;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use state::View;

use super::{
    cluster::{NodeSummary, has_ended, node_summary, requests},
    files::{NodeFile, PodLine, node_file, pod_line},
};

/// One node with its pods and its remaining capacity.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeReport {
    /// The node, as the status branch shows it.
    #[serde(flatten)]
    pub node: NodeFile,
    /// The non-terminated pods bound to the node.
    pub pod_lines: Vec<NodePod>,
}

/// One pod of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodePod {
    /// The namespace of the pod.
    pub namespace: String,
    /// The state of the pod.
    #[serde(flatten)]
    pub line: PodLine,
    /// The CPU that the pod requests, in millicores.
    pub cpu_milli: i64,
    /// The memory that the pod requests, in bytes.
    pub memory_bytes: i64,
    /// How many more pods with these requests would fit on the node.
    pub fits: u64,
}

/// A node with its pods; `None` when there is no such node.
pub fn node_report(view: &View, name: &str) -> Option<NodeReport> {
    let node: &Node = view.get("", name).filter(|node| state::has_agent(node))?;
    let summary = node_summary(view, node);
    let name = NodeName::new(name);
    let pods = view.pods_on(&name).filter(|object| !kinds::is_part_pod(object));
    let running = pods.filter_map(|object| Some((object.key(), object.view::<Pod>()?)));
    let lines = running.filter(|(_, pod)| !has_ended(pod)).map(|(key, pod)| {
        let (cpu_milli, memory_bytes) =
            (requests(pod, "cpu").as_milli(), requests(pod, "memory").as_units());
        NodePod {
            namespace: key.namespace.to_string(),
            line: pod_line(pod),
            fits: fits(&summary, cpu_milli, memory_bytes),
            cpu_milli,
            memory_bytes,
        }
    });
    let pod_lines = lines.collect();
    Some(NodeReport { node: NodeFile { summary, ..node_file(view, node) }, pod_lines })
}

/// How many more pods with these requests fit, limited by the scarcest of CPU, memory and pod
/// slots.
fn fits(node: &NodeSummary, cpu_milli: i64, memory_bytes: i64) -> u64 {
    if !node.ready || !node.schedulable {
        return 0;
    }
    let times = |free: i64, of_one: i64| {
        let whole = free.max(0).checked_div(of_one);
        whole.map_or(u64::MAX, |times| u64::try_from(times).unwrap_or(0))
    };
    let places = node.allocatable_pods.unwrap_or(0).saturating_sub(node.pods);
    let by_cpu = times(node.allocatable_cpu_milli - node.requested_cpu_milli, cpu_milli);
    let by_memory =
        times(node.allocatable_memory_bytes - node.requested_memory_bytes, memory_bytes);
    places.min(by_cpu).min(by_memory)
}

#[cfg(test)]
mod tests {
    use testutil::Cluster;

    use super::*;

    #[test]
    fn node_report_counts_how_many_more_pods_would_fit() {
        let cluster = Cluster::web();
        let report = node_report(cluster.state.view(), "n1").unwrap();
        let lines: Vec<_> =
            report.pod_lines.iter().map(|pod| (&*pod.line.name, pod.cpu_milli)).collect();
        assert_eq!(lines, [("web-1-0", 100), ("web-1-1", 100)]);
        // 2 CPUs, of which 0.2 are requested: 1.8 / 0.1. Memory would be enough for 62.
        assert_eq!(report.pod_lines[0].fits, 18);
        let node = &report.node.summary;
        assert_eq!(fits(node, 0, 0), 108);
        assert_eq!(fits(node, 0, 2 << 30), 1);
        assert_eq!(fits(&NodeSummary { schedulable: false, ..node.clone() }, 0, 0), 0);
        assert_eq!(node_report(cluster.state.view(), "n2"), None);
    }
}
