//! The write-ahead log: entries are appended to preallocated segments. One thread, the flusher,
//! makes many of them durable with one fsync. openraft's storage traits are implemented on top.
//!
//! When the disk is full, the flusher waits for space and acknowledges nothing, and new proposals
//! are rejected while the reserve still has one segment. Any other error stops the log.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Debug;
use std::fs::File;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Instant;

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{EntryPayload, LogState, OptionalSend, RaftLogReader};
use tokio::sync::{oneshot, watch};

use super::disk::Disk;
use super::keys::Keys;
use super::meta::Meta;
use super::mutex::lock;
use super::pace::Pace;
use super::record::{Kind, Record, padded};
use super::recover::RecordPosition;
use super::segments::Spare;
use super::stored;
use super::types::{Command, Entry, LogId, Payload, Types, Vote, term_of};

/// Default size of a segment in bytes. One more segment is always prepared as the reserve.
pub(super) const SEGMENT_BYTES: u64 = 8 << 20;

/// Maximum bytes of entries cached in memory: the newest entries, which are sent to the peers.
/// Older entries are read from disk for slow peers.
const CACHE_BYTES_MAX: usize = 4 << 20;

/// Maximum bytes of entries in one message to a peer, unless a single entry is larger.
const READ_BYTES_MAX: usize = 1 << 20;

/// Upper bounds in seconds of the fsync histogram's buckets; one more bucket is unbounded.
pub const FSYNC_BUCKETS_SECONDS: [f64; 10] =
    [0.0001, 0.0003, 0.001, 0.003, 0.01, 0.03, 0.1, 0.3, 1.0, 3.0];

/// The durations of fsyncs.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct FsyncTimes {
    /// The number of fsyncs by the limits in [`FSYNC_BUCKETS_SECONDS`]; each fsync counts in one
    /// bucket, and the last bucket has no limit.
    pub buckets: [u64; FSYNC_BUCKETS_SECONDS.len() + 1],
    /// The number of all fsyncs.
    pub count: u64,
    /// The sum of their durations in seconds.
    pub sum_seconds: f64,
}

impl FsyncTimes {
    pub(super) fn add(&mut self, seconds: f64) {
        let bucket = FSYNC_BUCKETS_SECONDS.iter().position(|bound| seconds <= *bound);
        self.buckets[bucket.unwrap_or(FSYNC_BUCKETS_SECONDS.len())] += 1;
        self.count += 1;
        self.sum_seconds += seconds;
    }
}

/// The options for opening a log.
pub(super) struct Options {
    pub(super) dir: PathBuf,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) segment_bytes: u64,
    /// The keys that encrypt entries.
    pub(super) keys: Keys,
    /// The last entry of the newest good snapshot.
    pub(super) snapshot: Option<LogId>,
    /// Whether a single server continues with what remains of a corrupt log.
    pub(super) accept_loss: bool,
    /// The lock on the directory, held as long as the log's files may be written.
    pub(super) _lock: Option<File>,
}

/// A cheap handle on the open log. The log's threads end with the last handle.
#[derive(Clone)]
pub(super) struct Log(pub(super) Arc<Handle>);

pub(super) struct Handle {
    pub(super) shared: Arc<StoreState>,
    pub(super) ops: Mutex<Option<Sender<Op>>>,
    pub(super) threads: Mutex<Vec<JoinHandle<()>>>,
}

impl Drop for Handle {
    fn drop(&mut self) {
        // The flusher ends with its queue, which ends with this handle. The thread is not joined,
        // since the last handle may be dropped inside an async task.
        self.shared.spare.stop();
    }
}

impl std::ops::Deref for Handle {
    type Target = StoreState;

    fn deref(&self) -> &StoreState {
        &self.shared
    }
}

pub(super) struct StoreState {
    pub(super) inner: Mutex<Inner>,
    pub(super) spare: Arc<Spare>,
    pub(super) keys: Keys,
    /// Bytes appended since the last snapshot that was triggered by log size.
    pub(super) bytes: AtomicU64,
}

