//! HTTP, TCP and gRPC probes.

pub(crate) mod grpc;
pub mod http;
