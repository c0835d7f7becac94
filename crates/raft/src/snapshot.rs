//! The snapshot directory. Each file is written under a temporary name, and renamed once it is
//! durable. The two newest are kept, so that one remains if the other is corrupt. Their content is
//! read only on demand: a snapshot is as large as the state, and is rarely sent.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};

use super::Error;
use super::disk::{Disk, private_dir, sync_dir};
use super::keys::{KeyId, Keys};
use super::mutex::lock;
use super::snapshot_file::{key_of, read, write};
use super::types::{LogId, SnapshotBytes, SnapshotMeta, term_of};

/// The number of snapshot files that are kept.
const KEEP: usize = 2;

/// A cheap handle on the snapshot directory.
#[derive(Clone)]
pub(super) struct Snapshots(Arc<SnapshotState>);

struct SnapshotState {
    dir: PathBuf,
    disk: Arc<dyn Disk>,
    keys: Keys,
    /// The oldest key that any file uses, once [`Snapshots::leave_older_keys`] has run.
    renewed: Mutex<Option<KeyId>>,
    current: Mutex<Option<SnapshotMeta>>,
    /// The snapshot that [`Snapshots::open`] has checked, until the first read takes it.
    opened: Mutex<Option<(SnapshotMeta, SnapshotBytes)>>,
    /// The most recently read snapshot. Later readers share it while it is still referenced.
    last_read: Mutex<Option<(SnapshotMeta, Weak<Vec<u8>>)>>,
}

impl Snapshots {
    /// Opens the directory and finds the newest intact snapshot.
    pub(super) fn open(dir: &Path, disk: Arc<dyn Disk>, keys: Keys) -> Result<Self, Error> {
        let at = format!("cannot read the snapshots in {}", dir.display());
        private_dir(dir).map_err(Error::io(&at))?;
        let opened = newest(dir, &keys)?;
        let current = Mutex::new(opened.as_ref().map(|(meta, _)| meta.clone()));
        let all = files(dir).map_err(Error::io(&at))?;
        if all.iter().any(|path| matches!(key_of(path), Ok(Some(_)))) {
            // Only a cluster without older servers encrypts.
            keys.turn_on();
        }
        let (dir, renewed, opened) = (dir.to_owned(), Mutex::default(), Mutex::new(opened));
        let last_read = Mutex::default();
        Ok(Self(Arc::new(SnapshotState { dir, disk, keys, renewed, current, opened, last_read })))
    }

    /// Reads the newest intact snapshot. Blocks.
    pub(super) fn read(&self) -> io::Result<Option<(SnapshotMeta, SnapshotBytes)>> {
        let shared = || {
            let (meta, data) = lock(&self.0.last_read).clone()?;
            Some((meta, data.upgrade()?))
        };
        let in_memory = lock(&self.0.opened).take().or_else(shared);
        let newest = match in_memory.filter(|(meta, _)| meta.last_log_id == self.covered()) {
            None => newest(&self.0.dir, &self.0.keys).map_err(io::Error::other)?,
            found => found,
        };
        *lock(&self.0.last_read) =
            newest.as_ref().map(|(meta, data)| (meta.clone(), Arc::downgrade(data)));
        if newest.is_none() && lock(&self.0.current).is_some() {
            let text = format!("no valid snapshot is left in {}", self.0.dir.display());
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        Ok(newest)
    }

    /// The last entry that the newest snapshot covers.
    pub(super) fn covered(&self) -> Option<LogId> {
        lock(&self.0.current).as_ref().and_then(|meta| meta.last_log_id)
    }

    /// Writes a snapshot durably and makes it the current one, unless there is a newer one.
    ///
    /// Blocks; the cost is the size of the snapshot in writes, and one fsync. A full disk is an
    /// error and changes nothing.
    pub(super) fn save(&self, meta: &SnapshotMeta, data: &SnapshotBytes) -> io::Result<()> {
        let mut current = lock(&self.0.current);
        if current.as_ref().is_some_and(|there| there.last_log_id >= meta.last_log_id) {
            return Ok(());
        }
        let (index, term) = meta.last_log_id.map_or((0, 0), |id| (id.index, term_of(&id)));
        let path = self.0.dir.join(format!("{index:016x}-{term:016x}.snap"));
        self.put(&path, meta, data)?;
        *current = Some(meta.clone());
        drop(current);
        for old in files(&self.0.dir)?.into_iter().skip(KEEP) {
            std::fs::remove_file(old)?;
        }
        Ok(())
    }

    fn put(&self, path: &Path, meta: &SnapshotMeta, data: &[u8]) -> io::Result<()> {
        let partial = self.0.dir.join("partial");
        let mut fill = |file: &mut File| write(file, meta, data, &self.0.keys);
        if let Err(error) = self.0.disk.write_file(&partial, &mut fill) {
            // The partial file takes up space that is already short.
            if partial.exists() {
                std::fs::remove_file(&partial)?;
            }
            return Err(error);
        }
        std::fs::rename(&partial, path)?;
        sync_dir(&self.0.dir)
    }

    /// Re-encrypts the snapshots that are unencrypted or need an older key. Blocks.
    pub(super) fn leave_older_keys(&self) -> io::Result<()> {
        let Some(newest) = self.0.keys.current() else { return Ok(()) };
        // No snapshot is written or deleted meanwhile.
        let _current = lock(&self.0.current);
        if *lock(&self.0.renewed) == Some(newest) {
            return Ok(());
        }
        for path in files(&self.0.dir)? {
            if matches!(key_of(&path), Ok(Some(key)) if key == newest) {
                continue;
            }
            match read(&path, &self.0.keys).map_err(io::Error::other)? {
                Some((meta, data)) => self.put(&path, &meta, &data)?,
                None => {
                    tracing::error!(file = %path.display(), "not re-encrypting a corrupt snapshot")
                }
            }
        }
        *lock(&self.0.renewed) = Some(newest);
        Ok(())
    }
}

/// The newest intact snapshot. If it needs a later release or another key, the result is an error:
/// an older snapshot is missing entries that are no longer in the log.
fn newest(dir: &Path, keys: &Keys) -> Result<Option<(SnapshotMeta, SnapshotBytes)>, Error> {
    let at = || Error::io(format!("cannot read the snapshots in {}", dir.display()));
    for path in files(dir).map_err(at())? {
        if let Some(found) = read(&path, keys)? {
            return Ok(Some(found));
        }
        tracing::error!(file = %path.display(), "snapshot is corrupt: trying an older one");
    }
    Ok(None)
}

/// All snapshot files, newest first.
fn files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "snap") {
            files.push(path);
        }
    }
    files.sort_unstable_by(|a, b| b.cmp(a));
    Ok(files)
}
