//! The state machine of a group: the latest snapshot of the application, and the requests after it.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use imbl::{OrdMap, OrdSet, Vector};
use serde::{Deserialize, Serialize};

use crate::{
    command::{Batch, ByteBuf, Command, Content, Outcome, Request, Sequence},
    tally::Tally,
};

/// Maximum size of the requests after the latest snapshot. Each member holds them in memory.
pub const LOG_BYTES_MAX: usize = 64 << 20;

/// Maximum size of a snapshot, which is in memory too.
pub const SNAPSHOT_BYTES_MAX: usize = 64 << 20;

/// Maximum number of requests that no replica has answered. It limits the rate of writes to that of
/// the application.
pub const BACKLOG_MAX: usize = 2_000;

/// The number of `Idempotency-Key`s that are remembered.
pub const KEYS_MAX: usize = 20_000;

/// The size of the requests after which a snapshot is due, unless the snapshot is larger.
const SNAPSHOT_AFTER_BYTES: usize = 4 << 20;

/// Requests that stay although a snapshot covers them, for replicas that are slightly behind.
const OVERLAP_BYTES: usize = 1 << 20;

/// After this many interrupted deliveries, a request counts as the cause.
const INTERRUPTIONS_MAX: u32 = 3;

/// Milliseconds without a new part after which another upload may take the place of one.
const UPLOAD_PAUSE_MS: i64 = 15_000;

/// The number of sessions that are remembered. A session retries for seconds, in which far fewer
/// agents start.
const SESSIONS_MAX: usize = 256;

/// A request with its place.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The place.
    pub sequence: Sequence,
    /// Milliseconds since the Unix epoch; never less than those of the entry before.
    pub at: i64,
    /// The request.
    pub request: Arc<Request>,
    /// Whether its first response was a success, so that a replay must not fail.
    pub has_succeeded: bool,
}

/// The state of the application after a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// The last request that it reflects.
    pub sequence: Sequence,
    /// The `Content-Type` that the application gave it.
    pub media_type: String,
    /// The content.
    pub body: Arc<ByteBuf>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Upload {
    id: u64,
    at: i64,
    parts: Vec<Arc<ByteBuf>>,
}

/// The last batch of a proposer.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Session {
    number: u64,
    at: i64,
    outcomes: Vec<Outcome>,
}

/// Everything that the members of a group agree on. A clone shares the requests and the snapshot.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Journal {
    /// The number for the next request; 0 until the group has its first state.
    next: Sequence,
    at: i64,
    snapshot: Option<Snapshot>,
    /// The place before the first of `entries`.
    start: Sequence,
    entries: VecDeque<Entry>,
    bytes: usize,
    skipped: OrdSet<Sequence>,
    /// The first unanswered request that was interrupted, and how often.
    interrupted: Option<(Sequence, u32)>,
    /// The place and the fingerprint of the request with each key.
    keys: OrdMap<u128, (Sequence, u128)>,
    keys_by_age: Vector<u128>,
    sessions: BTreeMap<u64, Session>,
    upload: Option<Upload>,
    /// See [`Content::FirstSnapshot`].
    adopted: Vec<String>,
    /// The responses of the replicas.
    pub tally: Tally,
}

impl Journal {
    /// Applies a batch once, however often it is proposed.
    pub fn apply(&mut self, batch: Batch) -> Vec<Outcome> {
        if let Some(known) = self.sessions.get(&batch.session).filter(|s| s.number >= batch.number)
        {
            return if known.number == batch.number { known.outcomes.clone() } else { Vec::new() };
        }
        self.at = self.at.max(batch.at);
        let outcomes =
            Vec::from_iter(batch.commands.into_iter().map(|one| self.run(one, batch.at)));
        if self.sessions.len() >= SESSIONS_MAX {
            let oldest =
                self.sessions.iter().min_by_key(|(_, session)| session.at).map(|(id, _)| *id);
            self.sessions.retain(|id, _| Some(*id) != oldest);
        }
        let session = Session { number: batch.number, at: self.at, outcomes: outcomes.clone() };
        self.sessions.insert(batch.session, session);
        outcomes
    }

