//! The errors of the command line, and their exit codes.

use std::io::Write as _;

/// The cause of an error, which decides the exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A negative result: the commit failed, or the files have problems.
    No,
    /// A user error: in the command line, the configuration or the files.
    Usage,
    /// A failure of the cluster or of the network.
    Failure,
}

impl Kind {
    /// The exit code.
    pub fn code(self) -> u8 {
        match self {
            Self::No => 1,
            Self::Usage => 2,
            Self::Failure => 3,
        }
    }
}

/// Why a subcommand failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The cause of the error.
    pub kind: Kind,
    /// The message; empty when the subcommand has printed it already.
    pub message: String,
    /// Advice on the next step.
    pub hint: Option<String>,
}

impl From<daemon::Error> for Error {
    fn from(error: daemon::Error) -> Self {
        use daemon::Error as E;
        let text = error.to_string();
        match error {
            E::InvalidCaHash(_) => {
                Self::yours(text).hint("run `mainstay token create` on a server to print it")
            }
            E::InvalidInput(_) => Self::yours(text),
            E::Unreachable { .. } => Self::ours(text)
                .hint("check that the address is correct and that the server is running"),
            E::Refused { status, .. } if status.is_client_error() => Self::no(text),
            E::NoTokenKey => Self::no(text).hint("upgrade the cluster's servers first"),
            E::Refused { .. }
            | E::TooManyRedirects
            | E::InvalidAnswer(_)
            | E::NoCaKey
            | E::Settings(_)
            | E::HostName(_)
            | E::File { .. }
            | E::Pki(_)
            | E::Json(_)
            | E::Yaml(_) => Self::ours(text),
        }
    }
}

impl Error {
    /// A negative result.
    pub fn no(message: impl Into<String>) -> Self {
        Self { kind: Kind::No, message: message.into(), hint: None }
    }

    /// A user error.
    pub fn yours(message: impl Into<String>) -> Self {
        Self { kind: Kind::Usage, message: message.into(), hint: None }
    }

    /// A failure of the cluster or of the network.
    pub fn ours(message: impl Into<String>) -> Self {
        Self { kind: Kind::Failure, message: message.into(), hint: None }
    }

    /// Adds advice on the next step.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Prints the error on stderr. A closed stderr is ignored, since the failure could not be
    /// reported.
    pub(super) fn print(&self) {
        let mut text = String::new();
        if !self.message.is_empty() {
            text += &format!("error: {}\n", self.message);
        }
        if let Some(hint) = &self.hint {
            text += &format!("hint: {hint}\n");
        }
        drop(std::io::stderr().write_all(crate::model::text::printable(&text).as_bytes()));
    }
}
