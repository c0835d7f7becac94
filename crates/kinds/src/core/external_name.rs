//! ExternalName Services as backends of Ingresses and routes.
//!
//! The proxy connects from an address that every NetworkPolicy allows. A name that resolves to a
//! Service in another namespace therefore requires that namespace's permission.

use k8s_openapi::api::core::v1::Service;

use crate::networking::gateway::ReferenceGrant;

/// The host that a Service of type ExternalName stands for.
pub fn external_name(service: &Service) -> Option<&str> {
    let spec =
        service.spec.as_ref().filter(|spec| spec.type_.as_deref() == Some("ExternalName"))?;
    Some(spec.external_name.as_deref()?.trim_end_matches('.'))
}

/// The namespace and name of the Service that a hostname refers to. `name.namespace` matches only
/// if that Service exists, because it could also be a domain.
pub fn service_of_host(host: &str, exists: impl Fn(&str, &str) -> bool) -> Option<(&str, &str)> {
    let mut labels = host.split('.');
    let (name, namespace) = (labels.next()?, labels.next()?);
    let is_service = match labels.next() {
        Some("svc") => {
            host.ends_with(".svc") || host.ends_with(".local") || exists(namespace, name)
        }
        Some(_) => false,
        None => exists(namespace, name),
    };
    is_service.then_some((namespace, name))
}

/// Whether a Service in the namespace `from` may stand for the Service `name` in `namespace`.
pub fn may_alias<'a>(
    from: &str,
    namespace: &str,
    name: &str,
    mut grants: impl Iterator<Item = &'a ReferenceGrant>,
) -> bool {
    from == namespace
        || grants.any(|grant| {
            let (mut sources, mut targets) = (grant.spec.from.iter(), grant.spec.to.iter());
            grant.metadata.namespace.as_deref() == Some(namespace)
                && sources.any(|s| s.group.is_empty() && s.kind == "Service" && s.namespace == from)
                && targets.any(|target| {
                    let is_named = target.name.as_deref().is_none_or(|n| n.is_empty() || n == name);
                    target.group.is_empty() && target.kind == "Service" && is_named
                })
        })
}
