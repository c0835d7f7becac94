//! The routes of Ingresses and Gateways.
//!
//! In: the cluster's Ingresses, IngressClasses, Services and EndpointSlices, and the Secrets that
//! Ingresses reference. Out: [`Routes`], which decide how each request is handled ([`Decision`]).
//! The crate `ingress` proxies the requests; this module never opens a socket. Routes are
//! immutable: requests can use the old routes while newer ones are computed.

mod backends;
mod cookies;
mod cors;
mod decide;
mod gateway;
mod hosts;
mod login;
mod md5_crypt;
mod paths;
mod request;
mod rewrite;
mod route;
#[cfg(test)]
mod tests;
mod tls_references;
mod version_choice;
mod versions;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
    sync::Arc,
};

use k8s_openapi::api::{
    core::v1::{Namespace, Secret},
    networking::v1::{Ingress, IngressBackend, IngressClass, IngressRule},
};
use kinds::{
    AuthUrl, ClientAuth, HostOwners, PathCompiler, acme_responses, is_own_ingress, tls_hosts,
};
use model::{Key, Object, Objects};

use self::{
    backends::{Backends, Destination, service_of_host},
    gateway::{Addresses, Listeners},
    hosts::Hosts,
    paths::PathRule,
};

pub use backends::ExternalHost;
pub use decide::{Answer, AuthRequest, Decision, Forward};
pub use gateway::{Changes, Mirror};
pub use hosts::host_of;
pub use kinds::{
    BackendProtocol, ClientAuthMode, ExternalAuth, INGRESS_CONDITION, IngressSettings, Network,
    TlsFault, TlsSecret,
    canary::{RequestOutcome, Traffic, TrafficReport, Version},
    networking::gateway::{Header, HeaderChanges},
    tls_secret, validity,
};
pub use login::{PasswordCheck, Users};
pub use paths::normal_path;
pub use request::{CertificateState, ClientRule, Request};
pub use route::{Certificate, Route};
pub use tls_references::{TlsReference, tls_references};
pub use versions::Versions;

/// All routes of the cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Routes {
    hosts: Hosts,
    /// By host: `a.example.com` or `*.example.com`.
    certificates: BTreeMap<String, Certificate>,
    /// The routes of Gateways.
    gateways: Addresses,
    /// The ACME challenge responses, by token.
    answers: BTreeMap<String, String>,
    /// The namespaces that may serve reserved hosts.
    owners: HostOwners,
}

impl Routes {
    /// Computes the routes from the cluster's objects; objects of other kinds are ignored.
    ///
    /// If two Ingresses have the same host and path, the older one takes precedence, then the first
    /// by namespace and name.
    pub fn of(objects: &Objects) -> Self {
        let classes = Vec::from_iter(objects.views::<IngressClass>());
        let mut ingresses: Vec<(&Key, &Ingress)> = objects
            .list::<Ingress>()
            .map(|(object, ingress)| (object.key(), ingress))
            .filter(|(_, ingress)| is_own_ingress(ingress, classes.iter().copied()))
            .collect();
        ingresses.sort_by_key(|(key, ingress)| (born(ingress), *key));
        let settings: Vec<_> =
            ingresses.iter().map(|(_, ingress)| Arc::new(IngressSettings::of(ingress))).collect();
        let services = ingresses.iter().flat_map(|(key, ingress)| {
            service_names(ingress).map(|service| (key.namespace.as_str(), service))
        });
        let auth_services = settings.iter().filter_map(|settings| {
            service_of_host(objects, settings.access.external.as_ref()?.url.host.as_ref()?)
        });
        let backends = Backends::of(objects, &services.chain(auth_services).collect());
        let owners = HostOwners::of(objects.views::<Namespace>());
        let (mut hosts, mut certificates) = (Hosts::default(), BTreeMap::new());
        for ((key, ingress), settings) in ingresses.iter().zip(&settings) {
            let may_serve = |host: &str| owners.allows(&key.namespace, host);
            put(&mut hosts, ingress, &base_route(key, settings, &backends), &backends, may_serve);
            for (host, secret) in tls_hosts(ingress).into_iter().filter(|(h, _)| may_serve(h)) {
                if let Some(certificate) = certificate(secret.as_ref(), objects) {
                    certificates.entry(host).or_insert(certificate);
                }
            }
        }
        hosts.sort();
        let (gateways, answers) = (Addresses::of(objects), answers(objects));
        Self { hosts, certificates, gateways, answers, owners }
    }

    /// The rules for the certificates of a host's clients; none if they are not asked for one.
    pub fn client_rules(&self, host: &str) -> Vec<&ClientRule> {
        self.hosts.client_rules(host)
    }

    /// The certificate for a host; `None` if no Ingress has a readable one.
    pub fn certificate(&self, host: &str) -> Option<&Certificate> {
        hosts::candidates(host).find_map(|name| self.certificates.get(&name))
    }

    /// The certificate for a client that asks for a host: the one of an Ingress, or the one of a
    /// Gateway if its listener has a more specific host.
    pub fn shown_certificate(&self, host: &str) -> Option<&Certificate> {
        let own = hosts::candidates(host)
            .find_map(|name| Some((hosts::precision(&name), self.certificates.get(&name)?)));
        let both = own.into_iter().chain(self.gateways.shared.certificate(host));
        both.rev().max_by_key(|(precision, _)| *precision).map(|(_, certificate)| certificate)
    }

