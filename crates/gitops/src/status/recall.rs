//! Reads the addresses and nodes of the previous cluster from the status branch, so that `git
//! clone` is a backup. A new cluster gives Services their old addresses, and awaits the old nodes.

use std::time::Duration;

use controllers::recall::PreviousCluster;
use git::{Limits, Mirror, STATUS_BRANCH};

/// Timeout in seconds for fetching the branch.
const FETCH_SECONDS_MAX: u64 = 60;

/// Reads the addresses and nodes on the remote's status branch; empty when the remote has none.
pub(crate) fn recalled(mirror: &Mirror) -> git::Result<PreviousCluster> {
    let mut recalled = PreviousCluster::default();
    let within = Duration::from_secs(FETCH_SECONDS_MAX);
    let Some(tip) = mirror.branch(STATUS_BRANCH, within)? else { return Ok(recalled) };
    let reader = mirror.reader()?;
    for file in reader.files(&tip, "", &report::is_remembered, &Limits::default())?.files {
        leader::recall(&mut recalled, &file.path, &reader.read(file.blob)?);
    }
    Ok(recalled)
}
