//! The folders of claims on a machine, and its trash.

use std::collections::BTreeSet;

use model::{Objects, Timestamp, TrashedFolder, VolumeFolder};
use node::{
    Assignment,
    machine::Error,
    trash::{self, Retention},
    volumes::Source,
};

/// The disk with the data of claims. Nothing expires: no run lasts as long as the trash.
#[derive(Debug, Default)]
pub(super) struct Storage {
    folders: BTreeSet<VolumeFolder>,
    trash: Vec<TrashedFolder>,
}

impl Storage {
    fn held(&self) -> Vec<VolumeFolder> {
        self.folders.iter().cloned().collect()
    }

    /// The names for the node's status.
    pub(super) fn report(&self) -> Vec<String> {
        trash::report(&self.held(), &self.trash)
    }

    /// Creates the folders of a pod, unless they have had data before.
    pub(super) fn prepare(&mut self, want: &Assignment) -> Result<(), Error> {
        for volume in &want.volumes {
            let Ok(Source::Folder { folder, must_exist, .. }) = &volume.source else { continue };
            let had_data = *must_exist || self.trash.iter().any(|one| one.folder == *folder);
            if had_data && !self.folders.contains(folder) {
                let text = format!("the data of claim {} are missing", folder.claim);
                return Err(Error::Refused(text));
            }
            self.folders.insert(folder.clone());
        }
        Ok(())
    }

    /// Moves folders into the trash and out of it, as the agent does for the volumes that it gets.
    pub(super) fn follow(&mut self, objects: &Objects, now: Timestamp) {
        for folder in trash::to_undelete(objects, &self.trash) {
            self.trash.retain(|trashed| trashed.folder != folder);
            self.folders.insert(folder);
        }
        for removal in trash::to_remove(objects, &self.held()) {
            self.folders.remove(&removal.folder);
            if !removal.is_ephemeral {
                self.trash.push(TrashedFolder {
                    deleted_at: now,
                    expires_at: now + Retention::default().0,
                    folder: removal.folder,
                    deleted_by: removal.deleted_by,
                });
            }
        }
    }
}
