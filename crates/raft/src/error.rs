//! The errors of starting a node and of changing the membership.

use crate::member::{Member, name_of};

/// The reason why a node could not start, or a change of the cluster failed.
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
    /// A file of the log is damaged, and no other server can restore its content.
    #[error("{what}; {hint}")]
    Damaged {
        /// The file, the position of the damage, and its kind.
        what: String,
        /// The advice for the operator.
        hint: String,
    },
    /// A later release wrote a file of the log. The file is whole.
    #[error("{0} was written by a newer mainstay: update this server; nothing is lost")]
    Newer(String),
    /// A key is missing that the log is encrypted with. Its files are whole and unchanged.
    #[error("{what}; {hint}")]
    Key {
        /// What cannot be read, and the name of the key or the file.
        what: String,
        /// The advice for the operator.
        hint: String,
    },
    /// Another process uses the same directory.
    #[error("{0} is in use by another process; stop it, or give this server its own directory")]
    InUse(String),
    /// The configuration is invalid.
    #[error("configuration: {0}")]
    Config(String),
    /// Only the leader can do this.
    #[error("only the leader can do this; the leader is {}", name_of(.0))]
    NotLeader(Option<Member>),
    /// The change of members was refused or did not finish in time.
    #[error("membership: {0}")]
    Membership(String),
    /// The machine cannot continue; the text is the complete message.
    #[error("{0}")]
    Refused(String),
    /// The node has stopped, after a disk error or by shutdown; restart the process.
    #[error("the log has stopped: {0}")]
    Stopped(String),
}

impl Error {
    pub(crate) fn io(what: impl Into<String>) -> impl FnOnce(std::io::Error) -> Self {
        let what = what.into();
        move |source| Self::Io { what, source }
    }
}
