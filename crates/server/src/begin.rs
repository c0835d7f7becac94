//! Prepares a repository for a cluster: checks that it is readable and writable, and creates the
//! first commit if there is none.

use std::{collections::BTreeMap, path::Path, time::Duration};

use config::SourceConfig;
use gitops::FirstCommit;

use super::Error;
use crate::configuration::source::{open_mirror, remote};

/// Seconds that one exchange with the repository may take, unless `fetchSeconds` is more.
const REMOTE_SECONDS: u64 = 60;

/// Timeout in seconds for looking up the branch that the cluster will follow, while a user waits.
const BRANCH_SECONDS_MAX: u64 = 20;

/// The default branch of a repository.
pub async fn own_branch(config: &SourceConfig) -> Result<String, Error> {
    let remote = remote(config)?;
    let ask = move || git::own_branch(&remote, Duration::from_secs(BRANCH_SECONDS_MAX));
    Ok(tokio::task::spawn_blocking(ask).await??)
}

/// Checks that a cluster can follow a repository: it is reachable, accepts pushes, and has the
/// branch. If the branch is missing, creates it with `files`. Uses the mirror of the server in
/// `dir`.
pub async fn begin(
    dir: &Path,
    config: &SourceConfig,
    files: BTreeMap<String, Option<Vec<u8>>>,
) -> Result<FirstCommit, Error> {
    let mirror = open_mirror(dir, config, remote(config)?).await?;
    let within = Duration::from_secs(config.fetch_seconds.unwrap_or(0).max(REMOTE_SECONDS));
    let work = move || gitops::first_commit(&mirror, &files, within);
    Ok(tokio::task::spawn_blocking(work).await??)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn fetch_seconds_is_validated_before_use() {
        let (dir, host) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
        let url = format!("http://{}/a.git", host.local_addr().unwrap());
        for seconds in [0, u64::MAX] {
            let source = SourceConfig {
                url: url.clone(),
                fetch_seconds: Some(seconds),
                ..Default::default()
            };
            let error = begin(dir.path(), &source, BTreeMap::new()).await.unwrap_err();
            assert_eq!(error.to_string(), "source.fetchSeconds: must be between 1 and 86400");
        }
    }
}
