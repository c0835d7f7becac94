//! A model of the replicated log: it gives the same results as raft, without raft's messages.
//!
//! An entry is committed once a quorum of servers has it on disk. Every quorum that elects a leader
//! includes a server with all committed entries. Followers apply entries later than the leader, and
//! a server that was down for a long time gets a snapshot.

use std::{collections::BTreeMap, sync::Arc};

use model::{ClockWatch, RequestId, Timestamp, fnv1a, fnv1a_from};
use state::{
    Draft, ENTRY_BYTES_MAX, Entry, LOG_VERSION, OutboxItem, Outcome, Severity, State, View,
    Violation, check, check_step,
};

use super::defect::Defect;

/// The number of missing entries above which a server gets a snapshot instead.
const BEHIND_MAX: usize = 40;

/// The number of entries between two snapshots that a server stores itself.
const SNAPSHOT_EVERY: usize = 100;

/// The number of snapshots that a server keeps (as in `raft::snapshot`): one remains if the other
/// is corrupt.
const SNAPSHOTS_MAX: usize = 2;

/// The disk of a server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Disk {
    /// It stores what the server writes.
    #[default]
    Well,
    /// It has no space: the server votes, and stores nothing.
    Full,
    /// The next fsync fails: the server stops without the entry.
    Failing,
}

/// One server.
#[derive(Debug, Default)]
pub(super) struct Server {
    /// Whether the server runs.
    pub(super) up: bool,
    /// The number of entries on the server's disk.
    stored: usize,
    /// The number of entries that the server's State has applied.
    applied: usize,
    pub(super) state: State,
    /// The number of the snapshot that its State was read from; 0 for a State of entries alone.
    origin: usize,
    /// The last View that passed the invariant checks.
    looked_at: View,
    /// The server's snapshots on disk, the newest last, each with the number of entries that it
    /// covers.
    snapshots: Vec<(Arc<[u8]>, usize)>,
    pub(super) disk: Disk,
    /// The steps of its clock since it started.
    pub(super) clock: ClockWatch,
}

impl Server {
    fn keep(&mut self, snapshot: Arc<[u8]>, index: usize) {
        self.snapshots.push((snapshot, index));
        let old = self.snapshots.len().saturating_sub(SNAPSHOTS_MAX);
        self.snapshots.drain(..old);
    }

    /// Whether the server runs and can store entries.
    fn has_disk_space(&self) -> bool {
        self.up && self.disk != Disk::Full
    }
}

fn encoded(entry: &Entry) -> Vec<u8> {
    serde_json::to_vec(entry).unwrap_or_else(|e| panic!("{entry:?}: {e}"))
}

/// There is no leader, or the leader has no quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NotLeader;

/// The servers, and the committed entries.
#[derive(Debug, Default)]
pub(super) struct Log {
    /// The committed entries as they were read back; decoded object data is shared.
    entries: Vec<Entry>,
    /// The digest of State after each entry, from the first server that applied the entry.
    digests: Vec<u64>,
    pub(super) servers: Vec<Server>,
    /// The index of the leader.
    pub(super) leader: Option<usize>,
    /// The number of leaders so far.
    pub(super) term: u64,
    /// The number of entries between two checks of all invariants, which read all objects. The
    /// changed objects are checked after each entry.
    pub(super) examine_every: usize,
    /// The leader's View before the last entry.
    previous: View,
    /// The newest snapshot that a server created, which the others can reuse.
    newest: Option<(Arc<[u8]>, usize)>,
    /// The number of snapshots that servers have read.
    restored: usize,
    /// The States after the last entries, by entry count and [`Server::origin`]. In a random run,
    /// servers with the same origin share them: only a State's starting point could make `apply`
    /// give a different result.
    recent: BTreeMap<(usize, usize), State>,
    /// A defect injected by a test.
    planted: Option<Defect>,
    /// The first invariant violation.
    pub(super) broken: Option<String>,
}

impl Log {
    /// A log without servers, with the defect that a test injects.
    pub(super) fn new(planted: Option<Defect>) -> Self {
        Self { planted, ..Self::default() }
    }

    /// Adds servers without entries.
    pub(super) fn add_servers(&mut self, count: usize) {
        self.servers.extend((0..count).map(|_| Server { up: true, ..Server::default() }));
    }

