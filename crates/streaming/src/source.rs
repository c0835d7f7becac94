//! The outputs of a process.

/// One of the two outputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The standard output, or the content of a terminal.
    Stdout,
    /// The standard error.
    Stderr,
}
