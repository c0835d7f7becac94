//! Decodes the frames of a client.

use std::collections::BTreeSet;

use flate2::{Decompress, FlushDecompress, Status};

use super::{CONTROL, FLAG_FIN, HEAD_BYTES, StreamId, VERSION, dictionary::dictionary, kind};

/// Maximum size in bytes of a control frame. Kubernetes' headers have less than 100.
pub(super) const CONTROL_BYTES_MAX: usize = 16 << 10;

/// Maximum size of one frame's uncompressed headers: a small frame can contain large ones.
pub(super) const HEADER_BYTES_MAX: usize = 64 << 10;

/// Maximum number of streams on which a client may send at the same time. A forwarded connection
/// has two; browsers open a few dozen connections.
pub(super) const STREAMS_MAX: usize = 1024;

/// An event from the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The client opened a stream. The names of headers are in lower case.
    Opened {
        /// The stream.
        stream: StreamId,
        /// The headers, which name the purpose of the stream.
        headers: Vec<(String, String)>,
    },
    /// The client opened too many streams; the server must reset this one.
    Refused(StreamId),
    /// The client sent data on an open stream.
    Data {
        /// The stream.
        stream: StreamId,
        /// The data, split as it arrived.
        bytes: Vec<u8>,
    },
    /// The client will send no more data on a stream.
    Finished(StreamId),
    /// The client reset a stream, in both directions.
    Reset(StreamId),
    /// The client expects a response with the same number.
    Ping(u32),
    /// The client will open no more streams.
    GoAway,
}

/// Bytes that are not valid SPDY/3.1. The connection cannot be used any more.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The client uses another version of SPDY.
    #[error("SPDY version {0} is not supported, only 3.1")]
    Version(u16),
    /// A control frame or its headers are too large.
    #[error("a frame of type {kind} is too large")]
    TooLarge {
        /// The type of the frame.
        kind: u16,
    },
    /// A frame is too short for its type, or its headers cannot be decompressed.
    #[error("a frame of type {kind} is malformed")]
    Broken {
        /// The type of the frame.
        kind: u16,
    },
    /// The number of a new stream is already used, even or zero.
    #[error("stream {0} cannot be opened")]
    Stream(u32),
}

/// Decodes the frames of a client. Keeps at most one control frame.
#[derive(Debug)]
pub struct Decoder {
    /// The bytes of a frame whose head or control part is incomplete.
    held: Vec<u8>,
    /// The current data frame: its stream, the number of missing bytes, and whether it is the last
    /// frame of the stream.
    data: Option<(StreamId, usize, bool)>,
    headers: Headers,
    /// The streams on which the client may send.
    open: BTreeSet<StreamId>,
    newest: u32,
}

impl Default for Decoder {
    fn default() -> Self {
        Self {
            held: Vec::new(),
            data: None,
            headers: Headers(Decompress::new(true)),
            open: BTreeSet::new(),
            newest: 0,
        }
    }
}

impl Decoder {
    /// Takes bytes, split at any point. After an error, the decoder cannot be used any more.
    pub fn receive(&mut self, mut bytes: &[u8]) -> Result<Vec<Event>, Error> {
        let mut events = Vec::new();
        loop {
            if let Some((stream, left, last)) = self.data.take() {
                let (piece, rest) = bytes.split_at(left.min(bytes.len()));
                bytes = rest;
                self.on_data(stream, piece, left - piece.len(), last, &mut events);
                if self.data.is_some() {
                    return Ok(events);
                }
            } else if bytes.is_empty() {
                return Ok(events);
            } else {
                bytes = self.gather(bytes)?;
                self.take_frame(&mut events)?;
            }
        }
    }

    /// Forgets a stream that the server has closed: later data on it is dropped.
    pub fn forget(&mut self, stream: StreamId) {
        self.open.remove(&stream);
    }

    #[cfg(test)]
    pub(super) fn held(&self) -> usize {
        self.held.len()
    }

    fn on_data(
        &mut self,
        stream: StreamId,
        piece: &[u8],
        left: usize,
        last: bool,
        events: &mut Vec<Event>,
    ) {
        let open = self.open.contains(&stream);
        if open && !piece.is_empty() {
            events.push(Event::Data { stream, bytes: piece.to_vec() });
        }
        if left > 0 {
            self.data = Some((stream, left, last));
        } else if last && self.open.remove(&stream) {
            events.push(Event::Finished(stream));
        }
    }

