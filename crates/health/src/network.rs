//! The health of Services and Ingresses.

use std::collections::BTreeSet;

use k8s_openapi::api::{
    core::v1::{Service, ServicePort, ServiceSpec},
    discovery::v1::EndpointSlice,
    networking::v1::{Ingress, IngressServiceBackend, ServiceCIDR},
};
use kinds::TlsFault;
use model::{Key, Object};
use state::View;

use crate::value::Health;

/// The label of an EndpointSlice with the name of its Service.
const SERVICE_LABEL: &str = "kubernetes.io/service-name";

const NO_ENDPOINTS: &str = "NoEndpoints";

/// Why no addresses are allocated from a ServiceCIDR, if that is so.
pub(crate) fn unusable_range(cidr: &ServiceCIDR) -> Option<Health> {
    let conditions = cidr.status.as_ref()?.conditions.as_ref()?;
    let ready = conditions.iter().find(|c| c.type_ == "Ready" && c.status == "False")?;
    Some(Health::fault(&ready.reason, &ready.message))
}

/// A Service is healthy by its own status unless it waits for an address.
pub(crate) fn of_service(service: &Service) -> Health {
    let mut conditions = service.status.iter().flat_map(|s| s.conditions.iter().flatten());
    let of_addresses = ["LoadBalancerReady", "ExternalIPsAccepted"];
    match conditions.find(|c| of_addresses.contains(&c.type_.as_str()) && c.status == "False") {
        Some(waits) => Health::fault(&waits.reason, &waits.message),
        None => Health::healthy("Stored"),
    }
}

/// The fault of a Service to which no request can be sent.
pub(crate) fn missing_endpoints(view: &View, object: &Object) -> Option<Health> {
    let spec = object.view::<Service>()?.spec.as_ref().filter(|spec| !is_external(spec))?;
    if ready_endpoints(view, object) > 0 {
        return None;
    }
    let labels = spec.selector.iter().flatten().map(|(name, value)| format!("{name}={value}"));
    let message = match labels.collect::<Vec<_>>().join(",").as_str() {
        "" => "it has no selector, and no EndpointSlice provides a ready address".to_owned(),
        selector => format!("no ready pod matches its selector {selector}"),
    };
    Some(Health::fault(NO_ENDPOINTS, &message))
}

fn is_external(spec: &ServiceSpec) -> bool {
    spec.type_.as_deref() == Some("ExternalName")
}

/// The number of ready endpoints of a Service.
pub fn ready_endpoints(view: &View, service: &Object) -> u64 {
    let selector = service.view::<Service>().and_then(|s| s.spec.as_ref()?.selector.as_ref());
    if selector.is_some_and(|labels| !labels.is_empty()) {
        return ready_addresses(view.owned_by(service.uid()).filter_map(Object::view));
    }
    // The slices of a Service without a selector have other owners, or none.
    let key = service.key();
    let slices = view.list::<EndpointSlice>(Some(&key.namespace)).map(|(_, slice)| slice);
    ready_addresses(slices.filter(|slice| {
        let labels = slice.metadata.labels.as_ref();
        labels.and_then(|labels| labels.get(SERVICE_LABEL)).is_some_and(|name| *name == *key.name)
    }))
}

/// How many different ready addresses the slices have; an absent `ready` counts as ready, as
/// proxies read it.
pub fn ready_addresses<'a>(slices: impl Iterator<Item = &'a EndpointSlice>) -> u64 {
    let endpoints = slices.flat_map(|slice| slice.endpoints.iter().flatten());
    let ready = endpoints
        .filter(|e| e.conditions.as_ref().and_then(|c| c.ready) != Some(false))
        .flat_map(|e| e.addresses.iter());
    ready.collect::<BTreeSet<_>>().len() as u64
}

/// An Ingress is healthy by its own status when a node serves it and its certificates are usable.
pub(crate) fn of_ingress(ingress: &Ingress) -> Health {
    let balancer = ingress.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let addresses = balancer.and_then(|b| b.ingress.as_deref()).unwrap_or_default();
    let mut ports = addresses.iter().flat_map(|address| address.ports.iter().flatten());
    if let Some((secret, reason)) = ports.find_map(|port| port.error.as_deref()?.split_once('/')) {
        let sentence = TlsFault::named(reason).map(|fault| fault.sentence(secret));
        return Health::fault(reason, &sentence.unwrap_or_default());
    }
    if addresses.is_empty() {
        return Health::fault("NoAddress", "not served by any node");
    }
    Health::healthy("Answers")
}

/// The Services to which an Ingress sends requests.
pub fn backends(ingress: &Ingress) -> impl Iterator<Item = &IngressServiceBackend> {
    let rules = ingress.spec.iter().flat_map(|spec| spec.rules.iter().flatten());
    let paths = rules.filter_map(|rule| rule.http.as_ref()).flat_map(|http| &http.paths);
    let default = ingress.spec.iter().filter_map(|spec| spec.default_backend.as_ref());
    paths.map(|path| &path.backend).chain(default).filter_map(|backend| backend.service.as_ref())
}

/// The fault of an Ingress with a backend to which no request can be sent.
pub(crate) fn missing_backend(view: &View, object: &Object) -> Option<Health> {
    let namespace = &object.key().namespace;
    backends(object.view()?).find_map(|backend| backend_fault(view, namespace, backend))
}

fn backend_fault(view: &View, namespace: &str, backend: &IngressServiceBackend) -> Option<Health> {
    let name = &backend.name;
    let Some(service) = view.object(&Key::of::<Service>(namespace, name)) else {
        return Some(Health::fault("NoBackend", &format!("Service {name} does not exist")));
    };
    let spec = service.view::<Service>()?.spec.as_ref().filter(|spec| !is_external(spec))?;
    let wanted = backend.port.as_ref()?;
    let matches = |port: &ServicePort| match wanted.number {
        Some(number) => port.port == number,
        None => port.name == wanted.name,
    };
    if !spec.ports.iter().flatten().any(matches) {
        let port = wanted.number.map(|n| n.to_string()).or_else(|| wanted.name.clone())?;
        return Some(Health::fault("NoBackend", &format!("Service {name} has no port {port}")));
    }
    let fault = missing_endpoints(view, service)?;
    Some(Health::fault(NO_ENDPOINTS, &format!("Service {name}: {}", fault.message)))
}
