//! Reads the segments of the log after a crash. Pure.
//!
//! The main question: is a bad record the end of a write that a power failure interrupted, or
//! corruption of a record that was fsynced? An interrupted write was never acknowledged, so it is
//! removed. Removing a corrupt record would silently lose an entry that a quorum may rely on.

use std::collections::{BTreeSet, VecDeque};

use super::keys::KeyId;
use super::record::{Kind, Record};

/// The position of an entry's record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RecordPosition {
    pub(super) segment: u64,
    pub(super) offset: u64,
    /// The length of the whole record, header and padding included.
    pub(super) bytes: usize,
}

/// An entry that is neither truncated nor purged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LiveEntry {
    pub(super) index: u64,
    pub(super) term: u64,
    pub(super) position: RecordPosition,
}

/// The end of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Tail {
    /// The log ends with a complete record.
    Clean,
    /// The log ends with a write that was never acknowledged; the bytes past the end are ignored.
    Torn,
    /// An fsynced record is corrupt; the valid records after it may be incomplete.
    Damaged {
        /// Segment, byte and reason, for the operator.
        what: String,
        /// No entry above this index was in the log; `None` if the number of lost entries is not
        /// known.
        last_index: Option<u64>,
    },
}

/// A summary of everything written to one segment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Content {
    /// The highest index.
    pub(super) highest: u64,
    /// The keys that its proposals are encrypted with; `None` for unencrypted ones.
    pub(super) keys: BTreeSet<Option<KeyId>>,
}

impl Content {
    /// Accounts for an entry's record.
    pub(super) fn add(&mut self, kind: Kind, index: u64, payload: &[u8]) {
        self.highest = self.highest.max(index);
        match kind {
            Kind::Normal => drop(self.keys.insert(None)),
            Kind::Encrypted => drop(self.keys.insert(KeyId::of(payload))),
            _ => {}
        }
    }

    /// Whether new data is written differently: with another key, or no longer unencrypted.
    pub(super) fn is_outdated(&self, current: Option<KeyId>) -> bool {
        self.keys.iter().any(|key| *key != current)
    }
}

/// The content of the segments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Scan {
    /// Live entries, consecutive, the first one directly after `purged`.
    pub(super) entries: VecDeque<LiveEntry>,
    /// Highest index and term that the log records as committed.
    pub(super) committed: Option<(u64, u64)>,
    /// The highest epoch in the segments.
    pub(super) epoch: u64,
    /// The segment and the byte at which the intact part ends.
    pub(super) end: (u64, usize),
    /// A summary of everything written to each segment.
    pub(super) contents: Vec<(u64, Content)>,
    pub(super) tail: Tail,
}

/// Reads all segments (number, bytes) in order; entries up to `purged` are ignored.
pub(super) fn scan(segments: &[(u64, Vec<u8>)], purged: Option<u64>) -> Scan {
    let mut scan = Scan {
        entries: VecDeque::new(),
        committed: None,
        epoch: 0,
        end: segments.first().map_or((0, 0), |first| (first.0, 0)),
        contents: Vec::new(),
        tail: Tail::Clean,
    };
    for (position, (number, bytes)) in segments.iter().enumerate() {
        scan.contents.push((*number, Content::default()));
        let mut at = 0;
        if let Some(why) = misplaced(segments, position) {
            scan.end = (*number, at);
            scan.tail = Tail::Damaged { what: why, last_index: None };
            return scan;
        }
        while let Some((record, len)) = Record::decode(&bytes[at..]) {
            let record_position =
                RecordPosition { segment: *number, offset: at as u64, bytes: len };
            if let Err(why) = scan.take(&record, record_position, purged) {
                scan.end = (*number, at);
                scan.tail = damaged(&segments[position..], at, &why, scan.last(purged));
                return scan;
            }
            at += len;
        }
        scan.end = (*number, at);
        let last_segment = position + 1 == segments.len();
        if !last_segment && zeros(&bytes[at..]) {
            continue;
        }
        scan.tail = tail(&segments[position..], at, &scan, purged);
        if scan.tail != Tail::Clean || last_segment {
            return scan;
        }
    }
    scan
}

/// The position where the scan ended, if the record there is intact and of a kind that only a later
/// release knows.
pub(super) fn newer(segments: &[(u64, Vec<u8>)], scan: &Scan) -> Option<String> {
    let (number, at) = scan.end;
    let (_, bytes) = segments.iter().find(|(segment, _)| *segment == number)?;
    Record::is_newer(bytes.get(at..)?).then(|| format!("log segment {number} at byte {at}"))
}

