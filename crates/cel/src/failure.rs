//! The errors of an evaluation.

use std::fmt;

/// The reason why a rule has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The evaluation exceeds its budget.
    Cost,
    /// A function or an operator does not accept the type of a value.
    Overload,
    /// Another error, such as a missing field or a number that is too large.
    Other(String),
}

impl Failure {
    pub(crate) fn other(text: impl Into<String>) -> Self {
        Self::Other(text.into())
    }

    pub(crate) fn no_overload() -> Self {
        Self::Overload
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Cost => "operation cancelled: actual cost limit exceeded",
            Self::Overload => "no such overload",
            Self::Other(text) => text,
        })
    }
}
