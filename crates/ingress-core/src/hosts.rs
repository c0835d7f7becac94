//! The paths of each host.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use regex::bytes::Captures;

use super::{Route, paths::PathRule, request::ClientRule};

/// Paths by host. The key is `a.example.com`, `*.example.com`, or empty for every host.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Hosts(BTreeMap<String, Host>);

/// The paths of one host.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Host {
    paths: Vec<(PathRule, Arc<Route>)>,
    /// Paths of canaries, which get some of the requests for the same path of another Ingress.
    canaries: Vec<(PathRule, Arc<Route>)>,
    /// The route for requests that match none of the paths.
    rest: Option<Arc<Route>>,
    /// The first client certificate rule. As in ingress-nginx, it also applies to the host's
    /// Ingresses that have none.
    client: Option<Arc<ClientRule>>,
    /// The namespaces with a rule for the whole host that cannot be enforced.
    closed: BTreeSet<String>,
}

/// The route for a request.
pub(super) struct Match<'a> {
    pub(super) route: &'a Arc<Route>,
    host: &'a Host,
    /// `None` if the request matched none of the paths.
    rule: Option<&'a PathRule>,
    /// How specific the host is.
    pub(super) precision: usize,
}

impl<'a> Match<'a> {
    /// The texts that the groups of the rule's regular expression matched.
    pub(super) fn groups<'b>(&self, path: &'b str) -> Option<Captures<'b>> {
        self.rule?.groups(path)
    }

    /// The path of the rule as written, if it is a regular expression.
    pub(super) fn expression(&self) -> Option<&'a str> {
        match self.rule? {
            PathRule::Expression(_, text) => Some(text),
            _ => None,
        }
    }

    /// The rule for the certificate of the client.
    pub(super) fn client_rule(&self) -> Option<&'a Arc<ClientRule>> {
        self.route.client.as_ref().or(self.host.client.as_ref())
    }

    /// Whether an Ingress of the same namespace has closed the whole host.
    pub(super) fn is_host_closed(&self) -> bool {
        self.host.closed.contains(self.route.ingress.namespace.as_str())
    }

    /// The canaries of the same path and the same namespace.
    pub(super) fn canaries(&self) -> impl Iterator<Item = &'a Arc<Route>> {
        let (rule, namespace) = (self.rule, &self.route.ingress.namespace);
        let same = self.host.canaries.iter().filter(move |(other, _)| Some(other) == rule);
        same.map(|(_, route)| route).filter(move |route| route.ingress.namespace == *namespace)
    }
}

impl Hosts {
    pub(super) fn host(&mut self, name: &str) -> &mut Host {
        self.0.entry(name.to_owned()).or_default()
    }

    /// Sorts the paths into the order in which they are tried. Among equal paths, the one that was
    /// added first stays first.
    pub(super) fn sort(&mut self) {
        for host in self.0.values_mut() {
            host.paths.sort_by_key(|(rule, _)| rule.rank());
        }
    }

    /// The route of the longest matching path, from the most specific host that has one; without a
    /// matching path, the route for all other requests.
    pub(super) fn find(
        &self,
        name: &str,
        path: &str,
        is_eligible: impl Fn(&Route) -> bool,
    ) -> Option<Match<'_>> {
        let known =
            || candidates(name).filter_map(|name| Some((precision(&name), self.0.get(&name)?)));
        let by_path = known().find_map(|(precision, host)| {
            let mut paths = host.paths.iter();
            let (rule, route) =
                paths.find(|(rule, route)| rule.fits(path) && is_eligible(route))?;
            Some(Match { route, host, rule: Some(rule), precision })
        });
        let rest = || {
            known().find_map(|(precision, host)| {
                let route = host.rest.as_ref().filter(|route| is_eligible(route))?;
                Some(Match { route, host, rule: None, precision })
            })
        };
        by_path.or_else(rest)
    }

    /// The rules for the certificates of clients of the most specific host for a name.
    pub(super) fn client_rules(&self, name: &str) -> Vec<&ClientRule> {
        let host = candidates(name).find_map(|name| self.0.get(&name));
        let Some(host) = host.filter(|host| host.client.is_some()) else { return Vec::new() };
        let of_paths = host.paths.iter().filter_map(|(_, route)| route.client.as_deref());
        let mut rules: Vec<&ClientRule> =
            host.client.as_deref().into_iter().chain(of_paths).collect();
        rules.dedup();
        rules
    }
}

impl Host {
    pub(super) fn put(&mut self, rule: PathRule, route: Arc<Route>) {
        if route.settings.canary.is_some() {
            self.canaries.push((rule, route));
        } else {
            self.add_host_rules(&route);
            self.paths.push((rule, route));
        }
    }

    pub(super) fn put_rest(&mut self, route: Arc<Route>) {
        self.add_host_rules(&route);
        self.rest.get_or_insert(route);
    }

    fn add_host_rules(&mut self, route: &Route) {
        self.client = self.client.take().or_else(|| route.client.clone());
        if route.settings.access.closes_host {
            self.closed.insert(route.ingress.namespace.to_string());
        }
    }
}

/// The keys under which the entries for a host are stored, the most specific first. A wildcard
/// stands for one label
/// (kubernetes.io/docs/concepts/services-networking/ingress/#hostname-wildcards).
pub(super) fn candidates(name: &str) -> impl Iterator<Item = String> {
    let wildcard = name.split_once('.').map(|(_, domain)| format!("*.{domain}"));
    let own = (!name.is_empty()).then(|| name.to_owned());
    own.into_iter().chain(wildcard).chain([String::new()])
}

/// How specific a host is: `a.example.com` more than `*.example.com`, and 0 for the key of every
/// host.
pub(super) fn precision(host: &str) -> usize {
    if host.starts_with('*') || host.is_empty() { host.len() } else { usize::MAX }
}

/// The host of a request in the form in which routes store it: without port and final dot, in lower
/// case.
pub fn host_of(authority: &str) -> String {
    let without_port = match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|b| b.is_ascii_digit()) => host,
        _ => authority,
    };
    without_port.trim_end_matches('.').to_ascii_lowercase()
}

impl fmt::Display for Hosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, host) in &self.0 {
            let name = if name.is_empty() { "any" } else { name };
            for (rule, route) in &host.paths {
                writeln!(f, "{name} {rule} → {route}")?;
            }
            for (rule, route) in &host.canaries {
                writeln!(f, "{name} {rule} canary → {route}")?;
            }
            if let Some(route) = &host.rest {
                writeln!(f, "{name} rest → {route}")?;
            }
        }
        Ok(())
    }
}
