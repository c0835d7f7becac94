//! Starts a node: its directory, its id, and its background tasks.

use std::{
    fs::{File, OpenOptions},
    io::Write,
    os::unix::fs::OpenOptionsExt,
    path::Path,
    pin::Pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU16},
    },
    time::Duration,
};

use openraft::{Raft, rt::WatchReceiver};
use tokio::{
    sync::{Semaphore, watch},
    time::Instant,
};

use super::{
    Error, FORMAT_MIN, REJOIN_ADVICE, StateMachine,
    dial::Dial,
    disk::{Disk, PRIVATE, private_dir, sync_dir},
    formats,
    keys::Keys,
    last_contact, lead,
    lease::{VOTE_HOLD_MAX, VoteHolds},
    log::{Log, Options},
    mutex::lock,
    network::Network,
    node::{Inner, RETRY, RaftNode, stopped},
    pool::ConnectionPool,
    renewal,
    snapshot::Snapshots,
    state_machine::{AppliedIndex, Digests, Driver, Refusal},
    types::NodeId,
    values::{Config, PROPOSED_BYTES_MAX, Role},
};

/// How long a starting node waits for an earlier process to release the directory.
const LOCK_WAIT: Duration = Duration::from_secs(5);

impl<M: StateMachine> RaftNode<M> {
    /// Opens the directory, restores the state machine, and joins the cluster that the node belongs
    /// to.
    ///
    /// A new directory belongs to no cluster: call [`RaftNode::init_single`] on the first server,
    /// and [`RaftNode::add`] on the leader for every other server. The caller passes the streams
    /// that other servers open to [`RaftNode::serve`].
    ///
    /// The future is boxed and never inlined, so that openraft is compiled once per state machine,
    /// not by each caller.
    #[inline(never)]
    pub fn start(
        config: Config,
        machine: M,
        dial: Arc<dyn Dial>,
    ) -> Pin<Box<dyn Future<Output = Result<Self, Error>> + Send>> {
        Box::pin(Self::open(config, machine, dial))
    }

    async fn open(config: Config, machine: M, dial: Arc<dyn Dial>) -> Result<Self, Error> {
        let mut raft_config = config.check()?;
        let at = format!("cannot create {}", config.dir.display());
        private_dir(&config.dir).map_err(Error::io(at))?;
        let lock = lock_dir(&config.dir).await?;
        let id = node_id(&config.dir, &*config.disk)?;
        let keys = config.key_file.open()?;
        let (snapshots, log) = open_log(&config, &keys, lock)?;
        if keys.is_empty() {
            config.key_file.create(&keys, &*config.disk)?;
        }
        if M::IS_ALWAYS_ENCRYPTED {
            keys.turn_on();
        }
        // The earlier process has released the directory, so it acknowledged no leader after this
        // time.
        let hold = if log.vote().is_some() { VOTE_HOLD_MAX } else { Duration::ZERO };
        let votes_from = Instant::now() + hold;
        raft_config.enable_elect = log.healing().is_none() && hold.is_zero();
        let digests = Digests::default();
        let (progress, applied) = watch::channel(AppliedIndex::default());
        let refusal = Refusal::default();
        // While it starts, openraft asks for the snapshot twice more.
        let snapshot = snapshots.read().map_err(Error::io("cannot read the latest snapshot"))?;
        let driver =
            Driver::new(machine, snapshots.clone(), digests.clone(), progress, refusal.clone())
                .map_err(Error::io("cannot restore the latest snapshot"))?;
        let pool = Arc::new(ConnectionPool::new(dial));
        let holds = VoteHolds::default();
        let network = Network { pool: pool.clone(), holds: holds.clone() };
        let raft = Raft::new(id, Arc::new(raft_config), network, log.clone(), driver);
        let raft = raft.await.map_err(|error| match refusal.get() {
            Some(why) => Error::Refused(why.clone()),
            None => stopped(error),
        })?;
        drop(snapshot);
        let (role_sender, role) = watch::channel(Role::default());
        let tasks = Mutex::new(Vec::new());
        let room = Semaphore::new(PROPOSED_BYTES_MAX as usize);
        let inner = Inner {
            id,
            config,
            raft,
            log,
            snapshots,
            digests,
            pool,
            role,
            applied,
            room,
            handing_over: AtomicBool::new(false),
            holds,
            votes_from,
            led_since: Mutex::default(),
            format: AtomicU16::new(FORMAT_MIN),
            has_older_member: AtomicBool::new(false),
            keys,
            needs_older_keys: AtomicBool::new(false),
            refusal,
            tasks,
        };
        let node = Self(Arc::new(inner));
        node.watch(role_sender);
        if node.0.alone() && node.0.log.healing().is_none() {
            // No other server can stand for election, so there is no need to wait for one.
            node.0.raft.trigger().elect(false).await.map_err(stopped)?;
        }
        Ok(node)
    }

