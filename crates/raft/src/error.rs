//! The errors of starting a node and of changing the membership.

use crate::member::{Member, name_of};

/// Why a node could not start, or a cluster change failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The disk returned an error; every acknowledged entry is on disk.
    #[error("{what}")]
    Io {
        /// The operation and the file.
        what: String,
        /// The error of the operating system.
        #[source]
        source: std::io::Error,
    },
    /// A log file is corrupt, and no other server can restore its content.
    #[error("{what}; {hint}")]
    Damaged {
        /// The file, and the position and kind of the corruption.
        what: String,
        /// The advice for the operator.
        hint: String,
    },
    /// A later release wrote a log file. The file is intact.
    #[error("{0} was written by a newer version of mainstay: upgrade this server; no data is lost")]
    Newer(String),
    /// A key that the log is encrypted with is missing. The files are intact and unchanged.
    #[error("{what}; {hint}")]
    Key {
        /// What cannot be read, and the name of the key or the file.
        what: String,
        /// The advice for the operator.
        hint: String,
    },
    /// Another process uses the same directory.
    #[error(
        "{0} is in use by another process; stop that process, or give this server its own directory"
    )]
    InUse(String),
    /// The configuration is invalid.
    #[error("configuration: {0}")]
    Config(String),
    /// Only the leader can do this.
    #[error("only the leader can do this; the leader is {}", name_of(.0))]
    NotLeader(Option<Member>),
    /// The membership change was rejected or timed out.
    #[error("membership: {0}")]
    Membership(String),
    /// The state machine cannot continue; the text is the complete message.
    #[error("{0}")]
    Refused(String),
    /// The node has stopped, after a disk error or by shutdown; restart the process.
    #[error("the Raft log has stopped: {0}")]
    Stopped(String),
}

impl Error {
    pub(crate) fn io(what: impl Into<String>) -> impl FnOnce(std::io::Error) -> Self {
        let what = what.into();
        move |source| Self::Io { what, source }
    }
}