/// Why a segment file is corrupt, judging only by its number and length.
fn misplaced(segments: &[(u64, Vec<u8>)], position: usize) -> Option<String> {
    let (number, bytes) = &segments[position];
    let before = position.checked_sub(1).map(|before| segments[before].0);
    if before.is_some_and(|before| before + 1 != *number) {
        return Some(format!("log segment {} is missing", number - 1));
    }
    let whole = Record::decode(bytes).and_then(|(first, _)| first.segment_bytes());
    (bytes.is_empty() || whole.is_some_and(|whole| whole > bytes.len() as u64))
        .then(|| format!("log segment {number} is truncated"))
}

impl Scan {
    /// The last index of the intact part.
    fn last(&self, purged: Option<u64>) -> u64 {
        self.entries.back().map_or(purged.unwrap_or(0), |entry| entry.index)
    }

    /// Adds one good record; the error is the reason why it cannot follow the earlier records.
    fn take(
        &mut self,
        record: &Record<'_>,
        position: RecordPosition,
        purged: Option<u64>,
    ) -> Result<(), String> {
        self.epoch = self.epoch.max(record.epoch);
        match record.kind {
            Kind::Truncate => {
                while self.entries.back().is_some_and(|entry| entry.index >= record.index) {
                    self.entries.pop_back();
                }
            }
            Kind::Commit => {
                self.committed = self.committed.max(Some((record.index, record.term)));
            }
            Kind::Segment => {
                if record.index != position.segment {
                    return Err(format!("its header identifies it as segment {}", record.index));
                }
                if record.last_index() > self.last(purged) {
                    return Err(format!("entries up to {} are missing", record.last_index()));
                }
            }
            Kind::Blank | Kind::Normal | Kind::Encrypted | Kind::Membership => {
                self.entry(record, position, purged)?
            }
        }
        Ok(())
    }

    fn entry(
        &mut self,
        record: &Record<'_>,
        position: RecordPosition,
        purged: Option<u64>,
    ) -> Result<(), String> {
        if let Some((_, content)) = self.contents.last_mut() {
            content.add(record.kind, record.index, record.payload);
        }
        if purged.is_some_and(|purged| record.index <= purged) {
            return Ok(());
        }
        let next = match self.entries.back() {
            Some(entry) => entry.index + 1,
            None => purged.map_or(0, |purged| purged + 1),
        };
        if record.index != next {
            return Err(format!("found entry {}, expected {next}", record.index));
        }
        self.entries.push_back(LiveEntry { index: record.index, term: record.term, position });
        Ok(())
    }
}

/// Classifies the bytes after the last valid record.
fn tail(segments: &[(u64, Vec<u8>)], at: usize, scan: &Scan, purged: Option<u64>) -> Tail {
    // A segment is fsynced before the next one begins.
    let fsynced = segments.len() > 1 || behind(segments, at).iter().any(|(_, r)| r.epoch_start);
    if fsynced {
        return damaged(segments, at, "invalid record", scan.last(purged));
    }
    if zeros(&segments[0].1[at..]) { Tail::Clean } else { Tail::Torn }
}

fn damaged(segments: &[(u64, Vec<u8>)], at: usize, why: &str, last: u64) -> Tail {
    let behind = behind(segments, at);
    let last_index = behind.iter().map(|(_, r)| r.last_index()).max().unwrap_or(0).max(last);
    let last_index = Some(last_index);
    Tail::Damaged {
        what: format!("log segment {} is corrupt at byte {at}: {why}", segments[0].0),
        last_index,
    }
}

/// All good records from byte `at` of the first segment on; a record may start at any multiple of
/// 8.
fn behind(segments: &[(u64, Vec<u8>)], at: usize) -> Vec<(u64, Record<'_>)> {
    let mut found = Vec::new();
    for (position, (number, bytes)) in segments.iter().enumerate() {
        let mut at = if position == 0 { at } else { 0 };
        while at < bytes.len() {
            match Record::decode(&bytes[at..]) {
                Some((record, len)) => {
                    found.push((*number, record));
                    at += len;
                }
                None => at += 8,
            }
        }
    }
    found
}

fn zeros(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}
