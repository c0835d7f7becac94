//! Where clients reach a Service or a host port: address, port and protocol.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

/// The address and port at which clients reach a Service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Front {
    /// The cluster IP or external address; `None` for a node port, which is open on the node's
    /// addresses.
    pub address: Option<IpAddr>,
    /// The port that clients use.
    pub port: u16,
}

/// The endpoints behind each front end of one protocol.
pub type Fronts = imbl::OrdMap<Front, BTreeSet<SocketAddr>>;

/// The iptables name of the protocol; `None` for an unknown protocol.
pub(super) fn protocol(name: Option<&str>) -> Option<&'static str> {
    match name {
        None | Some("" | "TCP") => Some("tcp"),
        Some("UDP") => Some("udp"),
        Some("SCTP") => Some("sctp"),
        Some(_) => None,
    }
}
