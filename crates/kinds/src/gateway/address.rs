//! The dedicated address of a Gateway: an address of the cluster's pool that serves only its
//! routes.

use std::net::Ipv4Addr;

use super::{Gateway, GatewayState, ListenerState, attachment::covers};

/// The condition that is true while the first address of the status is a dedicated one.
pub const DEDICATED_ADDRESS: &str = "mainstay.io/DedicatedAddress";

impl Gateway {
    /// The dedicated address that the controller has assigned.
    pub fn dedicated_address(&self) -> Option<Ipv4Addr> {
        let mut conditions = self.status.conditions.iter();
        conditions.find(|c| c.type_ == DEDICATED_ADDRESS && c.status == "True")?;
        self.status.addresses.first()?.value.parse().ok()
    }

    /// The IPv4 addresses of `spec.addresses`.
    pub fn requested_addresses(&self) -> impl Iterator<Item = Ipv4Addr> + '_ {
        self.spec.addresses.iter().filter_map(|address| address.value.parse().ok())
    }

    /// Whether the Gateway is served at the addresses of nodes: always, unless it has asked for
    /// its dedicated address.
    pub fn is_served_at_nodes(&self) -> bool {
        self.dedicated_address().is_none_or(|own| self.requested_addresses().all(|ip| ip != own))
    }
}

impl GatewayState<'_> {
    /// A port on which this Gateway and another one both accept requests for some host.
    pub fn shared_port(&self, other: &Self) -> Option<u16> {
        let host = |state: &ListenerState<'_>| {
            state.listener.hostname.as_deref().unwrap_or_default().to_ascii_lowercase()
        };
        let overlap = |a: &ListenerState<'_>, b: &ListenerState<'_>| {
            a.listener.port == b.listener.port
                && a.is_open()
                && b.is_open()
                && (covers(&host(a), &host(b)) || covers(&host(b), &host(a)))
        };
        let mut own = self.listeners.iter();
        Some(own.find(|a| other.listeners.iter().any(|b| overlap(a, b)))?.listener.port)
    }
}
