//! The encoded watch events of recent changes, which all watchers share.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, OnceLock, PoisonError},
};

use axum::body::Bytes;
use model::Revision;

/// Changes whose lines are kept. Watchers that read steadily are at most a few changes behind.
const LINES_MAX: usize = 1024;

/// Lines by revision, written by the first watcher that needs them.
#[derive(Default)]
pub(crate) struct Lines(Mutex<BTreeMap<Revision, Arc<ChangeLines>>>);

/// The lines of one change.
#[derive(Default)]
pub(super) struct ChangeLines {
    pub(super) added: OnceLock<Bytes>,
    pub(super) modified: OnceLock<Bytes>,
    pub(super) deleted: OnceLock<Bytes>,
}

impl Lines {
    pub(super) fn of(&self, revision: Revision) -> Arc<ChangeLines> {
        // A panic while the lock is held leaves a map of complete lines.
        let mut lines = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let written = lines.entry(revision).or_default().clone();
        while lines.len() > LINES_MAX {
            lines.pop_first();
        }
        written
    }
}
