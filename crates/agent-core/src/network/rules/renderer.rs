//! Renders the programs of a node incrementally.
//!
//! In: all of the cluster's Services and the facts of the node, on each call. Out: the same
//! [`Program`] as from [`build`], but only the Services that changed are rendered. The new program
//! shares the rest with the last one in memory, so that [`diff`](super::diff) does not compare it.

use std::{collections::BTreeMap, net::IpAddr};

use k8s_openapi::api::{core::v1::Service, discovery::v1::EndpointSlice};
use smol_str::SmolStr;

use super::{
    facts::{Facts, ProxyMode},
    frontend::Front,
    part::Part,
    program::{Program, build},
    ruleset::Ruleset,
    shared_chains::{self, ServiceRules},
};
use crate::network::services::{ServiceObjects, Services};

/// Renders programs for one family, and caches the unchanged parts between them.
#[derive(Debug, Default)]
pub struct Renderer {
    /// The facts on which the parts of Services depend.
    facts: Option<Facts<IpAddr>>,
    /// The Services of the last program.
    services: Services,
    /// The number of Services at each front.
    fronts: BTreeMap<(Front, &'static str), usize>,
    /// The number of fronts with several Services.
    contested: usize,
    /// The parts of all Services; `None` after several Services had the same front, because the
    /// part of one of them replaced that of another.
    sum: Option<Sum>,
    /// The iptables chains that all Services share, and the facts they were rendered from.
    shared: Option<(Facts<IpAddr>, Ruleset)>,
}

/// The parts of several Services without the rules in shared chains of iptables.
#[derive(Debug)]
struct Sum {
    part: Part,
    /// The number of Services that need a chain or an element of nftables that others need, too.
    uses: BTreeMap<SmolStr, usize>,
}

impl Renderer {
    /// The program for these Services, in time proportional to the number that changed.
    pub fn render(&mut self, facts: &Facts<IpAddr>, services: &Services) -> Program {
        let of_services = facts.of_services();
        if self.facts.as_ref() != Some(&of_services) {
            let sum = Some(Sum::new(&of_services));
            *self = Self { facts: Some(of_services), sum, ..Self::default() };
        }
        let before = std::mem::replace(&mut self.services, services.clone());
        for (old, new) in services.changes_since(&before) {
            self.change(&part(facts, old), &part(facts, new));
        }
        if self.contested > 0 {
            return build(facts, self.services(), self.slices());
        }
        let shared = self.shared_chains(facts);
        let sum = self.sum.get_or_insert_with(|| {
            let mut sum = Sum::new(facts);
            services.iter().for_each(|service| sum.add(&part(facts, Some(service))));
            sum
        });
        Program::of(facts, sum.part.clone(), &shared)
    }

    /// Replaces the part of one Service.
    fn change(&mut self, before: &Part, after: &Part) {
        if before.shared != after.shared {
            self.shared = None;
        }
        self.count(before, after);
        if let Some(sum) = &mut self.sum {
            sum.subtract(before);
            sum.add(after);
        }
    }

    /// Counts the Services at each front after one of them has changed.
    fn count(&mut self, before: &Part, after: &Part) {
        for front in &before.fronts {
            if let Some(count) = self.fronts.get_mut(front) {
                self.contested -= usize::from(*count == 2);
                *count -= 1;
                if *count == 0 {
                    self.fronts.remove(front);
                }
            }
        }
        for front in &after.fronts {
            let count = self.fronts.entry(*front).or_default();
            *count += 1;
            if *count == 2 {
                self.contested += 1;
                self.sum = None;
            }
        }
    }

    fn shared_chains(&mut self, facts: &Facts<IpAddr>) -> Ruleset {
        if let Some((_, rules)) = self.shared.as_ref().filter(|(before, _)| before == facts) {
            return rules.clone();
        }
        let services = match facts.mode {
            ProxyMode::Iptables => Part::of(facts, self.services(), self.slices()).shared,
            ProxyMode::Nftables => ServiceRules::default(),
        };
        let rules = shared_chains::render(facts, services);
        self.shared = Some((facts.clone(), rules.clone()));
        rules
    }

    fn services(&self) -> impl Iterator<Item = &Service> {
        self.services.iter().filter_map(ServiceObjects::service)
    }

    fn slices(&self) -> impl Iterator<Item = &EndpointSlice> {
        self.services.iter().flat_map(ServiceObjects::slices)
    }
}

/// The part of one Service; slices alone have none.
fn part(facts: &Facts<IpAddr>, objects: Option<&ServiceObjects>) -> Part {
    let part = objects.and_then(|all| Some(Part::of(facts, [all.service()?], all.slices())));
    part.unwrap_or_default()
}

impl Sum {
    fn new(facts: &Facts<IpAddr>) -> Self {
        Self { part: Part::of(facts, [], []), uses: BTreeMap::new() }
    }

    fn add(&mut self, part: &Part) {
        self.part.chains.add(&part.chains);
        self.part.udp.extend(part.udp.clone());
        self.part.tcp.extend(part.tcp.clone());
        self.part.table.add(&part.table);
        for name in part.table.shareable() {
            *self.uses.entry(name.into()).or_default() += 1;
        }
    }

    fn subtract(&mut self, part: &Part) {
        self.part.chains.subtract(&part.chains);
        part.udp.keys().for_each(|front| drop(self.part.udp.remove(front)));
        part.tcp.keys().for_each(|front| drop(self.part.tcp.remove(front)));
        for name in part.table.shareable() {
            if let Some(count) = self.uses.get_mut(name) {
                *count -= 1;
                if *count == 0 {
                    self.uses.remove(name);
                }
            }
        }
        self.part.table.subtract(&part.table, |name| self.uses.contains_key(name));
    }
}
