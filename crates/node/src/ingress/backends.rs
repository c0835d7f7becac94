//! The endpoints behind a port of a Service.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use k8s_openapi::api::{
    core::v1::{Service, ServicePort},
    discovery::v1::EndpointSlice,
    networking::v1::IngressServiceBackend,
};
use kinds::BackendProtocol;
use model::{Key, Object, Objects};

use crate::rules::{conditions, slices_of};

/// The Services that Ingresses name, with their EndpointSlices.
pub(super) struct Backends<'a> {
    objects: &'a Objects,
    slices: BTreeMap<(&'a str, &'a str), Vec<&'a EndpointSlice>>,
}

impl<'a> Backends<'a> {
    /// `services` are the namespaces and names of the needed Services.
    pub(super) fn of(objects: &'a Objects, services: &BTreeSet<(&str, &str)>) -> Self {
        let mut namespaces: Vec<&str> = services.iter().map(|(namespace, _)| *namespace).collect();
        namespaces.dedup();
        let near = namespaces.into_iter().flat_map(|at| objects.of_kind::<EndpointSlice>(Some(at)));
        Self { objects, slices: slices_of(services, near.filter_map(Object::view)) }
    }

    pub(super) fn objects(&self) -> &'a Objects {
        self.objects
    }

    /// The protocol of a Service's port, and the endpoints that may answer.
    pub(super) fn find(
        &self,
        namespace: &str,
        wanted: &IngressServiceBackend,
    ) -> (BackendProtocol, Vec<SocketAddr>) {
        let service = self.objects.get(&Key::of::<Service>(namespace, &wanted.name));
        let service = service.and_then(Object::view::<Service>);
        let Some(port) = service.and_then(|service| port_of(service, wanted)) else {
            return Default::default();
        };
        let protocol = port.app_protocol.as_deref().and_then(BackendProtocol::of_port);
        let name = port.name.as_deref().unwrap_or_default();
        let slices = self.slices.get(&(namespace, wanted.name.as_str()));
        let slices = slices.map(Vec::as_slice).unwrap_or_default();
        (protocol.unwrap_or_default(), usable(slices, name))
    }
}

/// The port that an Ingress names, by its name or number.
fn port_of<'a>(service: &'a Service, wanted: &IngressServiceBackend) -> Option<&'a ServicePort> {
    let by = wanted.port.as_ref()?;
    let name = by.name.as_deref().filter(|name| !name.is_empty());
    let mut ports = service.spec.as_ref()?.ports.iter().flatten();
    ports.find(|port| match name {
        Some(name) => port.name.as_deref() == Some(name),
        None => Some(port.port) == by.number,
    })
}

/// The ready endpoints of the port with this name or, when none is ready, those that still serve
/// while they terminate. Service rules choose endpoints in the same way.
fn usable(slices: &[&EndpointSlice], port: &str) -> Vec<SocketAddr> {
    let (mut ready, mut draining) = (BTreeSet::new(), BTreeSet::new());
    for slice in slices {
        let ports = slice.ports.iter().flatten();
        let mut ports = ports.filter(|p| p.name.as_deref().unwrap_or_default() == port);
        let Some(number) = ports.find_map(|p| u16::try_from(p.port?).ok()) else { continue };
        for endpoint in slice.endpoints.iter().flatten() {
            let (is_ready, is_draining) = conditions(endpoint);
            let addresses = endpoint.addresses.iter().filter_map(|a| a.parse::<IpAddr>().ok());
            let sockets = addresses.map(|ip| SocketAddr::new(ip, number));
            match (is_ready, is_draining) {
                (true, _) => ready.extend(sockets),
                (false, true) => draining.extend(sockets),
                (false, false) => {}
            }
        }
    }
    let usable = if ready.is_empty() { draining } else { ready };
    usable.into_iter().collect()
}
