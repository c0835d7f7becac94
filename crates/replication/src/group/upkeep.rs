//! Performs the actions of `replication_core::lifecycle`.

use std::{collections::BTreeSet, error::Error, path::PathBuf, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use replication_core::{
    command::Content,
    lifecycle::{Action, next_action},
    topology::{GroupId, Holding, Topology},
};
use tokio::time::Instant;

use super::{
    Group,
    member::{CALL_TIME_MAX, Member},
    peers::{Call, Hello, Peers, Reply},
};
use crate::lock;

/// The time between two checks of a working member.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The time between two checks of another.
const RETRY: Duration = Duration::from_millis(300);

/// How long a working member may be without a leader before that is reported.
const ELECTION_TIME: Duration = Duration::from_secs(6);

pub(super) type Failure = Box<dyn Error + Send + Sync>;

/// An error with its cause.
pub(super) fn describe(error: Failure) -> String {
    error.source().map_or(error.to_string(), |cause| format!("{error}: {cause}"))
}

impl Group {
    /// Keeps the member as the cluster wants it. Never returns.
    pub(crate) async fn keep(&self) {
        let (mut desired, mut worked_at) = (self.desired.subscribe(), None::<Instant>);
        loop {
            let is_active = desired.borrow_and_update().is_active;
            let problem = self.check().await.err().map(describe);
            let pause = if problem.is_none() { CHECK_INTERVAL } else { RETRY };
            worked_at = if problem.is_none() { Some(Instant::now()) } else { worked_at };
            let may_be_election =
                self.member().is_some() && worked_at.is_some_and(|at| at.elapsed() < ELECTION_TIME);
            if problem.is_none() || !may_be_election {
                self.set_problem(problem);
            }
            tokio::select! {
                _ = desired.changed() => {}
                () = tokio::time::sleep(pause), if is_active => {}
            }
        }
    }

    fn set_problem(&self, problem: Option<String>) {
        if *self.problem.borrow() != problem {
            tracing::info!(event = "replication group changed", service = %self.service, problem);
            self.problem.send_replace(problem);
            self.node.changed.notify_one();
        }
    }

    pub(super) fn hold(&self, holding: Option<Holding>) {
        if std::mem::replace(&mut *lock(&self.holding), holding) != holding {
            self.node.changed.notify_one();
        }
    }

    /// Takes one action. The error says why the member does not work yet.
    async fn check(&self) -> Result<(), Failure> {
        let _changing = self.changing.lock().await;
        let (desired, own, has_pods) =
            (self.desired(), *lock(&self.holding), !lock(&self.replicas).is_empty());
        let action = match desired.is_active {
            true => next_action(&self.node.name, own, has_pods, &desired.topology),
            false => Action::Wait("the Service is not replicated; its log is kept".to_owned()),
        };
        if !matches!(action, Action::Run(_))
            || self.member().is_some_and(|m| m.stopped.is_cancelled())
        {
            self.stop_member().await;
        }
        match action {
            Action::Run(group) => return self.run(group, has_pods, &desired.topology).await,
            Action::Wait(why) => {
                self.hold(self.log().map(Holding::Log));
                return Err(why.into());
            }
            Action::Conflict => {
                let fix = format!(
                    "choose one with `mainstay replication recover {} --node NODE`",
                    self.arguments()
                );
                return Err(format!("the nodes have logs of different Raft groups: {fix}").into());
            }
            Action::Claim => self.hold(own.or(Some(Holding::Claim(crate::now())))),
            Action::Create => {
                self.create(GroupId { created_at: crate::now(), is_recovered: false }, None).await?
            }
            Action::Retire => self.retire()?,
        }
        Err("the Raft group is starting".into())
    }

    async fn run(
        &self,
        group: GroupId,
        has_pods: bool,
        topology: &Topology,
    ) -> Result<(), Failure> {
        let member = match self.member() {
            Some(member) => member,
            None => {
                let member = self.start_member(self.storage.log(group), group).await?;
                self.member.send_replace(Some(member.clone()));
                self.hold(Some(Holding::Log(group)));
                self.storage.sync()?;
                member
            }
        };
        member.waiting.prune();
        // A request may have become stuck, or been skipped, while no replica was running.
        if lock(&self.replicas).iter().any(|replica| replica.serving().is_none()) {
            self.node.changed.notify_one();
        }
        match self.check_in(&member, has_pods, topology).await {
            Some(true) => {
                if let Err(error) = member.remove_surplus(topology).await {
                    tracing::warn!(event = "replication member not removed", service = %self.service, %error);
                }
                Ok(())
            }
            Some(false) if !has_pods => {
                self.stop_member().await;
                self.storage.remove(group)?;
                self.hold(None);
                Err("the node has left the Raft group".into())
            }
            _ => Err(format!(
                "waiting for a quorum of the Raft group: `mainstay replication status {}` shows its nodes",
                self.arguments()
            )
            .into()),
        }
    }

    /// Whether the leader counts this member as a voter; `None` without an answer. A member that
    /// is new or was removed does not know the leader, and asks all nodes with a log.
    async fn check_in(&self, member: &Member, has_pods: bool, topology: &Topology) -> Option<bool> {
        let id = member.raft.id();
        let ask = async |node: String| {
            let reply = match node == self.node.name {
                true => member.check_in(&node, id, has_pods).await,
                false => {
                    member.peers.call(&node, &Call::CheckIn { id, has_pods }, CALL_TIME_MAX).await
                }
            };
            matches!(reply, Reply::Yes | Reply::No).then_some(matches!(reply, Reply::Yes))
        };
        let leader = member.leader();
        if let Some(leader) = leader.clone()
            && let Some(answer) = ask(leader).await
        {
            return Some(answer);
        }
        let mut others = BTreeSet::from_iter(topology.holdings.keys().cloned());
        others.retain(|node| *node != self.node.name && Some(node) != leader.as_ref());
        let mut answers = FuturesUnordered::new();
        for node in others {
            answers.push(ask(node));
        }
        loop {
            if let Some(answer) = answers.next().await? {
                return Some(answer);
            }
        }
    }

    async fn start_member(
        &self,
        directory: PathBuf,
        group: GroupId,
    ) -> Result<Arc<Member>, Failure> {
        let (namespace, service) =
            (self.service.namespace.to_string(), self.service.name.to_string());
        let peers =
            Peers::new(self.node.host.clone(), Hello { namespace, service, group, is_raft: false });
        let shown = directory.display().to_string();
        Member::start(directory, &self.node.name, group, peers).await.map_err(|error| match error {
            raft::Error::Damaged { what, .. } | raft::Error::Key { what, .. } => {
                format!("{what}: if the other nodes have a quorum, delete {shown} so that this node rejoins them").into()
            }
            error => error.into(),
        })
    }

    pub(crate) async fn stop_member(&self) {
        if let Some(member) = self.member.send_replace(None) {
            self.set_problem(Some("the Raft group is starting".to_owned()));
            member.stop().await;
        }
    }

    /// Writes the log of a new group, in place of the node's log. It counts once it is complete.
    pub(super) async fn create(
        &self,
        group: GroupId,
        journal: Option<&[u8]>,
    ) -> Result<(), Failure> {
        let staged = self.storage.staging()?;
        let member = self.start_member(staged.clone(), group).await?;
        let initialized = member.raft.init_single().await;
        let is_complete = match journal {
            Some(journal) => member.upload(journal, Content::Journal).await,
            None => member.barrier().await.is_some(),
        };
        member.stop().await;
        initialized?;
        is_complete.then_some(()).ok_or("cannot write the new log: check the node's disk")?;
        self.storage.publish(&staged, group)?;
        let earlier = self.log();
        self.hold(Some(Holding::Log(group)));
        Ok(earlier.map_or(Ok(()), |earlier| self.storage.set_aside(earlier))?)
    }

    pub(super) fn retire(&self) -> Result<(), Failure> {
        self.log().map_or(Ok(()), |group| self.storage.set_aside(group))?;
        self.hold(None);
        Ok(())
    }
}
