//! The default directories of a cluster.

use std::path::{Path, PathBuf};

use super::{Error, daemon::machine};
use crate::server::PKI;

/// The directory in which the package's systemd unit runs the server.
pub(super) const PACKAGED: &str = "/var/lib/mainstay/server";

/// The file by which an installed package is recognized.
const UNIT: &str = "/usr/lib/systemd/system/mainstay-server.service";

/// The absolute path of the directory of `mainstay dev`: the given one, or `~/.mainstay`.
pub(super) fn of_dev(dir: Option<&Path>) -> Result<PathBuf, Error> {
    let dir = match dir {
        Some(dir) => dir.to_owned(),
        None => std::env::home_dir().map(|home| home.join(".mainstay")).ok_or_else(|| {
            Error::yours("cannot determine the home directory; specify a directory with --dir")
        })?,
    };
    std::path::absolute(&dir).map_err(|e| Error::yours(format!("{}: {e}", dir.display())))
}

/// The absolute path of a server's directory: the given one, else one that has a cluster, else the
/// one that the installed package starts a server from.
pub(super) fn of_server(dir: Option<&Path>) -> Result<PathBuf, Error> {
    let own = of_dev(dir);
    let has_cluster = |dir: &Path| dir.join(PKI).exists();
    let is_chosen = dir.is_some() || own.as_deref().is_ok_and(has_cluster);
    let is_packaged =
        has_cluster(Path::new(PACKAGED)) || machine::is_root() && Path::new(UNIT).exists();
    if !is_chosen && is_packaged { Ok(PACKAGED.into()) } else { own }
}
