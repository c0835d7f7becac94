//! The settings of the proxy that belong to its node.

use std::net::IpAddr;

use ingress_core::Network;

/// How the proxy treats all its clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// The proxies whose `X-Forwarded-…` headers are trusted.
    pub trusted_proxies: Vec<Network>,
    /// The load balancers that begin each connection with a header of the PROXY protocol.
    pub proxy_protocol_sources: Vec<Network>,
    /// The `max-age` of `Strict-Transport-Security` for Ingresses; 0 sends no such header.
    pub hsts_seconds: u64,
}

impl Options {
    pub(crate) fn trusts(&self, address: IpAddr) -> bool {
        self.trusted_proxies.iter().any(|range| range.contains(address))
    }

    pub(crate) fn expects_proxy_header(&self, address: IpAddr) -> bool {
        self.proxy_protocol_sources.iter().any(|range| range.contains(address))
    }
}
