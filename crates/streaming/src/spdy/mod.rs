//! SPDY/3.1 as Kubernetes uses it: many streams over one upgraded connection (chromium.org/spdy:
//! "SPDY Protocol - Draft 3.1").
//!
//! In: bytes of the client ([`Decoder`]) and the server's responses ([`Encoder`]). Out: [`Event`]s,
//! and bytes to send. The two halves share no state, so that reading never waits for writing.
//! Clients open all streams; a server only answers.
//!
//! There is no window for flow control: no client of Kubernetes respects it, and some fail on its
//! frames. Instead, the connection is not read while the reader of a stream is slow, which slows
//! the sender down.

mod decode;
mod dictionary;
mod encode;

pub use decode::{Decoder, Error, Event};
pub use encode::{Encoder, Reset};

/// The name of the protocol in the upgrade of an HTTP connection.
pub const UPGRADE: &str = "SPDY/3.1";

/// The length of a frame's head, for both kinds of frames.
const HEAD_BYTES: usize = 8;

/// The version number in control frames, which is 3 for SPDY/3.1.
const VERSION: u16 = 3;

/// The number of a stream: odd, because clients open all streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId(u32);

/// The bit that marks control frames; the numbers of streams never have it.
const CONTROL: u32 = 1 << 31;

/// The flag of the last frame that a side sends on a stream.
const FLAG_FIN: u8 = 1;

/// The types of control frames.
mod kind {
    pub(super) const SYN_STREAM: u16 = 1;
    pub(super) const SYN_REPLY: u16 = 2;
    pub(super) const RST_STREAM: u16 = 3;
    pub(super) const PING: u16 = 6;
    pub(super) const GOAWAY: u16 = 7;
    pub(super) const HEADERS: u16 = 8;
}

#[cfg(test)]
mod tests;
