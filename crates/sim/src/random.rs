//! Random runs: commits, reverts and faults from a seed, and then a period without faults, after
//! which everything must work.
//!
//! A run is recorded as a script while it executes, so that a failure can be replayed and
//! minimized.

mod stateful;

use std::{collections::BTreeMap, fmt, time::Duration};

use model::Timestamp;
use rand::{Rng, SeedableRng, rngs::StdRng};

use super::{
    commands::Stage,
    coverage::Coverage,
    defect::Defect,
    script::play,
    shorten::shorten,
    world::{START, World},
};

/// Lines of the story that a failure shows.
const TAIL: usize = 60;

/// Average time between two commits or faults. A short run has them closer together.
const PAUSE: Duration = Duration::from_secs(4);

/// The average number of commits and faults that even the shortest run has.
const OPERATIONS_MIN: u32 = 4;

/// The longest duration of a fault, in pauses: in a long run, longer than a node is allowed to be
/// unreachable.
const FAULT_PAUSES_MAX: f64 = 17.5;

/// One in this many long runs has a workload that is down until the faults end.
const OUTAGE_EVERY: u64 = 4;

/// The number of kubectl clients.
const CLIENTS: usize = 3;

/// One in this many commits has workloads whose rounds exceed a log entry.
const LARGE_EVERY: u64 = 101;

/// The workloads that random commits change.
const NAMES: [&str; 7] = ["web", "api", "shop/web", "cart", "mail", "db", "log"];

/// The kinds of workloads that are not Deployments.
const KINDS: [(&str, &str); 2] = [("db", "kind=StatefulSet"), ("log", "kind=DaemonSet")];

/// What the images with these tags do.
const IMAGES: [(&str, &str); 4] = [
    ("missing", "missing"),
    ("unready", "never-ready"),
    ("stubborn", "stubborn"),
    ("crash", "exits 1 after 2s"),
];

/// The result of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The seed.
    pub seed: u64,
    /// The numbers of servers and nodes.
    pub size: (usize, usize),
    /// The number of pushed commits.
    pub commits: u32,
    /// The number of faults.
    pub faults: u32,
    /// The number of entries in the log.
    pub entries: usize,
    /// The number of elections.
    pub terms: u64,
    /// Controller commands that State rejected.
    pub refusals: usize,
    /// The simulated seconds of the whole run.
    pub seconds: i64,
    /// The events, states and commands of the run.
    pub coverage: Coverage,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "seed {}: {} servers, {} nodes, {} commits, {} faults, {} entries, {} terms, {} refusals, {} s",
            self.seed,
            self.size.0,
            self.size.1,
            self.commits,
            self.faults,
            self.entries,
            self.terms,
            self.refusals,
            self.seconds
        )
    }
}

/// An invariant violation.
#[derive(Clone, Debug, thiserror::Error)]
#[error("seed {seed}: {what}")]
pub struct Failure {
    /// The seed that reproduces the failure.
    pub seed: u64,
    /// The violated invariant.
    pub what: String,
    /// The commands of the run.
    pub script: String,
    pub(super) planted: Option<Defect>,
}

impl Failure {
    /// The end of the story, from replaying the script.
    pub fn steps(&self) -> String {
        match play(&self.script, self.planted) {
            Ok(_) => {
                "the script does not reproduce the failure: the run depends on more than its seed"
                    .to_owned()
            }
            Err(stop) => {
                let lines: Vec<&str> = stop.text.lines().collect();
                lines[lines.len().saturating_sub(TAIL)..].join("\n")
            }
        }
    }

    /// The shortest script found that violates an invariant. The search stops when `may_go_on`
    /// returns false.
    pub fn shortened(&self, may_go_on: impl Fn() -> bool) -> String {
        shorten(&self.script, &self.what, self.planted, may_go_on)
    }
}

