//! The endpoints of Services, in each form that clients read, and the addresses of Services,
//! Ingresses and Gateways.
//!
//! Controllers write EndpointSlices and Endpoints from Services and pods, and the status of
//! Ingresses, Gateways and their routes from Nodes. The rules, DNS and routes on a node belong to
//! the agent.

pub mod acme;
pub(super) mod api_service;
pub(super) mod dns_service;
pub(super) mod endpoint_mirror;
pub(super) mod endpoint_slice;
pub(super) mod endpoints;
pub(super) mod external_ips;
pub(super) mod gateway;
mod gateway_address;
mod gateway_status;
pub(super) mod ingress;
pub(super) mod ingress_class;
pub(super) mod load_balancer;
mod reserved;
pub(crate) mod service_cidr;
pub(super) mod service_range;
pub(super) mod slices;
mod split;
