//! Extension API servers: the Services that APIServices name.

use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::{
    APIService, APIServiceCondition,
};

use crate::Kinds;

/// The type of the condition that reports whether an APIService is available.
pub const API_AVAILABLE: &str = "Available";

/// The reason of that condition for a group that the cluster's own servers serve.
pub const API_LOCAL: &str = "Local";

/// A server behind a Service that serves one version of an API group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExtensionServer {
    /// `external.metrics.k8s.io`
    pub group: String,
    /// `v1beta1`
    pub version: String,
    /// The namespace of the Service.
    pub namespace: String,
    /// The name of the Service.
    pub service: String,
    /// The port of the Service.
    pub port: i32,
    /// The PEM certificates that verify the server; empty to use the host's CA certificates.
    pub ca_bundle: Vec<u8>,
    /// Whether every certificate of the server is accepted.
    pub is_unverified: bool,
}

impl ExtensionServer {
    /// The server that an APIService names; `None` for a local APIService.
    pub fn of(registration: &APIService) -> Option<Self> {
        let spec = registration.spec.as_ref()?;
        let service = spec.service.as_ref()?;
        Some(Self {
            group: spec.group.clone()?,
            version: spec.version.clone()?,
            namespace: service.namespace.clone()?,
            service: service.name.clone()?,
            port: service.port?,
            ca_bundle: spec.ca_bundle.as_ref().map(|pem| pem.0.clone()).unwrap_or_default(),
            is_unverified: spec.insecure_skip_tls_verify == Some(true),
        })
    }

    /// The path of the server's discovery document.
    pub fn path(&self) -> String {
        format!("/apis/{}/{}", self.group, self.version)
    }

    /// The name in the server's certificate.
    pub fn host(&self) -> String {
        format!("{}.{}.svc", self.service, self.namespace)
    }

    /// Whether the cluster stores objects at this group and version, so that it cannot proxy their
    /// requests.
    pub fn is_shadowed(&self, kinds: &Kinds) -> bool {
        let mut served = kinds.iter().flat_map(|info| info.group_versions());
        served.any(|(group, version, _)| *group == self.group && *version == self.version)
    }
}

/// The condition `Available` of an APIService.
pub fn api_availability(registration: &APIService) -> Option<&APIServiceCondition> {
    let conditions = registration.status.as_ref()?.conditions.as_ref()?;
    conditions.iter().find(|condition| condition.type_ == API_AVAILABLE)
}

/// Whether the extension server of an APIService has passed its last check.
pub fn is_extension_available(registration: &APIService) -> bool {
    api_availability(registration)
        .is_some_and(|found| found.status == "True" && found.reason.as_deref() != Some(API_LOCAL))
}
