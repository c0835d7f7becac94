//! Replaces the data of a directory atomically, even across a power failure.
//!
//! The new data and its label are written to `restoring/<id>`, and synced. Renaming that directory
//! to `restored/<id>` is the commit point: a starting agent discards what is in `restoring`, and
//! completes what is in `restored`. While either exists, no container mounts the directory. The old
//! data goes to the trash.

use std::{
    fs, io,
    os::unix::fs::{MetadataExt, lchown},
    path::{Path, PathBuf},
};

use model::{Timestamp, VolumeDir};
use nix::unistd::syncfs;

use super::{ClaimDirectories, Label, RESTORED, RESTORING, absent_is_fine, rename};
use crate::storage::{
    disk::{directory, names},
    size_limit::QuotaMount,
};

/// The new data, in the directory of a restore.
const DATA: &str = "data";
/// The new label, in the directory of a restore.
const LABEL: &str = "label.json";

/// A restore in progress. If it is dropped without a commit, the old data stays.
#[derive(Debug)]
pub struct Restore {
    folders: ClaimDirectories,
    folder: VolumeDir,
    /// The directory in `restoring`; `None` after the commit.
    staging: Option<PathBuf>,
}

impl ClaimDirectories {
    /// Starts replacing the data of a directory, which may be missing; blocks new pods from
    /// mounting it.
    pub fn start_restore(&self, folder: &VolumeDir) -> io::Result<Restore> {
        self.path(&folder.id)?;
        let staging = self.root.join(RESTORING).join(&folder.id);
        directory(&self.root, 0o711)?;
        directory(&self.root.join(RESTORING), 0o700)?;
        let busy = || io::Error::new(io::ErrorKind::ResourceBusy, "another restore is in progress");
        match fs::create_dir(&staging) {
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => return Err(busy()),
            created => created?,
        }
        let (folders, folder) = (self.clone(), folder.clone());
        let restore = Restore { folders, folder, staging: Some(staging) };
        if self.is_swapping(&restore.folder.id) { Err(busy()) } else { Ok(restore) }
    }

    pub(super) fn is_restoring(&self, id: &str) -> bool {
        // In this order: the directory moves from the first place to the second.
        self.root.join(RESTORING).join(id).exists() || self.is_swapping(id)
    }

    /// Whether the new data of a directory is complete, but not yet in place.
    pub(super) fn is_swapping(&self, id: &str) -> bool {
        self.root.join(RESTORED).join(id).exists()
    }

    /// Completes or discards what a crash has interrupted. Must be called before any other method.
    pub fn recover(&self, now: Timestamp) -> io::Result<()> {
        self.discard(&self.root.join(RESTORING))?;
        for id in names(&self.root.join(RESTORED))? {
            self.swap(&id, now)?;
        }
        self.tidy_trash()
    }

    /// Replaces the old data with the complete new data. Can be repeated after any step.
    fn swap(&self, id: &str, now: Timestamp) -> io::Result<()> {
        let (restored, path) = (self.root.join(RESTORED).join(id), self.path(id)?);
        if restored.join(DATA).is_dir() {
            // An empty directory is replaced by the rename.
            if fs::read_dir(&path).is_ok_and(|mut entries| entries.next().is_some()) {
                self.move_to_trash(id, &format!("{id}-{}", now.0), None, now)?;
            }
            if restored.join(LABEL).is_file() {
                rename(&restored.join(LABEL), &self.label(id)?)?;
            }
            rename(&restored.join(DATA), &path)?;
        }
        absent_is_fine(fs::remove_dir_all(restored))
    }
}

impl Restore {
    fn staging(&self) -> io::Result<&Path> {
        self.staging.as_deref().ok_or_else(|| io::Error::other("the restore has already finished"))
    }

    /// Lets `write` fill the new directory, and returns when its files are on the disk. The new
    /// directory has the limit of the old one, but its own project, because both exist for a while.
    pub fn fill(&self, write: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
        let (folders, id, staging) = (&self.folders, &self.folder.id, self.staging()?);
        let data = staging.join(DATA);
        directory(&data, 0o777)?;
        let mut label = Label::of(&self.folder);
        label.limit = folders.read_label(id).ok().and_then(|old| old.limit);
        if let (Some(limit), Ok(mount)) = (&mut label.limit, QuotaMount::of(&folders.root)) {
            limit.project = folders.free_project(id)?;
            mount.assign(&data, limit.project)?;
            mount.limit(limit.project, limit.bytes)?;
        }
        write(&data)?;
        if let Ok(old) = fs::metadata(folders.path(id)?) {
            lchown(&data, Some(old.uid()), Some(old.gid()))?;
            fs::set_permissions(&data, old.permissions())?;
            if folders.read_label(id).is_err() {
                // The old data needs a label in the trash.
                folders.write_label(id, &Label::of(&self.folder))?;
            }
        }
        label.write(&staging.join(LABEL))?;
        Ok(syncfs(fs::File::open(staging)?)?)
    }

