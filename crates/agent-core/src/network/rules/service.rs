//! One port of a Service as a value: where clients reach it, and which endpoints they get.
//! `service_chains` and `nftables` write it as rules.

use std::{collections::BTreeSet, net::IpAddr};

use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use model::{Address, Cidr};

use super::{
    endpoints::{ByService, Scope, Usable, usable},
    family::Family,
    frontend::{Front, Fronts, protocol},
};

/// Default number of seconds for which a client keeps its endpoint (three hours, as in Kubernetes).
const AFFINITY_SECONDS: i32 = 10_800;

/// One port of a Service with a cluster IP.
pub(super) struct Port<'a> {
    namespace: &'a str,
    service: &'a str,
    /// Empty for a port without a name.
    name: &'a str,
    pub(super) protocol: &'static str,
    /// The family of all addresses below.
    pub(super) family: Family,
    /// At least one address.
    pub(super) cluster_ips: Vec<IpAddr>,
    pub(super) port: u16,
    pub(super) node_port: Option<u16>,
    /// The addresses in `externalIPs`, and those from a load balancer.
    pub(super) outside: Vec<Outside>,
    /// `internalTrafficPolicy: Local`
    pub(super) internal_local: bool,
    /// `externalTrafficPolicy: Local`
    pub(super) external_local: bool,
    /// `sessionAffinity: ClientIP`: the number of seconds for which a client keeps its endpoint.
    pub(super) affinity: Option<i32>,
    pub(super) endpoints: Usable,
}

/// An address of a Service outside the cluster's ranges.
#[derive(Clone, Debug)]
pub(super) struct Outside {
    pub(super) address: IpAddr,
    /// `loadBalancerSourceRanges`: the allowed callers; `None` allows all.
    pub(super) from: Option<Vec<Cidr<IpAddr>>>,
}

/// The reason why callers get no endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// No node has an endpoint: clients are rejected immediately.
    NoEndpoints,
    /// Only other nodes have endpoints, and the policy is Local: packets are dropped, as in
    /// Kubernetes.
    NoLocalEndpoints,
    /// The Service allows only certain clients: packets from all others are dropped.
    OtherCallers,
}

/// An address and port at which clients reach a Service, and how their traffic is handled.
#[derive(Clone, Debug)]
pub(super) struct Entrance<'a> {
    pub(super) front: Front,
    /// The allowed callers; `None` allows all.
    pub(super) from: Option<&'a [Cidr<IpAddr>]>,
    /// Whether endpoints see the address of a client pod. All other clients, except outsiders, get
    /// their replies through this node and so appear with its address.
    pub(super) pods_keep_address: bool,
    /// The endpoints for callers.
    pub(super) scope: Scope,
    /// `externalTrafficPolicy: Local`: callers that are neither pods nor this node keep their
    /// address and reach this node's endpoints only.
    pub(super) has_outsiders: bool,
    pub(super) refusal: Option<Refusal>,
}

impl Outside {
    /// The external addresses of a Service. Source ranges only apply to the addresses from a load
    /// balancer. A Service that only has ranges of the other family accepts no clients of this one.
    fn of(service: &Service, spec: &ServiceSpec, family: Family) -> Vec<Self> {
        if kinds::needs_too_many_rules(service) {
            return vec![];
        }
        let is_ours = |ip: &IpAddr| Family::of(*ip) == family;
        let own = spec.external_ips.iter().flatten().filter_map(|ip| ip.parse().ok());
        let own: BTreeSet<IpAddr> = own.filter(is_ours).collect();
        let from = kinds::source_ranges(service).map(|ranges| {
            let allowed = ranges.into_iter().filter_map(range);
            allowed.filter(|range| is_ours(&range.base())).collect::<Vec<_>>()
        });
        let balanced = balancer_ips(service).filter(is_ours).filter(|ip| !own.contains(ip));
        let balanced = balanced.map(|address| Self { address, from: from.clone() });
        own.iter().map(|address| Self { address: *address, from: None }).chain(balanced).collect()
    }
}

/// A range as its author wrote it; host bits are ignored.
fn range(text: &str) -> Option<Cidr<IpAddr>> {
    let (base, prefix) = text.trim().split_once('/')?;
    Some(Cidr::around(base.parse::<IpAddr>().ok()?, prefix.parse().ok()?))
}

/// The addresses of type `A` that a load balancer gave a Service, without those whose traffic
/// passes through the balancer itself.
pub(crate) fn balancer_ips<A: Address>(service: &Service) -> impl Iterator<Item = A> + use<A> {
    let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let ingress = balancer.into_iter().flat_map(|balancer| balancer.ingress.iter().flatten());
    let direct = ingress.filter(|ingress| ingress.ip_mode.as_deref() != Some("Proxy"));
    let found: BTreeSet<A> =
        direct.filter_map(|ingress| ingress.ip.as_deref()?.parse().ok()).collect();
    found.into_iter()
}

