//! The downloads of one source on disk, by digest.

use std::{
    collections::BTreeSet,
    fs,
    io::{self, Write},
    path::PathBuf,
    time::Duration,
};

use crate::support::digest;

/// How long a download is kept that no release refers to: its commit may still be on a branch.
const UNUSED_TIME_MAX: Duration = Duration::from_secs(7 * 86_400);

/// A directory with one file for each download.
#[derive(Clone, Debug)]
pub struct Store(pub PathBuf);

impl Store {
    fn path(&self, digest: &str) -> Option<PathBuf> {
        digest.bytes().all(|byte| byte.is_ascii_hexdigit()).then(|| self.0.join(digest))
    }

    pub(crate) fn has(&self, digest: &str) -> bool {
        self.path(digest).is_some_and(|path| path.exists())
    }

    /// A damaged file counts as missing.
    pub(super) fn get(&self, wanted: &str) -> Option<Vec<u8>> {
        fs::read(self.path(wanted)?).ok().filter(|bytes| digest(bytes) == wanted)
    }

    pub(super) fn put(&self, digest: &str, bytes: &[u8]) -> io::Result<()> {
        fs::create_dir_all(&self.0)?;
        let mut file = tempfile::NamedTempFile::new_in(&self.0)?;
        file.write_all(bytes)?;
        file.as_file().sync_all()?;
        file.persist(self.0.join(digest))?;
        Ok(())
    }

    /// Removes the old downloads that are not in use.
    pub(crate) fn prune(&self, used: &BTreeSet<String>) -> io::Result<()> {
        for entry in fs::read_dir(&self.0).into_iter().flatten().flatten() {
            let age = entry.metadata()?.modified()?.elapsed().unwrap_or_default();
            if age > UNUSED_TIME_MAX && !used.contains(&*entry.file_name().to_string_lossy()) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }
}
