//! All of the control plane's decisions in one thread: scripts with their recorded output, and
//! random runs from seeds.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "a test that does I/O")]

use std::{
    fs,
    ops::Range,
    path::{Path, PathBuf},
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use sim::{Defect, Failure};

#[global_allocator]
static ALLOCATOR: allocator::Jemalloc = allocator::Jemalloc;

/// The numbers of short and long runs. An unoptimized build takes six times as long for each;
/// `tests/run simulation` uses an optimized one.
const SEEDS: (u64, u64) = if cfg!(debug_assertions) { (50, 10) } else { (1_000, 100) };

/// Virtual time for commits and faults in a short run, where they hit pods and clusters that are
/// just starting, and in a long one, where nodes are declared lost. `mainstay sim` has longer runs.
const SHORT: Duration = Duration::from_secs(3);
const LONG: Duration = Duration::from_secs(60);

/// The usual virtual time of a run about fencing, and the number of such runs.
const PARTITIONS: Duration = Duration::from_secs(25 * 60);
const PARTITION_SEEDS: u64 = if cfg!(debug_assertions) { 3 } else { 40 };

/// The injected defects that the first few seeds find. `MAINSTAY_FAULTS=all` (`tests/run faults`)
/// searches for all defects, and a defect's name selects only that one.
const QUICK: [Defect; 7] = [
    Defect::ForgottenRequest,
    Defect::SnapshotGap,
    Defect::WatchGap,
    Defect::SecondRevert,
    Defect::ApprovedRollback,
    Defect::WholeRollback,
    Defect::UnseenOutage,
];

/// Maximum number of seeds for finding one injected defect: three minutes in an optimized build.
const FAULT_SEEDS_MAX: u64 = 1_500;

fn scripts() -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/scripts");
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let mut paths: Vec<_> = entries.filter(|p| p.extension().is_some_and(|e| e == "txt")).collect();
    paths.sort();
    paths
}

/// Calls `work` with increasing numbers from 0 on two threads, until no work is left.
fn on_two_threads(work: impl Fn(usize) -> bool + Sync) {
    let next = AtomicUsize::new(0);
    let take = || while work(next.fetch_add(1, Ordering::Relaxed)) {};
    std::thread::scope(|scope| (0..2).for_each(|_| drop(scope.spawn(take))));
}

/// Each script has the expected output below its commands; `UPDATE_EXPECT=1` regenerates it, so
/// that the diff can be reviewed.
#[test]
fn every_script_gives_what_it_says() {
    let update = std::env::var_os("UPDATE_EXPECT").is_some();
    let only = std::env::var("MAINSTAY_SCRIPT").unwrap_or_default();
    let all = scripts();
    assert!(all.len() >= 120, "only {} scripts were found", all.len());
    let paths: Vec<&PathBuf> = all.iter().filter(|p| p.to_string_lossy().contains(&only)).collect();
    let wrong = Mutex::new(Vec::new());
    on_two_threads(|at| {
        let Some(path) = paths.get(at) else { return false };
        let name = path.file_name().unwrap().to_string_lossy();
        let text = fs::read_to_string(path).unwrap();
        let problem = match sim::run(&text) {
            Err(error) => format!("{name}: {error}"),
            Ok(now) if now == text => return true,
            Ok(now) if update => {
                fs::write(path, now).unwrap();
                return true;
            }
            Ok(now) => format!("{name} differs{}", difference(&text, &now)),
        };
        wrong.lock().unwrap().push(problem);
        true
    });
    let wrong = wrong.into_inner().unwrap();
    assert!(wrong.is_empty(), "{}\n\nUPDATE_EXPECT=1 writes them anew", wrong.join("\n\n"));
}

/// The beginnings of the names of the scripts about the delivery of commits.
const DELIVERY_SCRIPTS: [&str; 9] = [
    "broken-image",
    "canary",
    "crash-loop",
    "deadline",
    "hook",
    "order",
    "revert",
    "rollback",
    "trailers",
];

/// The commands that name paths, or that the simulator has only for the main source.
const MAIN_COMMANDS: [&str; 15] = [
    "file",
    "folder",
    "force-push",
    "lose",
    "main",
    "on-failure",
    "outcome",
    "path-deadline",
    "remove",
    "restart",
    "rollback",
    "scale",
    "show",
    "source",
    "write",
];

