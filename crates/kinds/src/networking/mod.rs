//! The API groups `networking.k8s.io`, `discovery.k8s.io` and `gateway.networking.k8s.io`.

pub(crate) mod endpoint_slice;
pub mod gateway;
pub(crate) mod ingress;
pub mod isolation;
pub(crate) mod network_policy;
pub mod plugin;
pub(crate) mod service_cidr;