    /// Makes the filled directory the PVC's data, and syncs the change to disk.
    pub fn commit(mut self, now: Timestamp) -> io::Result<()> {
        self.decide()?;
        self.folders.swap(&self.folder.id, now)
    }

    fn decide(&mut self) -> io::Result<()> {
        let restored = self.folders.root.join(RESTORED);
        directory(&restored, 0o700)?;
        super::sync(&self.folders.root)?;
        rename(self.staging()?, &restored.join(&self.folder.id))?;
        self.staging = None;
        Ok(())
    }
}

impl Drop for Restore {
    fn drop(&mut self) {
        if let Some(Err(error)) = self.staging.as_ref().map(|path| self.folders.discard(path)) {
            tracing::warn!(event = "unfinished restore not removed", volume = %self.folder, %error);
        }
    }
}

#[cfg(test)]
mod tests {
    use agent_core::storage::trash::Retention;

    use super::{super::tests::folder, *};

    const NOW: Timestamp = Timestamp(7);

    /// A directory with old data, and a restore that has written new data.
    fn filled() -> (tempfile::TempDir, ClaimDirectories, Restore) {
        let dir = tempfile::tempdir().unwrap();
        let (folders, data) = (ClaimDirectories::new(dir.path()), folder("data", "u1"));
        fs::write(folders.prepare(&data, false).unwrap().join("row"), "old").unwrap();
        let restore = folders.start_restore(&data).unwrap();
        restore.fill(|into| fs::write(into.join("row"), "new")).unwrap();
        (dir, folders, restore)
    }

    /// The data that a pod gets, then the data in the trash.
    fn contents(folders: &ClaimDirectories) -> Vec<String> {
        let trash = folders.list_trash(Retention::default()).unwrap();
        let trash = trash.iter().map(|one| folders.trashed_path(&one.folder.id).unwrap());
        let all = [folders.prepare(&folder("data", "u1"), true).unwrap()].into_iter().chain(trash);
        all.map(|path| fs::read_to_string(path.join("row")).unwrap()).collect()
    }

    #[test]
    fn restore_blocks_pods_and_other_restores_and_trashes_the_old_data() {
        let (_dir, folders, restore) = filled();
        let data = folder("data", "u1");
        for refused in [
            folders.prepare(&data, false).map(drop),
            folders.mountable(&data).map(drop),
            folders.start_restore(&data).map(drop),
        ] {
            assert_eq!(refused.unwrap_err().kind(), io::ErrorKind::ResourceBusy);
        }
        restore.commit(NOW).unwrap();
        assert_eq!(contents(&folders), ["new", "old"]);
    }

    #[test]
    fn a_crash_before_the_decision_keeps_the_old_data() {
        let (_dir, folders, mut restore) = filled();
        restore.staging = None;
        folders.recover(NOW).unwrap();
        assert_eq!(contents(&folders), ["old"]);
    }

    #[test]
    fn a_crash_at_any_step_after_the_decision_ends_with_the_new_data() {
        for steps in 0..=3 {
            let (dir, folders, mut restore) = filled();
            restore.decide().unwrap();
            let restored = dir.path().join("restored/u1");
            if steps >= 1 {
                folders.move_to_trash("u1", "u1-6", None, Timestamp(6)).unwrap();
            }
            if steps >= 2 {
                fs::rename(restored.join(LABEL), folders.label("u1").unwrap()).unwrap();
            }
            if steps >= 3 {
                fs::rename(restored.join(DATA), folders.path("u1").unwrap()).unwrap();
            }
            assert_eq!(folders.list().unwrap(), [folder("data", "u1")], "never reported missing");
            assert!(folders.prepare(&folder("data", "u1"), false).is_err());
            folders.recover(NOW).unwrap();
            assert_eq!(contents(&folders), ["new", "old"], "after {steps} steps");
        }
    }

    #[test]
    fn a_missing_folder_appears_only_with_its_restored_data() {
        let dir = tempfile::tempdir().unwrap();
        let folders = ClaimDirectories::new(dir.path().join("volumes"));
        let restore = folders.start_restore(&folder("data", "u1")).unwrap();
        restore.fill(|into| fs::write(into.join("row"), "new")).unwrap();
        assert_eq!(folders.list().unwrap(), []);
        restore.commit(NOW).unwrap();
        assert_eq!(contents(&folders), ["new"]);
    }
}
