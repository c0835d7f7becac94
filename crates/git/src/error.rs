//! Errors of a repository, grouped by the caller's reaction.

use std::{path::PathBuf, time::Duration};

use model::CommitId;

/// The results of this crate's functions.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The reason why a call failed. Each variant needs a different reaction of the caller.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The address of the repository is not supported. Not retried: the configuration must change.
    #[error("repository address {url:?}: {reason}")]
    Url {
        /// The address without any password.
        url: String,
        /// The mistake, and what to write instead.
        reason: String,
    },
    /// Git does not accept the name of a branch, tag or commit. Not retried.
    #[error("reference {name:?}: {reason}")]
    Reference {
        /// The name as given.
        name: String,
        /// The mistake, and what to write instead.
        reason: String,
    },
    /// A path, identity or text that cannot be put into a commit. Not retried: the caller erred.
    #[error("{what}: {reason}")]
    Argument {
        /// The argument.
        what: String,
        /// The mistake in the argument.
        reason: String,
    },
    /// The remote does not answer, or has no repository. Retried with back-off; the last good
    /// commit stays in use.
    #[error("cannot reach {url}: {reason}; check the address and that the server is up")]
    Unreachable {
        /// The address that was tried.
        url: String,
        /// The message of the network or the server.
        reason: String,
    },
    /// The remote did not finish in time. Retried with back-off; the mirror did not change.
    #[error(
        "{url} did not answer within {after:?}; check the network, or raise source.fetchSeconds \
         if the main repository is large"
    )]
    Timeout {
        /// The address of the remote.
        url: String,
        /// The time limit.
        after: Duration,
    },
    /// The remote refuses access, or mainstay does not trust the remote. Retried slowly: a person
    /// must fix it.
    #[error("{url} refused access: {reason}")]
    Denied {
        /// The address of the remote.
        url: String,
        /// The refusal, and what to change.
        reason: String,
    },
    /// The remote's TLS certificate is not trusted. Retried slowly: a person must fix it.
    #[error(
        "the certificate of {url} is not trusted: {reason}; for a private CA, set source.caFile, \
         or `ca.crt` in the Secret of a GitSource"
    )]
    Certificate {
        /// The address of the remote.
        url: String,
        /// The result of the check.
        reason: String,
    },
    /// The branch, tag or commit does not exist (deleted, or never pushed). The last good commit
    /// stays in use.
    #[error(
        "{reference} does not exist in {url}{there}; push it, or change the configured reference"
    )]
    Missing {
        /// The address of the remote.
        url: String,
        /// The reference in words (`branch main`).
        reference: String,
        /// The existing branches, as the end of a sentence; empty when they are not known.
        there: String,
    },
    /// Objects are damaged or missing. [`super::Mirror::fetch`] returns this error after it has
    /// cloned the repository again, so the remote itself is damaged. After this error of a
    /// [`super::Reader`], a fetch repairs the mirror.
    #[error("the repository {} is damaged: {reason}; run `git fsck` in the remote", path.display())]
    Corrupt {
        /// The damaged repository.
        path: PathBuf,
        /// The damage that was found.
        reason: String,
    },
    /// The remote sent more bytes than the limit. Not retried before the tip moves or the limit is
    /// raised.
    #[error(
        "{url} sent more than {bytes_max} bytes; make the repository smaller or raise the bound"
    )]
    Oversized {
        /// The address of the remote.
        url: String,
        /// The limit in bytes.
        bytes_max: u64,
    },
    /// Other writers moved the ref again before each push. The caller retries later.
    #[error("{reference} kept moving: gave up after {attempts} attempts; it is tried again later")]
    Moved {
        /// The full ref name.
        reference: String,
        /// How many times the push was rebuilt.
        attempts: u32,
    },
    /// The branch is gone or was set back, so changes to its last commit cannot be written. The
    /// caller writes the whole tree.
    #[error("{branch} has lost commits: it is written anew")]
    Lost {
        /// The name of the branch.
        branch: String,
    },
    /// The remote refused the push (hook, protected branch). Retried slowly; shown with the output
    /// of the hook.
    #[error("{url} refused the push to {reference}: {reason}")]
    Rejected {
        /// The address of the remote.
        url: String,
        /// The full ref name.
        reference: String,
        /// The status from the server, then the output of its hook.
        reason: String,
    },
    /// A commit cannot be reverted alone, since later commits changed the same lines. Not retried.
    #[error(
        "commit {} cannot be merged: the branch changed {} too; merge it in a clone",
        commit.short(),
        paths.join(", ")
    )]
    Conflict {
        /// The commit to revert.
        commit: CommitId,
        /// The paths that conflict, sorted.
        paths: Vec<String>,
    },
    /// The mirror does not have a commit. The caller fetches, or tells the user that the commit
    /// does not exist.
    #[error("commit {commit} is not in the mirror; check the id, and that it was pushed")]
    Unknown {
        /// The requested id.
        commit: String,
    },
    /// The disk with the mirror returned an error. Retried with back-off.
    #[error("cannot use {}: {reason}", path.display())]
    Disk {
        /// The file or folder.
        path: PathBuf,
        /// The operating system's message.
        reason: String,
    },
    /// Any other error of libgit2. Retried with back-off.
    #[error("git: {0}")]
    Git(#[from] git2::Error),
}

impl Error {
    /// Whether a push will fail in the same way at every attempt.
    pub fn is_rejection(&self) -> bool {
        matches!(
            self,
            Self::Rejected { .. }
                | Self::Denied { .. }
                | Self::Certificate { .. }
                | Self::Reference { .. }
        )
    }

    /// The error for a disk that refused `path`.
    pub(super) fn disk(path: impl Into<PathBuf>, cause: &std::io::Error) -> Self {
        Self::Disk { path: path.into(), reason: cause.to_string() }
    }
}

/// Whether an error of libgit2 means damaged or missing objects, not a problem of the network or of
/// an argument.
pub(super) fn speaks_of_damage(cause: &git2::Error) -> bool {
    use git2::ErrorClass as Class;
    let class = matches!(
        cause.class(),
        Class::Odb | Class::Object | Class::Zlib | Class::Indexer | Class::Tree | Class::Sha1
    );
    let repository = cause.class() == Class::Repository && !is_ownership_error(cause);
    let reference =
        cause.class() == Class::Reference && cause.code() == git2::ErrorCode::GenericError;
    class || repository || reference
}

/// Whether libgit2 refuses a repository because another user owns it. Its local transport loses the
/// code.
pub(super) fn is_ownership_error(cause: &git2::Error) -> bool {
    cause.code() == git2::ErrorCode::Owner || cause.message().contains("not owned by current user")
}

/// The advice for a repository that belongs to another user.
pub(super) fn owner_advice(path: &std::path::Path) -> String {
    format!(
        "the folder belongs to another user; allow it by `git config --system --add safe.directory \
         {}`",
        path.display()
    )
}
