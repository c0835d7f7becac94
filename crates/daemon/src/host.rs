//! The machine on which the process runs: its clock, its names and its files.

use std::{
    fs,
    path::Path,
    time::{SystemTime, UNIX_EPOCH},
};

use anyhow::Context;
use model::{NodeName, Timestamp};

use crate::error::Error;

/// The wall clock.
pub fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// The machine's host name in the form of a node's name.
pub fn node_name() -> anyhow::Result<NodeName> {
    let host =
        fs::read_to_string("/proc/sys/kernel/hostname").context("cannot read the hostname")?;
    let plain = |c: char| if c.is_ascii_alphanumeric() || c == '.' { c } else { '-' };
    let name: String = host.trim().to_lowercase().chars().map(plain).collect();
    Ok(NodeName::new(name.trim_matches(['-', '.'])))
}

/// The machine's own id, which distinguishes machines of the same name; empty when there is none.
pub(crate) fn machine_id() -> String {
    fs::read_to_string("/etc/machine-id").unwrap_or_default().trim().to_owned()
}

/// Writes a file that only its owner may read, and creates its directory if necessary.
pub fn write(path: &Path, bytes: &[u8]) -> Result<(), Error> {
    let created = path.parent().map_or(Ok(()), fs::create_dir_all);
    created.and_then(|()| pki::write_private(path, bytes)).map_err(|e| Error::file(path, e))
}

/// Creates a directory that only its owner may enter.
pub fn create_private_dir(dir: &Path) -> Result<(), Error> {
    pki::private_dir(dir).map_err(|e| Error::file(dir, e))
}
