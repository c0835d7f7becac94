//! The Gateway API: its kinds, which every cluster has, and their meaning for the nodes' proxy.
//!
//! Input: stored objects. Output: their fields ([`Gateway`], [`Route`], …), and the listeners to
//! which each route is attached ([`Gateways`]). From them, `controllers` writes the status of
//! Gateways and routes, and `ingress-core` computes the routes for requests. Not here: handling
//! requests.

mod address;
mod attachment;
mod definitions;
mod ignored;
mod objects;
mod route;

pub use address::{ADDRESS_TAKEN, DEDICATED_ADDRESS};
pub use attachment::{
    Attachment, Fault, GATEWAY_CONTROLLER, GatewayState, Gateways, ListenerState, ROUTE_KINDS,
    gateway_hosts, gateway_secrets, is_own_gateway, is_own_gateway_class,
};
pub(crate) use definitions::KINDS;
pub use definitions::{built_in_definitions, is_served_without};
pub(crate) use ignored::warn_of_ignored_fields;
pub use objects::*;
pub use route::{Route, duration, whole_expression};
