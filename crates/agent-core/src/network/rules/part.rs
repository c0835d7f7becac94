//! The contribution of some Services to a program.

use std::{collections::BTreeSet, net::IpAddr};

use k8s_openapi::api::{core::v1::Service, discovery::v1::EndpointSlice};

use super::{
    endpoints,
    facts::{Facts, ProxyMode},
    frontend::{Front, Fronts},
    nftables,
    ruleset::Ruleset,
    service::{self, Port},
    shared_chains::ServiceRules,
};

/// The contribution of some Services to a program: those with one name, or all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Part {
    /// The rules in chains of iptables that all Services share.
    pub(super) shared: ServiceRules,
    /// The iptables chains that only these Services use.
    pub(super) chains: Ruleset,
    /// The elements and chains in the table of nftables.
    pub(super) table: nftables::Contents,
    pub(super) udp: Fronts,
    pub(super) tcp: Fronts,
    /// Where clients reach the Services, with the protocol.
    pub(super) fronts: BTreeSet<(Front, &'static str)>,
}

impl Part {
    /// The part of these Services, whose endpoints are in `slices`.
    pub(super) fn of<'a>(
        facts: &Facts<IpAddr>,
        services: impl IntoIterator<Item = &'a Service>,
        slices: impl IntoIterator<Item = &'a EndpointSlice>,
    ) -> Self {
        let endpoints = endpoints::by_service(slices, facts);
        let ports =
            services.into_iter().flat_map(|s| service::ports(s, &endpoints, facts.family()));
        let mut ports: Vec<Port<'a>> = ports.collect();
        ports.sort_by(|a, b| a.order().cmp(&b.order()));
        let mut part = Self::default();
        match facts.mode {
            ProxyMode::Iptables => {
                part.shared = ServiceRules::of(&ports);
                ports.iter().for_each(|port| port.put_chains(&mut part.chains, facts));
            }
            ProxyMode::Nftables => part.table = nftables::render(facts, &ports),
        }
        for port in &ports {
            port.put_fronts("udp", &mut part.udp);
            port.put_fronts("tcp", &mut part.tcp);
            part.fronts.extend(port.entrances().iter().map(|to| (to.front, port.protocol)));
        }
        part
    }
}
