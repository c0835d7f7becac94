//! Agent sessions, over which agents receive the desired state and report the observed state.
//!
//! Only the leader has sessions; a follower redirects agents to the leader. So the server that
//! receives an agent's reports can propose them, and a single server knows when each agent was last
//! seen.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use admission::deleted_nodes::is_shut_out;
use controllers::{
    cluster::{name_conflict, name_conflict::Namesakes},
    survivors::awaited,
};
use gitops::Opener;
use leader::{Agents, Reply, Session, SessionWork};
use model::{
    NodeName,
    session::{Hello, ToAgent, ToServer, Welcome},
};
use pki::{Identity, read_frame, write_frame};
use raft::{ProposeError, Role};
use report::Sample;
use state::{Outcome, Refusal};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadHalf, WriteHalf},
    sync::{mpsc, watch},
};
use tokio_util::sync::CancellationToken;

use super::controller_manager::SharedAgents;
use crate::{Store, certificates::keys::Keys, clock};

/// Seconds without a message after which the server closes a session. Agents send a heartbeat every
/// few seconds.
const IDLE_TIMEOUT_SECONDS: u64 = 40;

/// Maximum number of one agent's messages waiting to be proposed; the server stops reading until
/// there is space.
const BACKLOG_MAX: usize = 64;

/// Why a peer with a missing or revoked certificate gets no session.
const NO_CERTIFICATE: &str = "no certificate: run `mainstay agent join`";

/// The numbers of survivors that were kept and removed since this server started.
#[derive(Debug, Default)]
pub(crate) struct SurvivorCounts {
    /// Survivors that continue to run.
    pub(crate) kept: AtomicU64,
    /// Survivors that their node removes.
    pub(crate) let_go: AtomicU64,
}

/// Serves the sessions of all agents.
#[derive(Clone)]
pub(crate) struct Dispatch {
    store: Store,
    agents: SharedAgents,
    /// Seconds to wait for the nodes of a previous cluster.
    return_seconds: i64,
    opener: Opener,
    /// The current session of each node; a new session ends the earlier one.
    current: Arc<watch::Sender<BTreeMap<NodeName, u64>>>,
    judged: Arc<SurvivorCounts>,
    /// The machines that use each node's name.
    namesakes: Arc<Mutex<Namesakes>>,
    keys: watch::Receiver<Arc<Keys>>,
    /// The CAs that each node accepted when its last session began.
    roots: Arc<Mutex<BTreeMap<NodeName, Vec<String>>>>,
    stop: CancellationToken,
}

/// Marks a session as the current one of its node. Dropping it removes the mark, so a session that
/// the listener cuts off is forgotten too.
struct Registration<'a> {
    dispatch: &'a Dispatch,
    node: NodeName,
    number: u64,
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.dispatch.forget(&self.node, self.number);
    }
}

