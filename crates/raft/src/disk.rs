//! The disk operations whose failure the log must survive, behind a trait so that tests can make
//! them fail: with a full disk, a broken disk, or a write that stops half way.

use std::fs::{DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

/// Bytes written at a time when a new file is filled with zeros.
const ZEROS_BYTES: usize = 256 * 1024;

/// The mode of the log's files: readable only by their owner. They contain every Secret of the
/// cluster, and files from an earlier release are not encrypted.
pub(super) const PRIVATE: u32 = 0o600;

/// The disk operations of the log.
pub trait Disk: Send + Sync + 'static {
    /// Writes all bytes at an offset inside a file that is already long enough.
    fn write_at(&self, file: &File, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Makes written bytes durable (fdatasync). Never called again after a failure: the kernel may
    /// have dropped the pages, and a second call would then report success for lost data.
    fn sync(&self, file: &File) -> io::Result<()>;

    /// Creates a file of `len` zero bytes, all allocated and durable.
    fn prepare(&self, path: &Path, len: u64) -> io::Result<()>;

    /// Creates a file, lets `write` fill it, and makes it durable.
    fn write_file(
        &self,
        path: &Path,
        write: &mut dyn FnMut(&mut File) -> io::Result<()>,
    ) -> io::Result<()>;

    /// The free bytes on a directory's file system. Reads nothing from the disk.
    fn free(&self, dir: &Path) -> io::Result<u64>;
}

/// The operating system's disk.
#[derive(Debug, Default, Clone, Copy)]
pub struct RealDisk;

impl Disk for RealDisk {
    fn write_at(&self, file: &File, offset: u64, bytes: &[u8]) -> io::Result<()> {
        file.write_all_at(bytes, offset)
    }

    fn sync(&self, file: &File) -> io::Result<()> {
        file.sync_data()
    }

    fn prepare(&self, path: &Path, len: u64) -> io::Result<()> {
        // Writes zeros instead of calling fallocate: a write into an unwritten extent changes
        // metadata, which makes every later fdatasync wait for the file system's journal.
        let mut file = create(path)?;
        let zeros = vec![0; ZEROS_BYTES];
        let mut left = len;
        while left > 0 {
            let n = left.min(ZEROS_BYTES as u64);
            file.write_all(&zeros[..usize::try_from(n).unwrap_or(ZEROS_BYTES)])?;
            left -= n;
        }
        file.sync_all()
    }

    fn write_file(
        &self,
        path: &Path,
        write: &mut dyn FnMut(&mut File) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut file = create(path)?;
        write(&mut file)?;
        file.sync_all()
    }

    fn free(&self, dir: &Path) -> io::Result<u64> {
        let found = nix::sys::statvfs::statvfs(dir)?;
        Ok(found.blocks_available().saturating_mul(found.fragment_size()))
    }
}

fn create(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create(true).truncate(true).mode(PRIVATE).open(path)
}

/// Creates a directory that only its owner can access. An existing directory, and the files
/// directly in it, get these permissions too.
pub(super) fn private_dir(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    std::fs::set_permissions(dir, Permissions::from_mode(0o700))?;
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            std::fs::set_permissions(entry.path(), Permissions::from_mode(PRIVATE))?;
        }
    }
    Ok(())
}

/// Makes a directory's entries (new names, renames) durable.
pub(super) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Whether an error means a full disk, so that it makes sense to wait for space.
pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