    /// Whether an address is dedicated to one Gateway.
    pub fn is_dedicated(&self, address: IpAddr) -> bool {
        self.gateways.dedicated.contains_key(&address)
    }

    /// The certificate for a client that asks for a host at the dedicated address of a Gateway.
    pub fn dedicated_certificate(&self, address: IpAddr, host: &str) -> Option<&Certificate> {
        Some(self.gateways.dedicated.get(&address)?.certificate(host)?.1)
    }

    /// Every certificate, by host or `*.example.com`.
    pub fn certificates(&self) -> impl Iterator<Item = (&str, &Certificate)> {
        let own = self.certificates.iter();
        let own = own.map(|(host, certificate)| (host.as_str(), certificate));
        own.chain(self.gateways.iter().flat_map(Listeners::certificates))
    }

    /// The ports on which Gateways accept requests, and whether each port uses TLS.
    pub fn ports(&self) -> impl Iterator<Item = (u16, bool)> {
        self.gateways.iter().flat_map(Listeners::ports).collect::<BTreeSet<_>>().into_iter()
    }
}

fn answers(objects: &Objects) -> BTreeMap<String, String> {
    let secret = objects.get(&acme_responses()).and_then(Object::view::<Secret>);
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

/// The Services that an Ingress references.
fn service_names(ingress: &Ingress) -> impl Iterator<Item = &str> {
    let paths = rules(ingress).filter_map(|rule| rule.http.as_ref()).flat_map(|http| &http.paths);
    let backends = paths.map(|path| &path.backend).chain(default_backend(ingress));
    backends.filter_map(|backend| Some(backend.service.as_ref()?.name.as_str()))
}

/// What all routes of an Ingress share.
fn base_route(key: &Key, settings: &Arc<IngressSettings>, backends: &Backends<'_>) -> Route {
    let (access, objects) = (&settings.access, backends.objects());
    let users = access.login.as_ref().map(|login| Users::of(login, objects));
    let auth_url = access.external.as_ref().map(|auth| &auth.url);
    Route {
        users: Arc::new(users.unwrap_or_default()),
        client: access.client.as_ref().map(|client| Arc::new(client_rule(client, objects))),
        auth_service: auth_url.and_then(|url| auth_service(key, url, backends)).map(Arc::new),
        ..Route::new(key, "", settings, Destination::default())
    }
}

fn client_rule(settings: &ClientAuth, objects: &Objects) -> ClientRule {
    let secret = objects.get(&settings.secret).and_then(Object::view::<Secret>);
    let data = |name: &str| {
        let bytes = secret.and_then(|secret| secret.data.as_ref()?.get(name));
        bytes.map(|bytes| bytes.0.clone()).unwrap_or_default()
    };
    let (authorities, revocations) = (data("ca.crt"), data("ca.crl"));
    ClientRule { settings: settings.clone(), authorities, revocations }
}

fn auth_service(key: &Key, url: &AuthUrl, backends: &Backends<'_>) -> Option<Route> {
    let host = url.host.as_ref()?;
    let (protocol, port) =
        if url.is_tls { (BackendProtocol::Https, 443) } else { (BackendProtocol::Http, 80) };
    let destination = Destination { protocol, ..backends.host(host, url.port.unwrap_or(port)) };
    Some(Route::new(key, host, &Arc::default(), destination))
}

/// Adds the routes of one Ingress. Its default backend gets the requests that match none of the
/// paths of its hosts, or all requests if it has no rules. Every path gets a route, so that its
/// requests never go to that of another Ingress.
fn put(
    hosts: &mut Hosts,
    ingress: &Ingress,
    base: &Route,
    backends: &Backends<'_>,
    may_serve: impl Fn(&str) -> bool,
) {
    let route = |backend: &IngressBackend| {
        let Some(service) = &backend.service else { return Arc::new(base.clone()) };
        let destination = backends.find(&base.ingress.namespace, service);
        let Route { users, client, auth_service, .. } = base.clone();
        let route = Route::new(&base.ingress, &service.name, &base.settings, destination);
        Arc::new(Route { users, client, auth_service, ..route })
    };
    let closed = || {
        let mut settings = IngressSettings::clone(&base.settings);
        settings.access.is_closed = true;
        Arc::new(Route { settings: Arc::new(settings), ..base.clone() })
    };
    let (mut names, mut compiler) = (BTreeSet::new(), PathCompiler::default());
    for rule in rules(ingress) {
        let host = rule.host.as_deref().unwrap_or_default().to_ascii_lowercase();
        for path in rule.http.iter().flat_map(|http| &http.paths) {
            let text = path.path.as_deref().unwrap_or_default();
            let rule = if base.settings.is_expression(text) {
                PathRule::expression(text, compiler.compile(path).ok())
            } else {
                PathRule::plain(path)
            };
            let is_invalid = matches!(rule, PathRule::Start(..));
            if may_serve(&host) {
                let route = if is_invalid { closed() } else { route(&path.backend) };
                hosts.host(&host).put(rule, route);
            }
        }
        names.insert(host);
    }
    let Some(rest) = default_backend(ingress).map(route) else { return };
    if names.is_empty() {
        names.insert(String::new());
    }
    let names = names.iter().filter(|host| may_serve(host));
    names.for_each(|host| hosts.host(host).put_rest(rest.clone()));
}

/// Writes one route per line, for tests.
impl fmt::Display for Routes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.hosts.fmt(f)?;
        self.gateways.shared.fmt(f)
    }
}
