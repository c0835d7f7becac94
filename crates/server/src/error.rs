//! The errors that keep a server from starting.

use std::net::SocketAddr;

/// The reason why a server does not start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An error of keys or certificates.
    #[error(transparent)]
    Trust(#[from] pki::Error),
    /// A Raft log error.
    #[error(transparent)]
    Raft(#[from] raft::Error),
    /// An error of the mirror or the source's address.
    #[error(transparent)]
    Git(#[from] git::Error),
    /// The server cannot listen on an address.
    #[error("cannot listen on {address}; is another server running?")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The cause.
        #[source]
        cause: std::io::Error,
    },
    /// A file named in the configuration cannot be read.
    #[error("{field}: {path}")]
    File {
        /// The invalid field.
        field: &'static str,
        /// The file.
        path: String,
        /// The cause.
        #[source]
        cause: std::io::Error,
    },
    /// The configuration is invalid.
    #[error("{0}")]
    Config(String),
    /// The first proposals of a new cluster failed.
    #[error("cannot initialize the cluster")]
    Setup(#[from] raft::ProposeError),
    /// A worker thread exited.
    #[error("a thread exited during startup: {0}")]
    Thread(#[from] tokio::task::JoinError),
}
