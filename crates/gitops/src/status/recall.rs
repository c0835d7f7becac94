//! Reads the addresses and nodes of the previous cluster from the status branch, so that `git
//! clone` is a backup. A new cluster gives Services their old addresses, and awaits the old nodes.

use std::time::Duration;

use controllers::recall::PreviousCluster;
use git::{Limits, Mirror, STATUS_BRANCH};
use model::Object;
use report::releases::{RELEASES, read_record};

use crate::error::Error;

/// Timeout in seconds for fetching the branch.
const FETCH_SECONDS_MAX: u64 = 60;

/// Reads the addresses and nodes on the remote's status branch, and the records of Helm releases
/// and canaries; empty when the remote has none.
pub(crate) fn recalled(mirror: &Mirror) -> Result<(PreviousCluster, Vec<Object>), Error> {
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
    let is_record = |path: &str| {
        let name = path.rsplit('/').next().unwrap_or_default();
        name.ends_with(".json")
            && (name.starts_with("helm-release-") || name.starts_with("canary-release-"))
    };
    for file in reader.files(&tip, RELEASES, &is_record, &unlimited)?.files {
        let record = read_record(&reader.read(file.blob)?);
        records
            .push(record.ok_or_else(|| {
                unreadable(&file.path, "it is not an intact record of a release")
            })?);
    }
    for file in reader.files(&tip, report::canaries::CANARIES, &is_record, &unlimited)?.files {
        let record = canary::Release::import(&reader.read(file.blob)?);
        records.push(record.map_err(|cause| unreadable(&file.path, cause))?);
    }
    let is_history = |path: &str| path.contains(canary::history::PREFIX);
    for file in reader.files(&tip, report::canaries::CANARIES, &is_history, &unlimited)?.files {
        let record = canary::history::VersionHistory::import(&reader.read(file.blob)?);
        if record.is_none() {
            tracing::warn!(event = "version history not restored", file = %file.path);
        }
        records.extend(record);
    }
    Ok((recalled, records))
}

fn unreadable(file: &str, cause: impl ToString) -> Error {
    Error::UnreadableRecord { file: file.to_owned(), cause: cause.to_string() }
}
