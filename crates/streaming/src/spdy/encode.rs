//! Encodes the frames of a server.

use flate2::{Compress, Compression, FlushCompress};

use super::{CONTROL, FLAG_FIN, HEAD_BYTES, StreamId, VERSION, dictionary::dictionary, kind};

/// Maximum size in bytes of one data frame; the length field has 24 bits, but clients keep whole
/// frames in memory.
const DATA_BYTES_MAX: usize = 64 << 10;

/// Maximum size in bytes of a reply's headers: they are empty, so 32 would be enough.
const REPLY_BYTES_MAX: usize = 256;

/// The reason for the reset of a stream or a connection (SPDY draft 3.1, 2.6.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reset {
    /// The server rejects the request.
    Refused = 3,
    /// The stream is no longer needed.
    Cancel = 5,
}

/// Encodes the frames of a server.
#[derive(Debug)]
pub struct Encoder {
    headers: Compress,
}

impl Default for Encoder {
    fn default() -> Self {
        let mut headers = Compress::new(Compression::best(), true);
        // Both sides must begin with the same dictionary. A reply has no headers, so no header is
        // lost if the call fails.
        let _unset = headers.set_dictionary(&dictionary());
        Self { headers }
    }
}

impl Encoder {
    /// A frame that accepts a stream.
    pub fn reply(&mut self, stream: StreamId) -> Vec<u8> {
        // The number of headers, which is zero.
        let none = 0u32.to_be_bytes();
        let mut packed = Vec::with_capacity(REPLY_BYTES_MAX);
        let packing = self.headers.compress_vec(&none, &mut packed, FlushCompress::Sync);
        debug_assert!(packing.is_ok(), "four bytes fit in {REPLY_BYTES_MAX}");
        control(kind::SYN_REPLY, &[&stream.0.to_be_bytes(), &packed[..]].concat())
    }

    /// Frames with data for a stream.
    pub fn data(&self, stream: StreamId, bytes: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(bytes.len() + HEAD_BYTES);
        for part in bytes.chunks(DATA_BYTES_MAX) {
            out.extend(data_head(stream, 0, part.len()));
            out.extend_from_slice(part);
        }
        out
    }

    /// The last frame on a stream.
    pub fn finish(&self, stream: StreamId) -> Vec<u8> {
        data_head(stream, FLAG_FIN, 0).to_vec()
    }

    /// A frame that resets a stream.
    pub fn reset(&self, stream: StreamId, why: Reset) -> Vec<u8> {
        let why = (why as u32).to_be_bytes();
        control(kind::RST_STREAM, &[stream.0.to_be_bytes(), why].concat())
    }

    /// The response to a ping, with the same number.
    pub fn pong(&self, number: u32) -> Vec<u8> {
        control(kind::PING, &number.to_be_bytes())
    }
}

fn data_head(stream: StreamId, flags: u8, length: usize) -> [u8; HEAD_BYTES] {
    head(stream.0, flags, length)
}

fn control(kind: u16, body: &[u8]) -> Vec<u8> {
    let word = CONTROL | u32::from(VERSION) << 16 | u32::from(kind);
    [&head(word, 0, body.len())[..], body].concat()
}

fn head(word: u32, flags: u8, length: usize) -> [u8; HEAD_BYTES] {
    let [a, b, c, d] = word.to_be_bytes();
    let [_, e, f, g] = u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes();
    [a, b, c, d, flags, e, f, g]
}
