//! The requests of a follower to the leader.

use std::{sync::Arc, time::Duration};

use apiserver::{CommitFailure, Draft, RollbackRequest, WriteRequest, cli_routes::RollbackReport};
use axum::http::StatusCode;
use model::CommitId;
use pki::{HttpRequestError, RequestLimits};
use raft::{Member, ProposeError};
use rustls::ClientConfig;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use state::Outcome;

/// The path for proposals to the Raft log.
pub(crate) const PATH: &str = "/mainstay/v1/propose";

/// The path for writes that become commits.
pub(crate) const COMMIT_PATH: &str = "/mainstay/v1/commit";

/// The path for rollbacks requested by users.
pub(crate) const ROLLBACK_PATH: &str = "/mainstay/v1/leader-rollback";
/// The same for requests that name a source or a failed commit. A leader of an earlier release
/// would ignore these fields and roll back something else, so it must not find the path.
pub(crate) const SOURCE_ROLLBACK_PATH: &str = "/mainstay/v1/leader-source-rollback";

/// The path for sync requests, which specify where new commits may be.
pub(crate) const SYNC_PATH: &str = "/mainstay/v1/look";

/// The path for `mainstay sync`, which waits for the result.
pub(crate) const SOURCE_SYNC_PATH: &str = "/mainstay/v1/leader-sync";

/// The path for drafts: the changes that a write would make.
pub(crate) const DRAFT_PATH: &str = "/mainstay/v1/draft";

/// Timeout in seconds for connecting to the leader.
const DIAL_SECONDS_MAX: u64 = 5;

/// Timeout in seconds for the leader's response, including its own election.
const RESPONSE_SECONDS_MAX: u64 = 20;

/// Seconds that the leader may take for a commit, including the commits before it and a slow
/// remote.
const COMMIT_SECONDS_MAX: u64 = 60;

/// Maximum size of the leader's response in bytes. An outcome is a number, or a rejection with its
/// problems.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// The places where new commits may be; each variant includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum SyncScope {
    /// The sources that `GitSource` objects define.
    Sources,
    /// The unmerged branches, and the sources that `GitSource` objects define.
    Branches,
    /// All sources and branches.
    All,
}

/// Asks the leader to fetch from the remotes that may have new commits.
pub(crate) async fn request_sync(
    tls: Arc<ClientConfig>,
    leader: &Member,
    news: SyncScope,
) -> anyhow::Result<()> {
    let limit = Duration::from_secs(RESPONSE_SECONDS_MAX);
    let body = serde_json::to_vec(&news)?;
    exchange(tls, &leader.address, SYNC_PATH, body, limit).await
}

/// Asks the leader to sync a source now.
pub(crate) async fn forward_sync(
    tls: Arc<ClientConfig>,
    leader: &Member,
    source: &str,
) -> anyhow::Result<Result<(), CommitFailure>> {
    let limit = Duration::from_secs(COMMIT_SECONDS_MAX);
    exchange(tls, &leader.address, SOURCE_SYNC_PATH, serde_json::to_vec(source)?, limit).await
}

/// Asks the leader for the draft of a commit.
pub(crate) async fn forward_draft(
    tls: Arc<ClientConfig>,
    leader: &Member,
    request: &WriteRequest,
) -> anyhow::Result<Result<Draft, CommitFailure>> {
    let bytes = serde_json::to_vec(request)?;
    let limit = Duration::from_secs(COMMIT_SECONDS_MAX);
    exchange(tls, &leader.address, DRAFT_PATH, bytes, limit).await
}

/// Asks the leader to create a commit.
pub(crate) async fn forward_commit(
    tls: Arc<ClientConfig>,
    leader: &Member,
    request: &WriteRequest,
) -> anyhow::Result<Result<CommitId, CommitFailure>> {
    let bytes = serde_json::to_vec(request)?;
    let limit = Duration::from_secs(COMMIT_SECONDS_MAX);
    exchange(tls, &leader.address, COMMIT_PATH, bytes, limit).await
}

/// Asks the leader to preview or perform a rollback.
pub(crate) async fn forward_rollback(
    tls: Arc<ClientConfig>,
    leader: &Member,
    request: &RollbackRequest,
) -> anyhow::Result<Result<RollbackReport, CommitFailure>> {
    let bytes = serde_json::to_vec(request)?;
    let limit = Duration::from_secs(COMMIT_SECONDS_MAX);
    let is_main = request.source.as_deref().is_none_or(|source| source == model::MAIN_SOURCE);
    let path =
        if is_main && request.failed.is_none() { ROLLBACK_PATH } else { SOURCE_ROLLBACK_PATH };
    exchange(tls, &leader.address, path, bytes, limit).await
}

/// Asks the leader to propose an entry. Once the entry is sent, only a response can prove that it
/// is not in the Raft log.
pub(crate) async fn forward_entry(
    tls: Arc<ClientConfig>,
    leader: &Member,
    entry: Vec<u8>,
) -> Result<Vec<Outcome>, ProposeError> {
    let bytes = entry.len();
    let limits = limits(Duration::from_secs(RESPONSE_SECONDS_MAX));
    let elsewhere = || ProposeError::NotLeader { leader: Some(leader.clone()) };
    let answer = pki::post(tls, &leader.address, PATH, entry, limits).await;
    let answer = answer.map_err(|error| match error {
        HttpRequestError::Malformed(_) | HttpRequestError::Unreachable(_) => elsewhere(),
        HttpRequestError::Unanswered(_) => ProposeError::Uncertain,
    })?;
    let status = answer.status;
    let body = answer.body().map_err(|_| ProposeError::Uncertain)?;
    if status == StatusCode::OK {
        return serde_json::from_slice(&body).map_err(|_| ProposeError::Uncertain);
    }
    let status_object: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    Err(match error_of(status, status_object["message"].as_str().unwrap_or_default(), bytes) {
        ProposeError::NotLeader { .. } => elsewhere(),
        error => error,
    })
}

/// Sends a request to another server, and reads the response.
pub(crate) async fn exchange<T: DeserializeOwned>(
    tls: Arc<ClientConfig>,
    address: &str,
    path: &str,
    body: Vec<u8>,
    within: Duration,
) -> anyhow::Result<T> {
    let answer = pki::post(tls, address, path, body, limits(within)).await?;
    let status = answer.status;
    match (status, answer.body()?) {
        (StatusCode::OK, body) => Ok(serde_json::from_slice(&body)?),
        (status, body) => Err(anyhow::anyhow!("{status}: {}", String::from_utf8_lossy(&body))),
    }
}

fn limits(answer: Duration) -> RequestLimits {
    let connect = Duration::from_secs(DIAL_SECONDS_MAX);
    RequestLimits { connect, answer, bytes: RESPONSE_BYTES_MAX }
}

/// The error in a response without outcomes, for an entry of this size. An older server returns 503
/// for every error, whether or not the entry was written.
pub(crate) fn error_of(status: StatusCode, message: &str, bytes: usize) -> ProposeError {
    match status {
        StatusCode::MISDIRECTED_REQUEST => ProposeError::NotLeader { leader: None },
        StatusCode::TOO_MANY_REQUESTS => ProposeError::Busy,
        StatusCode::INSUFFICIENT_STORAGE => ProposeError::StorageFull,
        StatusCode::PAYLOAD_TOO_LARGE => ProposeError::TooLarge { bytes },
        StatusCode::UNPROCESSABLE_ENTITY | StatusCode::FORBIDDEN => {
            ProposeError::Refused(message.to_owned())
        }
        _ => ProposeError::Uncertain,
    }
}
