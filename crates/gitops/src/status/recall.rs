//! Reads the addresses and nodes of the previous cluster from the status branch, so that `git
//! clone` is a backup. A new cluster gives Services their old addresses, and awaits the old nodes.

use std::time::Duration;

use controllers::recall::PreviousCluster;
use git::{Limits, Mirror, STATUS_BRANCH};
use model::Object;
use report::releases::{RELEASES, read_record};

/// Timeout in seconds for fetching the branch.
const FETCH_SECONDS_MAX: u64 = 60;

/// Reads the addresses and nodes on the remote's status branch, and the records of Helm releases
/// and canaries; empty when the remote has none.
pub(crate) fn recalled(mirror: &Mirror) -> git::Result<(PreviousCluster, Vec<Object>)> {
    let mut recalled = PreviousCluster::default();
    let within = Duration::from_secs(FETCH_SECONDS_MAX);
    let Some(tip) = mirror.branch(STATUS_BRANCH, within)? else { return Ok(Default::default()) };
    let reader = mirror.reader()?;
    for file in reader.files(&tip, "", &report::is_remembered, &Limits::default())?.files {
        leader::recall(&mut recalled, &file.path, &reader.read(file.blob)?);
    }
    let mut records = Vec::new();
    // A record that is left out would mean new passwords.
    let unlimited = Limits { commit_bytes: u64::MAX, ..Limits::default() };
    for file in reader.files(&tip, RELEASES, &|_| true, &unlimited)?.files {
        records.extend(read_record(&reader.read(file.blob)?));
    }
    for file in reader.files(&tip, report::canaries::CANARIES, &|_| true, &unlimited)?.files {
        records.extend(canary::Release::import(&reader.read(file.blob)?));
    }
    Ok((recalled, records))
}