/// With its files in a second source or in a unit, a script scales and reverts as in `main`.
#[test]
fn delivery_scripts_decide_alike_for_a_source_and_a_unit() {
    let decisions = |text: &str| {
        let events = text
            .lines()
            .filter_map(|line| Some(line.strip_prefix("t=")?.split_once(' ')?.1.trim()));
        Vec::from_iter(
            events
                .filter(|event| event.starts_with("scale ") || event.starts_with("push "))
                .map(str::to_owned),
        )
    };
    let is_for_main =
        |line: &str| line.split_once(' ').is_some_and(|(word, _)| MAIN_COMMANDS.contains(&word));
    let mut all = scripts();
    all.retain(|path| {
        let name = path.file_name().unwrap().to_string_lossy();
        let text = fs::read_to_string(path).unwrap();
        DELIVERY_SCRIPTS.iter().any(|start| name.starts_with(start))
            && !text.lines().any(is_for_main)
            && !decisions(&text).is_empty()
    });
    assert!(all.len() >= 30, "only {} scripts were found", all.len());
    on_two_threads(|at| {
        let Some(path) = all.get(at) else { return false };
        let text = fs::read_to_string(path).unwrap();
        for option in ["", " atomic=unit"] {
            let setup = format!(
                "\nmain cluster\nfolder cluster\nsource apps path=apps{option}\nfolder apps/shop\nnodes "
            );
            let moved = text.replacen("\nnodes ", &setup, 1);
            assert_ne!(moved, text, "{path:?} has no nodes");
            assert_eq!(decisions(&sim::run(&moved).unwrap()), decisions(&text), "{path:?}{option}");
        }
        true
    });
}

/// The first line that differs.
fn difference(before: &str, now: &str) -> String {
    let mut lines = before.lines().zip(now.lines()).enumerate();
    match lines.find(|(_, (before, now))| before != now) {
        Some((line, (before, now))) => format!(" in line {}:\n-{before}\n+{now}", line + 1),
        None => " in length".to_owned(),
    }
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// One random run; [`PARTITIONS`] stands for a run about fencing.
fn run(seed: u64, span: Duration, planted: Option<Defect>) -> Result<(), Failure> {
    if span == PARTITIONS {
        return sim::partitions(seed, planted);
    }
    sim::random(seed, span, planted).map(drop)
}

/// Runs seeds and returns the failures; `first_only` ends with the first one.
fn run_seeds(
    seeds: Range<u64>,
    span: Duration,
    planted: Option<Defect>,
    first_only: bool,
) -> Vec<Failure> {
    let failures = Mutex::new(Vec::new());
    on_two_threads(|at| {
        let seed = seeds.start + at as u64;
        if seed >= seeds.end || first_only && !failures.lock().unwrap().is_empty() {
            return false;
        }
        if let Err(failure) = run(seed, span, planted) {
            failures.lock().unwrap().push(failure);
        }
        true
    });
    failures.into_inner().unwrap()
}

/// No invariant is violated under any fault, and the cluster recovers once the faults end.
/// `MAINSTAY_SEED` and `MAINSTAY_SEEDS` select other seeds.
fn keep_every_promise(seeds: u64, span: Duration) {
    let (first, seeds) =
        (number("MAINSTAY_SEED").unwrap_or(1), number("MAINSTAY_SEEDS").unwrap_or(seeds));
    let begun = Instant::now();
    let failed = run_seeds(first..first + seeds, span, None, false);
    println!("{seeds} seeds of {span:?} in {:.1} s", begun.elapsed().as_secs_f64());
    if let Some(failure) = failed.first() {
        let (all, steps) = (Vec::from_iter(failed.iter().map(|f| f.seed)), failure.steps());
        panic!("the seeds {all:?} failed:\n{failure}\n\nthe last steps:\n{steps}");
    }
}

#[test]
fn short_random_runs_satisfy_all_invariants() {
    keep_every_promise(SEEDS.0, SHORT);
}

#[test]
fn long_random_runs_satisfy_all_invariants() {
    keep_every_promise(SEEDS.1, LONG);
}

/// No ordinal of a StatefulSet runs twice, and none stops while only the servers are down.
#[test]
fn long_partitions_keep_one_pod_per_ordinal() {
    keep_every_promise(PARTITION_SEEDS, PARTITIONS);
}

/// A defect in a server, an agent or a disk is detected. Prints how long it takes to find.
#[test]
fn random_runs_find_what_is_planted() {
    let wanted = std::env::var("MAINSTAY_FAULTS").ok();
    let is_wanted = |fault: &Defect| match wanted.as_deref() {
        None => QUICK.contains(fault),
        Some(name) => name == "all" || name == format!("{fault:?}"),
    };
    assert!(Defect::ALL.iter().any(is_wanted), "there are: {:?}", Defect::ALL);
    let mut missed = Vec::new();
    for fault in Defect::ALL.into_iter().filter(is_wanted) {
        let begun = Instant::now();
        let is_of_fencing = matches!(fault, Defect::EarlyFence | Defect::FalseWitness);
        let span = if is_of_fencing { PARTITIONS } else { LONG };
        let found = run_seeds(1..FAULT_SEEDS_MAX, span, Some(fault), true);
        let seconds = begun.elapsed().as_secs_f64();
        // A seed that also fails without the defect has not found it.
        match found.iter().find(|f| run_seeds(f.seed..f.seed + 1, span, None, true).is_empty()) {
            Some(failure) => println!("{fault:?}: {seconds:.1} s, {failure}"),
            None => missed.push(fault),
        }
    }
    assert!(missed.is_empty(), "no seed finds {missed:?}");
}
