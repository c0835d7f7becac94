//! Writes the desired state to disk soon after it changes.
//!
//! The file contains all objects. A change that affects only Services is written in the background,
//! with a delay that grows with the file: endpoints change constantly, and their rules must not
//! wait for a disk.

use std::{future::pending, io, time::Duration};

use tokio::{
    task::{JoinHandle, spawn_blocking},
    time::{Instant, sleep_until},
};

use agent_core::DesiredState;

use super::cache::Cache;

/// The time for which changes are collected.
const SAVE_AFTER: Duration = Duration::from_millis(200);

/// With a large file, changes of Services are collected for this time per object.
const SAVE_AFTER_PER_OBJECT: Duration = Duration::from_micros(50);

/// The changes that are not on the disk yet.
pub(crate) struct Saver {
    cache: Cache,
    /// The time of the next write; `None` without a change.
    due: Option<Instant>,
    /// Whether the agent waits for the next write: after a crash it would remove a pod that the
    /// file does not have.
    is_awaited: bool,
    writing: Option<JoinHandle<io::Result<()>>>,
}

impl Saver {
    pub(crate) fn new(cache: Cache) -> Self {
        Self { cache, due: None, is_awaited: false, writing: None }
    }

    /// Records any change.
    pub(crate) fn changed(&mut self) {
        self.is_awaited = true;
        self.write_within(SAVE_AFTER);
    }

    /// Records a change that affects only Services or their endpoints.
    pub(crate) fn services_changed(&mut self, known: &DesiredState) {
        let count = u32::try_from(known.objects.count()).unwrap_or(u32::MAX);
        self.write_within(SAVE_AFTER.max(SAVE_AFTER_PER_OBJECT * count));
    }

    fn write_within(&mut self, time: Duration) {
        let at = Instant::now() + time;
        self.due = Some(self.due.map_or(at, |due| due.min(at)));
    }

    /// Waits until it is time to [`save`](Self::save). Cancel-safe.
    pub(crate) async fn due(&mut self) {
        self.written().await;
        match self.due {
            Some(at) => sleep_until(at).await,
            None => pending().await,
        }
    }

    /// Writes the state if it has changed.
    pub(crate) async fn save(&mut self, known: &DesiredState) {
        self.written().await;
        if self.due.take().is_some() {
            let (cache, known) = (self.cache.clone(), known.clone());
            self.writing = Some(spawn_blocking(move || cache.save(&known)));
        }
        if std::mem::take(&mut self.is_awaited) {
            self.written().await;
        }
    }

    /// Waits for the last write to finish. A failed write becomes due again.
    pub(crate) async fn written(&mut self) {
        let Some(writing) = &mut self.writing else { return };
        let result = writing.await.unwrap_or_else(|panic| Err(panic.into()));
        self.writing = None;
        if let Err(error) = result {
            tracing::warn!(
                event = "cache not written", %error,
                "cannot save the desired state of the node to disk; will retry"
            );
            self.changed();
        }
    }
}

#[cfg(test)]
mod tests {
    use model::Revision;

    use super::*;

    #[tokio::test]
    async fn a_write_that_fails_is_repeated_with_the_newest_state() {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path().join("agent");
        let cache = Cache::new(&dir, folder.path());
        let (mut saver, mut known) = (Saver::new(cache.clone()), DesiredState::default());
        std::fs::write(&dir, "in place of the folder").unwrap();
        saver.services_changed(&known);
        saver.save(&known).await;
        saver.due().await;
        std::fs::remove_file(&dir).unwrap();
        std::fs::create_dir(&dir).unwrap();
        known.generation = Revision(7);
        saver.save(&known).await;
        assert_eq!(cache.load().unwrap().unwrap().known.generation, Revision(7));
        assert_eq!(saver.due, None);
    }
}
