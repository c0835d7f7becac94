//! The journal as the state machine of a Raft log.

use std::{path::PathBuf, time::Duration};

use replication_core::{command::Outcome, decode, encode, journal::Journal};
use tokio::sync::watch;

/// Readers are notified once for each batch of entries.
#[derive(Clone, Default)]
pub(crate) struct Machine(pub(super) watch::Sender<Journal>);

impl raft::StateMachine for Machine {
    type Response = Vec<Outcome>;

    const IS_ALWAYS_ENCRYPTED: bool = true;

    fn apply(&mut self, _index: u64, _term: u64, entry: &[u8]) -> Result<Vec<Outcome>, String> {
        let (batch, mut outcomes) = (decode(entry)?, Vec::new());
        self.0.send_if_modified(|journal| {
            outcomes = journal.apply(batch);
            false
        });
        Ok(outcomes)
    }

    fn applied_batch(&mut self, _index: u64) {
        self.0.send_modify(|_| {});
    }

    fn snapshot(&self) -> Box<dyn FnOnce() -> Vec<u8> + Send> {
        let journal = self.0.borrow().clone();
        Box::new(move || encode(&journal))
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), String> {
        decode(snapshot).map(|journal| drop(self.0.send_replace(journal)))
    }

    fn digest(&self) -> u64 {
        self.0.borrow().last()
    }
}

/// The settings of a log. A node may have many, so its segments and reserve are small.
pub(super) fn config(directory: PathBuf, node: &str) -> raft::Config {
    raft::Config {
        timeout: Duration::from_secs(2),
        join_timeout: Duration::from_secs(60),
        snapshot_entries: 50_000,
        keep_entries: 200,
        segment_bytes: 4 << 20,
        ..raft::Config::new(directory, node)
    }
}
