//! The part of a Service's Raft group that is on this node.
//!
//! In: the Service's settings and topology, requests from the proxies, and calls from other nodes.
//! Out: a running [`Member`] for the node's replicas. Called by the manager. A log is deleted only
//! when the leader confirms that the group no longer counts on it; otherwise it is set aside.

mod machine;
pub(crate) mod member;
mod operations;
pub(crate) mod peers;
mod requests;
pub(crate) mod storage;
mod upkeep;
mod waiting;

use std::{
    path::PathBuf,
    sync::{Arc, Mutex},
};

use kinds::replication::Replication;
use model::Key;
use replication_core::topology::{GroupId, Holding, Topology};
use tokio::sync::{Notify, Semaphore, watch};

use self::{member::Member, storage::Storage};
use crate::{GroupStatus, Host, lock, replica::state::ReplicaState};

/// Maximum number of writes of one Service that a node handles at a time.
const WRITES_MAX: usize = 512;

/// What all groups of a node share.
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) directory: PathBuf,
    pub(crate) host: Arc<dyn Host>,
    /// Notified when the report may have changed.
    pub(crate) changed: Arc<Notify>,
}

/// What the cluster wants of a group.
#[derive(Default, PartialEq)]
pub(crate) struct Desired {
    /// Whether the Service exists and is replicated.
    pub(crate) is_active: bool,
    pub(crate) settings: Replication,
    pub(crate) topology: Topology,
}

/// One replicated Service on one node.
pub struct Group {
    pub(crate) service: Key,
    pub(crate) node: Arc<Node>,
    pub(crate) desired: watch::Sender<Arc<Desired>>,
    pub(crate) replicas: Mutex<Vec<Arc<ReplicaState>>>,
    pub(crate) member: watch::Sender<Option<Arc<Member>>>,
    /// Why the member is not a voter in contact with a quorum.
    pub(crate) problem: watch::Sender<Option<String>>,
    pub(crate) holding: Mutex<Option<Holding>>,
    pub(crate) writes: Semaphore,
    storage: Storage,
    /// Held while the member or the log is replaced.
    changing: tokio::sync::Mutex<()>,
}

impl Group {
    pub(crate) fn new(node: Arc<Node>, service: Key, log: Option<GroupId>) -> Self {
        Self {
            storage: Storage::of(&node.directory, &service),
            service,
            node,
            desired: watch::Sender::default(),
            replicas: Mutex::default(),
            member: watch::Sender::default(),
            problem: watch::Sender::new(Some("the Raft group is starting".to_owned())),
            holding: Mutex::new(log.map(Holding::Log)),
            writes: Semaphore::new(WRITES_MAX),
            changing: tokio::sync::Mutex::default(),
        }
    }

    pub(crate) fn desired(&self) -> Arc<Desired> {
        self.desired.borrow().clone()
    }

    pub(crate) fn member(&self) -> Option<Arc<Member>> {
        self.member.borrow().clone()
    }

    /// Whether the node has neither a pod nor a log of the Service.
    pub(crate) fn is_unused(&self) -> bool {
        self.changing.try_lock().is_ok()
            && lock(&self.holding).is_none()
            && lock(&self.replicas).is_empty()
    }

    fn log(&self) -> Option<GroupId> {
        lock(&self.holding).and_then(Holding::group)
    }

    /// The arguments with which `mainstay replication` names the Service.
    pub(crate) fn arguments(&self) -> String {
        format!("{} -n {}", self.service.name, self.service.namespace)
    }

    /// The present state.
    pub fn status(&self) -> GroupStatus {
        let mut status = GroupStatus {
            namespace: self.service.namespace.to_string(),
            service: self.service.name.to_string(),
            node: self.node.name.clone(),
            active: self.desired().is_active,
            problem: self.problem.borrow().clone().unwrap_or_default(),
            replicas: lock(&self.replicas).iter().map(|replica| replica.status()).collect(),
            ..GroupStatus::default()
        };
        let Some(member) = self.member() else { return status };
        status.leader = member.leader().filter(|_| status.problem.is_empty());
        status.voters =
            member.raft.members().into_iter().filter(|m| m.voter).map(|m| m.address).collect();
        status.voters.sort();
        let journal = member.journal.borrow();
        (status.sequence, status.log_bytes) = (journal.last(), journal.bytes());
        status.snapshot_sequence = journal.snapshot().map_or(0, |snapshot| snapshot.sequence);
        status.stuck = journal.stuck().map(|entry| entry.sequence);
        status
            .replicas
            .iter_mut()
            .for_each(|replica| replica.lag = journal.count_after(replica.applied));
        status
    }
}
