//! The thread that writes the log.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use openraft::storage::IOFlushed;
use tokio::sync::oneshot;

use super::disk::{is_full, sync_dir};
use super::log::{MetaChange, Op, Options, StoreState};
use super::meta::MetaFile;
use super::mutex::lock;
use super::record::{Kind, Record, padded};
use super::recover::{Content, RecordPosition, Scan};
use super::segments::segment_path;
use super::stored;
use super::types::{LogId, Members, Types, term_of};

/// Maximum number of requests that one fsync covers.
const FLUSH_OPS_MAX: usize = 1024;

/// After this time without a write, records that did not need an fsync (the commit index) are
/// fsynced once. After that, an idle log does not use the disk.
const QUIET: Duration = Duration::from_millis(200);

/// Writes the queued requests, in order, with as few fsyncs as possible.
pub(super) struct Flusher {
    shared: Arc<StoreState>,
    options: Options,
    meta_file: MetaFile,
    /// The last index in the written log.
    last: u64,
    /// A summary of everything written to each segment.
    contents: BTreeMap<u64, Content>,
    /// The number of the segment that is being written; `None` before the first segment. `offset`
    /// is its end.
    segment: Option<u64>,
    offset: u64,
    epoch: u64,
    epoch_start: bool,
    /// Records that belong at `offset` but are not written yet.
    buffer: Vec<u8>,
    positions: Vec<(LogId, RecordPosition)>,
    /// The callbacks to run after the next fsync.
    waiting: Vec<IOFlushed<Types>>,
    /// Whether a request since the last fsync needs an fsync before it is acknowledged.
    must_sync: bool,
    /// Whether bytes were written since the last fsync.
    unsynced: bool,
    /// The voters of a new membership that is not in the meta file yet.
    voters: Option<BTreeSet<u64>>,
}

impl Flusher {
    /// A flusher that continues a log at `end`, in a new epoch.
    pub(super) fn new(
        shared: Arc<StoreState>,
        options: Options,
        meta_file: MetaFile,
        end: Option<(u64, usize)>,
        scan: Scan,
    ) -> Self {
        let last = lock(&shared.inner).last().map_or(0, |id| id.index);
        let open = |number: &u64| lock(&shared.inner).files.contains_key(number);
        let contents = scan.contents.into_iter().filter(|(number, _)| open(number)).collect();
        Self {
            shared,
            options,
            meta_file,
            last,
            contents,
            segment: end.map(|end| end.0),
            offset: end.map_or(0, |end| end.1 as u64),
            epoch: scan.epoch + 1,
            epoch_start: true,
            buffer: Vec::new(),
            positions: Vec::new(),
            waiting: Vec::new(),
            must_sync: false,
            unsynced: false,
            voters: None,
        }
    }

    /// Writes requests until the log is closed or the disk fails.
    pub(super) fn run(mut self, ops: &Receiver<Op>) {
        loop {
            let mut batch = VecDeque::new();
            let result = match self.next(ops) {
                Ok(Some(first)) => {
                    batch.push_back(first);
                    batch.extend(ops.try_iter().take(FLUSH_OPS_MAX));
                    self.batch(&mut batch)
                }
                Ok(None) => self.sync(),
                Err(_) => break,
            };
            if let Err(error) = result {
                self.fail(&error);
                return self.refuse(batch.into_iter().chain(ops));
            }
        }
        if let Err(error) = self.write().and_then(|()| self.sync()) {
            self.fail(&error);
        }
    }

    fn batch(&mut self, batch: &mut VecDeque<Op>) -> io::Result<()> {
        while let Some(op) = batch.pop_front() {
            self.op(op)?;
        }
        self.write()
    }

    /// The next request; `None` when no request came for a while and written bytes need an fsync.
    fn next(&self, ops: &Receiver<Op>) -> Result<Option<Op>, RecvTimeoutError> {
        if !self.unsynced {
            return ops.recv().map(Some).map_err(|_| RecvTimeoutError::Disconnected);
        }
        match ops.recv_timeout(QUIET) {
            Ok(op) => Ok(Some(op)),
            Err(RecvTimeoutError::Timeout) => Ok(None),
            Err(RecvTimeoutError::Disconnected) => Err(RecvTimeoutError::Disconnected),
        }
    }