/// Runs a random cluster for a span of simulated time, then waits until it settles. `planted` is a
/// defect that a test injects.
pub fn random(seed: u64, span: Duration, planted: Option<Defect>) -> Result<Summary, Failure> {
    let mut run = RandomRun::new(seed, span, planted);
    run.play(span);
    let world = &run.stage.world;
    if let Some(what) = &world.failure {
        let (what, script) = (what.clone(), run.script.join("\n") + "\n");
        return Err(Failure { seed, what, script, planted });
    }
    let mut coverage = world.covered.clone();
    for command in &run.script {
        let keyword = command.trim_start_matches("try ").split(' ').next().unwrap_or_default();
        *coverage.commands.entry(keyword.to_owned()).or_default() += 1;
    }
    Ok(Summary {
        seed,
        size: (world.log.servers.len(), world.nodes.len()),
        commits: run.commits,
        faults: run.faults,
        entries: world.log.len(),
        terms: world.log.term,
        refusals: world.refusals.len(),
        seconds: (world.now.0 - START.0) / 1000,
        coverage,
    })
}

struct RandomRun {
    rng: StdRng,
    stage: Stage,
    /// The commands so far.
    script: Vec<String>,
    /// The commands that end faults, by their time.
    ends: BTreeMap<(Timestamp, u32), String>,
    commits: u32,
    faults: u32,
    servers: u64,
    nodes: u64,
    seed: u64,
    /// Whether the run is one of very many: its cluster and its commits are small.
    is_short: bool,
    /// Whether the run also has PVCs, hooks and operational writes.
    is_stateful: bool,
}

