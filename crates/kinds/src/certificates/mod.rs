//! The API group `certificates.k8s.io`.

pub(crate) mod certificate;
pub(crate) mod signing_request;
