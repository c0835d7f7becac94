//! The PVC directories on a machine with their contents, and its trash.
//!
//! Every container that starts writes one row to each directory of its pod. The simulation
//! remembers all rows, so it can detect when a directory has lost one.

use std::collections::BTreeMap;

use agent_core::{
    Assignment,
    runtime::Error,
    storage::{trash, trash::Retention, volumes::Source},
};
use model::{Objects, Timestamp, TrashedDir, VolumeDir};

/// The rows of a directory: for each, the name of the pod that wrote it.
pub(super) type Rows = Vec<String>;

/// The disk with PVC data. Nothing expires: no run lasts as long as the trash retention.
#[derive(Debug, Default)]
pub(super) struct Storage {
    pub(super) folders: BTreeMap<VolumeDir, Rows>,
    pub(super) trash: BTreeMap<TrashedDir, Rows>,
    /// All rows ever written on this machine, except those in per-pod volumes that no longer exist.
    /// This is not on the disk.
    pub(super) written: BTreeMap<VolumeDir, Rows>,
}

impl Storage {
    fn held(&self) -> Vec<VolumeDir> {
        self.folders.keys().cloned().collect()
    }

    fn trashed(&self) -> Vec<TrashedDir> {
        self.trash.keys().cloned().collect()
    }

    /// The names for the node's status.
    pub(super) fn report(&self) -> Vec<String> {
        trash::report(&self.held(), &self.trashed())
    }

    /// Creates the directories of a pod, unless they have had data before.
    pub(super) fn prepare(&mut self, want: &Assignment) -> Result<(), Error> {
        for (folder, must_exist) in directories_of(want) {
            let had_data = must_exist || self.trash.keys().any(|one| one.folder == *folder);
            if had_data && !self.folders.contains_key(folder) {
                return Err(missing(folder));
            }
            self.folders.entry(folder.clone()).or_default();
        }
        Ok(())
    }

    /// Checks that the directories of a pod can be mounted into a new container.
    pub(super) fn mount(&self, want: &Assignment) -> Result<(), Error> {
        let absent = directories_of(want).find(|(folder, _)| !self.folders.contains_key(folder));
        absent.map_or(Ok(()), |(folder, _)| Err(missing(folder)))
    }

    /// Writes a row to each directory of a pod.
    pub(super) fn write(&mut self, want: &Assignment) {
        for (folder, _) in directories_of(want) {
            if let Some(rows) = self.folders.get_mut(folder) {
                rows.push(want.key.name.to_string());
                self.written.entry(folder.clone()).or_default().push(want.key.name.to_string());
            }
        }
    }

    /// Moves directories into and out of the trash, as the agent does for the volumes that it
    /// receives.
    pub(super) fn follow(&mut self, objects: &Objects, now: Timestamp) {
        let returns = trash::to_undelete(objects, &self.trashed());
        let returns = self.trash.extract_if(.., |trashed, _| returns.contains(&trashed.folder));
        self.folders.extend(returns.map(|(trashed, rows)| (trashed.folder, rows)));
        for removal in trash::to_remove(objects, &self.held()) {
            let rows = self.folders.remove(&removal.folder).unwrap_or_default();
            if removal.is_ephemeral {
                self.written.remove(&removal.folder);
                continue;
            }
            let trashed = TrashedDir {
                deleted_at: now,
                expires_at: now + Retention::default().0,
                folder: removal.folder,
                deleted_by: removal.deleted_by,
            };
            self.trash.insert(trashed, rows);
        }
    }

    /// Replaces the disk by an empty one.
    pub(super) fn lose(&mut self) {
        self.folders.clear();
        self.trash.clear();
    }
}

/// The directories of a pod, each with whether it must already exist.
fn directories_of(want: &Assignment) -> impl Iterator<Item = (&VolumeDir, bool)> {
    want.volumes.iter().filter_map(|volume| match &volume.source {
        Ok(Source::SourceDirectory { folder, must_exist, .. }) => Some((folder, *must_exist)),
        _ => None,
    })
}

fn missing(folder: &VolumeDir) -> Error {
    Error::Refused(format!("the data of PVC {} is missing", folder.claim))
}
