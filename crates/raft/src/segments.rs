//! The segment files of the log: their names, and the preallocated segment.

use std::{
    fs::{File, OpenOptions},
    io,
    path::{Path, PathBuf},
    sync::{
        Condvar, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::sync::watch;

use super::{
    disk::{Disk, is_full, sync_dir},
    mutex::lock,
};

/// The time between two attempts to write to a full disk.
const FULL_RETRY: Duration = Duration::from_millis(250);

/// The time between two checks of the free space while no segment must be prepared.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The path of a segment.
pub(super) fn segment_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:016x}.wal"))
}

fn spare_path(dir: &Path) -> PathBuf {
    dir.join("spare")
}

/// The preallocated segment. While there is no space for it, proposals are rejected.
pub(super) struct Spare {
    state: Mutex<SpareState>,
    changed: Condvar,
    full: AtomicBool,
    /// Whether there is no space for the next segment, though the prepared one may exist. At this
    /// point other writes to the disk (the mirror, snapshots) fail.
    low: watch::Sender<bool>,
}

enum SpareState {
    Wanted,
    Ready,
    Failed(String),
    Stop,
}

impl Spare {
    pub(super) fn new() -> Self {
        let state = Mutex::new(SpareState::Wanted);
        let (full, low) = (AtomicBool::new(false), watch::Sender::new(false));
        Self { state, changed: Condvar::new(), full, low }
    }

    pub(super) fn is_full(&self) -> bool {
        self.full.load(Ordering::Relaxed)
    }

    /// Whether the next segment is prepared.
    pub(super) fn is_ready(&self) -> bool {
        matches!(*lock(&self.state), SpareState::Ready)
    }

    /// Whether the disk only has space for the preallocated segment; the receiver is notified of
    /// every change.
    pub(super) fn low(&self) -> watch::Receiver<bool> {
        self.low.subscribe()
    }

    /// Updates `low` from the free space. After a shortage twice as much space is required, so that
    /// `low` does not change with every file.
    fn update_low_space(&self, free: io::Result<u64>, bytes: u64) {
        let Ok(free) = free else { return };
        let enough = if *self.low.borrow() { 2 * bytes } else { bytes };
        let low = free < enough || self.is_full();
        self.low.send_if_modified(|before| std::mem::replace(before, low) != low);
    }

    pub(super) fn stop(&self) {
        *lock(&self.state) = SpareState::Stop;
        self.changed.notify_all();
    }

    /// Prepares a segment whenever there is none, until [`Spare::stop`].
    pub(super) fn keep(&self, dir: &Path, disk: &dyn Disk, bytes: u64) {
        loop {
            let state = lock(&self.state);
            match *state {
                SpareState::Stop => return,
                SpareState::Wanted => drop(state),
                SpareState::Ready | SpareState::Failed(_) => {
                    let waited = self.changed.wait_timeout(state, CHECK_INTERVAL);
                    drop(waited.unwrap_or_else(PoisonError::into_inner));
                    self.update_low_space(disk.free(dir), bytes);
                    continue;
                }
            }
            let prepared = disk.prepare(&spare_path(dir), bytes);
            let mut state = lock(&self.state);
            match prepared {
                _ if matches!(*state, SpareState::Stop) => return,
                Ok(()) => {
                    *state = SpareState::Ready;
                    if self.full.swap(false, Ordering::Relaxed) {
                        tracing::info!("disk space is available: accepting proposals again");
                    }
                }
                Err(error) if is_full(&error) => {
                    self.low.send_replace(true);
                    if !self.full.swap(true, Ordering::Relaxed) {
                        tracing::error!(%error, "disk full: rejecting proposals");
                    }
                    let wait = self.changed.wait_timeout(state, FULL_RETRY);
                    drop(wait.unwrap_or_else(PoisonError::into_inner));
                }
                Err(error) => *state = SpareState::Failed(error.to_string()),
            }
            self.changed.notify_all();
        }
    }

    /// Waits for the prepared segment and renames it to its final name.
    pub(super) fn take(&self, dir: &Path, number: u64) -> io::Result<File> {
        let mut state = lock(&self.state);
        loop {
            match &*state {
                SpareState::Ready => break,
                SpareState::Failed(why) => return Err(io::Error::other(why.clone())),
                SpareState::Stop => return Err(io::Error::other("the Raft log is closed")),
                SpareState::Wanted => {}
            }
            state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        let path = segment_path(dir, number);
        std::fs::rename(spare_path(dir), &path)?;
        sync_dir(dir)?;
        *state = SpareState::Wanted;
        self.changed.notify_all();
        OpenOptions::new().read(true).write(true).open(path)
    }

    /// Waits before the next attempt to write to a full disk; the error means that the log was
    /// closed in the meantime.
    pub(super) fn wait_for_space(&self) -> io::Result<()> {
        let state = lock(&self.state);
        let wait = self.changed.wait_timeout(state, FULL_RETRY);
        let (state, _) = wait.unwrap_or_else(PoisonError::into_inner);
        match *state {
            SpareState::Stop => Err(io::Error::other("the Raft log is closed")),
            _ => Ok(()),
        }
    }
}
