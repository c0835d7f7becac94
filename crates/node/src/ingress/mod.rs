//! The routes of Ingresses and Gateways.
//!
//! In: the cluster's Ingresses, IngressClasses, Services and EndpointSlices, and the Secrets that
//! Ingresses name. Out: [`Routes`], which decide how each request is handled ([`Decision`]).
//! The room `ingress` carries the requests; this module never opens a socket. Routes never change:
//! requests can use the old routes while newer ones are computed.

mod backends;
mod cors;
mod decide;
mod gateway;
mod hosts;
mod login;
mod md5_crypt;
mod paths;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::SocketAddr,
    sync::Arc,
};

use k8s_openapi::api::{
    core::v1::Secret,
    networking::v1::{Ingress, IngressBackend, IngressClass, IngressRule},
};
use kinds::{acme_answers, is_own_ingress, tls_hosts, tls_secret};
use model::{Key, Object, Objects};

use self::{backends::Backends, gateway::Listeners, hosts::Hosts, paths::PathRule};

pub use decide::{Answer, Decision, Forward, Request};
pub use gateway::{Changes, Mirror};
pub use hosts::host_of;
pub use kinds::gateway::{Header, HeaderChanges};
pub use kinds::{BackendProtocol, INGRESS_CONDITION, IngressSettings, TlsSecret};
pub use login::Users;
pub use paths::normal_path;

/// The route for one path of one host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The Ingress, HTTPRoute or GRPCRoute that defines the route.
    pub ingress: Key,
    /// The Service.
    pub service: String,
    /// The protocol of the endpoints.
    pub protocol: BackendProtocol,
    /// The endpoints that may answer: the ready ones or, if none is ready, those that still serve
    /// while they end. Sorted by address.
    pub endpoints: Vec<SocketAddr>,
    /// The settings for the requests.
    pub settings: Arc<IngressSettings>,
    /// The users that may log in, if the settings ask for a login.
    pub users: Arc<Users>,
}

/// The certificate of a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Certificate {
    /// The certificate of the proxy itself, for an Ingress that wants TLS but names no Secret.
    Default,
    /// The certificate of a Secret.
    Own(Arc<TlsSecret>),
}

/// All routes of the cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Routes {
    hosts: Hosts,
    /// By host: `a.example.com` or `*.example.com`.
    certificates: BTreeMap<String, Certificate>,
    /// The routes of Gateways.
    listeners: Listeners,
    /// The answers to an ACME server, by token.
    answers: BTreeMap<String, String>,
}

impl Routes {
    /// Computes the routes from the cluster's objects; objects of other kinds are ignored.
    ///
    /// If two Ingresses have the same path of the same host, the older one counts, then the first
    /// by namespace and name.
    pub fn of(objects: &Objects) -> Self {
        let classes = Vec::from_iter(objects.views::<IngressClass>());
        let mut ingresses: Vec<(&Key, &Ingress)> = objects
            .list::<Ingress>()
            .map(|(object, ingress)| (object.key(), ingress))
            .filter(|(_, ingress)| is_own_ingress(ingress, classes.iter().copied()))
            .collect();
        ingresses.sort_by_key(|(key, ingress)| (born(ingress), *key));
        let services = ingresses.iter().flat_map(|(key, ingress)| {
            service_names(ingress).map(|service| (key.namespace.as_str(), service))
        });
        let backends = Backends::of(objects, &services.collect());
        let (mut hosts, mut certificates) = (Hosts::default(), BTreeMap::new());
        for (key, ingress) in ingresses {
            put(&mut hosts, key, ingress, &backends);
            for (host, secret) in tls_hosts(ingress) {
                if let Some(certificate) = certificate(secret.as_ref(), objects) {
                    certificates.entry(host).or_insert(certificate);
                }
            }
        }
        hosts.sort();
        let (listeners, answers) = (Listeners::of(objects), answers(objects));
        Self { hosts, certificates, listeners, answers }
    }

    /// The certificate for a host; `None` if no Ingress has a readable one.
    pub fn certificate(&self, host: &str) -> Option<&Certificate> {
        hosts::candidates(host).find_map(|name| self.certificates.get(&name))
    }