    /// Replaces all servers with new ones, which are not running yet and have no entries. The next
    /// leader still has a higher term.
    pub(super) fn lose_all(&mut self) {
        let (term, examine_every, planted) = (self.term, self.examine_every, self.planted);
        let servers = self.servers.iter().map(|_| Server::default()).collect();
        *self = Self { term, examine_every, servers, planted, ..Self::default() };
    }

    /// Gives all servers, which must not be running, the same initial snapshot.
    pub(super) fn init_from(&mut self, snapshot: &[u8]) {
        self.servers.iter_mut().for_each(|server| server.keep(snapshot.into(), 0));
    }

    /// The number of committed entries.
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether more than half of the servers run.
    pub(super) fn has_majority(&self) -> bool {
        self.servers.iter().filter(|s| s.up).count() * 2 > self.servers.len()
    }

    /// Elects a server with all committed entries as the leader, if a majority runs. `pick` chooses
    /// one of these servers.
    pub(super) fn elect(&mut self, pick: usize) -> Option<usize> {
        if !self.has_majority() {
            return None;
        }
        let newest = self.servers.iter().filter(|s| s.up).map(|s| s.stored).max()?;
        if newest != self.entries.len() {
            let text = format!(
                "{} entries are committed, but the quorum has {newest}",
                self.entries.len()
            );
            self.broken.get_or_insert(text);
        }
        // A server with a full disk becomes leader only if it is the only server.
        let is_alone = self.servers.len() == 1;
        let whole = |s: &Server| s.stored == newest && (s.has_disk_space() || is_alone && s.up);
        let able: Vec<usize> =
            (0..self.servers.len()).filter(|i| whole(&self.servers[*i])).collect();
        let leader = *able.get(pick % able.len().max(1))?;
        self.term += 1;
        self.leader = Some(leader);
        self.follow(leader);
        Some(leader)
    }

    /// Whether a majority of the servers can store entries, and the leader is one of them.
    pub(super) fn can_write(&self) -> bool {
        let able = self.servers.iter().filter(|s| s.has_disk_space()).count();
        let leads = self.leader.is_some_and(|leader| self.servers[leader].has_disk_space());
        leads && able * 2 > self.servers.len()
    }

    /// Whether another server could take over from a leader with a full disk.
    pub(super) fn must_hand_over(&self) -> bool {
        let Some(leader) = self.leader.filter(|l| !self.servers[*l].has_disk_space()) else {
            return false;
        };
        let len = self.entries.len();
        let mut others = self.servers.iter().enumerate().filter(|(i, _)| *i != leader);
        others.any(|(_, server)| server.has_disk_space() && server.stored == len)
    }

    /// Removes the newest snapshot from a server's disk, simulating corruption.
    pub(super) fn damage_snapshot(&mut self, server: usize) {
        let snapshots = &mut self.servers[server].snapshots;
        if snapshots.len() > 1 {
            snapshots.pop();
        }
    }

    /// The entry for a draft. `is_raced` means that another entry arrived while it was being built.
    pub(super) fn entry(
        &self,
        draft: &Draft,
        id: RequestId,
        at: Timestamp,
        is_raced: bool,
    ) -> Result<Entry, NotLeader> {
        let leader = self.leader.filter(|_| self.can_write()).ok_or(NotLeader)?;
        let view = if is_raced { &self.previous } else { self.servers[leader].state.view() };
        // Every second entry is written as if a server of an older release were among the members.
        let format = [LOG_VERSION, 1, LOG_VERSION, 2][(id.0 % 4) as usize];
        let entry = draft.entry(view, id, at, format);
        // As in `server::Store`: an entry that merging has made too large is written unmerged.
        if encoded(&entry).len() > ENTRY_BYTES_MAX {
            return Ok(draft.entry(view, id, at, 1));
        }
        Ok(entry)
    }

