//! Re-encrypts data that was encrypted with an older key, or that an earlier release wrote
//! unencrypted, until the older keys are no longer needed.
//!
//! Snapshots are rewritten. The log is not: a snapshot replaces its older entries.

use std::{
    io,
    sync::{Weak, atomic::Ordering},
    time::Duration,
};

use openraft::rt::WatchReceiver;

use super::{
    ENCRYPTED_SINCE, Error, StateMachine,
    node::{Inner, RaftNode, stopped},
};

/// The interval between checks of the key file and of the data that needs older keys.
const EVERY: Duration = Duration::from_secs(5);

/// The delay before the next check while a step is in progress.
const SOON: Duration = Duration::from_millis(500);

/// The next step toward retiring older keys.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// Nothing needs an older key.
    Nothing,
    /// Something else has to happen first.
    Wait,
    /// A snapshot has to cover the entries.
    Snapshot,
    /// The entries up to this index, which a snapshot covers, must be purged.
    Purge(u64),
}

/// The next step for a log whose entries up to `older` need older keys.
fn next(older: Option<u64>, snapshot: Option<u64>, applied: Option<u64>) -> Step {
    match (older, snapshot) {
        (None, _) => Step::Nothing,
        (Some(older), Some(covered)) if covered >= older => Step::Purge(covered),
        _ if applied > snapshot => Step::Snapshot,
        _ => Step::Wait,
    }
}

/// Checks periodically until the node stops.
pub(super) async fn watch<M: StateMachine>(inner: Weak<Inner<M>>) {
    let mut problem = String::new();
    while let Some(node) = inner.upgrade().map(RaftNode) {
        let (found, pause) = match node.0.leave_older_keys().await {
            Ok(is_under_way) => (String::new(), if is_under_way { SOON } else { EVERY }),
            Err(error) => (text_of(&error), EVERY),
        };
        if found != problem && !found.is_empty() {
            tracing::error!(
                event = "keys of the log",
                error = found,
                "cannot finish rotating the encryption key of the Raft log; will retry"
            );
        }
        problem = found;
        drop(node);
        tokio::time::sleep(pause).await;
    }
}

fn text_of(error: &Error) -> String {
    match std::error::Error::source(error) {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}

impl<M: StateMachine> RaftNode<M> {
    /// Whether any data on disk still needs a key other than the newest, or is unencrypted.
    pub fn needs_older_keys(&self) -> bool {
        self.0.needs_older_keys.load(Ordering::Relaxed)
    }
}

impl<M: StateMachine> Inner<M> {
    /// Takes the next step; returns whether it continues in the background.
    async fn leave_older_keys(&self) -> Result<bool, Error> {
        let read = self.read_keys();
        if self.format.load(Ordering::Relaxed) >= ENCRYPTED_SINCE {
            self.keys.turn_on();
        }
        let at = "cannot re-encrypt the Raft log";
        let snapshots = self.snapshots.clone();
        let renewed = tokio::task::spawn_blocking(move || snapshots.leave_older_keys()).await;
        renewed.map_err(stopped)?.map_err(Error::io(at))?;
        let older = self.log.leave_older_keys().await.map_err(Error::io(at))?;
        let is_plain = self.keys.current().is_none();
        let before = self.needs_older_keys.swap(older.is_some() || is_plain, Ordering::Relaxed);
        let (snapshot, applied) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.snapshot.map(|id| id.index), metrics.last_applied.map(|id| id.index))
        };
        let trigger = self.raft.trigger();
        let step = next(older, snapshot, applied);
        let is_under_way = matches!(step, Step::Snapshot | Step::Purge(_));
        match step {
            Step::Nothing if !is_plain => {
                if before {
                    tracing::info!(event = "keys of the log", "older keys are no longer needed");
                }
                let (file, keys) = (self.config.key_file.clone(), self.keys.clone());
                let disk = self.config.disk.clone();
                let marked = tokio::task::spawn_blocking(move || file.mark_older(&keys, &*disk));
                marked
                    .await
                    .map_err(stopped)?
                    .map_err(Error::io("cannot mark older keys as unused"))?;
            }
            Step::Nothing | Step::Wait => {}
            Step::Snapshot => trigger.snapshot().await.map_err(stopped)?,
            Step::Purge(upto) => trigger.purge_log(upto).await.map_err(stopped)?,
        }
        read.map(|()| is_under_way)
    }

    /// Loads new keys from the file. If the file cannot be used, the log continues with the keys it
    /// has.
    fn read_keys(&self) -> Result<(), Error> {
        let file = &self.config.key_file;
        let at = format!("cannot read new keys from {}", file.path.display());
        let secrets = file.read().map_err(Error::io(&at))?;
        if !self.keys.newest_is_in(&secrets) {
            let why = "the active key is missing from the file: keep its line, and add the new key below it";
            return Err(Error::io(at)(io::Error::other(why)));
        }
        self.keys.extend(&secrets).map_err(Error::io(at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_purged_only_after_a_snapshot_covers_them() {
        assert_eq!(next(None, Some(7), Some(9)), Step::Nothing);
        assert_eq!(next(Some(8), None, Some(9)), Step::Snapshot);
        assert_eq!(next(Some(8), Some(7), Some(9)), Step::Snapshot);
        assert_eq!(next(Some(8), Some(8), Some(9)), Step::Purge(8));
        assert_eq!(next(Some(8), Some(9), Some(9)), Step::Purge(9));
        // Entries that were never committed: later ones will take their place.
        assert_eq!(next(Some(8), Some(7), Some(7)), Step::Wait);
        assert_eq!(next(Some(8), None, None), Step::Wait);
    }
}
