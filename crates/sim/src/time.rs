//! The passing of time: runs the due events, one after the other.

use model::Timestamp;

use super::{event::Happening, world::World};

impl World {
    /// Runs all events up to a certain time.
    pub(super) fn run_until(&mut self, until: Timestamp) {
        while self.failure.is_none() && self.step(until) {}
        self.now = self.now.max(until);
    }

    /// Runs the next event, if it is due by `until`.
    pub(super) fn step(&mut self, until: Timestamp) -> bool {
        match self.queue.first_key_value() {
            Some(((at, _), _)) if *at <= until => {}
            _ => return false,
        }
        if let Some(((at, _), what)) = self.queue.pop_first() {
            self.now = at;
            *self.covered.events.entry(what.name()).or_default() += 1;
            self.happen(what);
            self.examine_log();
            self.examine_outages();
        }
        true
    }

    fn examine_outages(&mut self) {
        self.outages.follow_leader(self.log.term, self.clock_ahead_ms);
        let leader = self.log.leader.filter(|_| self.log.can_write());
        let view = leader.map(|leader| self.log.servers[leader].state.view());
        let machines: Vec<_> = self.nodes.values().map(|node| &node.machine).collect();
        if let Some(violation) = self.outages.check(view, &machines, self.now) {
            self.fail(violation);
        }
    }

    fn happen(&mut self, what: Happening) {
        let term = self.leading.as_ref().map(|l| l.term);
        match what {
            Happening::Elect => {
                self.electing = false;
                if self.leading.is_none() {
                    self.lead();
                }
            }
            Happening::Follow { server } => self.log.follow(server),
            Happening::Drive { term: t } if term == Some(t) => self.drive(),
            Happening::Look { term: t } if term == Some(t) => self.follow(),
            Happening::Export { term: t } if term == Some(t) => self.export(),
            Happening::Tell { term: t } if term == Some(t) => self.tell_agents(),
            Happening::Drive { .. }
            | Happening::Look { .. }
            | Happening::Export { .. }
            | Happening::Tell { .. } => {}
            Happening::Dial { node, epoch } => self.dial(&node, epoch),
            Happening::Beat { node, session } => self.beat(&node, session),
            Happening::Silent { node, session } => self.agent_closes(&node, session),
            Happening::ToAgent { node, session, message } => {
                self.agent_hears(&node, session, *message);
            }
            Happening::ToServer { node, session, message } => {
                self.server_hears(&node, session, *message);
            }
            Happening::Deed { node, epoch, boot, effect } => {
                self.deed(&node, epoch, boot, *effect);
            }
            Happening::Exit { node, boot, ending } => self.exit(&node, boot, &ending),
            Happening::Tick { node, epoch } => self.tick(&node, epoch),
            Happening::Save { node, epoch } => {
                if let Some(node) = self.nodes.get_mut(&node)
                    && let Some(agent) = node.agent.as_ref().filter(|a| a.epoch == epoch)
                {
                    node.disk = agent.manager.desired().clone();
                }
            }
            Happening::Programmed { node, epoch, generation } => {
                let clock = self.clock_of(&node);
                if let Some(own) = self.nodes.get_mut(&node).filter(|own| own.epoch == epoch) {
                    let wants = own.programmed(generation, clock);
                    self.carry(&node, wants);
                }
            }
            Happening::Call { client } => self.call(client),
            Happening::Serve(request) => self.serve(request),
            Happening::Repeat(repeat) => self.repeat(*repeat),
        }
    }
}
