//! The passing of time: runs the due events, one after the other.

use model::Timestamp;

use super::{event::SimEvent, world::World};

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

    fn happen(&mut self, what: SimEvent) {
        let term = self.leading.as_ref().map(|l| l.term);
        match what {
            SimEvent::Elect => {
                self.electing = false;
                if self.leading.is_none() {
                    self.lead();
                }
            }
            SimEvent::Follow { server } => self.log.follow(server),
            SimEvent::Drive { term: t } if term == Some(t) => self.drive(),
            SimEvent::Look { term: t } if term == Some(t) => self.follow(),
            SimEvent::Export { term: t } if term == Some(t) => self.export(),
            SimEvent::Tell { term: t } if term == Some(t) => self.dispatch_to_agents(),
            SimEvent::Drive { .. }
            | SimEvent::Look { .. }
            | SimEvent::Export { .. }
            | SimEvent::Tell { .. } => {}
            SimEvent::Dial { node, epoch } => self.dial(&node, epoch),
            SimEvent::Beat { node, session } => self.beat(&node, session),
            SimEvent::Silent { node, session } => self.agent_closes(&node, session),
            SimEvent::ToAgent { node, session, message } => {
                self.deliver_to_agent(&node, session, *message);
            }
            SimEvent::ToServer { node, session, message } => {
                self.deliver_to_server(&node, session, *message);
            }
            SimEvent::EffectDone { node, epoch, boot, effect } => {
                self.finish_effect(&node, epoch, boot, *effect);
            }
            SimEvent::Exit { node, boot, ending } => self.exit(&node, boot, &ending),
            SimEvent::Tick { node, epoch } => self.tick(&node, epoch),
            SimEvent::Save { node, epoch } => {
                if let Some(node) = self.nodes.get_mut(&node)
                    && let Some(agent) = node.agent.as_ref().filter(|a| a.epoch == epoch)
                {
                    node.disk = agent.manager.desired().clone();
                }
            }
            SimEvent::Programmed { node, epoch, generation } => {
                let clock = self.clock_of(&node);
                if let Some(own) = self.nodes.get_mut(&node).filter(|own| own.epoch == epoch) {
                    let output = own.programmed(generation, clock);
                    self.perform_output(&node, output);
                }
            }
            SimEvent::Call { client } => self.call(client),
            SimEvent::Serve(request) => self.serve(request),
            SimEvent::Repeat(repeat) => self.repeat(*repeat),
        }
    }
}