pub(super) struct Inner {
    /// Live entries, consecutive from `first`.
    pub(super) slots: VecDeque<Slot>,
    pub(super) first: u64,
    pub(super) cached_bytes: usize,
    /// Entries before this index are not in memory.
    pub(super) cached_from: u64,
    pub(super) meta: Meta,
    pub(super) committed: Option<LogId>,
    pub(super) files: BTreeMap<u64, Arc<File>>,
    pub(super) failed: Option<String>,
    pub(super) fsync: FsyncTimes,
    pub(super) pace: Pace,
}

pub(super) struct Slot {
    pub(super) id: LogId,
    /// The entry itself, while it is new or not yet on disk.
    pub(super) cached: Option<(Kind, Arc<[u8]>)>,
    pub(super) position: Option<RecordPosition>,
}

impl Slot {
    fn cached_bytes(&self) -> usize {
        self.cached.as_ref().map_or(0, |(_, bytes)| bytes.len())
    }
}

pub(super) enum Op {
    Append { entries: Vec<(LogId, Kind, Arc<[u8]>)>, done: IOFlushed<Types> },
    Truncate { from: u64 },
    Commit { id: LogId, last: u64 },
    Meta { change: MetaChange, done: oneshot::Sender<io::Result<()>> },
    LeaveOlderKeys { done: oneshot::Sender<io::Result<Option<u64>>> },
}

pub(super) enum MetaChange {
    Vote(Vote),
    Purge(LogId),
    Healed,
    Voters(BTreeSet<u64>),
}

impl Log {
    /// Whether proposals must be rejected because the disk is full.
    pub(super) fn is_full(&self) -> bool {
        self.0.spare.is_full()
    }

    /// Whether the disk only has space for the preallocated files; the receiver is notified of
    /// every change.
    pub(super) fn low(&self) -> watch::Receiver<bool> {
        self.0.spare.low()
    }

    /// The index up to which lost entries are being fetched again; `None` when none are missing.
    pub(super) fn healing(&self) -> Option<u64> {
        lock(&self.0.inner).meta.heal
    }

    /// Records that the lost entries have been recovered.
    pub(super) async fn healed(&self) -> io::Result<()> {
        self.meta(MetaChange::Healed).await
    }

    /// Switches new entries to a segment that needs no older key, and deletes segments that are no
    /// longer needed. Returns the highest index in segments that need an older key or are
    /// unencrypted; `None` if there are none.
    pub(super) async fn leave_older_keys(&self) -> io::Result<Option<u64>> {
        let (done, wait) = oneshot::channel();
        self.send(Op::LeaveOlderKeys { done })?;
        wait.await.map_err(|_| io::Error::other("the Raft log is closed"))?
    }

    /// The last durable vote.
    pub(super) fn vote(&self) -> Option<Vote> {
        lock(&self.0.inner).meta.vote
    }

    /// The last entry, or the last purged entry.
    pub(super) fn last(&self) -> Option<LogId> {
        lock(&self.0.inner).last()
    }

    /// Why the log stopped; `None` while it is running.
    pub(super) fn failed(&self) -> Option<String> {
        lock(&self.0.inner).failed.clone()
    }

    /// The durations of fsyncs since the log was opened.
    pub(super) fn fsync_times(&self) -> FsyncTimes {
        lock(&self.0.inner).fsync
    }

    /// Whether the disk is too slow for a leader.
    pub(super) fn is_slow(&self) -> bool {
        lock(&self.0.inner).pace.is_slow(Instant::now())
    }

    /// Whether more than `limit` bytes were appended since this function last returned true. When
    /// the log is opened, the count begins with the entries that no snapshot covers.
    pub(super) fn bytes_to_compact(&self, limit: u64) -> bool {
        let over = self.0.bytes.load(Ordering::Relaxed) > limit;
        if over {
            self.0.bytes.store(0, Ordering::Relaxed);
        }
        over
    }

