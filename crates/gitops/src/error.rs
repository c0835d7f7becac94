//! The errors of a sync, and which of them are retried.

use apiserver::Failure;
use delivery::repository::RepositoryError;
use model::Problem;
use raft::ProposeError;
use state::{Outcome, Refusal};

/// Maximum number of attempts at one commit while the head of its source moves.
const ATTEMPTS_MAX: u32 = 5;

/// Why a sync did not produce a new head.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An error of the remote or the mirror.
    #[error("{0}")]
    Git(#[from] git::Error),
    /// An error of the Raft log.
    #[error("log: {0}")]
    Propose(#[from] ProposeError),
    /// An object that mainstay writes itself is not valid.
    #[error("{0}")]
    Object(#[from] model::ObjectError),
    /// A worker thread terminated.
    #[error("a sync thread terminated: {0}")]
    Thread(#[from] tokio::task::JoinError),
    /// State rejected the commit.
    #[error("{0}")]
    Refused(Refusal),
    /// A Git or chart repository that the commit builds on cannot be reached.
    #[error("{0}")]
    Base(Problem),
    /// A webhook that must review an object of the commit does not respond.
    #[error("{0}")]
    Webhook(Problem),
    /// The recovery record of a previous cluster is damaged, or sealed for another key.
    #[error(
        "cannot decrypt the Secrets and PVCs of operators on the branch {0}: add the previous cluster's key to source.decryption.ageKeyFile, or delete the branch to continue without them"
    )]
    UnreadableRecoveryRecord(String),
    /// The recovery record cannot be written.
    #[error("{0}")]
    RecoveryRecord(String),
    /// A rebuild cannot read the record of a Helm release or a canary on the status branch.
    #[error(
        "cannot read {file} on the status branch ({cause}): restore it from the branch's history, or remove it to continue without its generated values or its canary"
    )]
    UnreadableRecord {
        /// The path of the record.
        file: String,
        /// What is wrong with it.
        cause: String,
    },
    /// Nobody waits for the result anymore.
    #[error("the request was canceled")]
    Cancelled,
    /// The applied commit cannot be rendered again.
    #[error("{0}")]
    Back(String),
    /// An error of the mirror during a rollback or a rebase.
    #[error("{0}")]
    Repository(#[from] RepositoryError),
    /// The mirror is missing a commit that a rollback needs.
    #[error("{0}")]
    MissingCommit(RepositoryError),
}

/// The reason in one word, for the condition of the source.
pub(crate) fn reason_of(error: &Error) -> &'static str {
    match error {
        Error::Git(git::Error::Url { .. } | git::Error::Reference { .. }) => "InvalidConfiguration",
        Error::Git(git::Error::Unreachable { .. }) | Error::Base(_) => "Unreachable",
        Error::Git(git::Error::Timeout { .. }) => "Timeout",
        Error::Git(git::Error::Denied { .. } | git::Error::Certificate { .. }) => {
            "AuthenticationFailed"
        }
        Error::Git(git::Error::Missing { .. }) => "ReferenceMissing",
        Error::Git(git::Error::Corrupt { .. }) => "Corrupt",
        Error::Git(git::Error::Oversized { .. }) => "TooLarge",
        Error::Git(_) => "GitFailed",
        Error::UnreadableRecord { .. } | Error::UnreadableRecoveryRecord(_) => "RecordUnreadable",
        Error::Webhook(_) => "WebhookFailed",
        _ => "NotRecorded",
    }
}

/// The first rejection as an error.
pub(crate) fn done(outcomes: Vec<Outcome>) -> Result<(), Error> {
    outcomes.into_iter().try_for_each(|outcome| match outcome {
        Outcome::Done(_) => Ok(()),
        Outcome::Refused(refusal) => Err(Error::Refused(refusal)),
    })
}

/// Syncs a commit, and retries immediately if the head moved in the meantime. That is not a failure
/// of the source: an entry from the previous leader may have been applied late.
pub(crate) async fn retry_if_head_moved<T, F>(import: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let mut attempts = 1;
    loop {
        match import().await {
            Err(Error::Refused(refusal @ Refusal::HeadMoved { .. })) if attempts < ATTEMPTS_MAX => {
                tracing::info!(
                    event = "commit read again", why = %refusal,
                    "the applied commit changed during the sync; retrying"
                );
                attempts += 1;
            }
            ended => return ended,
        }
    }
}

/// The API response for a Git error.
pub(crate) fn api_failure(error: &git::Error) -> Failure {
    match error {
        git::Error::Unknown { .. } | git::Error::Missing { .. } => {
            Failure::not_found(error.to_string())
        }
        git::Error::Argument { .. } | git::Error::Reference { .. } => {
            Failure::bad_request(error.to_string())
        }
        git::Error::Conflict { .. } | git::Error::Rejected { .. } | git::Error::Moved { .. } => {
            Failure::conflict(error.to_string())
        }
        git::Error::Timeout { .. } => Failure::timeout(error.to_string()),
        _ => Failure::unavailable(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// The number of attempts for a commit that State rejects this many times, and whether it is
    /// synced.
    async fn attempts(refusal: &Refusal, times: u32) -> (u32, bool) {
        let count = Cell::new(0);
        let import = || async {
            count.set(count.get() + 1);
            if count.get() <= times { Err(Error::Refused(refusal.clone())) } else { Ok(()) }
        };
        let is_imported = retry_if_head_moved(import).await.is_ok();
        (count.get(), is_imported)
    }

    #[tokio::test]
    async fn only_a_moved_head_triggers_an_immediate_import_retry() {
        let moved = Refusal::HeadMoved { found: None };
        assert_eq!(attempts(&moved, 0).await, (1, true));
        assert_eq!(attempts(&moved, 1).await, (2, true));
        assert_eq!(attempts(&moved, u32::MAX).await, (ATTEMPTS_MAX, false));
        assert_eq!(attempts(&Refusal::Exhausted("no port".into()), 1).await, (1, false));
    }
}