    fn run(&mut self, command: Command, at: i64) -> Outcome {
        let done = |has_effect: bool| if has_effect { Outcome::Done } else { Outcome::Ignored };
        match command {
            Command::Write(request) => self.write(request),
            Command::Answered(replica, digests) => {
                for (sequence, digest) in digests {
                    if sequence > self.tally.answered()
                        && let Ok(at) = self.entries.binary_search_by_key(&sequence, |e| e.sequence)
                    {
                        self.entries[at].has_succeeded = digest & 1 == 1;
                    }
                    self.tally.add(replica, sequence, digest, self.skipped.contains(&sequence));
                }
                Outcome::Done
            }
            Command::Interrupted(sequence) => done(self.interrupt(sequence)),
            Command::Skip(sequence) => {
                let is_stuck = self.stuck().is_some_and(|entry| entry.sequence == sequence);
                done(is_stuck && self.skipped.insert(sequence).is_none())
            }
            Command::Upload { id, index, part } => done(self.receive(id, index, part, at)),
            Command::Finish(id, content) => done(self.finish(id, content).is_some()),
            Command::OpenForVolumes => {
                self.next = if self.is_open() { self.next } else { self.unused_sequence() };
                Outcome::Done
            }
            Command::Nothing => Outcome::Done,
            Command::Open => {
                self.next = self.next.max(1);
                Outcome::Done
            }
        }
    }

    fn write(&mut self, request: Arc<Request>) -> Outcome {
        let key = request.key().map(|key| (key, request.fingerprint()));
        if let Some(((_, new), (sequence, old))) =
            key.and_then(|key| Some((key, self.keys.get(&key.0)?)))
        {
            return if new == *old { Outcome::Repeated(*sequence) } else { Outcome::KeyReused };
        }
        if let Some(refusal) = self.refusal(&request) {
            return refusal;
        }
        let sequence = self.next;
        self.next += 1;
        self.bytes += request.bytes();
        self.entries.push_back(Entry { sequence, at: self.at, request, has_succeeded: false });
        if let Some((key, fingerprint)) = key {
            self.keys.insert(key, (sequence, fingerprint));
            self.keys_by_age.push_back(key);
            let oldest =
                (self.keys.len() > KEYS_MAX).then(|| self.keys_by_age.pop_front()).flatten();
            oldest.and_then(|key| self.keys.remove(&key));
        }
        Outcome::Ordered(sequence)
    }

    fn refusal(&self, request: &Request) -> Option<Outcome> {
        match self.stuck() {
            _ if !self.is_open() => Some(Outcome::Ignored),
            Some(entry) => Some(Outcome::Stuck(entry.sequence)),
            None if self.bytes + request.bytes() > LOG_BYTES_MAX => Some(Outcome::Full),
            None => {
                (self.count_after(self.tally.answered()) >= BACKLOG_MAX).then_some(Outcome::Busy)
            }
        }
    }

    fn interrupt(&mut self, sequence: Sequence) -> bool {
        // A replica that was interrupted at a later request has got past the earlier one.
        let count = match self.suspect() {
            Some((suspect, _)) if suspect > sequence => return false,
            Some((suspect, count)) if suspect == sequence => count,
            _ => 0,
        };
        self.interrupted = Some((sequence, count.saturating_add(1)));
        true
    }

    fn suspect(&self) -> Option<(Sequence, u32)> {
        self.interrupted.filter(|(sequence, _)| {
            *sequence > self.tally.answered() && !self.is_skipped(*sequence)
        })
    }

    fn receive(&mut self, id: u64, index: usize, part: Arc<ByteBuf>, at: i64) -> bool {
        if index == 0
            && self
                .upload
                .as_ref()
                .is_none_or(|other| at.abs_diff(other.at) > UPLOAD_PAUSE_MS.unsigned_abs())
        {
            self.upload = Some(Upload { id, at, parts: Vec::new() });
        }
        let Some(upload) = self.upload.as_mut().filter(|u| u.id == id && u.parts.len() == index)
        else {
            return false;
        };
        upload.parts.push(part);
        upload.at = at;
        true
    }

