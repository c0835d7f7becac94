//! The network of a node: pod addresses, routes, Service rules, DNS and encryption.

pub mod balancer;
pub mod dns;
pub mod encryption;
pub(crate) mod freed_addresses;
pub mod ipam;
pub mod paths;
pub mod reach;
pub mod routes;
pub mod rules;
pub mod services;