    /// The certificate for a client that asks for a host: the one of an Ingress, or the one of a
    /// Gateway if its listener has a more exact host.
    pub fn shown_certificate(&self, host: &str) -> Option<&Certificate> {
        let own = hosts::candidates(host)
            .find_map(|name| Some((hosts::precision(&name), self.certificates.get(&name)?)));
        let both = own.into_iter().chain(self.listeners.certificate(host));
        both.rev().max_by_key(|(precision, _)| *precision).map(|(_, certificate)| certificate)
    }

    /// Every certificate, by host or `*.example.com`.
    pub fn certificates(&self) -> impl Iterator<Item = (&str, &Certificate)> {
        let own = self.certificates.iter();
        let own = own.map(|(host, certificate)| (host.as_str(), certificate));
        own.chain(self.listeners.certificates())
    }

    /// The ports on which Gateways accept requests, and whether each port uses TLS.
    pub fn ports(&self) -> impl Iterator<Item = (u16, bool)> {
        self.listeners.ports()
    }
}

fn answers(objects: &Objects) -> BTreeMap<String, String> {
    let secret = objects.get(&acme_answers()).and_then(Object::view::<Secret>);
    let data = secret.and_then(|secret| secret.data.clone()).unwrap_or_default().into_iter();
    data.filter_map(|(token, text)| Some((token, String::from_utf8(text.0).ok()?))).collect()
}

fn certificate(secret: Option<&Key>, objects: &Objects) -> Option<Certificate> {
    match secret {
        None => Some(Certificate::Default),
        Some(secret) => Some(Certificate::Own(Arc::new(tls_secret(objects.get(secret)).ok()?))),
    }
}

fn born(ingress: &Ingress) -> Option<k8s_openapi::jiff::Timestamp> {
    ingress.metadata.creation_timestamp.as_ref().map(|time| time.0)
}

fn rules(ingress: &Ingress) -> impl Iterator<Item = &IngressRule> {
    ingress.spec.iter().flat_map(|spec| spec.rules.iter().flatten())
}

fn default_backend(ingress: &Ingress) -> Option<&IngressBackend> {
    ingress.spec.as_ref()?.default_backend.as_ref()
}

/// The Services that an Ingress names.
fn service_names(ingress: &Ingress) -> impl Iterator<Item = &str> {
    let paths = rules(ingress).filter_map(|rule| rule.http.as_ref()).flat_map(|http| &http.paths);
    let backends = paths.map(|path| &path.backend).chain(default_backend(ingress));
    backends.filter_map(|backend| Some(backend.service.as_ref()?.name.as_str()))
}

/// Adds the routes of one Ingress. Its default backend gets the requests that match none of the
/// paths of its hosts, or all requests if it has no rules.
fn put(hosts: &mut Hosts, key: &Key, ingress: &Ingress, backends: &Backends<'_>) {
    let settings = Arc::new(IngressSettings::of(ingress));
    let users = settings.login.as_ref().map(|login| Users::of(login, backends.objects()));
    let users = Arc::new(users.unwrap_or_default());
    let route = |backend: &IngressBackend| {
        let service = backend.service.as_ref()?;
        let (protocol, endpoints) = backends.find(&key.namespace, service);
        Some(Arc::new(Route {
            ingress: key.clone(),
            service: service.name.clone(),
            protocol: settings.protocol.unwrap_or(protocol),
            endpoints,
            settings: settings.clone(),
            users: users.clone(),
        }))
    };
    let mut names = BTreeSet::new();
    for rule in rules(ingress) {
        let host = rule.host.as_deref().unwrap_or_default().to_ascii_lowercase();
        for path in rule.http.iter().flat_map(|http| &http.paths) {
            let rule = PathRule::of(path, settings.is_regex);
            if let Some((rule, route)) = rule.zip(route(&path.backend)) {
                hosts.host(&host).put(rule, route);
            }
        }
        names.insert(host);
    }
    let Some(rest) = default_backend(ingress).and_then(route) else { return };
    if names.is_empty() {
        names.insert(String::new());
    }
    names.iter().for_each(|host| hosts.host(host).put_rest(rest.clone()));
}

/// Writes one route per line, for tests.
impl fmt::Display for Routes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.hosts.fmt(f)?;
        self.listeners.fmt(f)
    }
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{} {:?}", self.ingress.namespace, self.service, self.protocol)?;
        self.endpoints.iter().try_for_each(|endpoint| write!(f, " {endpoint}"))
    }
}
