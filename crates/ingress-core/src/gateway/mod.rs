//! Finds the rule of a Gateway's route that handles a request.
//!
//! In: the Gateways with their routes, as `kinds::networking::gateway` attaches them, and the
//! endpoints of Services. Out: for each request, its rule and the decision of this rule.
//! (gateway-api.sigs.k8s.io/reference/spec)

mod changes;
mod request_match;
mod rule;

use std::{collections::BTreeMap, fmt, net::IpAddr, sync::Arc};

use kinds::{
    HostOwners,
    networking::gateway::{
        Attachment, GatewayState, Gateways, GrpcRoute, HttpRoute, Route as ApiRoute,
    },
};
use model::{Key, Objects};

use self::{request_match::RequestMatch, rule::Rule};
use super::{Certificate, Decision, Request, backends::Backends, hosts::precision};

pub use changes::{Changes, Mirror};

/// The listeners of all Gateways, by the address to which clients connect.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Addresses {
    /// At the addresses of nodes, which Gateways share with each other and with Ingresses.
    pub(super) shared: Listeners,
    pub(super) dedicated: BTreeMap<IpAddr, Listeners>,
}

/// The listeners at one address, by port.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Listeners {
    ports: BTreeMap<u16, Port>,
    /// By host: `a.example.com`, `*.example.com`, or empty for every host.
    certificates: BTreeMap<String, Certificate>,
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Port {
    is_tls: bool,
    /// By host of the listener. A request uses only the listener with the most specific host.
    listeners: BTreeMap<String, Listener>,
}

/// The rules of one host of one port, by the hosts of the routes.
#[derive(Clone, Debug, Default, PartialEq)]
struct Listener(BTreeMap<String, Vec<(RequestMatch, Arc<Rule>)>>);

/// The rule that handles a request.
pub(super) struct Match<'a> {
    /// How specific the host of the route is.
    pub(super) precision: usize,
    matched: &'a RequestMatch,
    rule: &'a Rule,
}

impl Match<'_> {
    pub(super) fn decide(&self, request: &Request<'_>) -> Decision {
        self.rule.decide(self.matched, request)
    }
}

impl Addresses {
    pub(super) fn of(objects: &Objects) -> Self {
        let gateways = Gateways::of(objects);
        let mut all = Self::default();
        for state in gateways.iter() {
            all.serving(state).for_each(|listeners| listeners.open(state));
        }
        if all.iter().all(|listeners| listeners.ports.is_empty()) {
            return all;
        }
        let routes = objects.of_kind::<HttpRoute>(None).chain(objects.of_kind::<GrpcRoute>(None));
        let mut routes: Vec<ApiRoute> = routes.filter_map(ApiRoute::of).collect();
        routes.sort_by(|a, b| (a.created, &a.key).cmp(&(b.created, &b.key)));
        let services = routes.iter().flat_map(|route| rule::services(route, &gateways));
        let services: Vec<Key> = services.collect();
        let services = services.iter().map(|key| (key.namespace.as_str(), key.name.as_str()));
        let backends = Backends::of(objects, &services.collect());
        for route in &routes {
            all.put(route, &gateways, &backends);
        }
        all.dedicated.values_mut().chain([&mut all.shared]).for_each(Listeners::sort);
        all
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Listeners> {
        [&self.shared].into_iter().chain(self.dedicated.values())
    }

    /// The listeners of each address at which a Gateway is served.
    fn serving(&mut self, state: &GatewayState<'_>) -> impl Iterator<Item = &mut Listeners> {
        let address = state.gateway.dedicated_address();
        let own = address.map(|address| self.dedicated.entry(address.into()).or_default());
        own.into_iter().chain(state.gateway.is_served_at_nodes().then_some(&mut self.shared))
    }

    /// Adds the rules of a route to every listener to which the route is attached.
    fn put(&mut self, route: &ApiRoute, gateways: &Gateways<'_>, backends: &Backends<'_>) {
        let mut rules = None;
        for parent in &route.spec.parent_refs {
            let Some(Ok(attachments)) = gateways.listeners_of(route, parent) else { continue };
            let Some(state) = route.gateway_of(parent).and_then(|key| gateways.get(&key)) else {
                continue;
            };
            let rules = rules.get_or_insert_with(|| rule::rules(route, gateways, backends));
            self.serving(state).for_each(|listeners| listeners.put(state, &attachments, rules));
        }
    }
}

impl Listeners {
    /// Adds the listeners of a Gateway that accept requests, without rules.
    fn open(&mut self, state: &GatewayState<'_>) {
        for open in state.listeners.iter().filter(|listener| listener.is_open()) {
            let host = open.listener.hostname.as_deref().unwrap_or_default().to_ascii_lowercase();
            let port = self.ports.entry(open.listener.port).or_default();
            port.is_tls = open.is_tls();
            port.listeners.entry(host.clone()).or_default();
            if let Some(certificate) = &open.certificate {
                let own = || Certificate::Own(Arc::new(certificate.clone()));
                self.certificates.entry(host).or_insert_with(own);
            }
        }
    }

