//! The facts of a node that its pods may read.

use std::net::IpAddr;

use model::NodeName;

use crate::network::ipam::Addresses;

/// The facts of a node that its pods may read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeFacts {
    /// The name of the node.
    pub name: NodeName,
    /// The address of the node.
    pub ip: String,
    /// The address of the other family, in a cluster with both.
    pub second_ip: Option<IpAddr>,
    /// The CPUs of the node, in thousandths.
    pub cpu_milli: i64,
    /// The memory of the node.
    pub memory_bytes: i64,
}

impl NodeFacts {
    /// The addresses of the node, which are also those of pods on its network.
    pub fn ips(&self) -> Addresses {
        Addresses { first: self.ip.parse().ok(), second: self.second_ip }
    }
}
