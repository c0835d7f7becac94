//! The errors of joining, of renewal, and of a process's files.

use std::path::{Path, PathBuf};

use axum::http::StatusCode;
use pki::HttpRequestError;

/// Why a machine could not join, renew its certificate, or use its files.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The CA hash is malformed.
    #[error("invalid --ca-hash {0:?}: expected a hash such as sha256:1f3a…")]
    InvalidCaHash(String),
    /// The configuration, or the address of a server, is invalid.
    #[error("{0}")]
    InvalidInput(String),
    /// A server could not be reached or did not respond.
    #[error("cannot join the cluster at {address}: {cause}")]
    Unreachable {
        /// The server.
        address: String,
        /// The cause.
        cause: HttpRequestError,
    },
    /// A server responded with an error status.
    #[error("{address} rejected the request: {message}")]
    Refused {
        /// The server.
        address: String,
        /// The server's reason.
        message: String,
        /// The status.
        status: StatusCode,
    },
    /// Each server redirected the request to another.
    #[error("the servers do not agree on a leader; try again")]
    TooManyRedirects,
    /// The body of a server's response is malformed.
    #[error("cannot parse the response: {0}")]
    InvalidAnswer(serde_json::Error),
    /// The response to a joining server is missing the CA key.
    #[error("the response contains no CA key")]
    NoCaKey,
    /// The response to a joining server is missing the token signing key.
    #[error("the server's version is too old to share its token signing key")]
    NoTokenKey,
    /// The cluster-wide settings could not be adopted.
    #[error("{0:#}")]
    Settings(anyhow::Error),
    /// The machine's host name could not be read.
    #[error("{0}")]
    HostName(anyhow::Error),
    /// A file could not be read, parsed, written or removed.
    #[error("{}: {message}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        message: String,
    },
    /// Keys or certificates cannot be used.
    #[error(transparent)]
    Pki(#[from] pki::Error),
    /// A value could not be written as JSON.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// A value could not be written as YAML.
    #[error(transparent)]
    Yaml(#[from] serde_yaml::Error),
}

impl Error {
    /// Whether the same request may succeed later, as after an election.
    pub(crate) fn is_temporary(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::TooManyRedirects => true,
            Self::Refused { status, .. } => {
                status.is_server_error() || *status == StatusCode::TOO_MANY_REQUESTS
            }
            _ => false,
        }
    }

    pub(crate) fn file(path: &Path, cause: impl std::fmt::Display) -> Self {
        Self::File { path: path.to_owned(), message: cause.to_string() }
    }
}