    fn op(&mut self, op: Op) -> io::Result<()> {
        match op {
            Op::Append { entries, done } => {
                let put = entries.iter().try_for_each(|entry| self.put_entry(entry));
                // Added only now: an fsync at the end of a segment must not confirm entries that
                // come after it.
                self.waiting.push(done);
                self.must_sync = true;
                put?;
            }
            Op::Truncate { from } => {
                self.put(Kind::Truncate, from, 0, &[])?;
                self.last = self.last.min(from.saturating_sub(1));
                self.must_sync = true;
            }
            Op::Commit { id, last } => {
                self.put(Kind::Commit, id.index, term_of(&id), &last.to_le_bytes())?;
            }
            // In order with the entries: entries that were requested before this change are durable
            // before it.
            Op::Meta { change, done } => {
                let result = self.write().and_then(|()| self.change(change));
                answer(done, result)?;
            }
            Op::LeaveOlderKeys { done } => {
                let result = self.write().and_then(|()| self.leave_older_keys());
                answer(done, result)?;
            }
        }
        Ok(())
    }

    fn put_entry(&mut self, (id, kind, bytes): &(LogId, Kind, Arc<[u8]>)) -> io::Result<()> {
        self.note_voters(*kind, bytes);
        let encrypt = || self.options.keys.encrypt(&[id.index, term_of(id)], bytes);
        let message = if *kind == Kind::Normal { encrypt() } else { None };
        let (kind, payload) = match &message {
            Some(message) => (Kind::Encrypted, &message[..]),
            None => (*kind, &bytes[..]),
        };
        let position = self.put(kind, id.index, term_of(id), payload)?;
        self.last = id.index;
        self.contents.entry(position.segment).or_default().add(kind, id.index, payload);
        self.positions.push((*id, position));
        Ok(())
    }

    fn note_voters(&mut self, kind: Kind, bytes: &[u8]) {
        if kind == Kind::Membership
            && let Ok(members) = stored::from_json::<Members>(bytes)
        {
            self.voters = Some(members.voter_ids().collect());
        }
    }

    fn change(&mut self, change: MetaChange) -> io::Result<()> {
        let mut meta = lock(&self.shared.inner).meta.clone();
        let mut purge = None;
        match change {
            MetaChange::Vote(vote) => meta.vote = Some(vote),
            MetaChange::Healed => meta.heal = None,
            MetaChange::Voters(voters) => meta.voters = voters,
            MetaChange::Purge(upto) => {
                meta.purged = meta.purged.max(Some(upto));
                purge = Some(upto.index);
                self.last = self.last.max(upto.index);
            }
        }
        self.while_full(|this| this.meta_file.write(&mut meta, &*this.options.disk))?;
        let mut inner = lock(&self.shared.inner);
        inner.meta = meta;
        if let Some(upto) = purge {
            inner.purge(upto);
            drop(inner);
            self.delete_segments(upto)?;
        }
        Ok(())
    }

    /// Starts a new segment if the current one has entries that are unencrypted or need an older
    /// key, and deletes such segments if they contain only purged entries. Returns the highest
    /// index in the remaining segments that need an older key.
    fn leave_older_keys(&mut self) -> io::Result<Option<u64>> {
        let current = self.options.keys.current();
        let outdated = |(_, content): &(&u64, &Content)| content.is_outdated(current);
        let last = self.contents.iter().rfind(outdated).map(|(number, _)| *number);
        if last.is_none() {
            return Ok(None);
        }
        // On a full disk, the rest of this segment is needed for entries.
        if last == self.segment && self.shared.spare.is_ready() {
            self.rotate()?;
            self.write()?;
        }
        let purged = lock(&self.shared.inner).meta.purged;
        if let Some(purged) = purged {
            self.delete_segments(purged.index)?;
        }
        Ok(self.contents.iter().filter(outdated).map(|(_, content)| content.highest).max())
    }

    /// Deletes the oldest segments that contain no entry above `upto`.
    fn delete_segments(&mut self, upto: u64) -> io::Result<()> {
        while let Some((number, content)) = self.contents.first_key_value()
            && content.highest <= upto
            && Some(*number) != self.segment
        {
            let number = *number;
            std::fs::remove_file(segment_path(&self.options.dir, number))?;
            lock(&self.shared.inner).files.remove(&number);
            self.contents.remove(&number);
        }
        sync_dir(&self.options.dir)
    }

    /// Appends one record; starts the next segment if this one is full.
    fn put(
        &mut self,
        kind: Kind,
        index: u64,
        term: u64,
        payload: &[u8],
    ) -> io::Result<RecordPosition> {
        let need = padded(payload.len()) as u64;
        let end = self.offset + self.buffer.len() as u64;
        if self.segment.is_none() || end + need > self.options.segment_bytes {
            self.rotate()?;
        } else if end == 0 {
            self.start_segment();
        }
        Ok(self.record(kind, index, term, payload))
    }

