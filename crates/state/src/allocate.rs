//! Chooses ClusterIPs ([`cluster_ip`]), node ports and the nodes' pod ranges. They are chosen while
//! an entry is applied, so that all servers choose the same ones.
//!
//! The first choice depends only on the name of the object, so that a cluster that is rebuilt from
//! its repository has the same addresses, except where two names collide.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
};

use k8s_openapi::api::core::v1::{Node, Service};
use model::{Cidr, Key, Object, fnv1a};
use serde_json::{Value, json};

use super::{
    cluster_ip,
    command::{Refusal, SERVICE_CIDRS_SINCE},
    view::{ClusterConfig, View},
};

/// Gives a Service its missing ClusterIP and node ports, and rejects those that another Service
/// has.
pub(super) fn service(
    view: &View,
    key: &Key,
    value: &mut Value,
    version: u16,
) -> Result<(), Refusal> {
    let Some(config) = view.config() else { return Ok(()) };
    let kind = value["spec"]["type"].as_str().unwrap_or("ClusterIP").to_owned();
    if kind == "ExternalName" {
        return Ok(());
    }
    cluster_ip::put(view, config, key, value, version)?;
    if matches!(kind.as_str(), "NodePort" | "LoadBalancer") {
        node_ports_of(view, config, key, value, version)?;
    }
    let spec = &mut value["spec"];
    let needs_port = kind == "LoadBalancer" && spec["externalTrafficPolicy"] == "Local";
    if version >= SERVICE_CIDRS_SINCE && needs_port && spec["healthCheckNodePort"].is_null() {
        let own =
            Vec::from_iter(spec["ports"].as_array().into_iter().flatten().filter_map(port_number));
        if let Some(port) = view.free_health_port(key, &own) {
            spec["healthCheckNodePort"] = port.into();
        }
    }
    Ok(())
}

fn node_ports_of(
    view: &View,
    config: &ClusterConfig,
    key: &Key,
    value: &mut Value,
    version: u16,
) -> Result<(), Refusal> {
    // A LoadBalancer Service needs no node ports: clients can also use its own addresses.
    let is_given = value["spec"]["type"] != "LoadBalancer"
        || value["spec"]["allocateLoadBalancerNodePorts"] != false;
    let Some(ports) = value["spec"]["ports"].as_array_mut() else { return Ok(()) };
    let mut taken: Vec<u16> = ports.iter().filter_map(port_number).collect();
    for (i, port) in ports.iter_mut().enumerate() {
        let field = format!("spec.ports[{i}].nodePort");
        if let Some(number) = port_number(port) {
            if let Some(holder) = view.holder_of_port(number).filter(|holder| *holder != key) {
                let text = format!(
                    "Invalid value: {number}: provided port is already allocated to {holder}"
                );
                return Err(Refusal::of_field(&field, text));
            }
            if !config.is_node_port(number) {
                let text = format!(
                    "Invalid value: {number}: provided port is not in the valid range. The range of valid ports is {}-{}",
                    config.node_port_min, config.node_port_max
                );
                return Err(Refusal::of_field(&field, text));
            }
            continue;
        }
        if !is_given {
            continue;
        }
        let count = u64::from(config.node_port_max.saturating_sub(config.node_port_min)) + 1;
        let name = format!("{}#{}", key.to_path(), port["port"]);
        let start = fnv1a(name.as_bytes()) % count;
        let free = (0..count)
            .map(|n| config.node_port_min + ((start + n) % count) as u16)
            .filter(|p| version < SERVICE_CIDRS_SINCE || !view.is_health_port(*p))
            .find(|p| view.holder_of_port(*p).is_none() && !taken.contains(p))
            .ok_or_else(|| {
                Refusal::Exhausted(format!("{key}: no free node ports are available"))
            })?;
        taken.push(free);
        port["nodePort"] = free.into();
    }
    Ok(())
}

fn port_number(port: &Value) -> Option<u16> {
    port["nodePort"].as_u64().and_then(|p| u16::try_from(p).ok()).filter(|p| *p > 0)
}

