//! Reads EndpointSlices: the Service that they belong to, and the conditions of their endpoints.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};

use super::family::Family;

/// The label of an EndpointSlice with the name of its Service.
pub const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";

/// Whether an endpoint is ready, and whether it is terminating but still serving. An absent
/// condition has the API's default: `ready` is true, `serving` equals `ready`, `terminating` is
/// false (kubernetes.io/docs/concepts/services-networking/endpoint-slices).
pub fn conditions(endpoint: &Endpoint) -> (bool, bool) {
    let conditions = endpoint.conditions.as_ref();
    let ready = conditions.and_then(|c| c.ready).unwrap_or(true);
    let serving = conditions.and_then(|c| c.serving).unwrap_or(ready);
    let terminating = conditions.and_then(|c| c.terminating).unwrap_or(false);
    (ready, serving && terminating)
}

/// The Service that a slice belongs to; `None` for slices without the label, and for those that
/// are too large.
pub(crate) fn service_of(slice: &EndpointSlice) -> Option<(&str, &str)> {
    let name = slice.metadata.labels.as_ref()?.get(SERVICE_NAME_LABEL)?;
    if kinds::is_oversized_slice(slice) {
        return None;
    }
    Some((slice.metadata.namespace.as_deref()?, name))
}

/// The slices of these Services, listing each pod once: the IPv4 slices, or the IPv6 slices if a
/// Service has no others.
pub fn slices_of<'a>(
    services: &BTreeSet<(&str, &str)>,
    slices: impl IntoIterator<Item = &'a EndpointSlice>,
) -> BTreeMap<(&'a str, &'a str), Vec<&'a EndpointSlice>> {
    let mut all: BTreeMap<_, Vec<&EndpointSlice>> = BTreeMap::new();
    if services.is_empty() {
        return all;
    }
    for slice in slices {
        let is_known = Family::ALL.iter().any(|family| family.as_str() == slice.address_type);
        let service = service_of(slice).filter(|service| is_known && services.contains(service));
        service.into_iter().for_each(|service| all.entry(service).or_default().push(slice));
    }
    for slices in all.values_mut() {
        let is_ipv4 = |slice: &&EndpointSlice| slice.address_type == Family::Ipv4.as_str();
        if slices.iter().any(is_ipv4) {
            slices.retain(is_ipv4);
        }
    }
    all
}
