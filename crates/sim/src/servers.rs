//! Starts, stops and loses servers, and schedules the elections that follow.

use std::time::Duration;

use model::RequestId;
use state::State;

use super::{clients::Client, event::SimEvent, log::Disk, world::World};

/// The time that an election takes after the loss of a leader.
const ELECTION: Duration = Duration::from_secs(1);

impl World {
    /// Adds servers; the first ones elect a leader immediately.
    pub(super) fn add_servers(&mut self, count: usize) {
        self.log.add_servers(count);
        if self.log.leader.is_none() {
            self.lead();
        }
    }

    /// Gives a server a full disk, or one whose next fsync fails.
    pub(super) fn break_disk(&mut self, server: usize, disk: Disk) {
        self.log.servers[server].disk = disk;
    }

    /// Frees space on a server's disk.
    pub(super) fn free_disk(&mut self, server: usize) {
        self.log.servers[server].disk = Disk::Well;
        if self.leading.is_none() {
            return self.elect_soon();
        }
        self.go_on();
    }

    /// Retries the work that the log rejected for lack of space.
    fn go_on(&mut self) {
        self.set_up();
        self.changed();
    }

    /// Stops each server whose disk fails as it writes the next entry; a leader with a full disk
    /// transfers leadership.
    pub(super) fn use_disks(&mut self) {
        for server in 0..self.log.servers.len() {
            let this = &self.log.servers[server];
            if this.up && this.disk == Disk::Failing {
                self.kill_server(server);
            }
        }
        if self.log.must_hand_over() {
            self.log.leader = None;
            self.lose_leader();
        }
    }

    pub(super) fn kill_server(&mut self, server: usize) {
        self.log.stop(server);
        if self.log.leader.is_none() {
            self.lose_leader();
        }
    }

    /// Loses every server with its disk. Only the repository and the nodes are left.
    pub(super) fn lose_cluster(&mut self) {
        self.check_history();
        (0..self.log.servers.len()).for_each(|server| self.kill_server(server));
        self.log.lose_all();
        let files = self.repository.status_tree.iter().filter(|(at, _)| at.starts_with("nodes/"));
        let named = files.filter_map(|(_, bytes)| report::NodeFile::read(bytes));
        let named: Vec<String> = named.map(|node| node.summary.name).collect();
        let is_outdated = self.has_other_roster(&named);
        let unknown = self.nodes.keys().filter(|n| is_outdated || !named.contains(&n.to_string()));
        self.forgotten.extend(unknown.cloned());
        self.clusters += 1;
        self.history.restart();
        self.clients.iter_mut().for_each(Client::forget);
    }

    /// Also loses every server with its disk. The new ones start from the last backup.
    pub(super) fn restore_backup(&mut self) -> Result<(), String> {
        self.lose_cluster();
        let saved = self.backup.as_deref().ok_or("there is no backup")?;
        let view = State::from_snapshot(saved)?.view().clone();
        let (cluster, request) = (u64::from(self.clusters), RequestId(self.random_u128()));
        let (state, refused) = leader::resumed(
            &view,
            cluster,
            request,
            self.now,
            self.config.timing.node_return_seconds,
        );
        self.log.init_from(&state.to_snapshot());
        refused.is_empty().then_some(()).ok_or_else(|| format!("{refused:?}"))
    }

    pub(super) fn start_server(&mut self, server: usize) {
        let could_write = self.log.can_write();
        self.log.start(server);
        if !could_write && self.log.can_write() {
            self.go_on();
        }
        let after = self.latency(50);
        self.schedule(self.now + after, SimEvent::Follow { server });
        if self.leading.is_none() {
            self.elect_soon();
        }
    }

    fn lose_leader(&mut self) {
        if let Some(leading) = self.leading.take() {
            for (node, (session, _)) in leading.sessions {
                self.agent_closes(&node, session);
            }
        }
        self.elect_soon();
    }

    fn elect_soon(&mut self) {
        if !self.electing {
            self.electing = true;
            self.schedule(self.now + ELECTION, SimEvent::Elect);
        }
    }
}
