//! Docker's format for two outputs on one stream (docs.docker.com/reference/api/engine: "Stream
//! format").

use std::io;

use streaming::Source;

use crate::runtime::engine::Demultiplexer;

/// Size of a frame header: source, three zeros, length.
const HEAD_BYTES: usize = 8;

/// The error for bytes that are not in Docker's format; most likely the container has a terminal,
/// whose stream has no frames.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid first byte {0} in a Docker stream frame")]
pub struct Error(u8);

/// Splits a stream into frames. Buffers less than one header; payloads are passed on immediately.
#[derive(Debug, Default)]
pub struct Frames {
    head: Vec<u8>,
    source: Option<Source>,
    left: usize,
}

impl Frames {
    /// Takes bytes, split at any point; returns the pieces of the two outputs in their order.
    pub fn receive<'a>(&mut self, mut bytes: &'a [u8]) -> Result<Vec<(Source, &'a [u8])>, Error> {
        let mut out = Vec::new();
        while !bytes.is_empty() {
            if self.left == 0 {
                bytes = self.read_head(bytes)?;
                continue;
            }
            let (piece, rest) = bytes.split_at(self.left.min(bytes.len()));
            self.left -= piece.len();
            bytes = rest;
            out.extend(self.source.map(|source| (source, piece)));
        }
        Ok(out)
    }

    fn read_head<'a>(&mut self, bytes: &'a [u8]) -> Result<&'a [u8], Error> {
        let missing = HEAD_BYTES - self.head.len();
        let (part, rest) = bytes.split_at(missing.min(bytes.len()));
        self.head.extend_from_slice(part);
        if let [source, _, _, _, a, b, c, d] = self.head[..] {
            self.left = u32::from_be_bytes([a, b, c, d]) as usize;
            self.head.clear();
            self.source = match source {
                // Echoed input counts as output.
                0 | 1 => Some(Source::Stdout),
                2 => Some(Source::Stderr),
                other => return Err(Error(other)),
            };
        }
        Ok(rest)
    }
}

impl Demultiplexer for Frames {
    fn split<'a>(&mut self, bytes: &'a [u8]) -> io::Result<Vec<(Source, &'a [u8])>> {
        self.receive(bytes).map_err(io::Error::other)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn frame(source: u8, body: &[u8]) -> Vec<u8> {
        let length = u32::try_from(body.len()).unwrap().to_be_bytes();
        [&[source, 0, 0, 0], &length[..], body].concat()
    }

    /// The two outputs as whole texts.
    fn outputs(parts: &[&[u8]]) -> Result<(String, String), Error> {
        let mut frames = Frames::default();
        let (mut out, mut err) = (Vec::new(), Vec::new());
        for part in parts {
            for (source, piece) in frames.receive(part)? {
                match source {
                    Source::Stdout => out.extend_from_slice(piece),
                    Source::Stderr => err.extend_from_slice(piece),
                }
            }
        }
        Ok((String::from_utf8(out).unwrap(), String::from_utf8(err).unwrap()))
    }

    #[test]
    fn stdout_and_stderr_are_demultiplexed_across_any_chunk_boundary() {
        let all = [frame(1, b"one"), frame(2, b"two"), frame(1, b""), frame(1, b"three")].concat();
        let whole = Ok(("onethree".to_owned(), "two".to_owned()));
        for at in 0..all.len() {
            let (a, b) = all.split_at(at);
            assert_eq!(outputs(&[a, b]), whole, "cut at {at}");
        }
    }

    #[test]
    fn unframed_stream_is_rejected() {
        assert_eq!(outputs(&[b"/ # ls -l\r\n"]), Err(Error(b'/')));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_do_not_panic_and_less_than_a_header_is_buffered(parts: Vec<Vec<u8>>) {
            let mut frames = Frames::default();
            for part in parts {
                let length = part.len();
                if let Ok(pieces) = frames.receive(&part) {
                    prop_assert!(pieces.iter().map(|(_, p)| p.len()).sum::<usize>() <= length);
                }
                prop_assert!(frames.head.len() < HEAD_BYTES);
            }
        }
    }
}