impl RandomRun {
    fn new(seed: u64, span: Duration, planted: Option<Defect>) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let servers = if rng.random_ratio(1, 4) { 1 } else { 3 };
        let is_short = span < PAUSE * OPERATIONS_MIN;
        let nodes = rng.random_range(2..=if is_short { 3 } else { 4 });
        let mut stage = Stage::new(World::new(seed, planted));
        stage.world.story.is_muted = true;
        let (script, ends) = (Vec::new(), BTreeMap::new());
        let (commits, faults) = (0, 0);
        let is_stateful = seed % 2 == 1;
        let mut run = Self {
            rng,
            stage,
            script,
            ends,
            commits,
            faults,
            servers,
            nodes,
            seed,
            is_short,
            is_stateful,
        };
        run.perform(format!("chaos {seed}"));
        run.perform("chat".to_owned());
        run.perform(format!("servers {servers}"));
        let names: Vec<String> = (0..nodes).map(|node| format!("n{node}")).collect();
        run.perform(format!("nodes cpu=8 memory=16Gi {}", names.join(" ")));
        for name in NAMES {
            let app = name.rsplit('/').next().unwrap_or(name);
            for (tag, how) in IMAGES {
                run.perform(format!("image {app}:{tag} {how}"));
            }
        }
        if is_stateful {
            run.init_stateful();
        }
        if !is_short && seed.is_multiple_of(OUTAGE_EVERY) {
            run.start_outage(seed / OUTAGE_EVERY);
        }
        run.perform(format!("clients {CLIENTS}"));
        run
    }

    /// Commits a workload, lets it become healthy, and breaks it for the rest of the run. `choice`
    /// selects its kind and its fault.
    fn start_outage(&mut self, choice: u64) {
        let kinds = ["StatefulSet", "DaemonSet", "ReplicaSet", "Deployment"];
        let kind = kinds[(choice % 4) as usize];
        self.perform("nodes label.role=store store".to_owned());
        self.perform(format!("deploy store kind={kind} select=role:store"));
        self.perform("commit c0 store".to_owned());
        self.perform("wait 10s".to_owned());
        let commands: &[&str] = match choice / 4 % 3 {
            0 => &["image store:1 never-ready", "wait 45s"],
            1 => &["image store:1 exits 1 after 100ms", "try crash any 0", "wait 45s"],
            _ => &["power off store", "wait 100s"],
        };
        commands.iter().for_each(|command| self.perform((*command).to_owned()));
    }

    fn draw(&mut self, count: u64) -> u64 {
        self.rng.random_range(0..count)
    }

    /// A time below `limit`, in whole milliseconds.
    fn draw_time(&mut self, limit: Duration) -> Duration {
        let limit = u64::try_from(limit.as_millis()).unwrap_or(u64::MAX);
        Duration::from_millis(self.draw(limit.max(1)))
    }

    fn one_of<'a>(&mut self, all: &[&'a str]) -> &'a str {
        all[self.rng.random_range(0..all.len())]
    }

    fn perform(&mut self, command: String) {
        if let Err(error) = self.stage.perform(&command, "") {
            self.stage.world.fail(format!("{command}: {error}"));
        }
        self.script.push(command);
    }

    fn play(&mut self, span: Duration) {
        let until = self.stage.world.now + span;
        let pause = PAUSE.min(span / OPERATIONS_MIN);
        self.commit();
        while self.stage.world.now < until && self.is_well() {
            let next = Duration::from_millis(100) + self.draw_time(pause * 2);
            self.wait(next);
            if self.draw(3) == 0 {
                self.commit()
            } else {
                self.fault(pause)
            }
            if self.is_stateful && self.is_well() && self.draw(4) == 0 {
                self.operate();
            }
        }
        if self.is_well() {
            if self.is_stateful {
                self.end_stateful();
            }
            self.perform("peace".to_owned());
        }
    }

    fn is_well(&self) -> bool {
        self.stage.world.failure.is_none()
    }

    /// Waits, and ends the faults whose time has come.
    fn wait(&mut self, pause: Duration) {
        let until = self.stage.world.now + pause;
        while self.is_well() {
            let next = self.ends.first_key_value().map(|((at, _), _)| *at).filter(|at| *at < until);
            let span = next.unwrap_or(until).since(self.stage.world.now).as_millis();
            if span > 0 {
                self.perform(format!("wait {span}ms"));
            }
            if next.is_none() {
                return;
            }
            if let Some((_, command)) = self.ends.pop_first() {
                self.perform(command);
            }
        }
    }

    // --- commits ---

    fn commit(&mut self) {
        self.commits += 1;
        let name = format!("c{}", self.commits);
        let choice = self.draw(12);
        if choice == 0 && self.commits > 1 {
            let bad = self.commits - 1;
            return self.perform(format!("revert c{bad} as {name}"));
        }
        let more = if self.is_short { 0 } else { self.draw(2) };
        for _ in 0..=more {
            self.edit();
        }
        if self.is_stateful {
            self.edit_stateful();
        }
        if self.seed.wrapping_add(self.commits.into()).is_multiple_of(LARGE_EVERY) {
            self.perform("deploy-many large 4 replicas=2 grace=1 pad=140000".to_owned());
        }
        match choice {
            // State rejects a negative number.
            1 => self.perform("deploy bad replicas=-1".to_owned()),
            _ => self.perform("try remove bad.yaml".to_owned()),
        }
        let approval = self.one_of(&["", " | Prune-Approved: yes"]);
        // Without a deadline, a StatefulSet fails only after most runs have ended.
        let deadline = if self.is_stateful { " | Deploy-Deadline: 15s" } else { "" };
        self.publish(&name, &format!("change{approval}{deadline}"));
        if self.draw(4) == 0 {
            // A user writes with kubectl before the leader has seen the push.
            self.perform(format!("config notes level={}", self.commits));
            self.perform(format!("write w{}", self.commits));
        }
    }

    /// Pushes the working copy as the commit `name`: by itself, through a merge with its parents in
    /// either order, or followed by another commit before the next fetch.
    fn publish(&mut self, name: &str, message: &str) {
        let start = format!("c{}", self.commits.saturating_sub(1 + self.draw(2) as u32));
        let choice = self.draw(8);
        if choice < 2 && self.stage.commit_id(&start).is_ok() {
            let how = if choice == 0 { "merge" } else { "pull" };
            self.perform(format!("branch b{} from {start} {message}", self.commits));
            return self.perform(format!("{how} b{} as {name}", self.commits));
        }
        self.perform(format!("commit {name} {message}"));
        if choice == 2 {
            self.edit();
            self.perform(format!("commit d{} {message}", self.commits));
        }
    }

    fn edit(&mut self) {
        let name = self.one_of(&NAMES);
        let app = name.rsplit('/').next().unwrap_or(name);
        if let Some((namespace, _)) = name.split_once('/') {
            self.perform(format!("namespace {namespace}"));
        }
        match self.draw(8) {
            0 => self.perform(format!("try remove {name}.yaml")),
            1 => {
                let replicas = self.draw(5);
                self.deploy(name, &format!("replicas={replicas}"));
            }
            2 => {
                let strategy = self.one_of(&["Recreate", "RollingUpdate"]);
                self.deploy(name, &format!("strategy={strategy}"));
            }
            3 => {
                let level = self.draw(100);
                self.perform(format!("config {name}-settings level={level}"));
                self.deploy(name, &format!("config={app}-settings"));
            }
            4 => self.perform(format!("service {name}")),
            _ => {
                let tags = ["1", "2", "3", "missing", "unready", "crash", "stubborn"];
                let (tag, deadline) = (self.one_of(&tags), self.one_of(&["15", "60"]));
                let words = format!("grace=5 cpu=100m deadline={deadline} image={app}:{tag}");
                self.deploy(name, &words);
            }
        }
    }

    fn deploy(&mut self, name: &str, words: &str) {
        let kind = KINDS.iter().find(|(of, _)| *of == name).map(|(_, kind)| *kind);
        let kind = kind.map(|kind| format!(" {kind}")).unwrap_or_default();
        self.perform(format!("deploy {name} {words}{kind}"));
    }

    // --- faults ---

    /// Starts a fault, and schedules the command that ends it.
    fn fault(&mut self, pause: Duration) {
        self.faults += 1;
        let (node, server) = (self.draw(self.nodes), 1 + self.draw(self.servers));
        let (choice, few) = (self.draw(1000), 1 + self.draw(5));
        let (begin, end) = match self.draw(29) {
            0 => (format!("kill server {server}"), format!("start server {server}")),
            1 => (format!("fuse {few}"), "start servers".to_owned()),
            2 => (format!("power off n{node}"), format!("power on n{node}")),
            3 | 4 => (format!("cut n{node}"), format!("heal n{node}")),
            5 | 6 => (format!("agent stop n{node}"), format!("agent start n{node}")),
            7 => (format!("hang n{node}"), format!("unhang n{node}")),
            8 | 9 => (format!("try crash any {choice}"), String::new()),
            10 => ("remote down".to_owned(), "remote up".to_owned()),
            11 => (format!("try drain n{node}"), format!("try uncordon n{node}")),
            12 => (format!("try delete any {choice}"), String::new()),
            13 => ("lose cluster".to_owned(), "start servers".to_owned()),
            14 => (format!("deafen n{node}"), format!("heal n{node}")),
            15 => ("remote mute".to_owned(), "remote up".to_owned()),
            16 => (format!("remote slow {}s", few * 7), "remote up".to_owned()),
            17 => (format!("tear n{node}"), String::new()),
            18 => (format!("disk full {server}"), format!("disk free {server}")),
            19 => (format!("disk fails {server}"), format!("start server {server}")),
            20 => {
                self.perform(format!("disk damages snapshot {server}"));
                (format!("kill server {server}"), format!("start server {server}"))
            }
            21 => (format!("cut n{node} from {server}"), format!("heal n{node}")),
            22 => ("chat down".to_owned(), "chat up".to_owned()),
            23 => ("chat mute".to_owned(), "chat up".to_owned()),
            24 => (format!("delay n{node} {}ms", choice * 2), format!("delay n{node} 0s")),
            25 | 26 => {
                let (direction, other) =
                    [("ahead", "back"), ("back", "ahead")][usize::from(few > 3)];
                let place = if choice < 500 { format!(" on n{node}") } else { String::new() };
                (format!("clock {direction} 1h{place}"), format!("clock {other} 1h{place}"))
            }
            _ => {
                let commit = u64::from(self.commits).saturating_sub(few).max(1);
                (format!("try force-push c{commit}"), String::new())
            }
        };
        self.perform(begin);
        if !end.is_empty() {
            let after = pause / 4 + self.draw_time(pause.mul_f64(FAULT_PAUSES_MAX));
            let at = self.stage.world.now + after;
            self.ends.insert((at, self.faults), end);
        }
    }
}
