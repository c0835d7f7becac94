//! The counters of a source, for metrics.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, PoisonError, atomic::AtomicU64},
};

use model::Key;

/// The fetch counters, for metrics.
#[derive(Debug, Default)]
pub struct FetchStats {
    /// The number of successful fetches.
    pub answers: AtomicU64,
    /// The number of failed fetches.
    pub failures: AtomicU64,
}

/// The number of restored objects of each kind.
#[derive(Debug, Default)]
pub(crate) struct DriftStats(Mutex<BTreeMap<String, u64>>);

impl DriftStats {
    /// The number of restored objects of each kind.
    pub(crate) fn corrected(&self) -> BTreeMap<String, u64> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn count(&self, gone: &BTreeSet<Key>) {
        let mut corrected = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for key in gone {
            *corrected.entry(key.kind.to_string()).or_default() += 1;
        }
    }
}