/// Gives a Node a pod range if it has none, and the range of IPv6 addresses that belongs to it.
pub(super) fn node(view: &View, value: &mut Value) -> Result<(), Refusal> {
    let Some(config) = view.config() else { return Ok(()) };
    if !value["spec"]["podCIDR"].is_string() {
        let cidr = free_pod_ranges(view, config).next().ok_or_else(|| {
            Refusal::Exhausted("no pod CIDR is available for another node".into())
        })?;
        value["spec"]["podCIDR"] = cidr.as_str().into();
        value["spec"]["podCIDRs"] = json!([cidr]);
    }
    let own: Option<Cidr> = value["spec"]["podCIDR"].as_str().and_then(|cidr| cidr.parse().ok());
    // A server-only host has its own address in place of a range.
    let own = own.filter(|own| Cidr::around(config.pod_base, config.pod_prefix).covers(*own));
    if let Some((own, ipv6)) = own.zip(config.ipv6) {
        value["spec"]["podCIDRs"] = json!([own, ipv6.pods.embed_range(own)]);
    }
    Ok(())
}

/// The `healthCheckNodePort` of an object.
pub(super) fn health_port(object: &Object) -> Option<u16> {
    object.view::<Service>()?.spec.as_ref()?.health_check_node_port?.try_into().ok()
}

impl View {
    /// A `healthCheckNodePort` for a Service, other than the ports in `taken`.
    pub fn free_health_port(&self, key: &Key, taken: &[u16]) -> Option<u16> {
        let config = self.config()?;
        let count = u64::from(config.node_port_max.saturating_sub(config.node_port_min)) + 1;
        let start = fnv1a(format!("{}#health", key.to_path()).as_bytes()) % count;
        let mut ports = (0..count).map(|n| config.node_port_min + ((start + n) % count) as u16);
        ports.find(|port| {
            self.holder_of_port(*port).is_none()
                && !self.is_health_port(*port)
                && !taken.contains(port)
        })
    }

    fn is_health_port(&self, port: u16) -> bool {
        self.health_ports.values().any(|used| *used == port)
    }

    /// Whether a text is a pod range of the cluster that no node has.
    pub fn is_free_pod_range(&self, range: &str) -> bool {
        let config = self.config().filter(|_| !range.is_empty());
        config.is_some_and(|config| free_pod_ranges(self, config).any(|free| free == range))
    }
}

/// The pod ranges that no node has.
fn free_pod_ranges(view: &View, config: &ClusterConfig) -> impl Iterator<Item = String> {
    let nodes = view.list::<Node>(None);
    let taken: BTreeSet<String> =
        nodes.filter_map(|(_, node)| node.spec.as_ref()?.pod_cidr.clone()).collect();
    let ranges = 1u32 << config.node_prefix.saturating_sub(config.pod_prefix);
    let (base, prefix) = (u32::from(config.pod_base), config.node_prefix);
    let all = (0..ranges).map(move |i| {
        let base = Ipv4Addr::from(base + (i << (32 - u32::from(prefix))));
        format!("{base}/{prefix}")
    });
    all.filter(move |cidr| !taken.contains(cidr))
}

/// The ClusterIPs of an object.
pub(super) fn addresses(object: &Object) -> BTreeSet<IpAddr> {
    let spec = object.view::<Service>().and_then(|s| s.spec.as_ref());
    let all = spec.into_iter().flat_map(|s| s.cluster_ips.iter().flatten().chain(&s.cluster_ip));
    all.filter_map(|ip| ip.parse().ok()).collect()
}

/// The node ports of an object.
pub(super) fn node_ports(object: &Object) -> Vec<u16> {
    let spec = object.view::<Service>().and_then(|s| s.spec.as_ref());
    let ports = spec.and_then(|s| s.ports.as_ref()).into_iter().flatten();
    ports.filter_map(|p| u16::try_from(p.node_port?).ok()).filter(|p| *p > 0).collect()
}
