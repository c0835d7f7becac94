//! Coverage statistics of simulated clusters.

use std::{collections::BTreeMap, fmt};

/// How often each event happened, and each state of a commit was reached.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    /// The events, by their kind.
    pub events: BTreeMap<&'static str, u64>,
    /// The states of commits.
    pub states: BTreeMap<&'static str, u64>,
    /// The commands of the runs, by their verb.
    pub commands: BTreeMap<String, u64>,
}

impl Coverage {
    /// Adds the coverage of another run.
    pub fn add(&mut self, other: &Self) {
        add(&mut self.events, &other.events);
        add(&mut self.states, &other.states);
        add(&mut self.commands, &other.commands);
    }
}

fn add<K: Clone + Ord>(all: &mut BTreeMap<K, u64>, more: &BTreeMap<K, u64>) {
    more.iter().for_each(|(name, count)| *all.entry(name.clone()).or_default() += count);
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let part = |f: &mut fmt::Formatter<'_>, title: &str, lines: Vec<(&str, u64)>| {
            writeln!(f, "{title}")?;
            lines.into_iter().try_for_each(|(name, count)| writeln!(f, "  {count:>12}  {name}"))
        };
        part(f, "events", self.events.iter().map(|(name, n)| (*name, *n)).collect())?;
        part(f, "commit states", self.states.iter().map(|(name, n)| (*name, *n)).collect())?;
        part(f, "commands", self.commands.iter().map(|(name, n)| (name.as_str(), *n)).collect())
    }
}
