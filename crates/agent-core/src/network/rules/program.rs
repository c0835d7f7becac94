//! The desired rules of a node, rendered from all Services at once.

use std::{mem, net::IpAddr, sync::Arc};

use k8s_openapi::api::{core::v1::Service, discovery::v1::EndpointSlice};

use super::{
    facts::{Facts, ProxyMode},
    frontend::Fronts,
    nftables,
    part::Part,
    ruleset::Ruleset,
    shared_chains,
};

/// A node's desired rules for Services.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Program {
    /// The chains of iptables.
    pub rules: Ruleset,
    /// The contents of the nftables table; `None` in the mode iptables.
    pub table: Option<Arc<nftables::Contents>>,
    /// The UDP front ends with their endpoints. UDP flows are never closed, so their tracking
    /// entries must be dropped explicitly (see [`stale`](fn@super::stale)).
    pub udp: Fronts,
    /// The same for TCP, where only the entries of unanswered connections are dropped.
    pub tcp: Fronts,
}

impl Program {
    /// The program of a node whose Services are all in `part`, with the chains that they share.
    pub(super) fn of(facts: &Facts<IpAddr>, part: Part, shared: &Ruleset) -> Self {
        let Part { chains: mut rules, mut table, mut udp, mut tcp, .. } = part;
        rules.add(shared);
        let has_table = facts.mode == ProxyMode::Nftables;
        if has_table {
            nftables::complete(&mut table, facts);
        }
        for port in facts.host_ports() {
            port.put_front("udp", &mut udp);
            port.put_front("tcp", &mut tcp);
        }
        Self { rules, table: has_table.then(|| table.into()), udp, tcp }
    }
}

/// Turns Services and EndpointSlices into the rules of one family: that of the ranges in `facts`.
/// Addresses of the other family have no effect. The text does not depend on the order of the
/// input.
///
/// Services without a cluster IP of the family have no rules (headless and ExternalName Services
/// have none). When no endpoint is ready, those that are terminating but still serving are used.
pub fn build<'a>(
    facts: &Facts<IpAddr>,
    services: impl IntoIterator<Item = &'a Service>,
    slices: impl IntoIterator<Item = &'a EndpointSlice>,
) -> Program {
    let mut part = Part::of(facts, services, slices);
    let shared = shared_chains::render(facts, mem::take(&mut part.shared));
    Program::of(facts, part, &shared)
}
