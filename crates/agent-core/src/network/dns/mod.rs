//! DNS for Services and pods.
//!
//! In: the cluster's Services and EndpointSlices. Out: a [`Zone`] that answers queries. For other
//! names, `cache`, `resolvers` and `search` decide which response is used and for how long.
//! `agent::network::dns` serves all of it. This module never opens a socket. The names follow the
//! Kubernetes DNS specification (github.com/kubernetes/dns, docs/specification.md), as CoreDNS
//! implements it.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
};

use imbl::OrdMap;
use k8s_openapi::api::{
    core::v1::{Service, ServiceSpec},
    discovery::v1::{Endpoint, EndpointSlice},
};
use smol_str::{SmolStr, ToSmolStr, format_smolstr};

use super::{
    rules::{conditions, service_of},
    services::{ServiceObjects, Services, name_of},
};

mod cache;
mod resolvers;
mod search;
#[cfg(test)]
mod tests;

pub use cache::{Cache, CachedAnswer, Lookup, STALE_TTL_SECONDS, lifetime};
pub use resolvers::{Resolvers, Rounds, UnresponsiveResolvers};
pub use search::SearchPath;

/// Seconds for which a client may cache an answer, and so the delay until it notices a change:
/// CoreDNS' default.
pub const TTL_SECONDS: u32 = 5;

/// The port to which clients send DNS queries.
pub const DNS_PORT: u16 = 53;

/// The port on which the node's name server listens. The node's rules redirect port 53 of the pod
/// gateway to it, so that another name server on the host can use port 53.
pub const LISTEN_PORT: u16 = kinds::DNS_LISTEN_PORT;

/// The address of every pod's second resolver. The node's rules redirect it to the name server of
/// another node. It is link-local, so it belongs to no range of the cluster or of its network.
pub const SECOND_RESOLVER: Ipv4Addr = Ipv4Addr::new(169, 254, 53, 53);

/// The type of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Question {
    /// The IPv4 addresses of a name.
    A,
    /// The IPv6 addresses of a name.
    Aaaa,
    /// The hosts and ports of a service.
    Srv,
    /// The name of an address.
    Ptr,
    /// Another type, such as MX: the zone has names, but no records of this type.
    Other,
}

impl Question {
    /// Whether the query is for addresses of this family.
    fn is_for(self, address: IpAddr) -> bool {
        self == if address.is_ipv4() { Self::A } else { Self::Aaaa }
    }
}

/// The zone's response to a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// Records, with the addresses of the hosts that they name.
    Records {
        /// The answer records.
        answers: Vec<Record>,
        /// Addresses of the hosts named by SRV records.
        additionals: Vec<Record>,
    },
    /// The queried name is an alias of this name, which may be outside the cluster (ExternalName).
    Alias(SmolStr),
    /// The name exists, but has no record of the queried type.
    NoData,
    /// The name does not exist.
    NoName,
    /// The name does not belong to the cluster: another server must answer.
    Elsewhere,
}

/// One record; its time to live is [`TTL_SECONDS`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The name of the record, in lower case, without the trailing dot.
    pub name: SmolStr,
    /// The data of the record.
    pub data: Data,
}

/// The data of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Data {
    /// An address: an A or an AAAA record.
    Address(IpAddr),
    /// A port of a host.
    Srv {
        /// The port.
        port: u16,
        /// The host's name.
        target: SmolStr,
        /// The weight: 100 divided by the number of records in the answer, at least 1.
        weight: u16,
    },
    /// A name.
    Ptr(SmolStr),
}

