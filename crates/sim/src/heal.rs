//! The end of all faults, after which everything must work.

use std::time::Duration;

use kinds::{Commit, CommitState, CommitStatus};
use model::NodeName;

use super::{commands::Stage, settle::Rest, world::World};

/// Time limit for a world to settle after the last fault: the longest back-off (5 min), the longest
/// toleration (5 min), and a rollout.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(25 * 60);

/// The time in which every agent dials once, and lost nodes come back.
const RETURN: Duration = Duration::from_secs(20);

/// Maximum number of health checks after the faults end, half a minute apart: after many crashes a
/// container waits for up to five minutes.
const HEALTH_CHECKS_MAX: usize = 40;

impl Stage {
    /// Clears every fault, pushes a valid commit, and waits until it is running.
    pub(super) fn heal_and_settle(&mut self) {
        self.world.end_faults();
        for node in self.world.nodes.keys().cloned().collect::<Vec<_>>() {
            if let Err(error) = self.world.unschedulable(node.as_str(), false) {
                self.world.fail(format!("node {node} cannot be uncordoned: {error}"));
            }
        }
        self.pull();
        // The files that every workload refers to.
        for name in self.workloads() {
            if let Some((namespace, _)) = name.split_once('/') {
                self.put_namespace(namespace);
            }
            self.put_config(&format!("{name}-settings"), "level=0");
        }
        self.tree.remove("bad.yaml");
        self.deploy("web", &["image=web:9", "replicas=2"]);
        self.commit("repairs", "");
        // The trailers of an empty commit also apply to the rejected commits below it.
        self.commit("peace", "peace | Prune-Approved: yes | Deploy-Deadline: 5m");
        self.world.expect_health();
        self.world.examine_claim_data();
    }
}

impl World {
    fn end_faults(&mut self) {
        (self.fuse, self.dies_after_push, self.servers_die) = (None, false, false);
        self.end_calls();
        self.repository.recover();
        if let Some(chat) = &mut self.chat {
            (chat.is_down, chat.is_mute) = (false, false);
        }
        self.behaviour = Default::default();
        for server in 0..self.log.servers.len() {
            self.free_disk(server);
            self.start_server(server);
        }
        for name in self.nodes.keys().cloned().collect::<Vec<NodeName>>() {
            self.power_on(&name);
            self.start_agent(&name);
            self.heal(&name);
            self.hang(&name, false);
        }
        self.run_until(self.now + RETURN);
    }

    /// The state of the applied commit, and whether it is the latest one.
    fn health(&self) -> Option<(bool, CommitStatus)> {
        let view = self.view()?;
        let head = view.head()?.commit.clone();
        let commit = view.get::<Commit>("", head.as_str())?;
        Some((Some(head) == self.repository.tip, commit.status.clone()))
    }

    fn expect_health(&mut self) {
        if let Rest::Missed(what) = self.settle(SETTLE_TIMEOUT) {
            return self
                .fail(format!("not settled after {SETTLE_TIMEOUT:?} without faults: {what}"));
        }
        for _ in 0..HEALTH_CHECKS_MAX {
            match self.health() {
                Some((true, status)) if status.state == CommitState::Healthy => {
                    self.settle(SETTLE_TIMEOUT);
                    return self.examine_rest();
                }
                _ if self.failure.is_some() => return,
                _ => self.run_until(self.now + Duration::from_secs(30)),
            }
        }
        let found = self.health().map(|(is_tip, status)| (is_tip, status.state, status.message));
        self.fail(format!("not healthy although all faults have ended: {found:?}"));
    }
}
