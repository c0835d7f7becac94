//! The API group `apiregistration.k8s.io`: APIServices.

pub(crate) mod api_service;
pub(crate) mod extension_server;
