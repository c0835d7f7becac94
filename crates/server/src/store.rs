//! The Raft log and the Views in one handle.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use model::{RequestId, Revision};
use raft::{FORMAT_MIN, Member, NodeId, ProposeError, RaftNode, ReadError, Role};
use rustls::ClientConfig;
use state::{Command, Draft, ENTRY_BYTES_MAX, Entry, Outcome, Purpose, Quota, Refusal, View};
use tokio::sync::watch;

use super::{clock, settings::ActiveSettings, state_machine::StateMachine};
use crate::http::leader_client::forward_entry;

/// Maximum attempts to propose an entry whose result is uncertain. Each attempt waits for an
/// election to finish.
const PROPOSE_TRIES_MAX: u32 = 3;

/// Maximum number of times that a write is forwarded to another leader.
const HOPS_MAX: u32 = 4;

/// Seconds that a response waits for this server's View to include an entry that the leader
/// applied.
const SHOWN_SECONDS_MAX: u64 = 10;

/// Proposes to the Raft log and reads Views; cheap to clone.
#[derive(Clone)]
pub struct Store {
    node: RaftNode<StateMachine>,
    views: watch::Receiver<View>,
    /// The TLS settings for requests to other servers.
    tls: watch::Receiver<Arc<ClientConfig>>,
    settings: watch::Receiver<Arc<ActiveSettings>>,
}

impl Store {
    pub(super) fn new(
        node: RaftNode<StateMachine>,
        views: watch::Receiver<View>,
        tls: watch::Receiver<Arc<ClientConfig>>,
        settings: watch::Receiver<Arc<ActiveSettings>>,
    ) -> Self {
        Self { node, views, tls, settings }
    }

    /// The maximum size of State.
    pub(super) fn quota(&self) -> Quota {
        self.settings.borrow().quota
    }

    /// The configuration of this server, with the cluster-wide settings that apply now.
    pub(super) fn settings(&self) -> Arc<ActiveSettings> {
        self.settings.borrow().clone()
    }

    /// The newest View of this server.
    pub fn view(&self) -> View {
        self.views.borrow().clone()
    }

    /// A channel with all later Views.
    pub fn views(&self) -> watch::Receiver<View> {
        self.views.clone()
    }

    /// The leader, and this server's role.
    pub fn roles(&self) -> watch::Receiver<Role> {
        self.node.role()
    }

    /// Whether this server is the leader.
    pub fn is_leader(&self) -> bool {
        self.node.is_leader()
    }

    /// This server's Raft id.
    pub fn id(&self) -> NodeId {
        self.node.id()
    }

    /// The address at which other servers reach this one; empty before it is a member.
    pub fn own_address(&self) -> String {
        let own = self.members().into_iter().find(|m| m.id == self.id());
        own.map(|m| m.address).unwrap_or_default()
    }

    /// The Raft members.
    pub fn members(&self) -> Vec<Member> {
        self.node.members()
    }

    /// The Raft node.
    pub(super) fn node(&self) -> &RaftNode<StateMachine> {
        &self.node
    }

    /// Waits until this server's View shows all entries that were acknowledged before the call.
    pub async fn barrier(&self) -> Result<(), ReadError> {
        self.node.read_barrier().await.map(drop)
    }

    /// Proposes commands of the cluster's own work, in one entry if they fit, and returns their
    /// outcomes once they are applied. On a follower this fails with [`ProposeError::NotLeader`].
    ///
    /// An entry whose result is uncertain is proposed again with the same request id, so it is
    /// applied only once. When another server leads by then, the result stays uncertain.
    pub async fn propose(&self, commands: Vec<Command>) -> Result<Vec<Outcome>, ProposeError> {
        if commands.len() > 1 && !leader::fit_in_entry(&commands) {
            return self.propose_all(commands).await;
        }
        self.write(commands, Purpose::Upkeep).await
    }