    fn finish(&mut self, id: u64, content: Content) -> Option<()> {
        let parts = self.upload.take_if(|upload| upload.id == id)?.parts;
        let body = Arc::new(ByteBuf::from(
            Vec::from_iter(parts.iter().map(|part| part.as_slice())).concat(),
        ));
        match content {
            Content::Snapshot(sequence, media_type) => {
                let is_newer = self.snapshot.as_ref().is_none_or(|old| old.sequence < sequence);
                (is_newer && self.has_place(sequence))
                    .then(|| self.truncate(Snapshot { sequence, media_type, body }))?;
            }
            _ if self.is_open() => return None,
            Content::FirstSnapshot(media_type, pods) => {
                (self.start, self.next, self.adopted) = (1, 2, pods);
                self.snapshot = Some(Snapshot { sequence: 1, media_type, body });
            }
            Content::Journal => {
                let old: Self = crate::decode(&body).ok()?;
                // The old group may have used more numbers, and a volume may reflect those. A gap
                // keeps such a volume from ever passing for a replica of this group.
                let next = if old.is_open() { old.next.max(self.unused_sequence()) } else { 0 };
                *self = Self { next, at: self.at.max(old.at), upload: None, ..old };
            }
        }
        Some(())
    }

    /// A number that no earlier group has reached: none orders a request each microsecond.
    fn unused_sequence(&self) -> Sequence {
        self.at.unsigned_abs().saturating_mul(1000).max(1)
    }

    fn truncate(&mut self, snapshot: Snapshot) {
        let (covered, mut overlap) = (self.entries.len() - self.count_after(snapshot.sequence), 0);
        let kept = self.entries.range(..covered).rev().take_while(|entry| {
            overlap += entry.request.bytes();
            overlap <= OVERLAP_BYTES
        });
        for entry in self.entries.drain(..covered - kept.count()) {
            self.bytes -= entry.request.bytes();
            self.start = entry.sequence;
        }
        self.entries.shrink_to_fit();
        self.snapshot = Some(snapshot);
    }

    /// Whether the group has its first state, and takes requests.
    pub fn is_open(&self) -> bool {
        self.next > 0
    }

    /// The last place in the order.
    pub fn last(&self) -> Sequence {
        self.entries.back().map_or(self.start, |entry| entry.sequence)
    }

    /// The size of the stored requests.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The latest snapshot.
    pub fn snapshot(&self) -> Option<&Snapshot> {
        self.snapshot.as_ref()
    }

    /// Whether a replica should take a snapshot. Those on the leader's node go first.
    pub fn needs_snapshot(&self, is_on_leader: bool) -> bool {
        let size = self.snapshot.as_ref().map_or(0, |snapshot| snapshot.body.len());
        let threshold = size.clamp(SNAPSHOT_AFTER_BYTES, LOG_BYTES_MAX / 4);
        self.bytes > if is_on_leader { threshold } else { 2 * threshold }
    }

    /// The request that no replica gets past.
    pub fn stuck(&self) -> Option<&Entry> {
        let (sequence, _) = self.suspect().filter(|(_, count)| *count >= INTERRUPTIONS_MAX)?;
        self.after(sequence - 1)
    }

    /// Whether an operator has taken a request out of the order.
    pub fn is_skipped(&self, sequence: Sequence) -> bool {
        self.skipped.contains(&sequence)
    }

    /// The number of stored requests after a place.
    pub fn count_after(&self, place: Sequence) -> usize {
        self.entries.len() - self.entries.partition_point(|entry| entry.sequence <= place)
    }

    pub(crate) fn after(&self, place: Sequence) -> Option<&Entry> {
        self.entries.get(self.entries.len() - self.count_after(place))
    }

    /// Whether the stored requests continue from a place.
    pub(crate) fn has_place(&self, place: Sequence) -> bool {
        place == self.start
            || self.entries.binary_search_by_key(&place, |entry| entry.sequence).is_ok()
    }

    pub(crate) fn is_truncated(&self, place: Sequence) -> bool {
        place < self.start
    }

    pub(crate) fn has_adopted(&self, pod: &str) -> bool {
        self.adopted.iter().any(|other| other == pod)
    }
}
