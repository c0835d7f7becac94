//! Scrape targets for Prometheus' HTTP service discovery. Unlike its Kubernetes discovery, that is
//! in every build, and needs no permission to read objects.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use k8s_openapi::api::{
    core::v1::{Node, Pod},
    discovery::v1::EndpointSlice,
};
use model::Object;
use serde::Serialize;
use state::View;

use crate::LogFacts;

/// A target with its labels.
#[derive(Debug, Serialize)]
pub struct Target {
    targets: [SocketAddr; 1],
    labels: BTreeMap<&'static str, String>,
}

fn address(ip: &str, port: i32) -> Option<SocketAddr> {
    Some(SocketAddr::new(ip.parse().ok()?, port.try_into().ok()?))
}

/// All servers, including those that are down. A single one may be in the Raft log with an address
/// that pods cannot reach.
pub fn servers(view: &View, log: &LogFacts) -> Vec<Target> {
    let members = log.members.iter().filter(|_| log.members.len() > 1);
    let mut all = BTreeSet::from_iter(members.filter_map(|member| member.address.parse().ok()));
    if let Some(slice) =
        view.get::<EndpointSlice>("default", "kubernetes").filter(|_| all.len() < log.members.len())
    {
        let ips = slice.endpoints.iter().flatten().flat_map(|one| &one.addresses);
        all.extend(ips.filter_map(|ip| address(ip, slice.ports.as_ref()?.first()?.port?)));
    }
    all.into_iter().map(|at| Target { targets: [at], labels: BTreeMap::new() }).collect()
}

/// All agents.
pub fn nodes(view: &View) -> Vec<Target> {
    let target = |(object, node): (&Object, &Node)| {
        let status = node.status.as_ref()?;
        let ip = status.addresses.as_ref()?.iter().find(|one| one.type_ == "InternalIP")?;
        let port = status.daemon_endpoints.as_ref()?.kubelet_endpoint.as_ref()?.port;
        Some(Target {
            targets: [address(&ip.address, port)?],
            labels: [("node", object.key().name.to_string())].into(),
        })
    };
    view.agent_nodes().filter_map(target).collect()
}

/// The running pods with the annotation `prometheus.io/scrape`.
pub fn pods(view: &View) -> Vec<Target> {
    let target = |(object, pod): (&Object, &Pod)| {
        (object.annotation("prometheus.io/scrape")? == "true"
            && health::pod::phase(pod) == "Running")
            .then_some(())?;
        let port = match object.annotation("prometheus.io/port") {
            Some(text) => text.parse().ok()?,
            None => {
                pod.spec
                    .as_ref()?
                    .containers
                    .iter()
                    .find_map(|one| one.ports.as_ref()?.first())?
                    .container_port
            }
        };
        let labels = [
            ("namespace", object.key().namespace.as_str()),
            ("pod", &object.key().name),
            ("__metrics_path__", object.annotation("prometheus.io/path").unwrap_or("/metrics")),
            (
                "__scheme__",
                object
                    .annotation("prometheus.io/scheme")
                    .filter(|one| *one == "https")
                    .unwrap_or("http"),
            ),
        ];
        let at = address(pod.status.as_ref()?.pod_ip.as_ref()?, port)?;
        Some(Target {
            targets: [at],
            labels: labels.map(|(name, value)| (name, value.to_owned())).into(),
        })
    };
    view.list::<Pod>(None).filter_map(target).collect()
}
