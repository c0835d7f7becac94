//! Erases directories from the node's trash, as `agent_core::storage::trash` decides.

use std::{io, os::unix::fs::MetadataExt, path::Path};

use agent_core::storage::{trash, trash::Retention};
use tokio::task::{JoinHandle, spawn_blocking};

use crate::{clock, storage::claim_directories::ClaimDirectories};

/// Empties the trash.
pub(super) struct Eraser {
    folders: ClaimDirectories,
    retention: Retention,
    /// The deletion of the files of erased directories; there may be millions.
    sweep: Option<JoinHandle<()>>,
}

impl Eraser {
    pub(super) fn new(folders: ClaimDirectories, retention: Retention) -> Self {
        Self { folders, retention, sweep: None }
    }

    /// Erases the expired directories; their files are deleted in the background.
    pub(super) fn erase_expired(&mut self) {
        if self.sweep.as_ref().is_none_or(JoinHandle::is_finished) {
            let (folders, retention) = (self.folders.clone(), self.retention);
            self.sweep = Some(spawn_blocking(move || {
                log_failure(erase(&folders, retention, false).map(drop));
            }));
        }
    }

    /// Frees space and waits for it: finishes a deletion in progress, or else erases the oldest
    /// directory. Returns false when there is nothing left to free.
    pub(super) async fn free_space(&mut self) -> bool {
        if let Some(sweep) = self.sweep.take() {
            log_failure(sweep.await.map_err(io::Error::other));
            return true;
        }
        let (folders, retention) = (self.folders.clone(), self.retention);
        let erased = spawn_blocking(move || erase(&folders, retention, true)).await;
        let erased = erased.map_err(io::Error::other).flatten();
        let has_erased = erased.as_ref().is_ok_and(|count| *count > 0);
        log_failure(erased.map(drop));
        has_erased
    }

    /// Whether the trash is on the file system that has `path`.
    pub(super) fn shares_disk_with(&self, path: &Path) -> bool {
        let device = |path: &Path| path.metadata().ok().map(|meta| meta.dev());
        device(self.folders.root()).is_some_and(|own| device(path) == Some(own))
    }
}

/// Erases all expired directories, or only the oldest one for lack of space; returns their number.
fn erase(folders: &ClaimDirectories, retention: Retention, lacks_space: bool) -> io::Result<usize> {
    let (all, now) = (folders.list_trash(retention)?, clock::now());
    let most = if lacks_space { 1 } else { all.len() };
    let due = (0..most).map_while(|skipped| trash::to_erase(all.get(skipped..)?, lacks_space, now));
    let mut count = 0;
    for volume in due {
        folders.erase(&volume.id)?;
        let reason = if lacks_space { "the disk is nearly full" } else { "it has expired" };
        tracing::info!(event = "volume erased from the trash", %volume, reason);
        count += 1;
    }
    folders.sweep().map(|()| count)
}

fn log_failure(result: io::Result<()>) {
    if let Err(error) = result {
        tracing::warn!(
            event = "trash not emptied", %error,
            "cannot erase deleted volumes from the trash; they still use disk space"
        );
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use model::VolumeDir;

    use super::*;

    #[tokio::test]
    async fn trash_erases_expired_directories_first_then_the_oldest() {
        let dir = tempfile::tempdir().unwrap();
        let folders = ClaimDirectories::new(dir.path());
        let retention = Retention(Duration::from_secs(3600));
        for (id, age_seconds) in [("new", 10), ("expired", 7200), ("old", 1800)] {
            let (namespace, claim) = ("shop".to_owned(), "data".to_owned());
            folders.make(&VolumeDir { namespace, claim, id: id.to_owned() }).unwrap();
            folders.delete(id, None, clock::now().plus_seconds(-age_seconds)).unwrap();
        }
        let mut eraser = Eraser::new(folders.clone(), retention);
        assert!(
            eraser.shares_disk_with(dir.path()) && !eraser.shares_disk_with(Path::new("/proc"))
        );
        eraser.erase_expired();
        for left in [&["old", "new"][..], &["new"], &[]] {
            assert!(eraser.free_space().await);
            let trash = folders.list_trash(retention).unwrap();
            assert_eq!(trash.iter().map(|one| &one.folder.id).collect::<Vec<_>>(), left);
        }
        assert!(!eraser.free_space().await);
        assert_eq!(std::fs::read_dir(dir.path().join("removed")).unwrap().count(), 0);
    }
}
