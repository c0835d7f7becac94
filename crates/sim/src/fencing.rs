//! Witnesses: connectivity between agents, their polls, and the related script commands.

use std::{collections::BTreeSet, time::Duration};

use model::NodeName;

use super::{
    commands::{CommandResult, Stage, span},
    defect::Defect,
    fault_commands::known,
    world::World,
};

impl Stage {
    /// Runs a witness command, or falls through to the repository commands.
    pub(super) fn perform_fencing(&mut self, keyword: &str, rest: &[&str]) -> CommandResult {
        let world = &mut self.world;
        match (keyword, rest) {
            ("split", nodes) => {
                let nodes = nodes.iter().map(|node| known(world, node));
                let nodes: Vec<NodeName> = nodes.collect::<Result<_, _>>()?;
                world.split(&nodes);
            }
            ("old", ["servers"]) => world.set_servers_old(true),
            ("upgrade", ["servers"]) => world.set_servers_old(false),
            ("old", [node]) => world.set_agent_old(&known(world, node)?, true),
            ("upgrade", [node]) => world.set_agent_old(&known(world, node)?, false),
            ("nothing", ["stops", "for", time]) => world.expect_no_stop(span(time)?),
            _ => return self.perform_git(keyword, rest),
        }
        Ok(())
    }
}

impl World {
    /// Cuts nodes off from the servers and the other nodes; they still reach each other.
    fn split(&mut self, names: &[NodeName]) {
        self.count += 1;
        let island = Some(self.count);
        for name in names {
            self.cut(name);
            self.nodes.entry(name.clone()).and_modify(|node| node.island = island);
        }
    }

    /// Replaces the servers by ones of a release without witnesses, or with them.
    fn set_servers_old(&mut self, are_old: bool) {
        self.has_old_servers = are_old;
        for name in Vec::from_iter(self.nodes.keys().cloned()) {
            self.break_session(&name);
        }
    }

    /// Replaces an agent by one of a release without witnesses, or with them.
    fn set_agent_old(&mut self, name: &NodeName, is_old: bool) {
        self.kill_agent(name);
        self.nodes.entry(name.clone()).and_modify(|node| node.is_old = is_old);
        self.start_agent(name);
    }

    /// Whether one agent's request reaches another, and the response comes back.
    fn reaches(&self, from: &NodeName, to: &NodeName) -> bool {
        let Some((from, to)) = self.nodes.get(from).zip(self.nodes.get(to)) else { return false };
        let share_island = from.island.is_some() && from.island == to.island;
        !from.deaf && !to.deaf && (!from.cut && !to.cut || share_island)
    }

    /// Polls a node's witnesses, if a poll is due.
    pub(super) fn poll_witnesses(&mut self, name: &NodeName) {
        let (uptime, clock) = (self.clocks().uptime, self.clock_of(name));
        let agent = self.nodes.get_mut(name).and_then(|node| node.agent.as_mut());
        let poll = agent.and_then(|agent| agent.fence.start_poll(agent.manager.desired(), uptime));
        let Some(mut poll) = poll else { return };
        for witness in std::mem::take(&mut poll.witnesses) {
            let agent = self.nodes.get(&witness.name).and_then(|node| node.agent.as_ref());
            let agent = agent.filter(|_| self.reaches(name, &witness.name));
            let testimony = agent.and_then(|agent| agent.fence.testify(poll.serial(), uptime));
            if let Some(mut testimony) = testimony {
                if self.planted == Some(Defect::FalseWitness) {
                    testimony.silence_ms = u64::MAX;
                }
                poll.count(&witness.name, testimony, uptime);
            }
        }
        if let Some(node) = self.nodes.get_mut(name) {
            let output = node.end_poll(poll, clock);
            self.perform_output(name, output);
        }
    }

    /// Checks that no container of a StatefulSet ends within a time.
    fn expect_no_stop(&mut self, time: Duration) {
        let running = |world: &Self| -> BTreeSet<(NodeName, String, String)> {
            let all = world.nodes.iter().flat_map(|(name, node)| {
                node.machine.running().into_iter().map(|(pod, _, id)| (name.clone(), pod, id))
            });
            all.filter(|(_, pod, _)| world.single.contains(pod)).collect()
        };
        let before = running(self);
        if before.is_empty() {
            return self.fail("no StatefulSet pod is running".to_owned());
        }
        self.run_until(self.now + time);
        if let Some((node, pod, _)) = before.difference(&running(self)).next() {
            self.fail(format!("{pod} has stopped on {node}"));
        }
    }

    /// Whether a node has a roster with members other than `named`, which a new cluster cannot know
    /// about.
    pub(super) fn has_other_roster(&self, named: &[String]) -> bool {
        let named: BTreeSet<NodeName> = named.iter().map(|name| NodeName::new(name)).collect();
        let mut rosters = self.nodes.values().filter_map(|node| node.record.roster.as_ref());
        rosters.any(|roster| roster.members != named)
    }
}