    /// Appends an entry and applies it on the leader. `late` selects followers that store the entry
    /// later, as long as a quorum has it immediately.
    pub(super) fn propose(
        &mut self,
        entry: &Entry,
        mut late: impl FnMut() -> bool,
    ) -> Result<Vec<Outcome>, NotLeader> {
        let leader = self.leader.filter(|_| self.can_write()).ok_or(NotLeader)?;
        self.previous = self.servers[leader].state.view().clone();
        let bytes = encoded(entry);
        if bytes.len() > ENTRY_BYTES_MAX {
            let text = format!("an entry of {} bytes exceeds {ENTRY_BYTES_MAX}", bytes.len());
            self.broken.get_or_insert(text);
            return Err(NotLeader);
        }
        match serde_json::from_slice(&bytes) {
            Ok(entry) => self.entries.push(entry),
            Err(error) => {
                self.broken.get_or_insert(format!("{entry:?} cannot be read: {error}"));
                return Err(NotLeader);
            }
        }
        let majority = match self.planted {
            Some(Defect::LoneAck) => 1,
            _ => self.servers.len() / 2 + 1,
        };
        let mut have = 0;
        let order = (0..self.servers.len()).map(|i| (leader + i) % self.servers.len());
        for i in order.collect::<Vec<_>>() {
            let able = self.servers[i].has_disk_space();
            // With this entry, a follower also gets the earlier entries that it is missing.
            if able && (have < majority || !late()) {
                self.servers[i].stored = self.entries.len();
                have += 1;
            }
        }
        Ok(self.apply_at(leader).unwrap_or_default())
    }

    /// Applies all committed entries on one server. Only a leader sends them.
    pub(super) fn follow(&mut self, server: usize) {
        let len = self.entries.len();
        let this = &self.servers[server];
        if !this.has_disk_space() || self.leader.is_none() {
            return;
        }
        let source = self.leader.filter(|l| *l != server && self.servers[*l].applied == len);
        if let Some(source) = source.filter(|_| len > this.applied + BEHIND_MAX) {
            let snapshot = self.servers[source].state.to_snapshot();
            self.restore(server, snapshot.into(), len);
        }
        self.servers[server].stored = len;
        self.apply_at(server);
    }

    /// Whether a server has not applied all committed entries yet.
    pub(super) fn is_behind(&self, server: usize) -> bool {
        self.servers[server].up && self.servers[server].applied < self.entries.len()
    }

    /// Stops a server as a power failure does: its memory is lost.
    pub(super) fn stop(&mut self, server: usize) {
        let lost = usize::from(self.planted == Some(Defect::UnsyncedLog));
        let this = &mut self.servers[server];
        this.up = false;
        this.stored = this.stored.saturating_sub(lost);
        if this.disk == Disk::Failing {
            this.disk = Disk::Well;
        }
        this.applied = 0;
        (this.state, this.origin) = (State::default(), 0);
        this.looked_at = View::default();
        this.clock = ClockWatch::default();
        if self.leader == Some(server) || !self.has_majority() {
            self.leader = None;
        }
    }

    /// Starts a server from its disk.
    pub(super) fn start(&mut self, server: usize) {
        if self.servers[server].up {
            return;
        }
        self.servers[server].up = true;
        if let Some((bytes, index)) = self.servers[server].snapshots.last().cloned() {
            self.restore(server, bytes, index);
            if self.planted == Some(Defect::SnapshotGap) && self.entries.len() > index {
                self.servers[server].applied += 1;
            }
        }
        let stored = self.servers[server].stored;
        self.apply_to(server, stored);
    }

    fn restore(&mut self, server: usize, bytes: Arc<[u8]>, index: usize) {
        match State::from_snapshot(&bytes) {
            Ok(state) => {
                let this = &mut self.servers[server];
                self.restored += 1;
                (this.state, this.origin) = (state, self.restored);
                this.applied = index;
                if this.snapshots.last().is_none_or(|(_, covered)| *covered < index) {
                    this.keep(bytes, index);
                }
                self.compare(server);
                self.examine(server);
            }
            Err(error) => {
                self.broken
                    .get_or_insert(format!("server {server} cannot read a snapshot: {error}"));
            }
        }
    }

    fn apply_at(&mut self, server: usize) -> Option<Vec<Outcome>> {
        self.apply_to(server, self.entries.len())
    }

