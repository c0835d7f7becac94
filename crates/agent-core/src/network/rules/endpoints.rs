//! The endpoints that get the traffic of a service port.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use k8s_openapi::api::{
    core::v1::Node,
    discovery::v1::{Endpoint, EndpointSlice},
};
use kinds::canary::Split;
use model::NodeName;
use scheduler::ZONE_LABEL;
use smol_str::SmolStr;

use super::{
    facts::Facts,
    family::Family,
    slices::{conditions, service_of},
};

/// The zone of this node; `None` without the label.
pub fn zone<'a>(nodes: impl IntoIterator<Item = &'a Node>, this: &NodeName) -> Option<String> {
    let mut nodes = nodes.into_iter();
    let own = nodes.find(|node| node.metadata.name.as_deref() == Some(this.as_str()))?;
    own.metadata.labels.as_ref()?.get(ZONE_LABEL).cloned()
}

/// The endpoints of all Services by `(namespace, service)`, then by port name (empty for a port
/// without a name).
pub(crate) type ByService<'a> = BTreeMap<(&'a str, &'a str), BTreeMap<SmolStr, Vec<EndpointState>>>;

/// One endpoint of one port, as the EndpointSlices have it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EndpointState {
    /// The endpoint's address and port.
    at: SocketAddr,
    /// Whether the endpoint's pod runs on this node.
    local: bool,
    /// Whether the endpoint accepts new connections.
    ready: bool,
    /// Whether the endpoint is terminating but still serving.
    draining: bool,
    /// The endpoint's node hint.
    for_node: Hint,
    /// The endpoint's zone hint.
    for_zone: Hint,
    /// For a pod of a canary: the percentage of connections that all of them get.
    canary_weight: Option<u8>,
}

/// Which clients an endpoint should serve (`trafficDistribution` of the Service).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Hint {
    /// The endpoint has no such hint.
    Absent,
    /// The endpoint is for clients on this node.
    Here,
    /// The endpoint is for clients on other nodes.
    Elsewhere,
}

impl Hint {
    /// The hint of an endpoint with this list of names, on the node or in the zone `here`.
    fn of<'a>(names: impl Iterator<Item = &'a str>, here: Option<&str>) -> Self {
        let mut hint = Self::Absent;
        for name in names {
            if Some(name) == here {
                return Self::Here;
            }
            hint = Self::Elsewhere;
        }
        hint
    }
}

/// The endpoints of one service port that may get traffic, in order of address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Usable {
    /// The endpoints on all nodes: the ready ones, or the ready ones hinted for this node; when
    /// none is ready, those that are terminating but still serving.
    pub(crate) cluster: BTreeSet<SocketAddr>,
    /// The endpoints on this node, by the same rule without the hints.
    pub(crate) local: BTreeSet<SocketAddr>,
    /// The endpoints of a canary, with its percentage of the connections.
    canary: BTreeMap<SocketAddr, u8>,
}

/// The nodes whose endpoints a client may get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// All nodes.
    Cluster,
    /// This node, by the traffic policy Local.
    Local,
}

impl Usable {
    /// Whether the endpoints may have different weights.
    pub(crate) fn is_split(&self) -> bool {
        !self.canary.is_empty()
    }

    /// Each endpoint with the chance that it is chosen if no earlier one was, as a fraction.
    pub(crate) fn chances(&self, scope: Scope) -> impl Iterator<Item = (SocketAddr, usize, usize)> {
        let all = self.within(scope);
        let canary = all.iter().filter(|at| self.canary.contains_key(at)).count();
        let (stable, percent) = (
            all.len() - canary,
            self.canary.values().min().map_or(0, |weight| usize::from(*weight)),
        );
        let weight = move |at: &SocketAddr| match self.canary.contains_key(at) {
            _ if canary == 0 || stable == 0 => 1,
            true => percent * stable,
            false => (100 - percent) * canary,
        };
        let mut rest = all.iter().map(weight).sum::<usize>();
        all.iter().map(move |at| {
            rest -= weight(at);
            (*at, weight(at), rest + weight(at))
        })
    }

    /// The endpoints on these nodes.
    pub(crate) fn within(&self, scope: Scope) -> &BTreeSet<SocketAddr> {
        match scope {
            Scope::Cluster => &self.cluster,
            Scope::Local => &self.local,
        }
    }
}

