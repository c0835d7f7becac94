//! The state machine behind openraft's interface: applies groups of entries, builds and installs
//! snapshots.

use std::{
    collections::VecDeque,
    io,
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

use futures_util::{Stream, StreamExt};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder,
    storage::{EntryResponder, RaftStateMachine},
};
use tokio::sync::watch;

use super::{
    SNAPSHOT_BYTES_MAX, StateMachine,
    disk::is_full,
    mutex::lock,
    snapshot::Snapshots,
    types::{
        Answer, LogId, Payload, Snapshot, SnapshotBytes, SnapshotMeta, StoredMembers, Types,
        term_of,
    },
    values::Digest,
};

/// Maximum number of entries applied before a view is published; a proposer waits for its whole
/// batch.
const GROUP_ENTRIES_MAX: usize = 256;

/// Entries between two recorded digests of the state.
pub const DIGEST_EVERY: u64 = 16;

/// The number of digests that are kept. When two servers are more than this many times
/// [`DIGEST_EVERY`] entries apart, their states can be compared only after the slower server has
/// caught up.
const DIGESTS_MAX: usize = 256;

/// The time after which a snapshot is tried again when the disk was full.
const FULL_RETRY: Duration = Duration::from_secs(1);

/// The progress of this server in applying the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AppliedIndex {
    /// The last applied entry; `None` before the first.
    pub index: Option<u64>,
}

/// The newest digests, the oldest first.
pub(super) type Digests = Arc<Mutex<VecDeque<Digest>>>;

/// Why the state machine cannot apply an entry; set at most once.
pub(super) type Refusal = Arc<OnceLock<String>>;

/// The state machine for openraft.
pub(super) struct Driver<M> {
    machine: M,
    applied: Option<LogId>,
    members: StoredMembers,
    snapshots: Snapshots,
    digests: Digests,
    progress: watch::Sender<AppliedIndex>,
    refusal: Refusal,
}

impl<M: StateMachine> Driver<M> {
    /// Restores the state machine from the newest snapshot.
    pub(super) fn new(
        machine: M,
        snapshots: Snapshots,
        digests: Digests,
        progress: watch::Sender<AppliedIndex>,
        refusal: Refusal,
    ) -> io::Result<Self> {
        let (applied, members) = (None, StoredMembers::default());
        let mut driver = Self { machine, applied, members, snapshots, digests, progress, refusal };
        if let Some((meta, data)) = driver.snapshots.read()? {
            driver.restore(&meta, &data)?;
        }
        Ok(driver)
    }

    fn restore(&mut self, meta: &SnapshotMeta, data: &[u8]) -> io::Result<()> {
        let bad = |why| io::Error::new(io::ErrorKind::InvalidData, format!("snapshot: {why}"));
        self.machine.restore(data).map_err(bad)?;
        self.applied = meta.last_log_id;
        self.members = meta.last_membership.clone();
        lock(&self.digests).clear();
        self.publish();
        Ok(())
    }

    fn publish(&mut self) {
        let index = self.applied.map(|id| id.index);
        self.machine.applied_batch(index.unwrap_or(0));
        self.progress.send_replace(AppliedIndex { index });
    }

    fn apply_one(&mut self, id: LogId, payload: Payload) -> io::Result<Answer> {
        let answer = match payload {
            EntryPayload::Blank => Answer::default(),
            EntryPayload::Normal(command) => {
                let applied = self.machine.apply(id.index, term_of(&id), &command.0);
                Answer::of(applied.map_err(|why| {
                    tracing::error!(
                        index = id.index,
                        why,
                        "cannot apply entry: stopping the Raft log"
                    );
                    io::Error::other(self.refusal.get_or_init(|| why).clone())
                })?)
            }
            EntryPayload::Membership(members) => {
                self.members = StoredMembers::new(Some(id), members);
                Answer::default()
            }
        };
        self.applied = Some(id);
        if id.index.is_multiple_of(DIGEST_EVERY) {
            let mut digests = lock(&self.digests);
            digests.push_back(Digest { index: id.index, digest: self.machine.digest() });
            while digests.len() > DIGESTS_MAX {
                digests.pop_front();
            }
        }
        Ok(answer)
    }
}

impl<M: StateMachine> RaftStateMachine<Types> for Driver<M> {
    type SnapshotData = SnapshotBytes;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembers)> {
        Ok((self.applied, self.members.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let mut groups = entries.ready_chunks(GROUP_ENTRIES_MAX);
        while let Some(group) = groups.next().await {
            let mut answers = Vec::with_capacity(group.len());
            let mut failed = None;
            for item in group {
                let applied = item.and_then(|(entry, responder)| {
                    Ok((responder, self.apply_one(entry.log_id, entry.payload)?))
                });
                match applied {
                    Ok((responder, answer)) => {
                        answers.extend(responder.map(|responder| (responder, answer)));
                    }
                    Err(error) => {
                        failed = Some(error);
                        break;
                    }
                }
            }
            self.publish();
            for (responder, answer) in answers {
                responder.send(answer);
            }
            if let Some(error) = failed {
                return Err(error);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder {
            make: Mutex::new(Some(self.machine.snapshot())),
            meta: SnapshotMeta { last_log_id: self.applied, last_membership: self.members.clone() },
            snapshots: self.snapshots.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotBytes,
    ) -> io::Result<()> {
        // Normally the snapshot is already on disk: `serve` writes it before openraft calls this
        // function, so that a full disk fails the peer's request instead of stopping this server.
        save(&self.snapshots, meta, &snapshot).await?;
        self.restore(meta, &snapshot)
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let snapshots = self.snapshots.clone();
        let current = tokio::task::spawn_blocking(move || snapshots.read()).await??;
        Ok(current.map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

/// Creates one snapshot outside the apply path.
pub(super) struct Builder {
    /// In a mutex only because openraft requires builders to be `Sync`.
    make: Mutex<Option<MakeSnapshot>>,
    meta: SnapshotMeta,
    snapshots: Snapshots,
}

type MakeSnapshot = Box<dyn FnOnce() -> Vec<u8> + Send>;

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = SnapshotBytes;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let make = lock(&self.make).take();
        let make = make.ok_or_else(|| io::Error::other("a builder builds one snapshot"))?;
        let bytes = tokio::task::spawn_blocking(make).await?;
        if bytes.len() > SNAPSHOT_BYTES_MAX {
            // An error here would stop the log on every server. This server can keep running.
            let bytes = bytes.len();
            tracing::error!(
                bytes,
                "the cluster state is too large to send to a new server: delete unneeded objects"
            );
        }
        let snapshot = Arc::new(bytes);
        loop {
            match save(&self.snapshots, &self.meta, &snapshot).await {
                // An error here would stop the log. The log can wait, since it keeps its entries.
                Err(error) if is_full(&error) => {
                    tracing::error!(%error, "disk full: the snapshot is waiting for free space");
                    tokio::time::sleep(FULL_RETRY).await;
                }
                result => {
                    result?;
                    return Ok(Snapshot { meta: self.meta.clone(), snapshot });
                }
            }
        }
    }
}

/// Writes a snapshot on a blocking thread.
async fn save(snapshots: &Snapshots, meta: &SnapshotMeta, data: &SnapshotBytes) -> io::Result<()> {
    let (snapshots, meta, data) = (snapshots.clone(), meta.clone(), data.clone());
    tokio::task::spawn_blocking(move || snapshots.save(&meta, &data)).await?
}
