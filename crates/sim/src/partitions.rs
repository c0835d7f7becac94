//! Random runs about fencing: one StatefulSet, and faults that last longer than a lease.
//!
//! No ordinal may run twice at any time, and no pod may stop while only the servers are down. The
//! faults of [`random`](super::random()) end before a lease does.

use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::{commands::Stage, defect::Defect, random::Failure, world::World};

/// The number of times that faults begin, last beyond the fencing period, and end.
const EPISODES: usize = 3;

/// Maximum number of nodes in a run, including those that join later.
const NODES_MAX: usize = 6;

/// The seconds between two faults: within a heartbeat, around a witness's timeout, around lease
/// expiry, and beyond the fencing period.
const PAUSES: [u32; 8] = [1, 4, 14, 20, 60, 110, 130, 200];

/// Runs a cluster through long partitions, server outages, node changes and an upgrade. `planted`
/// is a defect that a test injects.
pub fn partitions(seed: u64, planted: Option<Defect>) -> Result<(), Failure> {
    let mut stage = Stage::new(World::new(seed, planted));
    stage.world.story.is_muted = true;
    let mut script = String::new();
    for command in Script::of(seed) {
        script += &format!("{command}\n");
        let refusal = stage.perform(&command, "").err();
        if let Some(what) = stage.failure().map(str::to_owned).or(refusal) {
            return Err(Failure { seed, what, script, planted });
        }
    }
    Ok(())
}

struct Script {
    rng: StdRng,
    nodes: Vec<String>,
    commands: Vec<String>,
}

impl Script {
    fn of(seed: u64) -> Vec<String> {
        let mut script = Self { rng: StdRng::seed_from_u64(seed), nodes: vec![], commands: vec![] };
        script.begin(seed);
        (0..EPISODES).for_each(|_| script.episode());
        script.end();
        script.commands
    }

    /// Adds `;`-separated commands.
    fn push(&mut self, commands: &str) {
        self.commands.extend(commands.split("; ").map(str::to_owned));
    }

    fn add_node(&mut self) {
        let name = format!("n{}", self.nodes.len());
        self.push(&format!("nodes {name}"));
        self.nodes.push(name);
    }

    fn any_node(&mut self) -> String {
        self.nodes.choose(&mut self.rng).cloned().unwrap_or_default()
    }

    fn begin(&mut self, seed: u64) {
        self.push(&format!("chaos {seed}; servers 3"));
        for _ in 0..self.rng.random_range(1..=4) {
            self.add_node();
        }
        if self.rng.random_ratio(1, 4) {
            let node = self.any_node();
            self.push(&format!("old servers; old {node}"));
        }
        self.push(
            "deploy db kind=StatefulSet replicas=3 grace=5 \
             tolerate=node.kubernetes.io/unreachable:10; commit c1; wait 40s",
        );
    }

    /// A partition with other events around it: some before the fencing period ends, some after.
    fn episode(&mut self) {
        self.partition();
        self.events();
        self.push("wait 200s");
        self.events();
        self.repair();
    }

    fn partition(&mut self) {
        let node = self.any_node();
        let commands = match self.rng.random_range(0..7) {
            0..=2 => {
                let some = self.nodes.iter().filter(|_| self.rng.random_ratio(2, 3));
                format!("split {}", Vec::from_iter(some.map(String::as_str)).join(" "))
            }
            3 => format!("cut {node}"),
            4 => format!("deafen {node}"),
            _ => format!("cut {node} from 1; cut {node} from 2; cut {node} from 3"),
        };
        self.push(&commands);
    }

    fn events(&mut self) {
        for _ in 0..self.rng.random_range(0..=3) {
            self.event();
            let pause = PAUSES.choose(&mut self.rng).copied().unwrap_or_default();
            self.push(&format!("wait {pause}s"));
        }
    }

    fn event(&mut self) {
        let (node, choice) = (self.any_node(), self.rng.random_range(0..1000));
        let commands = match self.rng.random_range(0..16) {
            0 | 1 => return self.partition(),
            2 | 3 => format!("heal {node}"),
            4 => "kill servers".to_owned(),
            5 => format!("kill servers; heal {node}"),
            6 => "start servers".to_owned(),
            7 => "try kill leader".to_owned(),
            8 => format!("clock ahead 1h on {node}; clock back 1h"),
            9 => format!("agent stop {node}; clock back 1h on {node}; agent start {node}"),
            10 => format!("power off {node}; try delete node {node}"),
            11 => format!("upgrade servers; upgrade {node}"),
            12 => format!("try delete any {choice}"),
            13 => "lose cluster; start servers".to_owned(),
            _ => {
                let room = NODES_MAX - self.nodes.len();
                return (0..room.min(1 + choice % 3)).for_each(|_| self.add_node());
            }
        };
        self.push(&commands);
    }

    fn repair(&mut self) {
        self.push("start servers");
        for node in self.nodes.clone() {
            self.push(&format!("heal {node}; power on {node}"));
        }
        self.push("wait 40s");
    }

    /// Completes the upgrade, and then stops all servers or a majority of them.
    fn end(&mut self) {
        self.push("upgrade servers");
        for node in self.nodes.clone() {
            self.push(&format!("upgrade {node}"));
        }
        let outage = ["kill servers", "kill server 1; kill server 2"];
        let outage = outage.choose(&mut self.rng).copied().unwrap_or_default();
        self.push(&format!("wait 200s; start servers; wait 30s; {outage}; nothing stops for 5m"));
    }
}
