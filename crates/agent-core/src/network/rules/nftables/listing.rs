//! The kernel's ruleset, as listed by `nft`.

use std::collections::{BTreeMap, BTreeSet};

use smol_str::SmolStr;

use super::{
    super::family::Family,
    contents::{CLIENTS, Collection, Contents, element, table},
};

/// The agent's table as `nft -n list ruleset` shows it; empty when there is none. Different nft
/// versions may print the same rule differently.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// By kind (`map`, `set`, `chain`) and name.
    parts: BTreeMap<(String, String), Part>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Part {
    /// The definition or the rules.
    lines: Vec<String>,
    elements: BTreeSet<String>,
}

impl Listing {
    /// Reads the table for a family from the output of nft, which may have other tables as well.
    pub fn parse(text: &str, family: Family) -> Self {
        let mut listing = Self::default();
        let head = format!("table {} {{", table(family));
        let lines = text.lines().skip_while(|line| *line != head).skip(1);
        let (mut part, mut in_elements) = (None, false);
        for line in lines.take_while(|line| *line != "}").map(str::trim) {
            let mut words = line.split(' ');
            let Some(key) = &part else {
                if let (Some(kind), Some(name), Some("{")) =
                    (words.next(), words.next(), words.next())
                {
                    let key = (kind.to_owned(), name.to_owned());
                    listing.parts.insert(key.clone(), Part::default());
                    part = Some(key);
                }
                continue;
            };
            let Some(found) = listing.parts.get_mut(key) else { continue };
            let elements = line.strip_prefix("elements = {");
            if let Some(line) = elements.or_else(|| in_elements.then_some(line)) {
                in_elements = !line.ends_with('}');
                let all = line.trim_end_matches('}').split(',').map(str::trim);
                found.elements.extend(all.filter(|e| !e.is_empty()).map(str::to_owned));
            } else if line == "}" {
                part = None;
            } else if !line.is_empty() {
                found.lines.push(line.to_owned());
            }
        }
        listing
    }

    /// Whether there is no table, or nothing in it.
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// The names of the chains, and the kinds and names of the maps and sets.
    pub(super) fn names(&self) -> (Vec<&str>, Vec<(&str, &str)>) {
        let all = self.parts.keys().map(|(kind, name)| (kind.as_str(), name.as_str()));
        let (chains, collections): (Vec<_>, Vec<_>) = all.partition(|(kind, _)| *kind == "chain");
        (chains.into_iter().map(|(_, name)| name).collect(), collections)
    }

    /// The chains, maps and sets of `want` that are missing here, and the chains with other rules.
    /// Rules are compared with an `earlier` listing of the same contents, if there is one.
    pub fn damaged_parts(&self, want: &Contents, earlier: Option<&Listing>) -> Vec<String> {
        let mut damaged = vec![];
        for (name, chain) in &want.chains {
            let lines = self.part("chain", name).map(|part| &part.lines);
            let before = earlier.and_then(|earlier| earlier.part("chain", name));
            let count = chain.rules.len() + usize::from(!chain.hook.is_empty());
            let is_intact = lines.is_some_and(|lines| {
                lines.len() == count && before.is_none_or(|before| before.lines == *lines)
            });
            if !is_intact {
                damaged.push(format!("chain {name}"));
            }
        }
        let missing = want.collections.iter().filter(|(name, c)| self.part(c.kind, name).is_none());
        damaged.extend(missing.map(|(name, c)| format!("{} {name}", c.kind)));
        damaged
    }

    /// The maps and sets of `want` that have other elements here, if this listing shows elements.
    pub fn damaged_elements(&self, want: &Contents) -> Vec<String> {
        let differs = |(name, wanted): &(&SmolStr, &Collection)| {
            let elements = wanted.elements.iter().map(|(key, data)| element(key, data));
            let elements: BTreeSet<String> = elements.collect();
            self.part(wanted.kind, name).is_none_or(|part| part.elements != elements)
        };
        let all = want.collections.iter().filter(|(name, _)| !name.starts_with(CLIENTS));
        all.filter(differs).map(|(name, wanted)| format!("{} {name}", wanted.kind)).collect()
    }

    fn part(&self, kind: &str, name: &str) -> Option<&Part> {
        self.parts.get(&(kind.to_owned(), name.to_owned()))
    }
}
