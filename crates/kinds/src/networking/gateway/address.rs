//! The dedicated address of a Gateway: an address of the cluster's pool that serves only its
//! routes.

use std::net::Ipv4Addr;

use super::{Gateway, GatewayState, ListenerState, attachment::covers};

/// The condition that is true while the first address of the status is a dedicated one.
pub const DEDICATED_ADDRESS: &str = "mainstay.io/DedicatedAddress";

/// The reason of that condition while the requested address belongs to another object.
pub const ADDRESS_TAKEN: &str = "AddressTaken";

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

    /// Whether the Gateway is served on the node addresses: always, unless it requested an address
    /// from the pool. Its author may rely on a firewall for that address, so the node addresses are
    /// not a fallback while it is in use elsewhere.
    pub fn is_served_at_nodes(&self) -> bool {
        let mut conditions = self.status.conditions.iter();
        let is_waiting =
            conditions.any(|c| c.type_ == DEDICATED_ADDRESS && c.reason == ADDRESS_TAKEN);
        let is_requested = |own| self.requested_addresses().any(|ip| ip == own);
        !is_waiting && !self.dedicated_address().is_some_and(is_requested)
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
