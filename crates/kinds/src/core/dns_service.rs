//! The Service through which pods reach the DNS servers on the nodes.

use k8s_openapi::api::core::v1::Service;

/// The namespace and the name of the Service.
pub const DNS_SERVICE: (&str, &str) = ("kube-system", "kube-dns");

/// The label, and its value, of the Service while the cluster maintains it.
pub const DNS_SERVICE_LABEL: (&str, &str) = ("app.kubernetes.io/managed-by", "mainstay-dns");

/// The port on which a node's DNS server listens.
pub const DNS_LISTEN_PORT: u16 = 9353;

/// Whether a Service is the one that the cluster created and no user has replaced.
pub fn is_built_in_dns(service: &Service) -> bool {
    let meta = &service.metadata;
    let (namespace, name) = (meta.namespace.as_deref(), meta.name.as_deref());
    let label = meta.labels.as_ref().and_then(|labels| labels.get(DNS_SERVICE_LABEL.0));
    let selector = service.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    namespace.zip(name) == Some(DNS_SERVICE)
        && label.is_some_and(|value| value == DNS_SERVICE_LABEL.1)
        && selector.is_none_or(|labels| labels.is_empty())
}
