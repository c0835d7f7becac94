//! The protocols of exec, attach and port-forward: the byte formats of clients, without sockets.
//!
//! In: received bytes, split at any point. Out: the messages in them, or the bytes to send. The
//! agent's `streams` module sends and receives the bytes; this module never waits, and every buffer
//! has a limit. Not here: acting on a message.
//!
//! | used by | module |
//! |---|---|
//! | kubectl's exec before 1.29, and the port-forward of all kubectl versions | [`spdy`] |
//! | kubectl's exec since 1.29, and clients in other languages | [`channels`] |
//! | the options of `kubectl logs` that select lines | [`log`] |

pub mod channels;
pub mod log;
mod options;
mod resize;
mod source;
pub mod spdy;

pub use options::{Command, CommandError, StreamEnd};
pub use resize::{Size, Sizes};
pub use source::Source;