    /// Applies the entries before `until`, and returns the outcomes of the last one.
    fn apply_to(&mut self, server: usize, until: usize) -> Option<Vec<Outcome>> {
        let (mut last, is_behind) = (None, self.servers[server].applied < until);
        while self.servers[server].applied < until {
            last = self.apply_next(server);
            if self.servers[server].applied.is_multiple_of(SNAPSHOT_EVERY) {
                self.store_snapshot(server);
            }
            if self.compare(server) {
                self.examine_step(server);
            } else {
                // The changes of an equal State were checked on another server.
                let this = &mut self.servers[server];
                this.looked_at = this.state.view().clone();
            }
        }
        let every = self.examine_every.max(1);
        let leads = every == 1 || self.leader == Some(server);
        if is_behind && until.is_multiple_of(every) && leads {
            self.examine(server);
        }
        last
    }

    /// Applies one entry. Returns its outcomes, unless the State comes from another server.
    fn apply_next(&mut self, server: usize) -> Option<Vec<Outcome>> {
        let this = &mut self.servers[server];
        let entry = &self.entries[this.applied];
        this.applied += 1;
        let place = (this.applied, this.origin);
        if let Some(state) = self.recent.get(&place) {
            this.state = state.clone();
            return None;
        }
        let outcomes = this.state.apply(entry.clone());
        if self.examine_every > 1 {
            self.recent.insert(place, this.state.clone());
        }
        if self.recent.len() > BEHIND_MAX {
            self.recent.pop_first();
        }
        Some(outcomes)
    }

    fn store_snapshot(&mut self, server: usize) {
        let this = &mut self.servers[server];
        // In a script, each server creates its own snapshot, and each is read again after a
        // restart.
        let same = self.newest.clone().filter(|(_, at)| *at == this.applied);
        let (bytes, index) = same
            .filter(|_| self.examine_every > 1)
            .unwrap_or_else(|| (this.state.to_snapshot().into(), this.applied));
        this.keep(bytes.clone(), index);
        self.newest = Some((bytes, index));
    }

    /// Compares a State with that of the other servers after the same entry. Returns whether this
    /// server is the first one there.
    fn compare(&mut self, server: usize) -> bool {
        let (index, view) = (self.servers[server].applied, self.servers[server].state.view());
        let digest = digest(view);
        match self.digests.get(index) {
            Some(other) if *other != digest => {
                let text = format!("server {server} differs from the others after entry {index}");
                self.broken.get_or_insert(text);
                false
            }
            Some(_) => false,
            None => {
                self.digests.resize(index, 0);
                self.digests.push(digest);
                true
            }
        }
    }

    /// Checks the invariants of every server's State.
    pub(super) fn examine_all(&mut self) {
        (0..self.servers.len()).for_each(|server| self.examine(server));
    }

    /// Checks the invariants of a whole State.
    fn examine(&mut self, server: usize) {
        let this = &mut self.servers[server];
        this.looked_at = this.state.view().clone();
        let found = check(&this.looked_at);
        self.judge(server, found);
    }

    /// Checks the invariants for the changes since the last check.
    fn examine_step(&mut self, server: usize) {
        let this = &mut self.servers[server];
        let before = std::mem::replace(&mut this.looked_at, this.state.view().clone());
        let found = check_step(&before, &this.looked_at);
        self.judge(server, found);
    }

    fn judge(&mut self, server: usize, found: Vec<Violation>) {
        if let Some(worst) = found.into_iter().find(|v| v.severity == Severity::Broken) {
            self.broken.get_or_insert(format!("server {server}: {worst}"));
        }
    }
}

/// A digest of the objects, the heads and the outbox.
fn digest(view: &View) -> u64 {
    let mut digest = fnv1a(&view.digest().to_le_bytes());
    let mut add = |bytes: &[u8]| digest = fnv1a_from(digest, bytes);
    [view.revision(), view.exported()].iter().for_each(|revision| add(&revision.0.to_le_bytes()));
    for (source, head) in view.heads() {
        add(source.as_bytes());
        add(head.commit.as_str().as_bytes());
    }
    for (id, item) in view.outbox() {
        add(&id.to_le_bytes());
        let (kind, commit) = match item {
            OutboxItem::Note(commit) => (0, commit),
            OutboxItem::Revert(commit) => (1, commit),
            OutboxItem::Notice(notice) => (2, &notice.commit),
        };
        add(&[kind]);
        add(commit.id.as_str().as_bytes());
    }
    digest
}
