//! Chains as values, and the text that changes one set of chains into another.

use std::{collections::BTreeMap, fmt, fmt::Write as _, sync::Arc};

use imbl::{OrdMap, ordmap::DiffItem};
use smol_str::SmolStr;

/// A table of iptables to which the agent writes. The order is the order of loading: the rule that
/// rejects a Service without endpoints is added before its address translation is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Table {
    /// `raw`: before connection tracking.
    Raw,
    /// `filter`: accept, reject, drop.
    Filter,
    /// `nat`: address translation, only for the first packet of a connection.
    Nat,
}

impl Table {
    /// All tables, in the order of loading.
    pub const ALL: [Table; 3] = [Table::Raw, Table::Filter, Table::Nat];

    /// The name on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Table::Raw => "raw",
            Table::Filter => "filter",
            Table::Nat => "nat",
        }
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A chain of a table.
pub type ChainKey = (Table, SmolStr);

/// The rules of a chain, each without its `-A CHAIN `.
pub type Rules = Arc<[String]>;

/// All chains of the agent in iptables, without the jumps from built-in chains (see
/// [`JUMPS`](super::JUMPS)). Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ruleset {
    chains: OrdMap<ChainKey, Rules>,
}

impl Ruleset {
    /// Sets the rules of a chain; a chain may be empty.
    pub(super) fn put(&mut self, table: Table, chain: impl Into<SmolStr>, rules: Vec<String>) {
        self.chains.insert((table, chain.into()), rules.into());
    }

    /// All chains with their rules, in order.
    pub fn chains(&self) -> &OrdMap<ChainKey, Rules> {
        &self.chains
    }

    /// Adds the chains of another set.
    pub(super) fn add(&mut self, other: &Ruleset) {
        let chains = other.chains.iter();
        chains.for_each(|(key, rules)| drop(self.chains.insert(key.clone(), rules.clone())));
    }

    /// Removes the chains of another set.
    pub(super) fn subtract(&mut self, other: &Ruleset) {
        other.chains.keys().for_each(|key| drop(self.chains.remove(key)));
    }

    /// The number of rules in all chains.
    pub fn rule_count(&self) -> usize {
        self.chains.values().map(|rules| rules.len()).sum()
    }

    /// The input of `iptables-restore --noflush` that writes all chains and replaces their earlier
    /// rules.
    pub fn to_restore(&self) -> String {
        diff(&Ruleset::default(), self)
    }

    /// The input that writes the chains of `only` again and removes the chains of `stale`. Chains
    /// of `only` that the set does not have are ignored.
    pub fn to_restore_of<'a>(
        &'a self,
        only: impl IntoIterator<Item = &'a ChainKey>,
        stale: impl IntoIterator<Item = &'a ChainKey>,
    ) -> String {
        let load = only.into_iter().filter_map(|key| self.chains.get_key_value(key));
        write_text(&load.collect(), &stale.into_iter().collect())
    }
}

/// The input of `iptables-restore --noflush` that changes the chains of `old` into those of `new`,
/// and no other chains. New and changed chains are written whole; missing chains are emptied and
/// deleted. Empty when both sets are equal. Loading one chain takes about 50 ms. Loading 5,000
/// Services takes 1.5 s, and 20 s with kube-proxy's four chains for each Service.
pub fn diff(old: &Ruleset, new: &Ruleset) -> String {
    let (mut load, mut stale) = (BTreeMap::new(), vec![]);
    for change in old.chains.diff(&new.chains) {
        match change {
            DiffItem::Add(key, rules) | DiffItem::Update { new: (key, rules), .. } => {
                load.insert(key, rules);
            }
            DiffItem::Remove(key, _) => stale.push(key),
        }
    }
    write_text(&load, &stale)
}

/// Writes one section for each table with changes.
fn write_text(load: &BTreeMap<&ChainKey, &Rules>, stale: &Vec<&ChainKey>) -> String {
    let mut text = String::new();
    for table in Table::ALL {
        let load: Vec<_> = load.iter().filter(|((t, _), _)| *t == table).collect();
        let stale: Vec<_> = stale.iter().filter(|(t, _)| *t == table).map(|(_, c)| c).collect();
        if load.is_empty() && stale.is_empty() {
            continue;
        }
        let mut line = |line: fmt::Arguments<'_>| {
            text.write_fmt(line)
                .and_then(|()| text.write_char('\n'))
                .expect("writing to a String cannot fail")
        };
        line(format_args!("*{table}"));
        // With --noflush, a line with a chain's name creates the chain or empties it.
        load.iter().for_each(|((_, chain), _)| line(format_args!(":{chain} - [0:0]")));
        stale.iter().for_each(|chain| line(format_args!(":{chain} - [0:0]")));
        for ((_, chain), rules) in &load {
            rules.iter().for_each(|rule| line(format_args!("-A {chain} {rule}")));
        }
        stale.iter().for_each(|chain| line(format_args!("-X {chain}")));
        line(format_args!("COMMIT"));
    }
    text
}
