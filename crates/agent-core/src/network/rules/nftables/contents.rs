//! The contents of the table as a value, and the text that changes one value into another.

use std::fmt::{self, Write as _};

use imbl::{OrdMap, ordmap::DiffItem};
use smol_str::SmolStr;

use super::{super::family::Family, listing::Listing};

/// The name of the agent's table in each family.
pub const TABLE_NAME: &str = "mainstay";

/// The nftables family and the name of the agent's table for a family of addresses. Everything in
/// the table belongs to the agent.
pub fn table(family: Family) -> &'static str {
    match family {
        Family::Ipv4 => "ip mainstay",
        Family::Ipv6 => "ip6 mainstay",
    }
}

/// The name prefix of the sets that the kernel itself populates: the clients of an endpoint.
pub(super) const CLIENTS: &str = "clients-";

/// A map or a set of the table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Collection {
    /// `map` or `set`.
    pub(super) kind: &'static str,
    /// `type ipv4_addr . ipv4_addr`
    pub(super) definition: SmolStr,
    /// The data by key, both as `nft -n` prints them; elements of sets have no data.
    pub(super) elements: OrdMap<String, String>,
}

/// A chain of the table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Chain {
    /// The netfilter hook of the chain; empty for a chain that is only reached from other chains.
    pub(super) hook: &'static str,
    pub(super) rules: Vec<String>,
}

/// The contents of the agent's table. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    pub(super) family: Family,
    pub(super) collections: OrdMap<SmolStr, Collection>,
    pub(super) chains: OrdMap<SmolStr, Chain>,
}

impl Contents {
    /// A table for a family, without maps, sets and chains.
    pub(super) fn new(family: Family) -> Self {
        Self { family, ..Self::default() }
    }

    /// Adds a map or a set without elements, unless it is there.
    pub(super) fn declare(
        &mut self,
        kind: &'static str,
        name: impl Into<SmolStr>,
        definition: impl Into<SmolStr>,
    ) {
        let empty = || Collection { kind, definition: definition.into(), elements: OrdMap::new() };
        self.collections.entry(name.into()).or_insert_with(empty);
    }

    /// Adds an element, unless there is one with this key.
    pub(super) fn put(&mut self, collection: &str, key: String, data: impl Into<String>) {
        let collection = self.collections.get_mut(collection).expect("collections are declared");
        collection.elements.entry(key).or_insert_with(|| data.into());
    }

    /// Sets the rules of a chain.
    pub(super) fn chain(
        &mut self,
        name: impl Into<SmolStr>,
        hook: &'static str,
        rules: Vec<String>,
    ) {
        self.chains.insert(name.into(), Chain { hook, rules });
    }

    /// Adds the maps, sets, elements and chains of another table.
    pub(in crate::network::rules) fn add(&mut self, other: &Contents) {
        for (name, added) in &other.collections {
            if !self.collections.contains_key(name) {
                self.collections.insert(name.clone(), added.clone());
            } else if !added.elements.is_empty()
                && let Some(own) = self.collections.get_mut(name)
            {
                own.elements.extend(added.elements.clone());
            }
        }
        self.chains.extend(other.chains.clone());
    }

    /// Removes the elements, chains and client sets of another table, except the
    /// [`shareable`](Self::shareable) ones that others still need.
    pub(in crate::network::rules) fn subtract(
        &mut self,
        other: &Contents,
        is_needed: impl Fn(&str) -> bool,
    ) {
        for (name, removed) in &other.collections {
            if name.starts_with(CLIENTS) {
                self.collections.remove(name);
            } else if let Some(own) = self.collections.get_mut(name) {
                let keys = removed.elements.keys().filter(|key| !is_needed(key));
                keys.for_each(|key| drop(own.elements.remove(key)));
            }
        }
        let chains = other.chains.keys().filter(|name| !is_needed(name));
        chains.for_each(|name| drop(self.chains.remove(name)));
    }

    /// The chains and elements that the tables of different Services may have in common.
    pub(in crate::network::rules) fn shareable(&self) -> impl Iterator<Item = &str> {
        let hairpin = self.collections.get("hairpin").into_iter();
        let hairpin = hairpin.flat_map(|set| set.elements.keys().map(String::as_str));
        self.chains.keys().map(SmolStr::as_str).chain(hairpin)
    }

    /// Whether both have the same chains with the same rules.
    pub fn has_chains_of(&self, other: &Contents) -> bool {
        self.chains == other.chains
    }

    pub(super) fn has_chain(&self, name: &str) -> bool {
        self.chains.contains_key(name)
    }

    /// The number of elements in all maps and sets.
    pub fn element_count(&self) -> usize {
        self.collections.values().map(|collection| collection.elements.len()).sum()
    }