    /// Flushes the queue and stops both threads. No entry can be appended afterwards.
    pub(super) fn close(&self) {
        lock(&self.0.ops).take();
        self.0.spare.stop();
        for thread in lock(&self.0.threads).drain(..) {
            if thread.join().is_err() {
                tracing::error!("a Raft log thread panicked");
            }
        }
    }

    fn send(&self, op: Op) -> io::Result<()> {
        let closed = || io::Error::other("the Raft log is closed");
        if let Some(why) = &lock(&self.0.inner).failed {
            return Err(io::Error::other(why.clone()));
        }
        let ops = lock(&self.0.ops);
        ops.as_ref().ok_or_else(closed)?.send(op).map_err(|_| closed())
    }

    async fn meta(&self, change: MetaChange) -> io::Result<()> {
        let (done, wait) = oneshot::channel();
        self.send(Op::Meta { change, done })?;
        wait.await.map_err(|_| io::Error::other("the Raft log is closed"))?
    }

    /// Reads entries from `start` to before `end`: at least one if there is one, then as many as
    /// fit into `bytes_max`.
    fn read(&self, start: u64, end: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let mut wanted = Vec::new();
        {
            let inner = lock(&self.0.inner);
            if let Some(why) = &inner.failed {
                return Err(io::Error::other(why.clone()));
            }
            let mut bytes = 0;
            let start = start.max(inner.first);
            for index in start..end.min(inner.first + inner.slots.len() as u64) {
                let slot = &inner.slots[position(index - inner.first)];
                let file = slot.position.and_then(|position| inner.files.get(&position.segment));
                bytes += slot.position.map_or(slot.cached_bytes(), |position| position.bytes);
                if bytes > bytes_max && !wanted.is_empty() {
                    break;
                }
                wanted.push((slot.id, slot.cached.clone(), slot.position, file.cloned()));
            }
        }
        wanted
            .into_iter()
            .map(|(id, cached, position, file)| match (cached, position, file) {
                (Some((kind, bytes)), ..) => entry(id, kind, bytes),
                (None, Some(position), Some(file)) => read_entry(id, position, &file, &self.0.keys),
                _ => Err(io::Error::other(format!(
                    "entry {} is neither in memory nor on disk",
                    id.index
                ))),
            })
            .collect()
    }
}

impl Inner {
    pub(super) fn last(&self) -> Option<LogId> {
        self.slots.back().map(|slot| slot.id).or(self.meta.purged)
    }

    fn push(&mut self, id: LogId, kind: Kind, bytes: Arc<[u8]>) -> io::Result<()> {
        if self.slots.is_empty() {
            self.first = id.index;
            self.cached_from = id.index;
        } else if id.index != self.first + self.slots.len() as u64 {
            let last = self.first + self.slots.len() as u64 - 1;
            return Err(io::Error::other(format!(
                "cannot append entry {} after entry {last}",
                id.index
            )));
        }
        self.cached_bytes += bytes.len();
        self.slots.push_back(Slot { id, cached: Some((kind, bytes)), position: None });
        Ok(())
    }

    fn truncate(&mut self, from: u64) {
        let keep = position(from.saturating_sub(self.first)).min(self.slots.len());
        for slot in self.slots.drain(keep..) {
            self.cached_bytes -= slot.cached_bytes();
        }
        self.cached_from = self.cached_from.min(from);
    }

    pub(super) fn purge(&mut self, upto: u64) {
        while self.slots.front().is_some_and(|slot| slot.id.index <= upto) {
            let slot = self.slots.pop_front();
            self.cached_bytes -= slot.map_or(0, |slot| slot.cached_bytes());
            self.first += 1;
        }
        self.first = self.first.max(upto + 1);
        self.cached_from = self.cached_from.max(self.first);
    }

