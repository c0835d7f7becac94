//! Restores the addresses of Services and the pod ranges of nodes that the earlier cluster had,
//! from the status branch.

use std::{collections::BTreeMap, net::IpAddr};

use k8s_openapi::api::{
    core::v1::{Node, Service},
    networking::v1::ServiceCIDR,
};
use model::{Cidr, CommitName, Key, NodeName, Object, Timestamp};
use serde_json::{Value, json};
use state::{ClusterConfig, Command, DesiredObject, Expect, Op, Part, View};

use crate::{
    cluster::{roster, server_node},
    survivors::Patience,
};

/// Maximum number of healthy commits that are recalled: they are stored in the status of a commit.
const HEADS_MAX: usize = 1000;

/// The address and the node ports of a Service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Address {
    cluster_ip: Option<IpAddr>,
    /// Node ports by `80/TCP`.
    node_ports: BTreeMap<String, u16>,
}

/// The addresses of Services and the nodes of the earlier cluster, from the status branch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PreviousCluster {
    /// The addresses of Services, by key.
    services: BTreeMap<Key, Address>,
    nodes: BTreeMap<NodeName, PreviousNode>,
    /// The commit of each source that was applied last.
    heads: BTreeMap<String, PreviousHead>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PreviousHead {
    admitted_at: Timestamp,
    name: String,
    was_healthy: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct PreviousNode {
    /// The address range of its pods.
    pod_range: String,
    was_ready: bool,
}

impl PreviousCluster {
    /// Adds a Service from its file on the status branch: an address, and ports like
    /// `80:30080/TCP`. Parts that cannot be read are skipped.
    pub fn put_service(&mut self, namespace: &str, name: &str, cluster_ip: &str, ports: &[String]) {
        let node_port = |port: &String| {
            let (numbers, protocol) = port.split_once('/')?;
            let (port, node_port) = numbers.split_once(':')?;
            Some((format!("{port}/{protocol}"), node_port.parse().ok()?))
        };
        let node_ports = ports.iter().filter_map(node_port).collect();
        let address = Address { cluster_ip: cluster_ip.parse().ok(), node_ports };
        self.services.insert(Key::of::<Service>(namespace, name), address);
    }

    /// Adds a node with its pod CIDR. The cluster does not wait for a node that was lost before the
    /// previous cluster was, but that node may still be running at-most-one pods.
    pub fn put_node(&mut self, name: &str, pod_range: &str, was_ready: bool) {
        let node = PreviousNode { pod_range: pod_range.to_owned(), was_ready };
        self.nodes.insert(NodeName::new(name), node);
    }

    /// Adds a commit that the previous cluster applied.
    pub fn put_commit(&mut self, name: &CommitName, admitted_at: Timestamp, was_healthy: bool) {
        let head = PreviousHead { admitted_at, name: name.to_string(), was_healthy };
        if self.heads.get(name.source.as_str()).is_none_or(|known| *known < head) {
            self.heads.insert(name.source.to_string(), head);
        }
    }

    /// The names of the last applied commits of all sources, if they were ever healthy.
    pub fn healthy_heads(&self) -> Vec<String> {
        let healthy = self.heads.values().filter(|head| head.was_healthy);
        healthy.map(|head| head.name.clone()).take(HEADS_MAX).collect()
    }

    /// The numbers of Services and nodes.
    pub fn counts(&self) -> (usize, usize) {
        (self.services.len(), self.nodes.len())
    }

    /// Makes the cluster wait for the nodes, with their earlier pod ranges if these are free. Nodes
    /// that have reported already stay as they are.
    pub fn await_nodes(&self, view: &View, patience: Patience) -> Vec<Command> {
        let awaited = |(name, node): (&NodeName, &PreviousNode)| {
            let live = view.object(&Key::of::<Node>("", name.as_str()));
            let live = live.filter(|live| live.view::<Node>().is_none_or(state::has_agent));
            let mut value =
                live.map_or_else(|| node_object(view, name, &node.pod_range), Object::value);
            patience.mark(&mut value, node.was_ready);
            let expect = live.map_or(Expect::Absent, |live| Expect::At(live.revision()));
            // This cannot fail: the value is a Node of State, or a new one with little but a name.
            let object = Object::from_value(&value).ok()?;
            Some(Op::Put { object, expect, part: Part::Main })
        };
        let mut ops: Vec<Op> = self.nodes.iter().filter_map(awaited).collect();
        ops.extend(roster::inherit(view, self.nodes.keys().cloned().collect()));
        let room = self.nodes.keys().filter_map(|name| server_node::delete_server_node(view, name));
        let marks = (!ops.is_empty()).then_some(Command::Write(ops));
        room.chain(marks).collect()
    }

    /// Gives Services without a fixed address or node port their earlier ones, if these are in this
    /// cluster's ranges or in those of a ServiceCIDR in `wanted`.
    pub fn give(&self, wanted: &mut [DesiredObject], config: &ClusterConfig) {
        let added = wanted
            .iter()
            .filter_map(|desired| config.ranges_of(desired.object.view::<ServiceCIDR>()?));
        let ranges = Vec::from_iter(config.service_ranges().chain(added.flatten()));
        for desired in wanted {
            let Some(address) = self.services.get(desired.object.key()) else { continue };
            let mut value = desired.object.value();
            address.give(&mut value, config, &ranges);
            // This cannot fail: a valid object only got an address and node ports.
            if let Ok(object) = Object::from_value(&value) {
                desired.object = object;
            }
        }
    }
}

/// The Node object of a node that has not joined yet.
fn node_object(view: &View, name: &NodeName, range: &str) -> Value {
    let mut value = json!({
        "apiVersion": "v1", "kind": "Node", "metadata": { "name": name.as_str() }, "spec": {},
    });
    if view.is_free_pod_range(range) {
        value["spec"]["podCIDR"] = range.into();
    }
    value
}

impl Address {
    fn give(&self, value: &mut Value, config: &ClusterConfig, ranges: &[Cidr<IpAddr>]) {
        let kind = value["spec"]["type"].as_str().unwrap_or("ClusterIP").to_owned();
        if kind == "ExternalName" {
            return;
        }
        let ip = self.cluster_ip.filter(|ip| ranges.iter().any(|range| range.contains(*ip)));
        if let (None, Some(ip)) = (value["spec"]["clusterIP"].as_str(), ip) {
            value["spec"]["clusterIP"] = ip.to_string().into();
        }
        let ports = value.pointer_mut("/spec/ports").and_then(Value::as_array_mut);
        let ports = ports.filter(|_| kind != "ClusterIP");
        for port in ports.into_iter().flatten() {
            let protocol = port["protocol"].as_str().unwrap_or("TCP");
            let had = self.node_ports.get(&format!("{}/{protocol}", port["port"]));
            let had = had.filter(|port| config.is_node_port(**port));
            if let (None, Some(had)) = (port.get("nodePort"), had) {
                port["nodePort"] = (*had).into();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use model::CommitId;
    use serde_json::json;
    use state::{MAIN_SOURCE, Origin};

    use super::*;

    fn check(spec: Value, expect: Value) {
        let mut recalled = PreviousCluster::default();
        let ports = ["80:30080/TCP".to_owned(), "53/UDP".to_owned(), "81:9/TCP".to_owned()];
        recalled.put_service("shop", "web", "10.96.7.7", &ports);
        recalled.put_service("shop", "far", "192.168.1.1", &[]);
        let name = if spec["far"] == true { "far" } else { "web" };
        let object = json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": { "name": name, "namespace": "shop" }, "spec": spec,
        });
        let origin = Origin {
            source: MAIN_SOURCE.into(),
            commit: CommitId::parse(&"a".repeat(40)).unwrap(),
            file: "a.yaml".to_owned(),
            line: 1,
            made_by: None,
            open: false,
            ended: None,
            digest: String::new(),
            manifest_hash: Default::default(),
            rollouts: Default::default(),
        };
        let mut wanted =
            [DesiredObject { object: Object::from_value(&object).unwrap(), origin, base: None }];
        recalled.give(&mut wanted, &ClusterConfig::with_id("test"));
        assert_eq!(wanted[0].object.value()["spec"], expect);
    }

    #[test]
    fn service_reuses_previous_cluster_ip_and_node_ports_unless_git_sets_them() {
        let port = json!({ "port": 80, "protocol": "TCP" });
        let had = json!({ "port": 80, "protocol": "TCP", "nodePort": 30080 });
        check(json!({ "ports": [port] }), json!({ "ports": [port], "clusterIP": "10.96.7.7" }));
        check(
            json!({ "type": "NodePort", "ports": [port, { "port": 81 }] }),
            json!({
                "type": "NodePort", "clusterIP": "10.96.7.7", "ports": [had, { "port": 81 }],
            }),
        );
        for chosen in [
            json!({ "clusterIP": "None" }),
            json!({ "clusterIP": "10.96.1.1" }),
            json!({ "type": "ExternalName", "externalName": "a.example" }),
            json!({ "far": true }),
        ] {
            check(chosen.clone(), chosen);
        }
    }
}