/// The cluster's DNS zone. A clone shares all data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Zone {
    /// `cluster.local`, lower case.
    domain: SmolStr,
    /// The Services by namespace and name.
    services: OrdMap<SmolStr, OrdMap<SmolStr, Arc<Entry>>>,
    /// The names for the addresses of Services and their endpoints.
    addresses: OrdMap<IpAddr, BTreeSet<SmolStr>>,
    /// The address at which pods reach this name server.
    resolver: Option<IpAddr>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Entry {
    /// A Service with cluster IPs, and its ports.
    Cluster(BTreeSet<IpAddr>, BTreeSet<NamedPort>),
    /// A headless Service: the addresses and ports of each host name.
    Headless(BTreeMap<SmolStr, Host>),
    /// An alias of another name.
    External(SmolStr),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Host {
    addresses: BTreeSet<IpAddr>,
    ports: BTreeSet<NamedPort>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct NamedPort {
    /// `http`; a port without a name has no SRV record.
    name: SmolStr,
    /// `tcp`
    protocol: SmolStr,
    port: u16,
}

impl Zone {
    /// Collects the names of a cluster whose domain is `domain` (`cluster.local`).
    pub fn new<'a>(
        domain: &str,
        services: impl IntoIterator<Item = &'a Service>,
        slices: impl IntoIterator<Item = &'a EndpointSlice>,
    ) -> Self {
        let mut by_service: BTreeMap<(&str, &str), Vec<&EndpointSlice>> = BTreeMap::new();
        for slice in slices {
            if let Some(service) = service_of(slice) {
                by_service.entry(service).or_default().push(slice);
            }
        }
        let mut zone = Self { domain: lower(domain), ..Self::default() };
        for service in services {
            let slices = name_of(service).and_then(|name| by_service.get(&name));
            zone.add(service, slices.map_or(&[], Vec::as_slice));
        }
        zone
    }

    /// The same zone, in which `kube-dns.kube-system` resolves to this name server unless a Service
    /// has that name. Charts with nginx use the name as their `resolver`.
    #[must_use]
    pub fn with_resolver(self, address: IpAddr) -> Self {
        Self { resolver: Some(address), ..self }
    }

    /// Updates the zone from the Services `before` to the Services `now`, in time proportional to
    /// the number of changed Services.
    pub fn follow(&mut self, before: &Services, now: &Services) {
        for (old, new) in now.changes_since(before) {
            if let Some(service) = old.and_then(ServiceObjects::service) {
                self.remove(service);
            }
            if let Some((service, new)) = new.and_then(ServiceObjects::service).zip(new) {
                self.add(service, &Vec::from_iter(new.slices()));
            }
        }
    }

    fn add(&mut self, service: &Service, slices: &[&EndpointSlice]) {
        let Some(((namespace, name), entry)) = name_of(service).zip(entry(service, slices)) else {
            return;
        };
        let (namespace, name) = (lower(namespace), lower(name));
        for (ip, host) in self.reverse_names(&namespace, &name, &entry) {
            self.addresses.entry(ip).or_default().insert(host);
        }
        self.services.entry(namespace).or_default().insert(name, entry.into());
    }

    fn remove(&mut self, service: &Service) {
        let Some((namespace, name)) = name_of(service) else { return };
        let (namespace, name) = (lower(namespace), lower(name));
        let Some(others) = self.services.get_mut(&namespace) else { return };
        let Some(entry) = others.remove(&name) else { return };
        if others.is_empty() {
            self.services.remove(&namespace);
        }
        for (ip, host) in self.reverse_names(&namespace, &name, &entry) {
            let hosts = self.addresses.entry(ip).or_default();
            hosts.remove(&host);
            if hosts.is_empty() {
                self.addresses.remove(&ip);
            }
        }
    }

    /// The addresses of a Service or of its hosts, each with its name.
    fn reverse_names(&self, namespace: &str, name: &str, entry: &Entry) -> Vec<(IpAddr, SmolStr)> {
        let service = format_smolstr!("{name}.{namespace}.svc.{}", self.domain);
        match entry {
            Entry::Cluster(ips, _) => ips.iter().map(|ip| (*ip, service.clone())).collect(),
            Entry::Headless(hosts) => {
                let all = hosts.iter().flat_map(|(host, Host { addresses, .. })| {
                    let full = format_smolstr!("{host}.{service}");
                    addresses.iter().map(move |ip| (*ip, full.clone()))
                });
                all.collect()
            }
            Entry::External(_) => vec![],
        }
    }

    /// The cluster's domain, `cluster.local`.
    pub fn domain(&self) -> &str {
        &self.domain
    }

    /// Whether a name in lower case is that of a Service, with or without endpoints.
    fn has_service(&self, name: &str) -> bool {
        let inside = name.strip_suffix(self.domain.as_str()).and_then(|n| n.strip_suffix(".svc."));
        let parts = inside.and_then(|inside| inside.split_once('.'));
        parts.is_some_and(|(service, namespace)| {
            self.services.get(namespace).is_some_and(|services| services.contains_key(service))
        })
    }

    /// Answers a query for a name, ignoring case and the trailing dot.
    pub fn answer(&self, name: &str, question: Question) -> Answer {
        let name = lower(name);
        if let Some(ip) = reverse_address(&name) {
            return self.answer_reverse(&name, ip, question);
        }
        let Some(inside) = name.strip_suffix(self.domain.as_str()) else {
            return Answer::Elsewhere;
        };
        match inside.strip_suffix('.') {
            Some(inside) => self.answer_inside(&name, inside, question),
            None if inside.is_empty() => Answer::NoData,
            None => Answer::Elsewhere,
        }
    }

    fn answer_reverse(&self, name: &str, ip: IpAddr, question: Question) -> Answer {
        let Some(names) = self.addresses.get(&ip) else { return Answer::Elsewhere };
        if question != Question::Ptr {
            return Answer::NoData;
        }
        records(name, names.iter().cloned().map(Data::Ptr))
    }

    /// Answers a query for a cluster name; `inside` is the part before the domain: `web.shop.svc`.
    fn answer_inside(&self, name: &str, inside: &str, question: Question) -> Answer {
        if let Some(ip) = self.resolver
            && inside == "kube-dns.kube-system.svc"
            && !self.has_service(name)
        {
            return Entry::Cluster([ip].into(), BTreeSet::new()).answer(name, question);
        }
        let labels: Vec<&str> = inside.rsplit('.').collect();
        match labels.as_slice() {
            ["svc" | "pod"] => Answer::NoData,
            ["svc", namespace, rest @ ..] => {
                let services = self.services.get(*namespace);
                services.map_or(Answer::NoName, |s| self.answer_service(s, name, rest, question))
            }
            // Nodes do not know the list of namespaces, so any namespace may have pods.
            ["pod", _namespace] => Answer::NoData,
            ["pod", _namespace, dashed] => match dashed_address(dashed) {
                Some(ip) if question.is_for(ip) => records(name, [Data::Address(ip)]),
                Some(_) => Answer::NoData,
                None => Answer::NoName,
            },
            _ => Answer::NoName,
        }
    }

    /// Answers for a Service; `rest` are the labels before the namespace, last label first.
    fn answer_service(
        &self,
        services: &OrdMap<SmolStr, Arc<Entry>>,
        name: &str,
        rest: &[&str],
        question: Question,
    ) -> Answer {
        let (Some((service, below)), domain) = (rest.split_first(), &self.domain) else {
            return Answer::NoData;
        };
        let Some(entry) = services.get(*service) else { return Answer::NoName };
        // The name of the Service itself, to which host names are prepended.
        let own = || {
            let labels = name.strip_suffix(domain.as_str()).unwrap_or_default();
            let labels: Vec<_> = labels.trim_end_matches('.').rsplit('.').take(3).collect();
            format_smolstr!("{}.{}.{}.{domain}", labels[2], labels[1], labels[0])
        };
        match below {
            [] => entry.answer(name, question),
            [host] if !host.starts_with('_') => entry.answer_host(name, host, question),
            [protocol] => entry.answer_port(name, &own(), protocol, None, question),
            [protocol, port] => entry.answer_port(name, &own(), protocol, Some(port), question),
            _ => Answer::NoName,
        }
    }
}

impl Entry {
    /// Answers for the name of the Service itself.
    fn answer(&self, name: &str, question: Question) -> Answer {
        let ips: BTreeSet<IpAddr> = match self {
            Entry::External(target) => return Answer::Alias(target.clone()),
            Entry::Cluster(ips, _) => ips.clone(),
            Entry::Headless(hosts) => hosts.values().flat_map(|h| h.addresses.clone()).collect(),
        };
        match (question, self) {
            // As in CoreDNS, a headless Service without ready endpoints has no name.
            _ if ips.is_empty() => Answer::NoName,
            (Question::A | Question::Aaaa, _) => addresses(name, &ips, question),
            (Question::Srv, _) => self.ports(name, name, |_| true),
            _ => Answer::NoData,
        }
    }

    /// Answers for `hostname.service`, or `10-244-1-5.service` for an endpoint without a host name.
    fn answer_host(&self, name: &str, host: &str, question: Question) -> Answer {
        let Entry::Headless(hosts) = self else { return Answer::NoName };
        match hosts.get(host) {
            None => Answer::NoName,
            Some(host) => addresses(name, &host.addresses, question),
        }
    }

    /// Answers for `_port._protocol.service`, or for `_protocol.service`, which exists when a port
    /// below it does.
    fn answer_port(
        &self,
        name: &str,
        own: &str,
        protocol: &str,
        port: Option<&str>,
        question: Question,
    ) -> Answer {
        let bare = |label: &str| label.strip_prefix('_').map(str::to_owned);
        let (Some(protocol), port) = (bare(protocol), port.map(bare)) else {
            return Answer::NoName;
        };
        let wanted = |p: &NamedPort| {
            let named = port.as_ref().is_none_or(|name| name.as_deref() == Some(p.name.as_str()));
            p.protocol == protocol && named
        };
        match self.ports(name, own, wanted) {
            found @ Answer::Records { .. } if question == Question::Srv && port.is_some() => found,
            Answer::Records { .. } => Answer::NoData,
            _ => Answer::NoName,
        }
    }

    /// The SRV records of the ports that `wanted` selects.
    fn ports(&self, name: &str, own: &str, wanted: impl Fn(&NamedPort) -> bool) -> Answer {
        let mut found: Vec<(u16, SmolStr, &BTreeSet<IpAddr>)> = vec![];
        match self {
            Entry::External(_) => {}
            Entry::Cluster(ips, ports) => {
                let ports = ports.iter().filter(|p| wanted(p));
                found.extend(ports.map(|p| (p.port, own.to_smolstr(), ips)));
            }
            Entry::Headless(hosts) => {
                for (host, Host { addresses, ports }) in hosts {
                    let target = format_smolstr!("{host}.{own}");
                    let ports = ports.iter().filter(|p| wanted(p));
                    found.extend(ports.map(|p| (p.port, target.clone(), addresses)));
                }
            }
        }
        if found.is_empty() {
            return Answer::NoData;
        }
        let weight = u16::try_from(100 / found.len()).unwrap_or(1).max(1);
        let mut additionals: Vec<Record> = vec![];
        let mut answers = vec![];
        for (port, target, addresses) in found {
            let host = |ip: &IpAddr| Record { name: target.clone(), data: Data::Address(*ip) };
            // The ports of one host are consecutive.
            let new = additionals.last().is_none_or(|record| record.name != target);
            additionals.extend(addresses.iter().filter(|_| new).map(host));
            let data = Data::Srv { port, target, weight };
            answers.push(Record { name: name.into(), data });
        }
        Answer::Records { answers, additionals }
    }
}

/// The records with the addresses of the queried family.
fn addresses(name: &str, all: &BTreeSet<IpAddr>, question: Question) -> Answer {
    let wanted = all.iter().copied().filter(|ip| question.is_for(*ip));
    records(name, wanted.map(Data::Address))
}

/// The records of one name; [`Answer::NoData`] when there are none.
fn records(name: &str, data: impl IntoIterator<Item = Data>) -> Answer {
    let name = name.to_smolstr();
    let answers: Vec<_> =
        data.into_iter().map(|data| Record { name: name.clone(), data }).collect();
    if answers.is_empty() {
        return Answer::NoData;
    }
    Answer::Records { answers, additionals: vec![] }
}

/// The DNS entry of a Service; `None` for a Service without a name in the DNS.
fn entry(service: &Service, slices: &[&EndpointSlice]) -> Option<Entry> {
    let spec = service.spec.as_ref()?;
    if spec.type_.as_deref() == Some("ExternalName") {
        return spec.external_name.as_deref().map(|name| Entry::External(lower(name)));
    }
    let ips = cluster_ips(spec);
    if ips.is_empty() {
        let headless = spec.cluster_ip.as_deref() == Some("None");
        return headless.then(|| Entry::Headless(hosts(slices)));
    }
    let port = |p: &k8s_openapi::api::core::v1::ServicePort| {
        named_port(p.name.as_deref(), p.protocol.as_deref(), Some(p.port))
    };
    let ports = spec.ports.iter().flatten().filter_map(port).collect();
    Some(Entry::Cluster(ips, ports))
}

/// The ClusterIPs of a Service; none for a headless Service.
fn cluster_ips(spec: &ServiceSpec) -> BTreeSet<IpAddr> {
    let all = spec.cluster_ips.iter().flatten().chain(&spec.cluster_ip);
    all.filter_map(|ip| ip.parse().ok()).collect()
}

fn named_port(name: Option<&str>, protocol: Option<&str>, port: Option<i32>) -> Option<NamedPort> {
    let name = name.filter(|name| !name.is_empty())?;
    let port = u16::try_from(port?).ok()?;
    Some(NamedPort { name: lower(name), protocol: lower(protocol.unwrap_or("tcp")), port })
}

/// The ready endpoints of a headless Service by host name. For a Service with
/// `publishNotReadyAddresses`, the slices list all pods as ready.
fn hosts(slices: &[&EndpointSlice]) -> BTreeMap<SmolStr, Host> {
    let mut hosts: BTreeMap<SmolStr, Host> = BTreeMap::new();
    for slice in slices {
        let ports = slice.ports.iter().flatten();
        let ports: Vec<_> = ports
            .filter_map(|p| named_port(p.name.as_deref(), p.protocol.as_deref(), p.port))
            .collect();
        for endpoint in slice.endpoints.iter().flatten().filter(|e| conditions(e).0) {
            for ip in endpoint.addresses.iter().filter_map(|a| kinds::endpoint_address(a)) {
                let host = hosts.entry(host_name(endpoint, ip)).or_default();
                host.addresses.insert(ip);
                host.ports.extend(ports.iter().cloned());
            }
        }
    }
    hosts
}

fn host_name(endpoint: &Endpoint, ip: IpAddr) -> SmolStr {
    let own = endpoint.hostname.as_deref().filter(|name| !name.is_empty());
    own.map_or_else(|| ip.to_string().replace(['.', ':'], "-").into(), lower)
}

/// A name in the zone's form: lower case, without the trailing dot.
fn lower(name: &str) -> SmolStr {
    let name = name.strip_suffix('.').unwrap_or(name);
    name.to_ascii_lowercase().into()
}

/// `10-244-1-5` → 10.244.1.5, `fd00--1` → fd00::1
fn dashed_address(label: &str) -> Option<IpAddr> {
    let with = |mark: &str| label.replace('-', mark).parse().ok();
    (!label.contains(['.', ':'])).then(|| with(".").or_else(|| with(":")))?
}

/// `5.1.244.10.in-addr.arpa` → 10.244.1.5, and the 32 digits before `ip6.arpa` → an IPv6 address
fn reverse_address(name: &str) -> Option<IpAddr> {
    if let Some(digits) = name.strip_suffix(".in-addr.arpa") {
        let [a, b, c, d] = digits.parse::<Ipv4Addr>().ok()?.octets();
        return Some(Ipv4Addr::new(d, c, b, a).into());
    }
    let mut digits: Vec<&str> = name.strip_suffix(".ip6.arpa")?.split('.').collect();
    digits.reverse();
    let is_whole = digits.len() == 32 && digits.iter().all(|digit| digit.len() == 1);
    let number = is_whole.then(|| u128::from_str_radix(&digits.concat(), 16).ok())??;
    Some(Ipv6Addr::from_bits(number).into())
}
