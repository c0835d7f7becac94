//! Data that the leader receives from agents and does not write to the Raft log.

use std::{sync::Arc, time::Duration};

use controllers::survivors::{SettledView, Survivors};
use imbl::OrdMap;
use model::{
    NodeName, Revision,
    session::{Hello, Survivor, ToServer},
};

use super::contacts::Contacts;

/// The agent reports that are not in the Raft log. Agents resend them to a new leader.
///
/// A copy is cheap, so a server can read one while sessions write to another.
#[derive(Clone, Debug, Default)]
pub struct Agents {
    /// This server's uptime at the last message from each node's agent.
    heard: OrdMap<NodeName, Duration>,
    /// The revision that the proxy of each node with a session has programmed; 0 until its first
    /// report.
    programmed: OrdMap<NodeName, Revision>,
    contacts: Contacts,
    survivors: Arc<Survivors>,
    /// The last View for which the controllers had no more work for the survivors.
    settled: Arc<SettledView>,
}

impl Agents {
    /// Records the start of a session. Until it ends, other sessions wait for this node's proxy.
    pub fn begin(&mut self, node: &NodeName, uptime: Duration) {
        self.heard.insert(node.clone(), uptime);
        self.programmed.insert(node.clone(), Revision::default());
        self.leave(node);
    }

    /// Records which messages the agent of a new session supports.
    pub fn greet(&mut self, hello: &Hello) {
        self.contacts.begin(&hello.node, hello.reads_leases);
    }

    /// Notes that the node's last session has ended.
    pub fn end(&mut self, node: &NodeName) {
        self.programmed.remove(node);
        self.leave(node);
    }

    /// Records a message from an agent. Returns whether the driver or sessions may be waiting for
    /// it.
    pub fn record_message(
        &mut self,
        node: &NodeName,
        message: &ToServer,
        uptime: Duration,
    ) -> bool {
        self.heard.insert(node.clone(), uptime);
        match message {
            ToServer::Heartbeat(_) => self.contacts.note_heartbeat(node, uptime),
            ToServer::LeaseAck(ack) => self.contacts.note_ack(node, *ack, uptime),
            ToServer::Programmed(revision) => {
                self.programmed.insert(node.clone(), *revision);
            }
            ToServer::Survivors(pods) => self.bring(node, pods.clone()),
            _ => {}
        }
        matches!(message, ToServer::Programmed(_) | ToServer::Survivors(_))
    }

    /// Stores the survivors that a node's agent reports.
    fn bring(&mut self, node: &NodeName, pods: Vec<Survivor>) {
        Arc::make_mut(&mut self.survivors).bring(node, pods);
        // The controllers have not seen these survivors yet.
        self.settled = Arc::default();
    }

    /// Forgets the survivors of a node.
    pub fn leave(&mut self, node: &NodeName) {
        // An unchanged list keeps its memory address, which the driver uses to detect changes.
        if self.survivors.count_of(node).is_some() {
            Arc::make_mut(&mut self.survivors).leave(node);
        }
    }

    /// The survivors of all nodes.
    pub fn survivors(&self) -> &Arc<Survivors> {
        &self.survivors
    }

    /// The newest revision that the proxies of all nodes with a session have programmed.
    pub fn programmed(&self) -> Revision {
        self.programmed.values().min().copied().unwrap_or(Revision(u64::MAX))
    }

    /// The last View for which the controllers had no more work for the survivors.
    pub(crate) fn settled(&self) -> &SettledView {
        &self.settled
    }

    /// Notes that the controllers have no more work for the survivors.
    pub(crate) fn settle(&mut self, settled: SettledView) {
        self.settled = Arc::new(settled);
    }

    /// The leases of the nodes and their acknowledgements.
    pub(crate) fn contacts(&self) -> &Contacts {
        &self.contacts
    }

    /// The uptime at the last message from each node's agent.
    pub(crate) fn heard(&self) -> impl Iterator<Item = (&NodeName, Duration)> {
        self.heard.iter().map(|(node, at)| (node, *at))
    }
}
