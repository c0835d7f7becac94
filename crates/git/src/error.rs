//! Repository errors, grouped by how the caller handles them.

use std::{path::PathBuf, time::Duration};

use model::CommitId;

/// The results of this crate's functions.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a call failed. The caller handles each variant differently.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The changed files of a working tree exceed a limit.
    #[error(
        "{path} has {bytes} bytes, and the changed files exceed a limit of {bytes_max}; list it in .gitignore, \
         .mainstayignore or .helmignore"
    )]
    LargeFile {
        /// The largest file.
        path: String,
        /// Its size.
        bytes: u64,
        /// The limit, for one file or for all.
        bytes_max: u64,
    },
    /// The repository URL is not supported. Not retried: the configuration must change.
    #[error("repository URL {url:?}: {reason}")]
    Url {
        /// The URL without any password.
        url: String,
        /// What is wrong, and how to fix it.
        reason: String,
    },
    /// Git does not accept the name of a branch, tag or commit. Not retried.
    #[error("reference {name:?}: {reason}")]
    Reference {
        /// The name as given.
        name: String,
        /// What is wrong, and how to fix it.
        reason: String,
    },
    /// A path, identity or text that cannot be put into a commit. Not retried: it is a caller
    /// error.
    #[error("{what}: {reason}")]
    Argument {
        /// The argument.
        what: String,
        /// What is wrong with the argument.
        reason: String,
    },
    /// The remote does not respond, or has no repository. Retried with back-off; the last good
    /// commit stays in use.
    #[error("cannot reach {url}: {reason}; check the URL and that the server is up")]
    Unreachable {
        /// The URL that was tried.
        url: String,
        /// The network or server error message.
        reason: String,
    },
    /// The remote did not finish in time. Retried with back-off; the mirror did not change.
    #[error(
        "{url} did not respond within {after:?}; check the network, or increase source.fetchSeconds if the main \
         repository is large"
    )]
    Timeout {
        /// The URL of the remote.
        url: String,
        /// The time limit.
        after: Duration,
    },
    /// The remote denies access, or mainstay does not trust the remote. Retried slowly: it requires
    /// a manual fix.
    #[error("{url} denied access: {reason}")]
    Denied {
        /// The URL of the remote.
        url: String,
        /// Why access was denied, and what to change.
        reason: String,
    },
    /// The remote's TLS certificate is not trusted. Retried slowly: it requires a manual fix.
    #[error(
        "the certificate of {url} is not trusted: {reason}; for a private CA, set source.caFile, \
         or `ca.crt` in the Secret of a GitSource"
    )]
    Certificate {
        /// The URL of the remote.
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
        /// The URL of the remote.
        url: String,
        /// The reference in readable form (`branch main`).
        reference: String,
        /// The existing branches, as a message suffix; empty if unknown.
        there: String,
    },
    /// Objects are corrupt or missing. [`super::Mirror::fetch`] returns this error after it has
    /// cloned the repository again, so the remote itself is corrupt. If a [`super::Reader`] returns
    /// it, the next fetch repairs the mirror.
    #[error("repository {} is corrupt: {reason}; run `git fsck` in the remote", path.display())]
    Corrupt {
        /// The corrupt repository.
        path: PathBuf,
        /// The corruption that was found.
        reason: String,
    },
    /// The remote sent more bytes than the limit. Not retried before the tip moves or the limit is
    /// raised.
    #[error(
        "{url} sent more than {bytes_max} bytes; reduce the repository size or increase the limit"
    )]
    Oversized {
        /// The URL of the remote.
        url: String,
        /// The limit in bytes.
        bytes_max: u64,
    },
    /// Other writers moved the ref again before each push. The caller retries later.
    #[error(
        "{reference} was updated concurrently: gave up after {attempts} attempts; will retry later"
    )]
    Moved {
        /// The full ref name.
        reference: String,
        /// How many times the push was rebuilt.
        attempts: u32,
    },
    /// The branch was deleted or rewound, so changes relative to its last commit cannot be written.
    /// The caller writes the whole tree.
    #[error("{branch} has lost commits; all of its files will be written again")]
    Lost {
        /// The name of the branch.
        branch: String,
    },
    /// The remote rejected the push (hook, protected branch). Retried slowly; shown with the output
    /// of the hook.
    #[error("{url} rejected the push to {reference}: {reason}")]
    Rejected {
        /// The URL of the remote.
        url: String,
        /// The full ref name.
        reference: String,
        /// The status from the server, then the output of its hook.
        reason: String,
    },
    /// A commit cannot be reverted alone, since later commits changed the same lines. Not retried.
    #[error(
        "cannot merge commit {}: the branch has conflicting changes in {}; merge it in a local clone",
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
    #[error("commit {commit} is not in the mirror; check the ID and that the commit was pushed")]
    Unknown {
        /// The requested id.
        commit: String,
    },
    /// The mirror's disk returned an error. Retried with back-off.
    #[error("cannot use {}: {reason}", path.display())]
    Disk {
        /// The file or directory.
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

    /// The error for a failed disk operation on `path`.
    pub(super) fn disk(path: impl Into<PathBuf>, cause: &std::io::Error) -> Self {
        Self::Disk { path: path.into(), reason: cause.to_string() }
    }
}

/// Whether a libgit2 error indicates corrupt or missing objects, rather than a network or argument
/// problem.
pub(super) fn indicates_corruption(cause: &git2::Error) -> bool {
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

/// Whether libgit2 rejects a repository because another user owns it. Its local transport drops the
/// error code.
pub(super) fn is_ownership_error(cause: &git2::Error) -> bool {
    cause.code() == git2::ErrorCode::Owner || cause.message().contains("not owned by current user")
}

/// The hint for a repository that is owned by another user.
pub(super) fn owner_advice(path: &std::path::Path) -> String {
    format!(
        "the directory is owned by another user; allow it with `git config --system --add safe.directory {}`",
        path.display()
    )
}