    /// The input for `nft -f -` that replaces the table's current contents with these. The client
    /// sets of remaining endpoints are preserved.
    pub fn replace(&self, found: &Listing) -> String {
        let mut kept = Contents::new(self.family);
        let (table, mut text) = (table(self.family), Text::new(self.family));
        text.line(format_args!("add table {table}"));
        let (chains, collections) = found.names();
        chains.iter().for_each(|name| text.line(format_args!("flush chain {table} {name}")));
        let mut gone = vec![];
        for (kind, name) in collections {
            match self.collections.get_key_value(name) {
                Some((name, wanted)) if name.starts_with(CLIENTS) && wanted.kind == kind => {
                    kept.collections.insert(name.clone(), wanted.clone());
                }
                _ => gone.push((kind, name)),
            }
        }
        // An element may reference a chain, so it must be deleted before the chain.
        gone.iter().for_each(|(kind, name)| text.line(format_args!("flush {kind} {table} {name}")));
        chains.iter().for_each(|name| text.line(format_args!("delete chain {table} {name}")));
        gone.iter()
            .for_each(|(kind, name)| text.line(format_args!("delete {kind} {table} {name}")));
        text.text + &diff(&kept, self)
    }

    /// The input for `nft -f -` that rewrites some elements of each map and set: `count` of them
    /// starting at index `from`, wrapping around at the end. The kernel rejects it if one of them
    /// is missing.
    pub fn rewrite(&self, from: usize, count: usize) -> String {
        let mut text = Text::new(self.family);
        for (name, collection) in &self.collections {
            let len = collection.elements.len();
            let circle = collection.elements.iter().cycle();
            let some: Vec<_> = circle.skip(from % len.max(1)).take(count.min(len)).collect();
            text.delete(name, some.iter().map(|(key, _)| *key));
            text.add(name, some);
        }
        text.text
    }
}

/// The input for `nft -f -` that changes `old` into `new` in one transaction: packets see either
/// all of the old contents or all of the new. Empty when both are equal. Data that both share in
/// memory is not compared.
pub fn diff(old: &Contents, new: &Contents) -> String {
    let (table, mut text) = (table(new.family), Text::new(new.family));
    for (name, Collection { kind, definition, .. }) in &new.collections {
        if !old.collections.contains_key(name) {
            text.line(format_args!("add {kind} {table} {name} {{ {definition}; }}"));
        }
    }
    let (mut gone, mut flushed, mut written) = (vec![], vec![], vec![]);
    for change in old.chains.diff(&new.chains) {
        match change {
            DiffItem::Add(name, chain) => {
                let hook = chain.hook;
                let hook = if hook.is_empty() { String::new() } else { format!(" {{ {hook}; }}") };
                text.line(format_args!("add chain {table} {name}{hook}"));
                written.push((name, chain));
            }
            DiffItem::Update { new: (name, chain), .. } => {
                flushed.push(name);
                written.push((name, chain));
            }
            DiffItem::Remove(name, _) => {
                flushed.push(name);
                gone.push(name);
            }
        }
    }
    let nothing = OrdMap::new();
    for (name, before) in &old.collections {
        let after = new.collections.get(name).map_or(&nothing, |c| &c.elements);
        text.delete(
            name,
            before.elements.diff(after).filter_map(|change| match change {
                DiffItem::Remove(key, _) | DiffItem::Update { old: (key, _), .. } => Some(key),
                DiffItem::Add(..) => None,
            }),
        );
    }
    flushed.iter().for_each(|name| text.line(format_args!("flush chain {table} {name}")));
    for (name, chain) in written {
        let rules = chain.rules.iter();
        rules.for_each(|rule| text.line(format_args!("add rule {table} {name} {rule}")));
    }
    for (name, after) in &new.collections {
        let before = old.collections.get(name).map_or(&nothing, |c| &c.elements);
        text.add(
            name,
            before.diff(&after.elements).filter_map(|change| match change {
                DiffItem::Add(key, data) | DiffItem::Update { new: (key, data), .. } => {
                    Some((key, data))
                }
                DiffItem::Remove(..) => None,
            }),
        );
    }
    gone.iter().for_each(|name| text.line(format_args!("delete chain {table} {name}")));
    for (name, Collection { kind, .. }) in &old.collections {
        if !new.collections.contains_key(name) {
            text.line(format_args!("delete {kind} {table} {name}"));
        }
    }
    text.text
}

/// An element as `nft -n` prints it.
pub(super) fn element(key: &str, data: &str) -> String {
    if data.is_empty() { key.to_owned() } else { format!("{key} : {data}") }
}

/// The input of `nft -f -`, line by line.
struct Text {
    table: &'static str,
    text: String,
}

impl Text {
    fn new(family: Family) -> Self {
        Self { table: table(family), text: String::new() }
    }

    fn line(&mut self, line: fmt::Arguments<'_>) {
        let text = &mut self.text;
        text.write_fmt(line)
            .and_then(|()| text.write_char('\n'))
            .expect("writing to a String cannot fail");
    }

    fn delete<'a>(&mut self, name: &str, keys: impl IntoIterator<Item = &'a String>) {
        self.elements("delete", name, keys.into_iter().cloned());
    }

    fn add<'a>(
        &mut self,
        name: &str,
        elements: impl IntoIterator<Item = (&'a String, &'a String)>,
    ) {
        self.elements("add", name, elements.into_iter().map(|(key, data)| element(key, data)));
    }

    /// One element on each line, because an error of nft shows the whole line.
    fn elements(&mut self, verb: &str, name: &str, elements: impl Iterator<Item = String>) {
        let mut elements = elements.peekable();
        if elements.peek().is_none() {
            return;
        }
        let table = self.table;
        self.line(format_args!("{verb} element {table} {name} {{"));
        elements.for_each(|element| self.line(format_args!("{element},")));
        self.line(format_args!("}}"));
    }
}