/// The cluster IPs of a Service that are addresses of type `A`; none for a headless Service.
pub(crate) fn cluster_ips<A: Address>(spec: &ServiceSpec) -> Vec<A> {
    let all = spec.cluster_ips.iter().flatten().chain(&spec.cluster_ip);
    all.filter_map(|ip| ip.parse().ok()).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Whether a Service is left to another proxy.
pub(crate) fn has_other_proxy(service: &Service) -> bool {
    service
        .metadata
        .labels
        .as_ref()
        .is_some_and(|labels| labels.contains_key("service.kubernetes.io/service-proxy-name"))
}

/// The ports of a Service for callers of one family; none when the Service takes no such traffic.
pub(super) fn ports<'a>(
    service: &'a Service,
    endpoints: &ByService<'_>,
    family: Family,
) -> Vec<Port<'a>> {
    let (Some(spec), Some(name)) = (&service.spec, &service.metadata.name) else { return vec![] };
    let mut cluster_ips = cluster_ips::<IpAddr>(spec);
    cluster_ips.retain(|ip| Family::of(*ip) == family);
    if cluster_ips.is_empty()
        || has_other_proxy(service)
        || spec.type_.as_deref() == Some("ExternalName")
    {
        return vec![];
    }
    let namespace = service.metadata.namespace.as_deref().unwrap_or_default();
    let behind = endpoints.get(&(namespace, name.as_str()));
    let outside = Outside::of(service, spec, family);
    let make = |port: &'a ServicePort| {
        let port_name = port.name.as_deref().unwrap_or_default();
        let seen = behind.and_then(|ports| ports.get(port_name)).map_or(&[][..], Vec::as_slice);
        Some(Port {
            namespace,
            service: name,
            name: port_name,
            protocol: protocol(port.protocol.as_deref())?,
            family,
            cluster_ips: cluster_ips.clone(),
            port: number(port.port)?,
            node_port: port.node_port.and_then(number),
            outside: outside.clone(),
            internal_local: spec.internal_traffic_policy.as_deref() == Some("Local"),
            external_local: spec.external_traffic_policy.as_deref() == Some("Local"),
            affinity: affinity(spec),
            endpoints: usable(seen),
        })
    };
    spec.ports.iter().flatten().filter_map(make).collect()
}

/// A port number; `None` for zero.
fn number(port: i32) -> Option<u16> {
    u16::try_from(port).ok().filter(|port| *port != 0)
}

/// Seconds for which a client keeps its endpoint; `None` without session affinity.
fn affinity(spec: &ServiceSpec) -> Option<i32> {
    let wanted = spec.session_affinity.as_deref() == Some("ClientIP");
    let config = spec.session_affinity_config.as_ref().and_then(|c| c.client_ip.as_ref());
    let seconds = config.and_then(|c| c.timeout_seconds).filter(|s| *s > 0);
    wanted.then(|| seconds.unwrap_or(AFFINITY_SECONDS))
}

impl<'a> Port<'a> {
    /// The sort key of ports, which makes the text independent of the order of the input.
    pub(super) fn order(&self) -> impl Ord + '_ {
        (self.namespace, self.service, self.name, self.protocol, self.port)
    }

    /// `shop/web:http`, or `shop/web` for an unnamed port.
    pub(super) fn full_name(&self) -> String {
        let colon = if self.name.is_empty() { "" } else { ":" };
        format!("{}/{}{colon}{}", self.namespace, self.service, self.name)
    }

    /// Why callers get no endpoint: of all, or of this node's when `only_local`.
    pub(super) fn refusal(&self, only_local: bool) -> Option<Refusal> {
        if self.endpoints.cluster.is_empty() {
            Some(Refusal::NoEndpoints)
        } else if only_local && self.endpoints.local.is_empty() {
            Some(Refusal::NoLocalEndpoints)
        } else {
            None
        }
    }

    /// The same at an address outside the cluster's ranges, which may be open to some callers only.
    pub(super) fn external_reject_rule(&self, from: Option<&[Cidr<IpAddr>]>) -> Option<Refusal> {
        self.refusal(self.external_local).or(from.map(|_| Refusal::OtherCallers))
    }

    /// All addresses at which clients reach this port.
    pub(super) fn entrances(&self) -> Vec<Entrance<'_>> {
        let internal = if self.internal_local { Scope::Local } else { Scope::Cluster };
        let inside = self.cluster_ips.iter().map(|ip| Entrance {
            front: Front { address: Some(*ip), port: self.port },
            from: None,
            pods_keep_address: true,
            scope: internal,
            has_outsiders: false,
            refusal: self.refusal(self.internal_local),
        });
        let external = |front, from| Entrance {
            front,
            from,
            pods_keep_address: self.external_local,
            scope: Scope::Cluster,
            has_outsiders: self.external_local,
            refusal: self.external_reject_rule(from),
        };
        let outside = self.outside.iter().map(|Outside { address, from }| {
            external(Front { address: Some(*address), port: self.port }, from.as_deref())
        });
        let node = self.node_port.map(|port| external(Front { address: None, port }, None));
        inside.chain(outside).chain(node).collect()
    }

    /// Records the front ends and endpoints of this port, if it has this protocol.
    pub(super) fn put_fronts(&self, protocol: &str, fronts: &mut Fronts) {
        if self.protocol != protocol {
            return;
        }
        for entrance in self.entrances() {
            let mut behind = self.endpoints.within(entrance.scope).clone();
            if entrance.has_outsiders {
                behind.extend(&self.endpoints.local);
            }
            fronts.insert(entrance.front, behind);
        }
    }
}