/// Groups the endpoints of the facts' family by Service and port, as this node in its zone sees
/// them.
pub(crate) fn by_service<'a>(
    slices: impl IntoIterator<Item = &'a EndpointSlice>,
    facts: &Facts<IpAddr>,
) -> ByService<'a> {
    let mut all = ByService::new();
    for slice in slices {
        let is_of_family = slice.address_type == facts.family().as_str();
        let is_headless = slice
            .metadata
            .labels
            .as_ref()
            .is_some_and(|labels| labels.contains_key("service.kubernetes.io/headless"));
        let Some(service) = service_of(slice).filter(|_| is_of_family && !is_headless) else {
            continue;
        };
        let (ports, split) = (all.entry(service).or_default(), Split::of(slice));
        for port in slice.ports.iter().flatten() {
            let Some(number) = port.port.and_then(|p| u16::try_from(p).ok()) else { continue };
            let name = port.name.as_deref().unwrap_or_default();
            let seen = ports.entry(name.into()).or_default();
            seen.extend(
                slice
                    .endpoints
                    .iter()
                    .flatten()
                    .flat_map(|e| see(e, number, split.as_ref(), facts)),
            );
        }
    }
    all
}

/// The addresses of one endpoint at one port.
fn see(
    endpoint: &Endpoint,
    port: u16,
    split: Option<&Split>,
    facts: &Facts<IpAddr>,
) -> impl Iterator<Item = EndpointState> {
    let (node, zone) = (&facts.node, facts.zone.as_deref());
    let (ready, draining) = conditions(endpoint);
    let local = endpoint.node_name.as_deref() == Some(node.as_str());
    let hints = endpoint.hints.as_ref();
    let nodes = hints.iter().flat_map(|h| h.for_nodes.iter().flatten()).map(|n| n.name.as_str());
    let zones = hints.iter().flat_map(|h| h.for_zones.iter().flatten()).map(|z| z.name.as_str());
    let (for_node, for_zone) = (Hint::of(nodes, Some(node.as_str())), Hint::of(zones, zone));
    let canary_weight = split
        .filter(|split| split.weight > 0 && split.contains(endpoint))
        .map(|split| split.weight);
    let family = facts.family();
    let addresses = endpoint.addresses.iter().filter_map(|a| kinds::endpoint_address(a));
    addresses.filter(move |ip| Family::of(*ip) == family).map(move |ip| EndpointState {
        at: SocketAddr::new(ip, port),
        local,
        ready,
        draining,
        for_node,
        for_zone,
        canary_weight,
    })
}

/// Selects the endpoints that may get traffic: the ready ones or, when none is ready, those that
/// are terminating but still serving. As with kube-proxy, the last pod of a Service then loses no
/// requests while it terminates.
pub(crate) fn usable(seen: &[EndpointState]) -> Usable {
    let pick = |want: &dyn Fn(&EndpointState) -> bool| -> BTreeSet<SocketAddr> {
        seen.iter().filter(|s| want(s)).map(|s| s.at).collect()
    };
    let or_draining = |ready: BTreeSet<SocketAddr>, draining: &dyn Fn(&EndpointState) -> bool| {
        if ready.is_empty() { pick(draining) } else { ready }
    };
    let canary = BTreeMap::from_iter(seen.iter().filter_map(|s| Some((s.at, s.canary_weight?))));
    // A zone may have only one of the versions.
    let hint = decisive_hint(seen).filter(|_| canary.is_empty());
    let is_near = |s: &EndpointState| hint.is_none_or(|hint| hint(s) == Hint::Here);
    Usable {
        canary,
        cluster: or_draining(pick(&|s| s.ready && is_near(s)), &|s| s.draining),
        local: or_draining(pick(&|s| s.ready && s.local), &|s| s.draining && s.local),
    }
}

/// The hint that applies on this node: the first kind that every ready endpoint has and that
/// assigns at least one of them to this node. `None` when all ready endpoints are used.
fn decisive_hint(seen: &[EndpointState]) -> Option<fn(&EndpointState) -> Hint> {
    let ready = || seen.iter().filter(|s| s.ready);
    let kinds: [fn(&EndpointState) -> Hint; 2] = [|s| s.for_node, |s| s.for_zone];
    kinds.into_iter().find(|hint| {
        ready().all(|s| hint(s) != Hint::Absent) && ready().any(|s| hint(s) == Hint::Here)
    })
}
