//! The session of one agent, on the leader's side.

use controllers::{
    cluster::{agent_reports, assign::SentState, server_node},
    resume,
    survivors::{Next, NodeRejoin},
};
use model::{
    NodeName, Timestamp,
    session::{AssignmentUpdate, Hello, LATER_MESSAGES, ToAgent, ToServer, Welcome},
};
use state::{Command, View};

use super::agents::Agents;

/// The next work for a session.
#[derive(Clone, Debug)]
pub enum SessionWork {
    /// Propose these commands.
    Propose(Vec<Command>),
    /// Forget the node's survivors ([`Agents::leave`]): the cluster has decided on them.
    Judged {
        /// The number of survivors that continue to run.
        kept: usize,
        /// The reasons why the agent removes the others.
        lost: Vec<String>,
    },
    /// Send these changes to the agent's assignment.
    Assign(Vec<AssignmentUpdate>),
}

/// Decides what an agent is sent: its assignment once the cluster has decided on the survivors of
/// its node, and then each change.
#[derive(Debug)]
pub struct Session {
    home: NodeRejoin,
    sent: SentState,
    /// Seconds for which the nodes of an earlier cluster are awaited.
    return_seconds: i64,
    /// Whether the agent waits for its assignment, and until when at most.
    wait: Option<Option<Timestamp>>,
}

impl Session {
    /// Creates the session for an agent's hello. [`greeting`] and [`welcome`] come first.
    pub fn new(hello: &Hello, view: &View, return_seconds: i64) -> Self {
        Self {
            home: NodeRejoin::of(hello, cluster(view)),
            sent: SentState::nothing(hello.node.clone()),
            return_seconds,
            wait: None,
        }
    }

    /// The session's node.
    pub fn node(&self) -> &NodeName {
        self.home.node()
    }

    /// Whether the agent must report its survivors.
    pub fn needs_survivor_report(&self) -> bool {
        self.home.needs_survivor_report()
    }

    /// The next task, if one is due. The View and `agents` must reflect the result of the previous
    /// task.
    pub fn next(&mut self, view: &View, agents: &Agents, now: Timestamp) -> Option<SessionWork> {
        self.wait = None;
        let (node, survivors) = (self.home.node(), agents.survivors());
        if let Some(count) = survivors.count_of(node).filter(|_| self.home.needs_survivor_report())
        {
            self.home.bring(count);
        }
        match self.home.next(view, agents.settled(), survivors, now, self.return_seconds) {
            Next::Propose(commands) => return Some(SessionWork::Propose(commands)),
            Next::Wait(until) => {
                self.wait = Some(until);
                return None;
            }
            Next::Tell => {}
        }
        if let Some(count) = survivors.count_of(self.home.node()) {
            let lost = self.home.lost(view, survivors);
            return Some(SessionWork::Judged { kept: count - lost.len(), lost });
        }
        let updates = self.sent.update(view, agents.programmed(), now);
        (!updates.is_empty()).then_some(SessionWork::Assign(updates))
    }

    /// When to request the next task if nothing changes first; `None` when no timer is pending.
    pub fn wake_at(&self) -> Option<Timestamp> {
        self.wait.unwrap_or_else(|| self.sent.wake_at())
    }

    /// Whether the next work may follow from a change of [`Agents`], and not only of State.
    pub fn waits_for_agents(&self) -> bool {
        self.wait.is_some() || self.sent.wake_at().is_some()
    }
}

/// The name of the cluster; empty before it has one.
fn cluster(view: &View) -> &str {
    view.config().map(|config| config.cluster_id.as_str()).unwrap_or_default()
}

/// The commands that register the node of a connecting agent in State.
pub fn greeting(view: &View, hello: Hello) -> Vec<Command> {
    let node = hello.node.clone();
    let report = agent_reports::command(view, &node, ToServer::Hello(hello));
    server_node::delete_server_node(view, &node).into_iter().chain(report).collect()
}

/// The first message to an agent. `servers` are the addresses of all servers.
pub fn welcome(view: &View, servers: Vec<String>) -> Welcome {
    let range = view.config().map(|config| format!("{}/{}", config.pod_base, config.pod_prefix));
    Welcome {
        cluster: cluster(view).to_owned(),
        cluster_cidr: range.unwrap_or_default(),
        servers,
        messages: LATER_MESSAGES.map(str::to_owned).into(),
        roots: String::new(),
    }
}

/// The commands that must be applied before a message is processed. When the cluster resumes from a
/// backup, an agent's survivors show which pods have been replaced since.
pub fn replaced_pods(view: &View, node: &NodeName, message: &ToServer) -> Vec<Command> {
    match message {
        ToServer::Survivors(pods) => resume::remove_replaced(view, node, pods),
        _ => Vec::new(),
    }
}

/// The reaction to a message from an agent.
#[derive(Clone, Debug)]
pub enum Reply {
    /// Nothing beyond what [`Agents::record_message`] records.
    Nothing,
    /// Send this message.
    Send(ToAgent),
    /// Propose this command.
    Propose(Command),
    /// Close the session, for this reason.
    End(&'static str),
}

/// The reaction to a message that arrives after the hello. [`Agents::record_message`] comes first.
pub fn reply(view: &View, agents: &Agents, node: &NodeName, message: ToServer) -> Reply {
    if agent_reports::must_greet(view, node, &message) {
        return Reply::End("node was deleted or marked unreachable; the agent must reconnect");
    }
    match message {
        ToServer::Hello(_) => Reply::End("duplicate hello message"),
        ToServer::Heartbeat(at) => Reply::Send(agents.contacts().answer(view, node, at)),
        message => {
            agent_reports::command(view, node, message).map_or(Reply::Nothing, Reply::Propose)
        }
    }
}