/// The reason why a session ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The stream failed.
    #[error("stream")]
    Io(#[from] std::io::Error),
    /// The peer may not use its name, or sent a message at the wrong time.
    #[error("{0}")]
    Protocol(String),
    /// The agent's report could not be proposed.
    #[error("report")]
    Propose(#[from] ProposeError),
    /// State rejected the node.
    #[error("the agent's handshake was rejected")]
    Hello(#[source] Refusal),
    /// The agent sent nothing for too long.
    #[error("no message received for {IDLE_TIMEOUT_SECONDS} s")]
    Silent,
}

impl Dispatch {
    /// Agent reports that are not in the Raft log.
    pub(crate) fn reports(&self) -> watch::Receiver<Agents> {
        self.agents.subscribe()
    }

    /// A dispatcher that writes reports that are not in the Raft log to `agents`. It waits
    /// `return_seconds` for the nodes of a previous cluster.
    pub(crate) fn new(
        store: Store,
        agents: SharedAgents,
        return_seconds: i64,
        opener: Opener,
        keys: watch::Receiver<Arc<Keys>>,
        stop: CancellationToken,
    ) -> Self {
        let current = Arc::new(watch::Sender::new(BTreeMap::new()));
        let (judged, namesakes, roots) = Default::default();
        Self {
            store,
            agents,
            return_seconds,
            opener,
            current,
            judged,
            namesakes,
            keys,
            roots,
            stop,
        }
    }

    /// The metrics of awaited nodes, and of survivors that were kept, were removed, or are
    /// undecided.
    pub(crate) fn samples(&self) -> Vec<Sample> {
        let view = self.store.view();
        let waiting = self.agents.borrow().survivors().waiting(&view);
        let sample = |name, labels: &[&str], n| Sample::new(name, labels, n);
        let judged = |counter: &AtomicU64| counter.load(Ordering::Relaxed) as f64;
        vec![
            sample("mainstay_nodes_awaited", &[], awaited(&view, clock::now()) as f64),
            sample("mainstay_survivors_total", &["kept"], judged(&self.judged.kept)),
            sample("mainstay_survivors_total", &["let_go"], judged(&self.judged.let_go)),
            sample("mainstay_survivors_waiting", &[], waiting as f64),
        ]
    }

    /// The number of agents with a session on this server.
    pub(crate) fn sessions(&self) -> usize {
        self.current.borrow().len()
    }

    /// Whether the agent of a node has a session on this server.
    pub(crate) fn talks(&self, node: &NodeName) -> bool {
        self.current.borrow().contains_key(node)
    }

    /// The hashes of the CAs that a node accepts; the one that signed the node's certificate comes
    /// first. Empty when this server has had no session with the node.
    pub(crate) fn shown_roots(&self, node: &NodeName) -> Vec<String> {
        let all = self.roots.lock().unwrap_or_else(PoisonError::into_inner);
        all.get(node).cloned().unwrap_or_default()
    }

    /// Records an event when two machines use the name or the address of one node.
    async fn report_name_conflict(&self, hello: &Hello) -> Result<(), Error> {
        let warning = {
            let mut all = self.namesakes.lock().unwrap_or_else(PoisonError::into_inner);
            all.record_message(hello, clock::now())
        };
        let view = self.store.view();
        let name = warning.map(|why| ("NodeNameConflict", why));
        let address =
            name_conflict::same_address(&view, hello).map(|why| ("NodeAddressConflict", why));
        for (reason, why) in name.into_iter().chain(address) {
            tracing::warn!(
                event = "two machines",
                reason,
                why,
                "two machines use the same node name or address; give each its own"
            );
            let command = name_conflict::event(&view, &hello.node, reason, why);
            self.store.propose(vec![command]).await?;
        }
        Ok(())
    }

    /// Serves one session until it ends. `peer` is the identity of the TLS certificate, `roots` are
    /// the CAs that the node accepts.
    pub(crate) async fn serve<S>(
        &self,
        stream: S,
        peer: Option<Identity>,
        roots: Vec<String>,
    ) -> Result<(), Error>
    where
        S: AsyncRead + AsyncWrite + Send + 'static,
    {
        let (mut reader, mut writer) = tokio::io::split(stream);
        if !self.store.is_leader() {
            write_frame(&mut writer, &ToAgent::Goodbye(self.leader())).await?;
            return Ok(());
        }
        let hello = with_idle_timeout(read_frame::<ToServer>(&mut reader)).await?;
        let Some(ToServer::Hello(hello)) = hello else {
            return Err(Error::Protocol("the agent's first message was not a handshake".into()));
        };
        let peer = check_identity(&hello, peer)?;
        let node = hello.node.clone();
        let registration = self.register(&node);
        self.agents.send_modify(|agents| agents.greet(&hello));
        self.roots.lock().unwrap_or_else(PoisonError::into_inner).insert(node.clone(), roots);
        tracing::info!(event = "session", %node, version = hello.version, "an agent connected");
        let session = self.greet(hello, &peer).await?;
        self.converse(session, registration.number, reader, writer).await
    }

    /// Registers the node of a new session in State.
    async fn greet(&self, hello: Hello, peer: &Identity) -> Result<Session, Error> {
        self.report_name_conflict(&hello).await?;
        let view = self.store.view();
        // The node may have been deleted since the handshake, and the hello would create it again.
        if is_shut_out(&view, &peer.user, peer.issued_at) {
            return Err(Error::Protocol(NO_CERTIFICATE.into()));
        }
        let session = Session::new(&hello, &view, self.return_seconds);
        match self.store.propose(leader::greeting(&view, hello)).await?.pop() {
            Some(Outcome::Refused(refusal)) => Err(Error::Hello(refusal)),
            _ => Ok(session),
        }
    }

    /// The leader's address; empty without a leader.
    fn leader(&self) -> String {
        let leader = self.store.roles().borrow().leader.clone();
        leader.map(|l| l.address).unwrap_or_default()
    }

    /// Starts a new session of a node and ends the earlier one.
    fn register(&self, node: &NodeName) -> Registration<'_> {
        let mut session = 0;
        self.current.send_modify(|all| {
            session =
                all.get(node).map_or(0, |before| before + 1).max(rand::random::<u32>().into());
            all.insert(node.clone(), session);
        });
        self.agents.send_modify(|agents| agents.begin(node, clock::both().uptime));
        Registration { dispatch: self, node: node.clone(), number: session }
    }

    /// Removes a session, unless the node has a later one.
    fn forget(&self, node: &NodeName, session: u64) {
        let ours = self.current.send_if_modified(|all| {
            let ours = all.get(node) == Some(&session);
            ours && all.remove(node).is_some()
        });
        if ours {
            self.agents.send_modify(|agents| agents.end(node));
        }
    }

    async fn converse<S>(
        &self,
        session: Session,
        number: u64,
        mut reader: ReadHalf<S>,
        writer: WriteHalf<S>,
    ) -> Result<(), Error>
    where
        S: AsyncRead + AsyncWrite + Send + 'static,
    {
        let node = &session.node().clone();
        let (answers, to_send) = mpsc::channel(BACKLOG_MAX);
        let mut needs_survivor_report = session.needs_survivor_report();
        let teller = self.tell(session, writer, to_send);
        let listener = async {
            while let Some(message) = with_idle_timeout(read_frame::<ToServer>(&mut reader)).await?
            {
                let has_survivors = matches!(message, ToServer::Survivors(_));
                if has_survivors && !std::mem::take(&mut needs_survivor_report) {
                    return Err(Error::Protocol(
                        "the agent sent an unrequested report of pods from a previous cluster"
                            .into(),
                    ));
                }
                self.record_message(node, message, &answers).await?;
            }
            Ok(())
        };
        let mut current = self.current.subscribe();
        let replaced = async {
            while current.borrow_and_update().get(node) == Some(&number)
                && current.changed().await.is_ok()
            {}
        };
        tokio::select! {
            result = listener => result,
            result = teller => result,
            () = replaced => Err(Error::Protocol("the node opened another session".into())),
        }
    }

    /// Does the work for a session, and replies to the agent's heartbeats.
    async fn tell<S>(
        &self,
        mut session: Session,
        mut writer: WriteHalf<S>,
        mut answers: mpsc::Receiver<ToAgent>,
    ) -> Result<(), Error>
    where
        S: AsyncRead + AsyncWrite + Send + 'static,
    {
        let (mut views, mut roles) = (self.store.views(), self.store.roles());
        let mut agents = self.agents.subscribe();
        let mut keys = self.keys.clone();
        let mut members = self.store.members();
        write_frame(&mut writer, &self.welcome(&mut keys)).await?;
        loop {
            let view = views.borrow_and_update().clone();
            let reports = agents.borrow_and_update().clone();
            match session.next(&view, &reports, clock::now()) {
                Some(SessionWork::Propose(commands)) => {
                    self.store.propose(commands).await?;
                    continue;
                }
                Some(SessionWork::Judged { kept, lost }) => {
                    self.forget_survivors(session.node(), kept, &lost);
                    continue;
                }
                // Replies must not wait until State stops changing, so they are sent in between.
                Some(SessionWork::Assign(updates)) => {
                    for update in updates {
                        let update = self.opener.open_for_agent(update);
                        write_frame(&mut writer, &ToAgent::Desired(update)).await?;
                    }
                }
                None => {}
            }
            let goodbye = tokio::select! {
                changed = views.changed() => changed.is_err(),
                changed = agents.changed(), if session.waits_for_agents() => changed.is_err(),
                changed = keys.changed() => {
                    write_frame(&mut writer, &self.welcome(&mut keys)).await?;
                    changed.is_err()
                }
                () = clock::wait_until(session.wake_at()) => false,
                answer = answers.recv() => match answer {
                    Some(answer) => {
                        write_frame(&mut writer, &answer).await?;
                        // The agent must know the other servers in case this one goes down.
                        let earlier = std::mem::replace(&mut members, self.store.members());
                        if members != earlier {
                            write_frame(&mut writer, &self.welcome(&mut keys)).await?;
                        }
                        false
                    }
                    None => true,
                },
                () = until_follower(&mut roles) => true,
                () = self.stop.cancelled() => true,
            };
            if goodbye {
                write_frame(&mut writer, &ToAgent::Goodbye(self.leader())).await?;
                return Ok(());
            }
        }
    }

    /// What all nodes share, with the CAs that they must accept now.
    fn welcome(&self, keys: &mut watch::Receiver<Arc<Keys>>) -> ToAgent {
        let servers = self.store.members().into_iter().map(|member| member.address).collect();
        let roots = keys.borrow_and_update().roots.clone();
        ToAgent::Welcome(Welcome { roots, ..leader::welcome(&self.store.view(), servers) })
    }

    /// Forgets the survivors of a node, on which the cluster has decided.
    fn forget_survivors(&self, node: &NodeName, kept: usize, lost: &[String]) {
        self.agents.send_modify(|agents| agents.leave(node));
        self.judged.kept.fetch_add(kept as u64, Ordering::Relaxed);
        self.judged.let_go.fetch_add(lost.len() as u64, Ordering::Relaxed);
        tracing::info!(
            event = "survivors judged", %node, not_kept = lost.len(),
            "decided which existing pods on the node to adopt"
        );
        lost.iter().for_each(|why| {
            tracing::info!(
                event = "survivor", %node, why,
                "an existing pod on the node was not adopted"
            )
        });
    }

    /// Whether a quorum has recently confirmed this server as the leader.
    fn may_give_leases(&self) -> bool {
        let voters = self.store.members().into_iter().filter(|member| member.voter);
        let voters: Vec<u64> = voters.map(|member| member.id).collect();
        leader::may_give_leases(&voters, self.store.id(), &self.store.node().answered())
    }

    async fn record_message(
        &self,
        node: &NodeName,
        message: ToServer,
        answers: &mpsc::Sender<ToAgent>,
    ) -> Result<(), Error> {
        if let ToServer::Survivors(pods) = &message {
            tracing::info!(
                event = "survivors", %node, pods = pods.len(),
                "the agent reported its existing pods for adoption"
            );
        }
        let replaced = leader::replaced_pods(&self.store.view(), node, &message);
        if !replaced.is_empty() {
            self.store.propose(replaced).await?;
        }
        let uptime = clock::both().uptime;
        self.agents.send_if_modified(|agents| agents.record_message(node, &message, uptime));
        let reply = leader::reply(&self.store.view(), &self.agents.borrow(), node, message);
        match reply {
            Reply::Nothing => {}
            // Without replies, the agent soon looks for another leader.
            Reply::Send(_) if !self.may_give_leases() => {}
            Reply::Send(answer) => {
                let sent = answers.send(answer).await;
                sent.map_err(|_| std::io::Error::from(std::io::ErrorKind::BrokenPipe))?;
            }
            Reply::Propose(command) => {
                drop(self.store.propose(leader::split_report(command)).await?)
            }
            Reply::End(why) => return Err(Error::Protocol(why.to_owned())),
        }
        Ok(())
    }
}

/// Waits until this server loses leadership.
async fn until_follower(roles: &mut watch::Receiver<Role>) {
    while roles.borrow_and_update().is_leader && roles.changed().await.is_ok() {}
}

fn check_identity(hello: &Hello, peer: Option<Identity>) -> Result<Identity, Error> {
    let wanted = format!("system:node:{}", hello.node);
    match peer {
        Some(peer) if peer.user == wanted && peer.groups.iter().any(|g| g == "system:nodes") => {
            Ok(peer)
        }
        Some(peer) => Err(Error::Protocol(format!(
            "{} is not authorized to act as node {}",
            peer.user, hello.node
        ))),
        None => Err(Error::Protocol(NO_CERTIFICATE.into())),
    }
}

async fn with_idle_timeout<T>(
    message: impl Future<Output = std::io::Result<T>>,
) -> Result<T, Error> {
    let limit = Duration::from_secs(IDLE_TIMEOUT_SECONDS);
    Ok(tokio::time::timeout(limit, message).await.map_err(|_| Error::Silent)??)
}
