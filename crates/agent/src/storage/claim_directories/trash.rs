//! The trash: deleted directories with their labels, in a directory of the same layout.
//!
//! A directory moves by one rename, after its new label is on the disk and before its old label is
//! removed. So after a crash it is in exactly one of the two places, with a label.

use std::{fs, io, path::PathBuf};

use agent_core::storage::trash::Retention;
use model::{CommitRange, Timestamp, TrashedDir};

use super::{ClaimDirectories, Label, TRASH, absent_is_fine, rename};
use crate::storage::disk::{directory, names};

impl ClaimDirectories {
    pub(super) fn trash(&self) -> Self {
        Self::new(self.root.join(TRASH))
    }

    /// The path of a directory in the trash.
    pub fn trashed_path(&self, id: &str) -> io::Result<PathBuf> {
        self.trash().path(id)
    }

    /// The directories in the trash, the oldest first.
    pub fn list_trash(&self, retention: Retention) -> io::Result<Vec<TrashedDir>> {
        let trashed = |(id, label): (String, Label)| {
            let deleted_at = label.deleted_at.unwrap_or_default();
            TrashedDir {
                deleted_at,
                expires_at: deleted_at + retention.0,
                folder: label.folder(&id),
                deleted_by: label.deleted_by.as_deref().and_then(CommitRange::parse),
            }
        };
        let mut all: Vec<_> = self.trash().labels()?.into_iter().map(trashed).collect();
        all.sort();
        Ok(all)
    }

    /// Moves a directory to the trash.
    pub fn delete(&self, id: &str, by: Option<&CommitRange>, now: Timestamp) -> io::Result<()> {
        self.move_to_trash(id, id, by, now)?;
        absent_is_fine(fs::remove_file(self.label(id)?))
    }

    /// Moves a directory to the trash, where it has the id `new_id`; its label stays.
    pub(super) fn move_to_trash(
        &self,
        id: &str,
        new_id: &str,
        by: Option<&CommitRange>,
        now: Timestamp,
    ) -> io::Result<()> {
        let (trash, deleted_by) = (self.trash(), by.map(ToString::to_string));
        let label = Label { deleted_at: Some(now), deleted_by, ..self.read_label(id)? };
        directory(&trash.root, 0o700)?;
        trash.write_label(new_id, &label)?;
        rename(&self.path(id)?, &trash.path(new_id)?)
    }

    /// Moves a directory out of the trash.
    pub fn undelete(&self, id: &str) -> io::Result<()> {
        let (trash, path) = (self.trash(), self.path(id)?);
        let label = Label { deleted_at: None, deleted_by: None, ..trash.read_label(id)? };
        if path.exists() {
            let text = format!("{} already exists", path.display());
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, text));
        }
        self.write_label(id, &label)?;
        rename(&trash.path(id)?, &path)?;
        absent_is_fine(fs::remove_file(trash.label(id)?))
    }

    /// Removes a directory from the trash; the next [`sweep`](Self::sweep) deletes its data.
    pub fn erase(&self, id: &str) -> io::Result<()> {
        self.remove_from(&self.trash(), id)
    }

    /// Removes the labels that interrupted moves have left in the trash.
    pub(super) fn tidy_trash(&self) -> io::Result<()> {
        let trash = self.trash();
        for name in names(&trash.root)? {
            let Some(id) = name.strip_suffix(".json") else { continue };
            let place = if trash.path(id)?.is_dir() { self } else { &trash };
            if !place.path(id)?.is_dir() {
                absent_is_fine(fs::remove_file(place.label(id)?))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{super::tests::folder, *};

    const RETENTION: Retention = Retention(Duration::from_secs(1));

    fn with_data() -> (tempfile::TempDir, ClaimDirectories) {
        let dir = tempfile::tempdir().unwrap();
        let folders = ClaimDirectories::new(dir.path());
        let path = folders.prepare(&folder("data", "u1"), false).unwrap();
        fs::write(path.join("row"), "1").unwrap();
        (dir, folders)
    }

    #[test]
    fn deleted_data_wait_in_the_trash_until_they_are_undeleted_or_erased() {
        let (_dir, folders) = with_data();
        let by = CommitRange::parse(&format!("{}..{}", "a".repeat(40), "b".repeat(40)));
        folders.delete("u1", by.as_ref(), Timestamp(5)).unwrap();
        folders.sweep().unwrap();
        assert_eq!(folders.list().unwrap(), []);
        let trashed = TrashedDir {
            deleted_at: Timestamp(5),
            expires_at: Timestamp(1005),
            folder: folder("data", "u1"),
            deleted_by: by,
        };
        assert_eq!(folders.list_trash(RETENTION).unwrap(), [trashed]);
        assert!(folders.prepare(&folder("data", "u1"), false).is_err(), "no empty twin");

        folders.undelete("u1").unwrap();
        assert_eq!(fs::read_to_string(folders.path("u1").unwrap().join("row")).unwrap(), "1");
        assert_eq!(folders.list().unwrap(), [folder("data", "u1")]);
        assert_eq!(folders.list_trash(RETENTION).unwrap(), []);

        folders.delete("u1", None, Timestamp(9)).unwrap();
        assert_eq!(folders.list_trash(RETENTION).unwrap()[0].deleted_by, None);
        folders.erase("u1").unwrap();
        folders.sweep().unwrap();
        assert_eq!(names(&folders.trash().root).unwrap(), Vec::<String>::new());
        assert_eq!(folders.undelete("u1").unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    /// A crash during a move in either direction leaves both labels, and the directory on one side.
    #[test]
    fn after_a_crash_a_folder_is_in_exactly_one_place() {
        for is_in_trash in [false, true] {
            let (_dir, folders) = with_data();
            folders.move_to_trash("u1", "u1", None, Timestamp(5)).unwrap();
            if !is_in_trash {
                fs::rename(folders.trashed_path("u1").unwrap(), folders.path("u1").unwrap())
                    .unwrap();
            }
            let places =
                || (folders.list().unwrap().len(), folders.list_trash(RETENTION).unwrap().len());
            let expected = if is_in_trash { (0, 1) } else { (1, 0) };
            assert_eq!(places(), expected);
            folders.recover(Timestamp(6)).unwrap();
            assert_eq!(places(), expected);
            assert_eq!(folders.label("u1").unwrap().exists(), !is_in_trash);
            assert_eq!(folders.trash().label("u1").unwrap().exists(), is_in_trash);
        }
    }
}
