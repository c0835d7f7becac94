//! The events of a world.

use agent_core::pod_manager::Effect;
use model::{
    NodeName, Revision,
    session::{ToAgent, ToServer},
};
use state::{Entry, Outcome};

use super::{history::Operation, machine::Ending};

/// A request on its way to a server.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    pub(super) client: usize,
    /// The number of clusters before the target cluster.
    pub(super) cluster: u32,
    /// The call in the history.
    pub(super) call: usize,
    pub(super) object: &'static str,
    pub(super) operation: Operation,
    /// The revision that an exchange replaces.
    pub(super) over: Revision,
}

/// An entry whose proposer got no response, and retries it.
#[derive(Clone, Debug)]
pub(super) struct Repeat {
    pub(super) entry: Entry,
    /// The outcomes of the first attempt, which each retry must also return.
    pub(super) outcomes: Vec<Outcome>,
    /// The number of clusters before the one that has the entry.
    pub(super) cluster: u32,
}

/// An event at a certain time.
#[derive(Debug)]
pub(super) enum SimEvent {
    /// The servers elect a leader.
    Elect,
    /// A follower applies committed entries.
    Follow {
        server: usize,
    },
    Drive {
        term: u64,
    },
    Look {
        term: u64,
    },
    Export {
        term: u64,
    },
    Tell {
        term: u64,
    },
    /// An agent connects to the leader.
    Dial {
        node: NodeName,
        epoch: u64,
    },
    Beat {
        node: NodeName,
        session: u64,
    },
    /// An agent closes a session because it has received nothing for too long.
    Silent {
        node: NodeName,
        session: u64,
    },
    ToAgent {
        node: NodeName,
        session: u64,
        message: Box<ToAgent>,
    },
    ToServer {
        node: NodeName,
        session: u64,
        message: Box<ToServer>,
    },
    /// A machine finishes an effect of its agent.
    EffectDone {
        node: NodeName,
        epoch: u64,
        boot: u64,
        effect: Box<Effect>,
    },
    /// A container exits on its own.
    Exit {
        node: NodeName,
        boot: u64,
        ending: Ending,
    },
    Tick {
        node: NodeName,
        epoch: u64,
    },
    Save {
        node: NodeName,
        epoch: u64,
    },
    Programmed {
        node: NodeName,
        epoch: u64,
        generation: Revision,
    },
    /// A client begins its next call.
    Call {
        client: usize,
    },
    /// A request reaches a server.
    Serve(Request),
    /// An entry reaches the leader again, after others.
    Repeat(Box<Repeat>),
}

impl SimEvent {
    /// The name by which events are counted.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Elect => "election",
            Self::Follow { .. } => "follower apply",
            Self::Drive { .. } => "controller round",
            Self::Look { .. } => "source poll",
            Self::Export { .. } => "push check",
            Self::Tell { .. } => "session check",
            Self::Dial { .. } => "agent dial",
            Self::Beat { .. } => "heartbeat",
            Self::Silent { .. } => "server timeout",
            Self::ToAgent { .. } => "message to an agent",
            Self::ToServer { .. } => "message to a server",
            Self::EffectDone { .. } => "machine step",
            Self::Exit { .. } => "container exit",
            Self::Tick { .. } => "agent tick",
            Self::Save { .. } => "agent save",
            Self::Programmed { .. } => "node rules update",
            Self::Call { .. } => "client call",
            Self::Serve(_) => "client response",
            Self::Repeat(_) => "repeated entry",
        }
    }
}
