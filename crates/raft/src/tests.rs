//! These tests protect two guarantees: no acknowledged entry is ever lost silently, and every
//! server ends with the same state. Real files, real TCP; the disk fails on request.

mod cluster;
mod distance;
mod faults;
mod keys;
mod storage;

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    path::Path,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use super::{Disk, RealDisk, StateMachine};

/// A state machine that stores `key=value` entries and adds every entry to its digest.
#[derive(Default)]
pub(super) struct Ledger {
    pub(super) values: BTreeMap<String, String>,
    digest: u64,
    /// Whether the machine belongs to the newer release.
    pub(super) reads_newer: bool,
}

/// An entry that only the newer release can read.
pub(super) const NEWER: &str = "newer=1";

impl StateMachine for Ledger {
    type Response = String;

    const FORMAT: u16 = 3;

    fn apply(&mut self, _: u64, _: u64, entry: &[u8]) -> Result<String, String> {
        let entry = String::from_utf8_lossy(entry).into_owned();
        if entry == NEWER && !self.reads_newer {
            return Err("a newer release wrote this".to_owned());
        }
        let (key, value) = entry.split_once('=').unwrap_or((&entry, ""));
        let crc = u64::from(crc32fast::hash(entry.as_bytes()));
        self.digest = self.digest.rotate_left(7) ^ crc;
        Ok(self.values.insert(key.to_owned(), value.to_owned()).unwrap_or_default())
    }

    fn snapshot(&self) -> Box<dyn FnOnce() -> Vec<u8> + Send> {
        let state = (self.digest, self.values.clone());
        Box::new(move || serde_json::to_vec(&state).unwrap())
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), String> {
        (self.digest, self.values) =
            serde_json::from_slice(snapshot).map_err(|error| error.to_string())?;
        Ok(())
    }

    fn digest(&self) -> u64 {
        self.digest
    }
}

/// A disk that is full or broken on request.
#[derive(Default)]
pub(super) struct FailingDisk {
    /// Allocations fail (ENOSPC) after half of the data was written.
    pub(super) full: AtomicBool,
    /// Fsyncs fail (EIO).
    pub(super) broken: AtomicBool,
    /// Writes stop half way with EIO.
    pub(super) short: AtomicBool,
    /// Extra milliseconds per fsync.
    pub(super) slow_ms: AtomicU64,
}

impl FailingDisk {
    fn space(&self, path: &Path, len: u64) -> io::Result<()> {
        if self.full.load(Ordering::SeqCst) {
            RealDisk.prepare(path, len / 2)?;
            return Err(io::Error::from_raw_os_error(28));
        }
        Ok(())
    }
}

impl Disk for FailingDisk {
    fn write_at(&self, file: &File, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if self.short.load(Ordering::SeqCst) {
            RealDisk.write_at(file, offset, &bytes[..bytes.len() / 2])?;
            return Err(io::Error::from_raw_os_error(5));
        }
        RealDisk.write_at(file, offset, bytes)
    }

    fn sync(&self, file: &File) -> io::Result<()> {
        if self.broken.load(Ordering::SeqCst) {
            return Err(io::Error::from_raw_os_error(5));
        }
        std::thread::sleep(Duration::from_millis(self.slow_ms.load(Ordering::SeqCst)));
        RealDisk.sync(file)
    }

    fn prepare(&self, path: &Path, len: u64) -> io::Result<()> {
        self.space(path, len)?;
        RealDisk.prepare(path, len)
    }

    fn write_file(
        &self,
        path: &Path,
        write: &mut dyn FnMut(&mut File) -> io::Result<()>,
    ) -> io::Result<()> {
        self.space(path, 4096)?;
        RealDisk.write_file(path, write)
    }

    fn free(&self, dir: &Path) -> io::Result<u64> {
        match self.full.load(Ordering::SeqCst) {
            true => Ok(0),
            false => RealDisk.free(dir),
        }
    }
}
