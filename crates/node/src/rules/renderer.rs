//! Renders the programs of a node one after the other.
//!
//! In: the cluster's objects and the facts of the node, each time all of them. Out: the same
//! [`Program`] as by [`build`], but only the Services that changed are rendered. The new program
//! shares the rest with the last one in memory, so that [`diff`](super::diff) does not compare it.

use std::{cmp::Ordering, collections::BTreeMap, net::IpAddr};

use k8s_openapi::api::{core::v1::Service, discovery::v1::EndpointSlice};
use model::{Key, Object};
use smol_str::SmolStr;

use super::{
    Facts, Front, Program, ProxyMode, Ruleset, SERVICE_NAME_LABEL, build,
    part::Part,
    shared_chains::{self, ServiceRules},
};

/// The namespace and name of a Service.
type Name = (SmolStr, SmolStr);

/// Renders programs for one family, and keeps what stays the same between them.
#[derive(Debug, Default)]
pub struct Renderer {
    /// The facts on which the parts of Services depend.
    facts: Option<Facts<IpAddr>>,
    /// The objects of the last program.
    objects: Vec<Object>,
    services: BTreeMap<Name, Inputs>,
    /// The number of Services at each front.
    fronts: BTreeMap<(Front, &'static str), usize>,
    /// The number of fronts with several Services.
    contested: usize,
    /// The parts of all Services; `None` after several Services had the same front, because the
    /// part of one of them replaced that of another.
    sum: Option<Sum>,
    /// The chains of iptables that all Services share, and the facts that they follow.
    shared: Option<(Facts<IpAddr>, Ruleset)>,
}

/// The Service of one name, and its EndpointSlices.
#[derive(Debug, Default)]
struct Inputs(BTreeMap<Key, Object>);

/// The parts of several Services without the rules in shared chains of iptables.
#[derive(Debug)]
struct Sum {
    part: Part,
    /// The number of Services that need a chain or an element of nftables that others need, too.
    uses: BTreeMap<SmolStr, usize>,
}

impl Renderer {
    /// The program for these objects. The time follows the number of new objects, if the order of
    /// the others is the same as last time.
    pub fn render(&mut self, facts: &Facts<IpAddr>, objects: &[Object]) -> Program {
        let of_services = facts.of_services();
        if self.facts.as_ref() != Some(&of_services) {
            let sum = Some(Sum::new(&of_services));
            *self = Self { facts: Some(of_services), sum, ..Self::default() };
        }
        let (old, new) = update(&mut self.objects, objects);
        for (name, changes) in changes(&old, new) {
            self.change(facts, name, changes);
        }
        if self.contested > 0 {
            return build(facts, self.services(), self.slices());
        }
        let shared = self.shared_chains(facts);
        let sum = self.sum.get_or_insert_with(|| {
            let mut sum = Sum::new(facts);
            self.services.values().for_each(|inputs| sum.add(&inputs.part(facts)));
            sum
        });
        Program::of(facts, sum.part.clone(), &shared)
    }

    /// Exchanges objects of one Service, and its part.
    fn change(&mut self, facts: &Facts<IpAddr>, name: Name, changes: Changes<'_>) {
        let inputs = self.services.entry(name.clone()).or_default();
        let before = inputs.part(facts);
        changes.gone.iter().for_each(|object| drop(inputs.0.remove(object.key())));
        let new = changes.new.into_iter();
        inputs.0.extend(new.map(|object| (object.key().clone(), object.clone())));
        let after = inputs.part(facts);
        if inputs.0.is_empty() {
            self.services.remove(&name);
        }
        if before.shared != after.shared {
            self.shared = None;
        }
        self.count(&before, &after);
        if let Some(sum) = &mut self.sum {
            sum.subtract(&before);
            sum.add(&after);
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
        self.services.values().flat_map(Inputs::service)
    }

    fn slices(&self) -> impl Iterator<Item = &EndpointSlice> {
        self.services.values().flat_map(Inputs::slices)
    }
}

impl Inputs {
    fn service(&self) -> Option<&Service> {
        self.0.values().find_map(Object::view)
    }

    fn slices(&self) -> impl Iterator<Item = &EndpointSlice> {
        self.0.values().filter_map(Object::view)
    }

    fn part(&self, facts: &Facts<IpAddr>) -> Part {
        match self.service() {
            Some(service) => Part::of(facts, [service], self.slices()),
            None => Part::default(),
        }
    }
}

impl Sum {
    fn new(facts: &Facts<IpAddr>) -> Self {
        Self { part: Part::of(facts, [], []), uses: BTreeMap::new() }
    }

    fn add(&mut self, part: &Part) {
        self.part.chains.add(&part.chains);
        self.part.udp.extend(part.udp.clone());
        self.part.table.add(&part.table);
        for name in part.table.shareable() {
            *self.uses.entry(name.into()).or_default() += 1;
        }
    }

    fn subtract(&mut self, part: &Part) {
        self.part.chains.subtract(&part.chains);
        part.udp.keys().for_each(|front| drop(self.part.udp.remove(front)));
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

/// The objects of one Service that are not among the new ones, and those that were not among the
/// old ones.
#[derive(Default)]
struct Changes<'a> {
    gone: Vec<&'a Object>,
    new: Vec<&'a Object>,
}

/// Makes a list equal to another one. Returns the old and the new objects between the beginning and
/// the end that both have: the others are not even cloned, which would touch the memory of each.
fn update<'a>(list: &mut Vec<Object>, new: &'a [Object]) -> (Vec<Object>, &'a [Object]) {
    let is_same = |(a, b): &(&Object, &Object)| a.is_same(b);
    let head = list.iter().zip(new).take_while(is_same).count();
    let tail = list[head..].iter().rev().zip(new[head..].iter().rev()).take_while(is_same).count();
    let (old, new) = (head..list.len() - tail, &new[head..new.len() - tail]);
    (list.splice(old, new.iter().cloned()).collect(), new)
}

/// The differences of two lists by Service. In order of keys, the lists are compared object by
/// object; in any other order, the differences also have objects that both lists have.
fn changes<'a>(mut old: &'a [Object], mut new: &'a [Object]) -> BTreeMap<Name, Changes<'a>> {
    let mut all: BTreeMap<Name, Changes<'a>> = BTreeMap::new();
    loop {
        let order = match (old.first(), new.first()) {
            (None, None) => return all,
            (Some(a), Some(b)) if a.is_same(b) => {
                (old, new) = (&old[1..], &new[1..]);
                continue;
            }
            (Some(a), Some(b)) => a.key().cmp(b.key()),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
        };
        if let Some((first, rest)) = old.split_first().filter(|_| order.is_le()) {
            old = rest;
            name_of(first).into_iter().for_each(|n| all.entry(n).or_default().gone.push(first));
        }
        if let Some((first, rest)) = new.split_first().filter(|_| order.is_ge()) {
            new = rest;
            name_of(first).into_iter().for_each(|n| all.entry(n).or_default().new.push(first));
        }
    }
}

/// The Service that an object is or belongs to.
fn name_of(object: &Object) -> Option<Name> {
    let key = object.key();
    if key.is::<Service>() {
        return Some((key.namespace.clone(), key.name.clone()));
    }
    if !key.is::<EndpointSlice>() {
        return None;
    }
    let service = object.meta().labels.as_ref()?.get(SERVICE_NAME_LABEL)?;
    Some((key.namespace.clone(), service.into()))
}
