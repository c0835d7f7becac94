//! The settings of the proxy that belong to its node.

use std::net::IpAddr;

use ingress_core::Network;

/// How the proxy treats all its clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// The load balancers that are trusted to report client information.
    pub trusted_proxies: Vec<Network>,
    /// Whether they begin each connection with a header of the PROXY protocol.
    pub proxy_protocol: bool,
    /// The `max-age` of `Strict-Transport-Security` for Ingresses; 0 sends no such header.
    pub hsts_seconds: u64,
}

impl Options {
    pub(crate) fn trusts(&self, address: IpAddr) -> bool {
        self.trusted_proxies.iter().any(|range| range.contains(address))
    }
}