    /// Keeps the role and addresses up to date, requests a snapshot when the log has grown by
    /// enough bytes, and detects when lost entries have been recovered.
    fn watch(&self, role: watch::Sender<Role>) {
        let node = Arc::downgrade(&self.0);
        let mut server = self.0.raft.server_metrics();
        let roles = supervisor::spawn(async move {
            while let Some(inner) = node.upgrade() {
                let node = RaftNode(inner);
                let (term, leader) = {
                    let metrics = server.borrow_watched();
                    (metrics.vote.leader_id.term, metrics.current_leader)
                };
                let members = node.members();
                node.0.pool.set_members(&members);
                let known = members.into_iter().find(|m| Some(m.id) == leader);
                let is_leader = leader == Some(node.0.id);
                let now = Role { leader: known, term, is_leader };
                role.send_if_modified(|role| {
                    let changed = *role != now;
                    if is_leader && (!role.is_leader || role.term != term) {
                        *lock(&node.0.led_since) = Some(Instant::now());
                    }
                    *role = now;
                    changed
                });
                drop(node);
                if server.changed().await.is_err() {
                    return;
                }
            }
        });
        let node = Arc::downgrade(&self.0);
        let mut applied = self.0.applied.clone();
        let upkeep = supervisor::spawn(async move {
            while let Some(inner) = node.upgrade() {
                let index = applied.borrow_and_update().index;
                if let Err(error) = inner.upkeep(index).await {
                    tracing::error!(%error, "Raft log maintenance stopped");
                    return;
                }
                drop(inner);
                if applied.changed().await.is_err() {
                    return;
                }
            }
        });
        let leaving = supervisor::spawn(lead::yield_leadership(Arc::downgrade(&self.0)));
        let listening = supervisor::spawn(last_contact::watch(Arc::downgrade(&self.0)));
        let asking = supervisor::spawn(formats::watch(Arc::downgrade(&self.0)));
        let renewing = supervisor::spawn(renewal::watch(Arc::downgrade(&self.0)));
        lock(&self.0.tasks).extend([roles, upkeep, leaving, listening, asking, renewing]);
    }
}

impl<M: StateMachine> Inner<M> {
    async fn upkeep(&self, applied: Option<u64>) -> Result<(), Error> {
        if let Some(heal) = self.log.healing().filter(|heal| applied >= Some(*heal)) {
            self.log
                .healed()
                .await
                .map_err(Error::io("cannot record that the lost entries were recovered"))?;
            tracing::info!(heal, "lost entries recovered: voting again");
            self.stand();
        }
        if self.log.bytes_to_compact(self.config.snapshot_log_bytes) {
            self.raft.trigger().snapshot().await.map_err(stopped)?;
        }
        Ok(())
    }
}

/// Opens the snapshots and the log in the directory, which `lock` holds until the log is closed.
pub(super) fn open_log(
    config: &Config,
    keys: &Keys,
    lock: File,
) -> Result<(Snapshots, Log), Error> {
    let dir = config.dir.join("snapshots");
    let snapshots = Snapshots::open(&dir, config.disk.clone(), keys.clone())?;
    let log = Log::open(Options {
        dir: config.dir.join("log"),
        disk: config.disk.clone(),
        segment_bytes: config.segment_bytes,
        keys: keys.clone(),
        snapshot: snapshots.covered(),
        accept_loss: config.accept_loss,
        _lock: Some(lock),
    })?;
    Ok((snapshots, log))
}

pub(super) async fn lock_dir(dir: &Path) -> Result<File, Error> {
    let path = dir.join("lock");
    let at = || format!("cannot lock {}", path.display());
    let mut options = OpenOptions::new();
    let open = options.write(true).create(true).truncate(false).mode(PRIVATE).open(&path);
    let file = open.map_err(Error::io(at()))?;
    let deadline = Instant::now() + LOCK_WAIT;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(std::fs::TryLockError::Error(error)) => return Err(Error::io(at())(error)),
            Err(std::fs::TryLockError::WouldBlock) if Instant::now() >= deadline => {
                return Err(Error::InUse(dir.display().to_string()));
            }
            Err(std::fs::TryLockError::WouldBlock) => tokio::time::sleep(RETRY).await,
        }
    }
}

/// Reads the node's ID, or generates one if the directory is new. A node whose directory was lost
/// gets a new ID: without its old votes and entries it must not act as the old node.
fn node_id(dir: &Path, disk: &dyn Disk) -> Result<NodeId, Error> {
    let path = dir.join("id");
    let at = || format!("cannot access {}", path.display());
    if path.exists() {
        let text = std::fs::read_to_string(&path).map_err(Error::io(at()))?;
        let damaged = || Error::Damaged {
            what: format!("{} does not contain a valid ID", path.display()),
            hint: format!("restore it from a backup. {REJOIN_ADVICE}"),
        };
        return Ok(id_of(&uuid::Uuid::parse_str(text.trim()).map_err(|_| damaged())?));
    }
    if dir.join("log").exists() {
        return Err(Error::Damaged {
            what: format!("{} is missing, but a Raft log exists", path.display()),
            hint: format!("restore it from a backup. {REJOIN_ADVICE}"),
        });
    }
    let uuid = uuid::Uuid::new_v4();
    let partial = dir.join("id.new");
    let written = disk.write_file(&partial, &mut |file| writeln!(file, "{uuid}"));
    written.map_err(Error::io(at()))?;
    std::fs::rename(&partial, &path).map_err(Error::io(at()))?;
    sync_dir(dir).map_err(Error::io(at()))?;
    Ok(id_of(&uuid))
}

/// The id of the node: the first half of the UUID, of which 60 bits are random.
fn id_of(uuid: &uuid::Uuid) -> NodeId {
    uuid.as_u64_pair().0
}