    fn record(&mut self, kind: Kind, index: u64, term: u64, payload: &[u8]) -> RecordPosition {
        let start = self.buffer.len();
        let (epoch, epoch_start) = (self.epoch, std::mem::take(&mut self.epoch_start));
        Record { kind, epoch_start, epoch, index, term, payload }.encode(&mut self.buffer);
        RecordPosition {
            segment: self.segment.unwrap_or(0),
            offset: self.offset + start as u64,
            bytes: self.buffer.len() - start,
        }
    }

    fn rotate(&mut self) -> io::Result<()> {
        self.must_sync |= self.segment.is_some();
        self.write()?;
        let number = self.segment.map_or(1, |number| number + 1);
        let file = self.shared.spare.take(&self.options.dir, number)?;
        lock(&self.shared.inner).files.insert(number, Arc::new(file));
        self.contents.insert(number, Content::default());
        self.segment = Some(number);
        self.offset = 0;
        self.start_segment();
        Ok(())
    }

    fn start_segment(&mut self) {
        let mut payload = self.last.to_le_bytes().to_vec();
        payload.extend_from_slice(&self.options.segment_bytes.to_le_bytes());
        self.record(Kind::Segment, self.segment.unwrap_or(0), 0, &payload);
    }

    /// Writes the buffer. When a request needs an fsync, does it and runs the callbacks.
    fn write(&mut self) -> io::Result<()> {
        if !self.buffer.is_empty() {
            let file = self.file()?;
            self.while_full(|this| this.options.disk.write_at(&file, this.offset, &this.buffer))?;
            self.offset += self.buffer.len() as u64;
            self.buffer.clear();
            self.unsynced = true;
        }
        if self.must_sync {
            self.sync()?;
        }
        for done in self.waiting.drain(..) {
            done.io_completed(Ok(()));
        }
        lock(&self.shared.inner).placed(&mut self.positions);
        match self.voters.take() {
            Some(voters) => self.change(MetaChange::Voters(voters)),
            None => Ok(()),
        }
    }

    fn sync(&mut self) -> io::Result<()> {
        if !self.unsynced {
            return Ok(());
        }
        let file = self.file()?;
        lock(&self.shared.inner).pace.begin(Instant::now());
        self.options.disk.sync(&file)?;
        let mut inner = lock(&self.shared.inner);
        let took = inner.pace.end(Instant::now());
        inner.fsync.add(took.as_secs_f64());
        drop(inner);
        self.epoch += 1;
        self.epoch_start = true;
        self.unsynced = false;
        self.must_sync = false;
        Ok(())
    }

    fn file(&self) -> io::Result<Arc<File>> {
        let number = self.segment.unwrap_or(0);
        let file = lock(&self.shared.inner).files.get(&number).cloned();
        file.ok_or_else(|| io::Error::other(format!("segment {number} is not open")))
    }

    /// Retries a write while the disk is full: the same bytes at the same offset, none of which
    /// were acknowledged.
    fn while_full(&mut self, mut write: impl FnMut(&mut Self) -> io::Result<()>) -> io::Result<()> {
        loop {
            match write(self) {
                Err(error) if is_full(&error) => {
                    tracing::error!(%error, "disk full: Raft log writes are waiting for free space");
                    self.shared.spare.wait_for_space()?;
                }
                result => return result,
            }
        }
    }

    fn fail(&mut self, error: &io::Error) {
        tracing::error!(%error, "Raft log disk failed: this server no longer participates in Raft");
        lock(&self.shared.inner).failed = Some(format!("the Raft log disk failed: {error}"));
        for done in self.waiting.drain(..) {
            done.io_completed(Err(io::Error::new(error.kind(), error.to_string())));
        }
    }

    /// Fails all remaining requests with the error, so that no caller waits forever.
    fn refuse(self, ops: impl Iterator<Item = Op>) {
        let why = lock(&self.shared.inner).failed.clone().unwrap_or_default();
        for op in ops {
            match op {
                Op::Append { done, .. } => done.io_completed(Err(io::Error::other(why.clone()))),
                Op::Meta { done, .. } => drop(done.send(Err(io::Error::other(why.clone())))),
                Op::LeaveOlderKeys { done } => drop(done.send(Err(io::Error::other(why.clone())))),
                Op::Truncate { .. } | Op::Commit { .. } => {}
            }
        }
    }
}

/// Responds to a request; an error also stops the log.
fn answer<T: Copy>(done: oneshot::Sender<io::Result<T>>, result: io::Result<T>) -> io::Result<()> {
    let copy = match &result {
        Ok(value) => Ok(*value),
        Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
    };
    // A canceled caller no longer waits for the response; the change was still made.
    drop(done.send(copy));
    result.map(drop)
}