    /// Takes the bytes that the current frame still needs; returns the others.
    fn gather<'a>(&mut self, bytes: &'a [u8]) -> Result<&'a [u8], Error> {
        let wanted = match self.head() {
            None => HEAD_BYTES,
            Some((_, length)) => HEAD_BYTES + length,
        };
        let missing = wanted - self.held.len();
        let (part, rest) = bytes.split_at(missing.min(bytes.len()));
        self.held.extend_from_slice(part);
        match self.head() {
            Some((word, length)) if word & CONTROL != 0 => {
                let version = u16::try_from((word & !CONTROL) >> 16).unwrap_or(u16::MAX);
                if version != VERSION {
                    return Err(Error::Version(version));
                }
                if length > CONTROL_BYTES_MAX {
                    return Err(Error::TooLarge { kind: low(word) });
                }
            }
            _ => {}
        }
        Ok(rest)
    }

    /// The first word and the body length of the current frame, once its head is complete.
    fn head(&self) -> Option<(u32, usize)> {
        let length = u32_at(&self.held, 4)? & 0x00ff_ffff;
        Some((u32_at(&self.held, 0)?, length as usize))
    }

    fn take_frame(&mut self, events: &mut Vec<Event>) -> Result<(), Error> {
        let Some((word, length)) = self.head() else { return Ok(()) };
        let flags = self.held[4];
        if word & CONTROL == 0 {
            self.held.clear();
            self.data = Some((StreamId(word), length, flags & FLAG_FIN != 0));
            return Ok(());
        }
        if self.held.len() < HEAD_BYTES + length {
            return Ok(());
        }
        let frame = std::mem::take(&mut self.held);
        self.control(low(word), flags, &frame[HEAD_BYTES..], events)
    }

    fn control(
        &mut self,
        kind: u16,
        flags: u8,
        body: &[u8],
        events: &mut Vec<Event>,
    ) -> Result<(), Error> {
        let number = |at| u32_at(body, at).ok_or(Error::Broken { kind });
        let stream = |at| number(at).map(|n| StreamId(n & !CONTROL));
        match kind {
            kind::SYN_STREAM => {
                let packed = body.get(10..).ok_or(Error::Broken { kind })?;
                let headers = self.headers.unpack(packed, kind)?;
                self.open(stream(0)?, headers, flags & FLAG_FIN != 0, events)?;
            }
            kind::SYN_REPLY | kind::HEADERS => {
                // These headers have no effect, but they must be decompressed, because the
                // compression continues through all frames.
                self.headers.unpack(body.get(4..).ok_or(Error::Broken { kind })?, kind)?;
                let stream = stream(0)?;
                if flags & FLAG_FIN != 0 && self.open.remove(&stream) {
                    events.push(Event::Finished(stream));
                }
            }
            kind::RST_STREAM => {
                let stream = stream(0)?;
                self.open.remove(&stream);
                events.push(Event::Reset(stream));
            }
            // Even numbers are answers to the server's own pings, which it never sends.
            kind::PING if number(0)? % 2 == 1 => events.push(Event::Ping(number(0)?)),
            kind::GOAWAY => events.push(Event::GoAway),
            _ => {}
        }
        Ok(())
    }

    fn open(
        &mut self,
        stream: StreamId,
        headers: Vec<(String, String)>,
        last: bool,
        events: &mut Vec<Event>,
    ) -> Result<(), Error> {
        let StreamId(number) = stream;
        if number % 2 == 0 || number <= self.newest {
            return Err(Error::Stream(number));
        }
        self.newest = number;
        if self.open.len() >= STREAMS_MAX {
            events.push(Event::Refused(stream));
            return Ok(());
        }
        events.push(Event::Opened { stream, headers });
        match last {
            true => events.push(Event::Finished(stream)),
            false => drop(self.open.insert(stream)),
        }
        Ok(())
    }
}

fn low(word: u32) -> u16 {
    u16::try_from(word & 0xffff).unwrap_or_default()
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    let four = bytes.get(at..at + 4)?;
    Some(u32::from_be_bytes([four[0], four[1], four[2], four[3]]))
}

/// Decompresses headers: all frames of a connection form one compressed stream.
#[derive(Debug)]
struct Headers(Decompress);

impl Headers {
    fn unpack(&mut self, packed: &[u8], kind: u16) -> Result<Vec<(String, String)>, Error> {
        let text = self.inflate(packed, kind)?;
        read(&text).ok_or(Error::Broken { kind })
    }

    fn inflate(&mut self, packed: &[u8], kind: u16) -> Result<Vec<u8>, Error> {
        let mut out = vec![0; HEADER_BYTES_MAX];
        let (begun_in, begun_out) = (self.0.total_in(), self.0.total_out());
        let mut has_dictionary = false;
        loop {
            let taken = usize::try_from(self.0.total_in() - begun_in).unwrap_or(usize::MAX);
            let made = usize::try_from(self.0.total_out() - begun_out).unwrap_or(usize::MAX);
            let (rest, room) = (&packed[taken.min(packed.len())..], &mut out[made..]);
            if room.is_empty() {
                return Err(Error::TooLarge { kind });
            }
            if rest.is_empty() {
                out.truncate(made);
                return Ok(out);
            }
            match self.0.decompress(rest, room, FlushDecompress::Sync) {
                Ok(Status::Ok) if self.0.total_in() - begun_in > taken as u64 => {}
                Err(e) if e.needs_dictionary().is_some() && !has_dictionary => {
                    has_dictionary = true;
                    let set = self.0.set_dictionary(&dictionary());
                    set.map_err(|_| Error::Broken { kind })?;
                }
                _ => return Err(Error::Broken { kind }),
            }
        }
    }
}

/// Reads names and values, each preceded by its length.
fn read(text: &[u8]) -> Option<Vec<(String, String)>> {
    let count = u32_at(text, 0)?;
    let mut at = 4;
    let mut string = || {
        let length = usize::try_from(u32_at(text, at)?).ok()?;
        let bytes = text.get(at + 4..(at + 4).checked_add(length)?)?;
        at += 4 + length;
        Some(String::from_utf8_lossy(bytes).into_owned())
    };
    // The text limits the number of pairs: each pair has at least eight bytes.
    let mut pairs = Vec::new();
    for _ in 0..count {
        pairs.push((string()?.to_lowercase(), string()?));
    }
    Some(pairs)
}