    /// Like [`propose`](Self::propose), in as many entries as the commands need. A command that is
    /// too large for an entry or for State is rejected on its own, so it does not block others,
    /// such as a deletion. After an error, earlier entries may have been applied.
    pub(super) async fn propose_all(
        &self,
        commands: Vec<Command>,
    ) -> Result<Vec<Outcome>, ProposeError> {
        let (mut entries, mut outcomes) = (VecDeque::from(leader::entries(commands)), Vec::new());
        while let Some(entry) = entries.pop_front() {
            match self.write(entry.clone(), Purpose::Upkeep).await {
                Ok(more) => outcomes.extend(more),
                Err(ProposeError::NoRoom(_) | ProposeError::TooLarge { .. }) if entry.len() > 1 => {
                    entry.into_iter().rev().for_each(|command| entries.push_front(vec![command]));
                }
                Err(error @ (ProposeError::NoRoom(_) | ProposeError::TooLarge { .. })) => {
                    tracing::warn!(
                        event = "command not proposed", %error,
                        "rejected a write that is too large or exceeds the storage capacity"
                    );
                    outcomes.push(Outcome::Refused(Refusal::Exhausted(error.to_string())));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(outcomes)
    }

    /// Proposes the commands, and merges them again while their objects change meanwhile.
    async fn write(
        &self,
        commands: Vec<Command>,
        purpose: Purpose,
    ) -> Result<Vec<Outcome>, ProposeError> {
        let mut draft = Draft::new(self.quota().without_events(&self.view(), commands));
        loop {
            let bytes = self.encoded(&draft, purpose)?;
            let outcomes = match purpose {
                Purpose::Upkeep => self.propose_here(bytes).await?,
                Purpose::Content => self.propose_at_leader(bytes).await?,
            };
            match draft.again(&outcomes) {
                Some(revision) if self.shows(revision).await => {}
                _ => return Ok(outcomes),
            }
        }
    }

    async fn propose_here(&self, bytes: Vec<u8>) -> Result<Vec<Outcome>, ProposeError> {
        let mut attempts = Attempts::default();
        for _ in 0..PROPOSE_TRIES_MAX {
            match self.node.propose(bytes.clone()).await {
                Ok(outcomes) => return Ok(outcomes),
                Err(error @ ProposeError::Uncertain) => attempts.note(error),
                Err(error) => {
                    attempts.note(error);
                    break;
                }
            }
        }
        Err(attempts.error())
    }

    /// The TLS settings for connections to other servers.
    pub(super) fn tls(&self) -> Arc<ClientConfig> {
        self.tls.borrow().clone()
    }

    /// Like [`propose`](Self::propose), but on behalf of a client that writes, and through the
    /// leader if this server is a follower; returns once the outcomes are in this server's View.
    ///
    /// The entry keeps its request id, so that it is applied only once if it is resent after a lost
    /// response.
    pub(super) async fn forward(
        &self,
        commands: Vec<Command>,
    ) -> Result<Vec<Outcome>, ProposeError> {
        self.write(commands, Purpose::Content).await
    }

    async fn propose_at_leader(&self, bytes: Vec<u8>) -> Result<Vec<Outcome>, ProposeError> {
        let mut attempts = Attempts::default();
        for _ in 0..HOPS_MAX {
            let proposed = match self.node.propose(bytes.clone()).await {
                Err(ProposeError::NotLeader { leader: Some(leader) }) => {
                    // Boxed, since its kilobytes of TLS would be moved with each write of a leader.
                    Box::pin(forward_entry(self.tls(), &leader, bytes.clone())).await
                }
                here => here,
            };
            match proposed {
                Ok(outcomes) => return self.shown(outcomes).await,
                Err(error) => {
                    tracing::debug!(event = "write not done yet", %error);
                    attempts.note(error);
                }
            }
            if !attempts.is_open() {
                break;
            }
        }
        Err(attempts.error())
    }

    /// Encodes an entry with a new request id, in the newest format that all servers can read.
    /// Fails if State has no capacity for it.
    fn encoded(&self, draft: &Draft, purpose: Purpose) -> Result<Vec<u8>, ProposeError> {
        let (view, id, at) = (self.view(), RequestId(rand::random()), clock::now());
        let entry = draft.entry(&view, id, at, self.node.format());
        if let Some(why) = self.quota().refusal(&view, &entry.commands, purpose) {
            return Err(ProposeError::NoRoom(why));
        }
        let bytes = encoded(&entry)?;
        // Merged objects have a few fields more, which may be too many for a large entry.
        match bytes.len() > ENTRY_BYTES_MAX {
            true => encoded(&draft.entry(&view, id, at, FORMAT_MIN)),
            false => Ok(bytes),
        }
    }

    /// Proposes an entry that another server created. Leader only.
    pub(super) async fn propose_entry(&self, entry: Vec<u8>) -> Result<Vec<Outcome>, ProposeError> {
        self.node.propose(entry).await
    }

    /// Waits until the View shows the newest of the outcomes, so that the writer can read its own
    /// write.
    async fn shown(&self, outcomes: Vec<Outcome>) -> Result<Vec<Outcome>, ProposeError> {
        let done = outcomes.iter().filter_map(|outcome| match outcome {
            Outcome::Done(revision) => Some(*revision),
            Outcome::Refused(_) => None,
        });
        let Some(newest) = done.max() else { return Ok(outcomes) };
        // Otherwise the entry is applied, but this View does not show it.
        if self.shows(newest).await { Ok(outcomes) } else { Err(ProposeError::Uncertain) }
    }

    /// Waits until the View has a revision; returns whether it came in time.
    async fn shows(&self, revision: Revision) -> bool {
        let mut views = self.views.clone();
        let limit = Duration::from_secs(SHOWN_SECONDS_MAX);
        let shown = views.wait_for(|view| view.revision() >= revision);
        tokio::time::timeout(limit, shown).await.is_ok_and(|shown| shown.is_ok())
    }
}

/// Encodes an entry for the Raft log.
fn encoded(entry: &Entry) -> Result<Vec<u8>, ProposeError> {
    serde_json::to_vec(entry).map_err(|e| ProposeError::Refused(e.to_string()))
}

/// The results of the failed attempts to propose an entry.
#[derive(Debug, Default)]
struct Attempts {
    /// Whether one of the attempts may have written the entry.
    may_be_done: bool,
    last: Option<ProposeError>,
}

impl Attempts {
    fn note(&mut self, error: ProposeError) {
        let unknown = matches!(error, ProposeError::Uncertain | ProposeError::Stopped(_));
        self.may_be_done |= unknown;
        self.last = Some(error);
    }

    /// Whether another attempt could get a response or write the entry.
    fn is_open(&self) -> bool {
        match &self.last {
            None | Some(ProposeError::Uncertain) => true,
            // Without a known leader, the last attempt has already waited for an election.
            Some(ProposeError::NotLeader { leader }) => leader.is_some() || self.may_be_done,
            Some(_) => false,
        }
    }

    /// The error for the proposer. An entry that may be in the log is never reported as failed,
    /// because the proposer would write it twice.
    fn error(self) -> ProposeError {
        match self.last {
            Some(error) if !self.may_be_done => error,
            _ => ProposeError::Uncertain,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(errors: Vec<ProposeError>) -> (bool, ProposeError) {
        let mut attempts = Attempts::default();
        errors.into_iter().for_each(|error| attempts.note(error));
        (attempts.is_open(), attempts.error())
    }

    #[test]
    fn proposal_with_an_uncertain_outcome_is_never_reported_as_failed() {
        let leader = || Some(Member { id: 2, address: "10.0.0.2:6443".into(), voter: true });
        let gone = || ProposeError::NotLeader { leader: None };
        let (open, error) = after(vec![ProposeError::NotLeader { leader: leader() }]);
        assert!(open && matches!(error, ProposeError::NotLeader { .. }), "{error}");
        let (open, error) = after(vec![gone()]);
        assert!(!open && matches!(error, ProposeError::NotLeader { .. }), "{error}");
        // The leader accepted the entry and lost leadership; the next leader is not elected yet, or
        // has no capacity.
        for then in [vec![], vec![gone()], vec![ProposeError::NotLeader { leader: leader() }]] {
            let (open, error) =
                after(std::iter::once(ProposeError::Uncertain).chain(then).collect());
            assert!(open && matches!(error, ProposeError::Uncertain), "{error}");
        }
        for last in [ProposeError::StorageFull, ProposeError::Stopped("disk".into())] {
            let (open, error) = after(vec![ProposeError::Uncertain, last]);
            assert!(!open && matches!(error, ProposeError::Uncertain), "{error}");
        }
        let (open, error) = after(vec![ProposeError::StorageFull]);
        assert!(!open && matches!(error, ProposeError::StorageFull), "{error}");
    }
}
