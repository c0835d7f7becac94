//! Servers, agents, machines and a remote in one thread, with a queue of events.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use kinds::{OnFailure, PathDeadline};
use leader::DriverConfig;
use model::{Clocks, NodeName, Timestamp};
use rand::{Rng, SeedableRng, rngs::StdRng};
use render::FileResult;

use super::{
    chat::Chat, clients::Client, coverage::Coverage, data_run::DataRun, defect::Defect,
    event::SimEvent, history::History, leadership::Leadership, log::Log, machine::Behaviour,
    node::Node, outages::Outages, repository::Repository, story::Story,
};

/// The time at which every simulated story begins: 2026-11-21T00:00:00Z.
pub(super) const START: Timestamp = Timestamp(1_795_219_200_000);

/// The CA certificates for the pods of simulated clusters: no program there reads them.
const ROOT_CA: &str = "simulated\n";

/// The number of entries between two checks of all invariants in a random run; in between, only
/// changed objects are checked.
const EXAMINE_EVERY: usize = 64;

/// A simulated cluster.
#[derive(Debug)]
pub(super) struct World {
    pub(super) now: Timestamp,
    pub(super) queue: BTreeMap<(Timestamp, u64), SimEvent>,
    pub(super) count: u64,
    pub(super) rng: StdRng,
    pub(super) log: Log,
    pub(super) leading: Option<Leadership>,
    pub(super) repository: Repository,
    /// The UIDs of the PVCs whose deletion a user has approved.
    pub(super) approved_claims: BTreeSet<String>,
    /// The pods with PVCs that have run in this cluster.
    pub(super) data_runs: BTreeSet<DataRun>,
    /// The revision at which each commit was last applied, by its name.
    pub(super) admitted: BTreeMap<String, model::Revision>,
    pub(super) rendered: BTreeMap<(String, Arc<[u8]>), Arc<FileResult>>,
    pub(super) nodes: BTreeMap<NodeName, Node>,
    pub(super) behaviour: Behaviour,
    pub(super) config: Arc<DriverConfig>,
    pub(super) story: Story,
    /// The time of the last change of State.
    pub(super) changed_at: Timestamp,
    /// Whether delays vary, responses are lost and followers lag.
    pub(super) chaos: bool,
    /// Whether the leader stops after the next push, before it records the push.
    pub(super) dies_after_push: bool,
    /// The offset of the servers' wall clocks; negative if they are set back.
    pub(super) clock_ahead_ms: i64,
    /// The directory that the main source reads; empty for the whole repository.
    pub(super) path: String,
    /// The source's policy for failed rollouts.
    pub(super) on_failure: Option<OnFailure>,
    /// The deadlines of commits that change certain paths.
    pub(super) deadlines: Vec<PathDeadline>,
    /// Whether random faults may stop servers.
    pub(super) servers_die: bool,
    /// Whether the servers are of a release without witnesses.
    pub(super) has_old_servers: bool,
    /// A defect injected by a test.
    pub(super) planted: Option<Defect>,
    /// A notification receiver.
    pub(super) chat: Option<Chat>,
    /// The kubectl clients.
    pub(super) clients: Vec<Client>,
    /// The number of contents that clients have written.
    pub(super) writes: u64,
    pub(super) history: History,
    pub(super) covered: Coverage,
    pub(super) outages: Outages,
    /// The number of further entries after which the leader stops.
    pub(super) fuse: Option<u32>,
    /// The node of each pod that ran, by the uid of the pod.
    pub(super) ran_on: BTreeMap<String, NodeName>,
    /// The names of pods that may run only once: those of StatefulSets.
    pub(super) single: BTreeSet<String>,
    /// The nodes that were not on the status branch when a cluster was lost: the next cluster
    /// cannot know what runs there.
    pub(super) forgotten: BTreeSet<NodeName>,
    /// Controller commands that State rejected.
    pub(super) refusals: Vec<String>,
    /// The first invariant violation.
    pub(super) failure: Option<String>,
    pub(super) electing: bool,
    /// The number of earlier clusters.
    pub(super) clusters: u32,
    /// The last backup: a snapshot of State.
    pub(super) backup: Option<Vec<u8>>,
}

impl World {
    /// A world without objects, with the defect that a test injects.
    pub(super) fn new(seed: u64, planted: Option<Defect>) -> Self {
        Self {
            now: START,
            queue: BTreeMap::new(),
            count: 0,
            rng: StdRng::seed_from_u64(seed),
            log: Log::new(planted),
            leading: None,
            repository: Repository::new(planted),
            approved_claims: BTreeSet::new(),
            data_runs: BTreeSet::new(),
            admitted: BTreeMap::new(),
            rendered: BTreeMap::new(),
            nodes: BTreeMap::new(),
            behaviour: Behaviour::default(),
            config: Arc::new(DriverConfig { root_ca: ROOT_CA.to_owned(), ..Default::default() }),
            story: Story::new(START),
            changed_at: START,
            chaos: false,
            dies_after_push: false,
            clock_ahead_ms: 0,
            path: String::new(),
            on_failure: None,
            deadlines: Vec::new(),
            servers_die: false,
            has_old_servers: false,
            planted,
            chat: None,
            clients: Vec::new(),
            writes: 0,
            history: History::default(),
            covered: Coverage::default(),
            outages: Outages::default(),
            fuse: None,
            ran_on: BTreeMap::new(),
            single: BTreeSet::new(),
            forgotten: BTreeSet::new(),
            refusals: Vec::new(),
            failure: None,
            electing: false,
            clusters: 0,
            backup: None,
        }
    }

    /// Enables seeded chaos: varying delays, lost responses and lost servers.
    pub(super) fn enable_chaos(&mut self, seed: u64) {
        self.rng = StdRng::seed_from_u64(seed);
        (self.chaos, self.servers_die) = (true, true);
        self.log.examine_every = EXAMINE_EVERY;
    }

    pub(super) fn schedule(&mut self, at: Timestamp, what: SimEvent) {
        self.count += 1;
        self.queue.insert((at.max(self.now), self.count), what);
    }

    /// The clocks of the leader.
    pub(super) fn clocks(&self) -> Clocks {
        let now = Timestamp(self.now.0 + self.clock_ahead_ms);
        Clocks { now, uptime: self.now.since(START) }
    }

    /// When the leader's wall clock will show a certain time.
    pub(super) fn time_of(&self, clock: Timestamp) -> Timestamp {
        self.now + clock.since(self.clocks().now)
    }

    pub(super) fn fail(&mut self, text: String) {
        let at = self.story.clock(self.now);
        self.failure.get_or_insert(format!("{at} {text}"));
    }

    pub(super) fn random_u128(&mut self) -> u128 {
        self.rng.random()
    }

    /// A random number for a choice; 0 without chaos.
    pub(super) fn pick(&mut self) -> usize {
        if self.chaos { self.rng.random_range(0..1000) } else { 0 }
    }

    /// A delay of `ms` milliseconds; with chaos, a random one of up to three times as much.
    pub(super) fn latency(&mut self, ms: u64) -> Duration {
        let ms = if self.chaos { self.rng.random_range(1..=ms * 3) } else { ms };
        Duration::from_millis(ms)
    }

    pub(super) fn examine_log(&mut self) {
        if let Some(text) = self.log.broken.take() {
            self.fail(text);
        }
    }
}
