//! The PVC directories on the node and in its trash, kept in sync with the volumes that the servers
//! send. `agent_core::storage::trash` makes the decisions.

use std::io;

use agent_core::storage::{
    trash,
    trash::{Removal, Retention},
    volumes,
};
use model::{Objects, TrashedDir, VolumeDir};
use tokio::task::spawn_blocking;

use super::{claim_directories::ClaimDirectories, volume_limits::VolumeLimits};
use crate::clock;

/// The directories of PVCs, as last read from the disk.
pub(crate) struct Inventory {
    folders: ClaimDirectories,
    retention: Retention,
    held: Vec<VolumeDir>,
    trash: Vec<TrashedDir>,
    /// The reason why PVC sizes are not enforced; `None` if they are.
    why_unlimited: Option<String>,
    /// The sizes to which the directories are limited, by id.
    sizes: VolumeLimits,
}

impl Inventory {
    /// Completes what a crash has interrupted, and reads the directories.
    pub(crate) fn open(folders: ClaimDirectories, retention: Retention) -> Self {
        if let Err(error) = folders.recover(clock::now()) {
            tracing::error!(
                event = "interrupted work on volumes not completed", %error,
                "cannot finish interrupted volume operations; check the data directory"
            );
        }
        let why_unlimited = folders.why_unlimited();
        let (held, trash, sizes) = Default::default();
        let mut inventory = Self { folders, retention, held, trash, why_unlimited, sizes };
        inventory.read();
        inventory
    }

    /// The names for the node's status.
    pub(crate) fn report(&self) -> Vec<String> {
        trash::report(&self.held, &self.trash)
    }

    pub(crate) fn why_unlimited(&self) -> Option<&str> {
        self.why_unlimited.as_deref()
    }

    /// Reads the directories and the trash; returns whether they changed.
    pub(crate) fn read(&mut self) -> bool {
        let has_new_trash = replace(&mut self.trash, self.folders.list_trash(self.retention));
        self.read_held() || has_new_trash
    }

    /// Reads the directories outside the trash; returns whether they changed.
    pub(crate) fn read_held(&mut self) -> bool {
        replace(&mut self.held, self.folders.list())
    }

    /// Moves the directories of deleted volumes to the trash, and those of volumes that exist again
    /// out of it; returns whether a directory moved.
    pub(crate) async fn follow(&mut self, objects: &Objects) -> bool {
        let removals = trash::to_remove(objects, &self.held);
        let returns = trash::to_undelete(objects, &self.trash);
        if removals.is_empty() && returns.is_empty() {
            return false;
        }
        let folders = self.folders.clone();
        let moved = spawn_blocking(move || {
            removals.iter().for_each(|removal| remove(&folders, removal));
            returns.iter().for_each(|folder| undelete(&folders, folder));
        });
        if let Err(error) = moved.await {
            tracing::error!(
                event = "volumes not moved", %error,
                "cannot move volumes to or from the trash; check the data directory"
            );
        }
        self.read()
    }

    /// Limits the directories to the sizes of their PVCs, which may have grown. Runs in the
    /// background: setting a directory's first limit takes time proportional to its number of
    /// files.
    pub(crate) fn limit(&mut self, objects: &Objects) {
        if self.why_unlimited.is_some() {
            return;
        }
        if let Some(change) = self.sizes.change_to(volumes::sizes(objects, &self.held)) {
            let folders = self.folders.clone();
            spawn_blocking(move || change.apply(|id, bytes| folders.limit(id, bytes)));
        }
    }
}

/// Stores a list that was read; returns whether it differs. After an error the old list stays.
fn replace<T: PartialEq>(known: &mut Vec<T>, read: io::Result<Vec<T>>) -> bool {
    match read {
        Ok(list) => std::mem::replace(known, list) != *known,
        Err(error) => {
            tracing::warn!(
                event = "volumes not listed", %error,
                "cannot list the volumes on this node; keeping the previous list"
            );
            false
        }
    }
}

fn remove(folders: &ClaimDirectories, removal: &Removal) {
    let volume = &removal.folder;
    let removed = if removal.is_ephemeral {
        folders.remove(&volume.id)
    } else {
        folders.delete(&volume.id, removal.deleted_by.as_ref(), clock::now())
    };
    match removed {
        Ok(()) => tracing::info!(event = "volume removed", %volume, trash = !removal.is_ephemeral),
        Err(error) => tracing::warn!(event = "volume not removed", %volume, %error),
    }
}

fn undelete(folders: &ClaimDirectories, volume: &VolumeDir) {
    match folders.undelete(&volume.id) {
        Ok(()) => tracing::info!(event = "volume undeleted", %volume),
        Err(error) => tracing::warn!(
            event = "volume not undeleted", %volume, %error,
            "cannot restore a volume from the trash; check the data directory"
        ),
    }
}