    fn put(
        &mut self,
        state: &GatewayState<'_>,
        attachments: &[Attachment],
        rules: &[(RequestMatch, Arc<Rule>)],
    ) {
        for (place, hosts) in attachments {
            let Some(open) = state.listeners.get(*place).filter(|l| l.is_open()) else { continue };
            let host = open.listener.hostname.as_deref().unwrap_or_default();
            let port = self.ports.entry(open.listener.port).or_default();
            let listener = port.listeners.entry(host.to_ascii_lowercase()).or_default();
            for host in hosts {
                let known = listener.0.entry(host.clone()).or_default();
                // Two parents of a route can be the same listener.
                let new: Vec<_> = rules.iter().filter(|r| !known.contains(r)).cloned().collect();
                known.extend(new);
            }
        }
    }

    /// The sort is stable: among equal rules, the one that was added first stays first.
    fn sort(&mut self) {
        for listener in self.ports.values_mut().flat_map(|port| port.listeners.values_mut()) {
            listener.0.values_mut().for_each(|rules| rules.sort_by_key(|(one, _)| one.rank()));
        }
    }

    /// The rule for a request, from the most specific host that has one.
    pub(super) fn find(&self, request: &Request<'_>, owners: &HostOwners) -> Option<Match<'_>> {
        let port = self.ports.get(&request.listener)?;
        let listener = candidates(request.host).find_map(|host| port.listeners.get(&host))?;
        candidates(request.host).find_map(|host| {
            let mut rules = listener.0.get(&host)?.iter();
            let (matched, rule) = rules.find(|(matched, rule)| {
                matched.fits(request) && owners.allows(rule.namespace(), request.host)
            })?;
            Some(Match { precision: precision(&host), matched, rule })
        })
    }

    /// The certificate for a host, and how specific its name is.
    pub(super) fn certificate(&self, host: &str) -> Option<(usize, &Certificate)> {
        let mut known = candidates(host).filter(|_| !self.certificates.is_empty());
        known.find_map(|name| Some((precision(&name), self.certificates.get(&name)?)))
    }

    pub(super) fn certificates(&self) -> impl Iterator<Item = (&str, &Certificate)> {
        self.certificates.iter().map(|(host, certificate)| (host.as_str(), certificate))
    }

    /// The ports, and whether each port uses TLS.
    pub(super) fn ports(&self) -> impl Iterator<Item = (u16, bool)> {
        self.ports.iter().map(|(port, listeners)| (*port, listeners.is_tls))
    }
}

/// The keys under which the entries for a host are stored, the most specific first. Unlike for
/// Ingresses, a wildcard stands for any number of labels.
fn candidates(host: &str) -> impl Iterator<Item = String> {
    let dots = host.match_indices('.').map(|(at, _)| format!("*{}", &host[at..]));
    let own = (!host.is_empty()).then(|| host.to_owned());
    own.into_iter().chain(dots).chain([String::new()])
}

/// Writes one rule per line, for tests.
impl fmt::Display for Listeners {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, port) in &self.ports {
            for (host, rules) in port.listeners.values().flat_map(|listener| &listener.0) {
                let host = if host.is_empty() { "any" } else { host };
                for (matched, rule) in rules {
                    writeln!(f, "{number} {host} {matched} → {rule}")?;
                }
            }
        }
        Ok(())
    }
}
