//! Finds the objects that a patch may change by their names, so that a list of patches does not
//! compare each patch with each object.

use std::collections::BTreeSet;

use super::resource::Resource;

/// The objects of a kustomization while a list of patches is applied. Positions are stable: deleted
/// objects leave the list when this value is dropped.
pub(super) struct NameIndex<'a> {
    set: &'a mut Vec<Resource>,
    /// Every current or earlier name with the position of its object. It is built for the second
    /// search, because one scan is cheaper than building it.
    names: Option<BTreeSet<(String, usize)>>,
    has_searched: bool,
    deleted: BTreeSet<usize>,
}

/// A condition that the current or an earlier name of an object must meet.
#[derive(Clone, Copy, Debug)]
pub(super) enum NameFilter<'a> {
    Exact(&'a str),
    Prefix(&'a str),
}

impl<'a> NameIndex<'a> {
    pub(super) fn new(set: &'a mut Vec<Resource>) -> Self {
        Self { set, names: None, has_searched: false, deleted: BTreeSet::new() }
    }

    /// The positions, in order, of all objects that pass the filter, and possibly of others.
    pub(super) fn candidates(&mut self, filter: NameFilter<'_>) -> Vec<usize> {
        let (NameFilter::Exact(start) | NameFilter::Prefix(start)) = filter;
        let is_present = |position: &usize| !self.deleted.contains(position);
        if start.is_empty() || !std::mem::replace(&mut self.has_searched, true) {
            return (0..self.set.len()).filter(is_present).collect();
        }
        let names = self.names.get_or_insert_with(|| all_names(self.set));
        let passes = |name: &str| match filter {
            NameFilter::Exact(exact) => name == exact,
            NameFilter::Prefix(prefix) => name.starts_with(prefix),
        };
        let found = names.range((start.to_owned(), 0)..).take_while(|(name, _)| passes(name));
        let positions: BTreeSet<usize> = found.map(|(_, position)| *position).collect();
        positions.into_iter().filter(is_present).collect()
    }

    pub(super) fn get(&self, position: usize) -> &Resource {
        &self.set[position]
    }

    /// Changes an object, which may give it another name.
    pub(super) fn change<T>(
        &mut self,
        position: usize,
        change: impl FnOnce(&mut Resource) -> T,
    ) -> T {
        let result = change(&mut self.set[position]);
        if let Some(names) = &mut self.names {
            names.insert((self.set[position].name().to_owned(), position));
        }
        result
    }

    pub(super) fn delete(&mut self, position: usize) {
        self.deleted.insert(position);
    }
}

impl Drop for NameIndex<'_> {
    fn drop(&mut self) {
        if !self.deleted.is_empty() {
            let mut is_kept = (0..self.set.len()).map(|position| !self.deleted.contains(&position));
            self.set.retain(|_| is_kept.next() == Some(true));
        }
    }
}

fn all_names(set: &[Resource]) -> BTreeSet<(String, usize)> {
    let each = set.iter().enumerate().flat_map(|(position, resource)| {
        let names = resource.earlier_names().into_iter().chain([resource.name()]);
        names.map(move |name| (name.to_owned(), position))
    });
    each.collect()
}