    /// Records the positions of entries on disk, and drops the oldest entries from memory.
    pub(super) fn placed(&mut self, positions: &mut Vec<(LogId, RecordPosition)>) {
        for (id, written_at) in positions.drain(..) {
            let Some(at) = id.index.checked_sub(self.first).map(position) else { continue };
            // An entry that was truncated while it was being written may have a successor with the
            // same index, whose position must not be set.
            if let Some(slot) = self.slots.get_mut(at).filter(|slot| slot.id == id) {
                slot.position = Some(written_at);
            }
        }
        while self.cached_bytes > CACHE_BYTES_MAX {
            let Some(at) = self.cached_from.checked_sub(self.first).map(position) else { break };
            let Some(slot) = self.slots.get_mut(at).filter(|slot| slot.position.is_some()) else {
                break;
            };
            self.cached_bytes -= slot.cached.take().map_or(0, |(_, bytes)| bytes.len());
            self.cached_from += 1;
        }
    }
}

fn position(offset: u64) -> usize {
    usize::try_from(offset).unwrap_or(usize::MAX)
}

pub(super) fn next_of(id: Option<LogId>) -> u64 {
    id.map_or(0, |id| id.index + 1)
}

fn entry(id: LogId, kind: Kind, bytes: Arc<[u8]>) -> io::Result<Entry> {
    let payload: Payload = match kind {
        Kind::Normal => EntryPayload::Normal(Command(bytes)),
        Kind::Membership => EntryPayload::Membership(stored::from_json(&bytes)?),
        _ => EntryPayload::Blank,
    };
    Ok(Entry { log_id: id, payload })
}

fn read_entry(id: LogId, position: RecordPosition, file: &File, keys: &Keys) -> io::Result<Entry> {
    let mut bytes = vec![0; position.bytes];
    file.read_exact_at(&mut bytes, position.offset)?;
    let Some((record, _)) = Record::decode(&bytes).filter(|(r, _)| r.index == id.index) else {
        // Stops the log instead of sending a corrupt entry; the next start repairs it.
        let what = format!("entry {} in segment {} is corrupt", id.index, position.segment);
        return Err(io::Error::new(io::ErrorKind::InvalidData, what));
    };
    if record.kind != Kind::Encrypted {
        return entry(id, record.kind, record.payload.into());
    }
    let mut message = record.payload.to_vec();
    let text = keys.decrypt(&[id.index, term_of(&id)], &mut message).map_err(|error| {
        let what = format!("entry {} in segment {}", id.index, position.segment);
        io::Error::new(io::ErrorKind::InvalidData, format!("{what}: {}", io::Error::from(error)))
    })?;
    entry(id, Kind::Normal, (&*text).into())
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end + 1,
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        self.read(start, end, usize::MAX)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.vote())
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start, end, READ_BYTES_MAX)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let inner = lock(&self.0.inner);
        Ok(LogState { last_purged_log_id: inner.meta.purged, last_log_id: inner.last() })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.meta(MetaChange::Vote(*vote)).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let Some(id) = committed else { return Ok(()) };
        let last = {
            let mut inner = lock(&self.0.inner);
            inner.committed = Some(id);
            inner.last().map_or(0, |last| last.index)
        };
        self.send(Op::Commit { id, last })
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(lock(&self.0.inner).committed)
    }

    async fn append<I>(&mut self, entries: I, done: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut queued = Vec::new();
        let mut inner = lock(&self.0.inner);
        for entry in entries {
            let (kind, bytes): (Kind, Arc<[u8]>) = match entry.payload {
                EntryPayload::Blank => (Kind::Blank, Arc::from([])),
                EntryPayload::Normal(command) => (Kind::Normal, command.0),
                EntryPayload::Membership(members) => {
                    (Kind::Membership, stored::to_json(&members)?.into())
                }
            };
            self.0.bytes.fetch_add(padded(bytes.len()) as u64, Ordering::Relaxed);
            inner.push(entry.log_id, kind, bytes.clone())?;
            queued.push((entry.log_id, kind, bytes));
        }
        drop(inner);
        self.send(Op::Append { entries: queued, done })
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = next_of(last);
        lock(&self.0.inner).truncate(from);
        self.send(Op::Truncate { from })
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.meta(MetaChange::Purge(upto)).await
    }
}
