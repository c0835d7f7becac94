//! The members of the cluster, and their changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use openraft::{
    BasicNode, ChangeMembers, Instant as _,
    errors::{ChangeMembershipError, ClientWriteError, RaftError},
    rt::WatchReceiver,
};
use tokio::time::Instant;

use super::{
    Error, StateMachine,
    member::Member,
    mutex::lock,
    node::{RETRY, RaftNode, stopped},
    types::{NodeId, Types},
};

impl<M: StateMachine> RaftNode<M> {
    /// The time since each other server last responded; leader only. Servers that never responded
    /// are omitted.
    pub fn answered(&self) -> BTreeMap<NodeId, Duration> {
        let metrics = self.0.raft.metrics();
        let metrics = metrics.borrow_watched();
        let all = metrics.heartbeat.iter().flatten();
        all.filter_map(|(id, at)| Some((*id, at.as_ref()?.elapsed()))).collect()
    }

    /// How long each other server has been unreachable; `None` if this server is not the leader,
    /// since only the leader gets responses. A server that never responded is considered
    /// unreachable since this server became the leader.
    pub fn last_contact(&self) -> Option<BTreeMap<NodeId, Duration>> {
        let led = lock(&self.0.led_since).filter(|_| self.is_leader())?.elapsed();
        let answered = self.answered();
        let others = self.members().into_iter().filter(|member| member.id != self.id());
        Some(others.map(|m| (m.id, answered.get(&m.id).map_or(led, |ago| *ago))).collect())
    }

    /// Makes this new node the first and only voter of a new cluster.
    pub async fn init_single(&self) -> Result<(), Error> {
        let node = BasicNode::new(&self.0.config.address);
        let members = BTreeMap::from([(self.0.id, node)]);
        self.0.raft.initialize(members).await.map_err(|error| match error {
            RaftError::Fatal(error) => stopped(error),
            error => Error::Membership(error.to_string()),
        })
    }

    /// Whether this node was ever part of a cluster.
    pub async fn is_initialized(&self) -> Result<bool, Error> {
        self.0.raft.is_initialized().await.map_err(stopped)
    }

    /// Adds a server as a learner, and promotes it to voter once it has caught up. Leader only; a
    /// repeated call continues where the last one stopped.
    ///
    /// With `replaced`, the same change removes that member, so that exactly one of the two is a
    /// voter at any moment.
    pub async fn add(
        &self,
        id: NodeId,
        address: &str,
        replaced: Option<&Member>,
    ) -> Result<(), Error> {
        let deadline = Instant::now() + self.0.config.join_timeout;
        let learn = || self.0.raft.add_learner(id, BasicNode::new(address), true);
        self.change(deadline, learn, "the new server did not catch up in time").await?;
        let voters = || {
            let joins = ChangeMembers::AddVoterIds(BTreeSet::from([id]));
            let leaves = replaced.map(leaving);
            ChangeMembers::Batch(std::iter::once(joins).chain(leaves).collect())
        };
        let vote = || self.0.raft.change_membership(voters(), false);
        self.change(
            deadline,
            vote,
            "timed out waiting for a quorum to commit the membership change",
        )
        .await
    }

    /// Changes a member's address. Leader only. Each request identifies its target server, so a
    /// wrong address cannot make a server count twice.
    pub async fn set_address(&self, id: NodeId, address: &str) -> Result<(), Error> {
        let deadline = Instant::now() + self.0.config.timeout;
        let moved = || ChangeMembers::SetNodes(BTreeMap::from([(id, BasicNode::new(address))]));
        let change = || self.0.raft.change_membership(moved(), true);
        self.change(
            deadline,
            change,
            "timed out waiting for a quorum to commit the membership change",
        )
        .await
    }

    /// Removes a server, voter or learner. Leader only. A leader that is removed steps down.
    pub async fn remove(&self, id: NodeId) -> Result<(), Error> {
        let members = self.members();
        let Some(member) = members.iter().find(|member| member.id == id) else {
            return Err(Error::Membership(format!("{id:016x} is not a member")));
        };
        if member.voter && members.iter().filter(|member| member.voter).count() == 1 {
            return Err(Error::Membership(format!("{id:016x} is the last voter")));
        }
        let deadline = Instant::now() + self.0.config.timeout;
        let change = || self.0.raft.change_membership(leaving(member), false);
        self.change(
            deadline,
            change,
            "timed out waiting for a quorum to commit the membership change",
        )
        .await
    }

    /// Changes the membership; waits while another change is in progress, or while the leader is
    /// not yet confirmed.
    async fn change<T, F>(
        &self,
        deadline: Instant,
        mut change: impl FnMut() -> F,
        late: &str,
    ) -> Result<(), Error>
    where
        F: Future<Output = Result<T, RaftError<Types, ClientWriteError<Types>>>>,
    {
        let late = || Error::Membership(late.into());
        loop {
            let changed = tokio::time::timeout_at(deadline, change()).await;
            let wait = match changed.map_err(|_| late())? {
                Ok(_) => return Ok(()),
                Err(RaftError::Fatal(error)) => return Err(stopped(error)),
                Err(RaftError::APIError(error)) => match error {
                    ClientWriteError::ForwardToLeader(forward) => {
                        let leader = self.elsewhere(&forward);
                        if leader.is_some() {
                            return Err(Error::NotLeader(leader));
                        }
                        late()
                    }
                    ClientWriteError::ChangeMembershipError(
                        error @ (ChangeMembershipError::InProgress(_)
                        | ChangeMembershipError::UncommittedLeaderLog(_)),
                    ) => Error::Membership(error.to_string()),
                    error => return Err(Error::Membership(error.to_string())),
                },
            };
            if Instant::now() + RETRY >= deadline {
                return Err(wait);
            }
            tokio::time::sleep(RETRY).await;
        }
    }
}

/// The change that removes a member.
fn leaving(member: &Member) -> ChangeMembers<NodeId, BasicNode> {
    match member.voter {
        true => ChangeMembers::RemoveVoters(BTreeSet::from([member.id])),
        false => ChangeMembers::RemoveNodes(BTreeSet::from([member.id])),
    }
}
