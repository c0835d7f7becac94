//! The endpoints behind a port of a Service.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use k8s_openapi::{
    api::{
        core::v1::{Node, Service, ServicePort},
        discovery::v1::{Endpoint, EndpointSlice},
        networking::v1::IngressServiceBackend,
    },
    apimachinery::pkg::util::intstr::IntOrString,
};
use kinds::{BackendProtocol, Network, canary::Split, external_name, may_alias};
use model::{Key, Object, Objects};

use agent_core::network::rules::{conditions, slices_of};

use crate::versions::CanaryEndpoints;

/// A server outside the cluster, whose addresses the proxy looks up in DNS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExternalHost {
    /// Its name or address.
    pub name: Arc<str>,
    /// Its port.
    pub port: u16,
    /// The addresses of pods and Services, for which the proxy would bypass NetworkPolicies.
    cluster: Arc<[Network]>,
}

impl ExternalHost {
    /// Whether an address of this host belongs to no pod and no Service.
    pub fn is_outside(&self, address: IpAddr) -> bool {
        !self.cluster.iter().any(|range| range.contains(address))
    }
}

/// Where the requests for a port of a Service go.
#[derive(Debug, Default)]
pub(super) struct Destination {
    pub(super) protocol: BackendProtocol,
    pub(super) endpoints: Vec<SocketAddr>,
    pub(super) external: Option<ExternalHost>,
    pub(super) canary: Option<CanaryEndpoints>,
}

/// The Services that Ingresses reference, with their EndpointSlices.
pub(super) struct Backends<'a> {
    objects: &'a Objects,
    slices: BTreeMap<(&'a str, &'a str), Vec<&'a EndpointSlice>>,
    cluster: OnceCell<Arc<[Network]>>,
}

impl<'a> Backends<'a> {
    /// `services` are the namespaces and names of the needed Services.
    pub(super) fn of(objects: &'a Objects, services: &BTreeSet<(&str, &str)>) -> Self {
        let aliases = services.iter().filter_map(|(namespace, name)| {
            service_of_host(objects, external_name(service(objects, namespace, name)?)?)
        });
        let services: BTreeSet<(&str, &str)> = services.iter().copied().chain(aliases).collect();
        let mut namespaces: Vec<&str> = services.iter().map(|(namespace, _)| *namespace).collect();
        namespaces.dedup();
        let near = namespaces.into_iter().flat_map(|at| objects.of_kind::<EndpointSlice>(Some(at)));
        let slices = slices_of(&services, near.filter_map(Object::view));
        Self { objects, slices, cluster: OnceCell::new() }
    }

    pub(super) fn objects(&self) -> &'a Objects {
        self.objects
    }

    /// The destination for a port of a Service. One of the type ExternalName need not list it.
    pub(super) fn find(&self, namespace: &str, wanted: &IngressServiceBackend) -> Destination {
        let Some(service) = service(self.objects, namespace, &wanted.name) else {
            return Destination::default();
        };
        let port = port_of(service, wanted);
        let Some(host) = external_name(service) else { return self.pods(service, port) };
        if let Some((other, name)) = service_of_host(self.objects, host)
            && !may_alias(namespace, other, name, self.objects.views())
        {
            return Destination::default();
        }
        let number = match port {
            Some(ServicePort { target_port: Some(IntOrString::Int(target)), .. }) => Some(*target),
            Some(port) => Some(port.port),
            None => wanted.port.as_ref().and_then(|port| port.number),
        };
        let Some(number) = number.and_then(|number| u16::try_from(number).ok()) else {
            return Destination::default();
        };
        let destination = self.host(host, number);
        Destination { protocol: protocol_of(port).unwrap_or(destination.protocol), ..destination }
    }

    /// The destination for a host name: the pods of a Service of this cluster, or a server outside.
    pub(super) fn host(&self, host: &str, port: u16) -> Destination {
        let Some((namespace, name)) = service_of_host(self.objects, host) else {
            let cluster = self.cluster.get_or_init(|| cluster_addresses(self.objects)).clone();
            let external = Some(ExternalHost { name: host.into(), port, cluster });
            return Destination { external, ..Destination::default() };
        };
        let Some(service) = service(self.objects, namespace, name) else {
            return Destination::default();
        };
        let mut ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
        self.pods(service, ports.find(|own| own.port == i32::from(port)))
    }

    fn pods(&self, service: &Service, port: Option<&ServicePort>) -> Destination {
        let meta = &service.metadata;
        let [namespace, name] =
            [&meta.namespace, &meta.name].map(|text| text.as_deref().unwrap_or_default());
        let slices = port.and(self.slices.get(&(namespace, name))).map_or(&[][..], Vec::as_slice);
        let port_name = port.and_then(|port| port.name.as_deref()).unwrap_or_default();
        let canary = slices.iter().find_map(|slice| Split::of(slice)).map(|split| {
            // Testers also reach pods that are not ready only because their weight is 0.
            let is_serving = |one: &Endpoint| {
                one.conditions
                    .iter()
                    .any(|c| c.serving == Some(true) && c.terminating != Some(true))
            };
            let endpoints =
                usable(slices, port_name, |one| (split.contains(one) && is_serving(one), false));
            CanaryEndpoints { counter: split.counter(namespace, name).into(), split, endpoints }
        });
        let protocol = protocol_of(port).unwrap_or_default();
        Destination {
            protocol,
            endpoints: usable(slices, port_name, conditions),
            external: None,
            canary,
        }
    }
}

fn service<'a>(objects: &'a Objects, namespace: &str, name: &str) -> Option<&'a Service> {
    objects.get(&Key::of::<Service>(namespace, name))?.view()
}

/// The pod ranges of the nodes, and the cluster IPs.
fn cluster_addresses(objects: &Objects) -> Arc<[Network]> {
    let nodes = objects.views::<Node>().filter_map(|node| node.spec.as_ref());
    let pods = nodes.flat_map(|spec| spec.pod_cidr.iter().chain(spec.pod_cidrs.iter().flatten()));
    let services = objects.views::<Service>().filter_map(|service| service.spec.as_ref());
    let services = services.flat_map(|spec| spec.cluster_ips.iter().flatten());
    pods.chain(services).filter_map(|text| Network::parse(text)).collect()
}

fn protocol_of(port: Option<&ServicePort>) -> Option<BackendProtocol> {
    BackendProtocol::of_port(port?.app_protocol.as_deref()?)
}

/// The namespace and name of the Service that a host name stands for.
pub(super) fn service_of_host<'a>(objects: &Objects, host: &'a str) -> Option<(&'a str, &'a str)> {
    kinds::service_of_host(host, |namespace, name| service(objects, namespace, name).is_some())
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
fn usable(
    slices: &[&EndpointSlice],
    port: &str,
    conditions: impl Fn(&Endpoint) -> (bool, bool),
) -> Vec<SocketAddr> {
    let (mut ready, mut draining) = (BTreeSet::new(), BTreeSet::new());
    for slice in slices {
        let ports = slice.ports.iter().flatten();
        let mut ports = ports.filter(|p| p.name.as_deref().unwrap_or_default() == port);
        let Some(number) = ports.find_map(|p| u16::try_from(p.port?).ok()) else { continue };
        for endpoint in slice.endpoints.iter().flatten() {
            let (is_ready, is_draining) = conditions(endpoint);
            let addresses = endpoint.addresses.iter().filter_map(|a| kinds::endpoint_address(a));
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
