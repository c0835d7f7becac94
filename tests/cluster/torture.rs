//! Injects faults one at a time into three real servers while clients read, write and watch.
//!
//! Each fault occurs once. `MAINSTAY_TORTURE=30m` sets the duration, and `MAINSTAY_SEED` changes
//! the order and the target servers.

use std::{
    env, fs,
    thread::sleep,
    time::{Duration, Instant},
};

use k8s_openapi::jiff::SignedDuration;
use rand::{Rng, SeedableRng, rngs::StdRng, seq::SliceRandom};

use super::{
    clocks::{own_clocks, set_clock},
    members::STEADY,
    storage::config_map,
    traffic::Traffic,
    world::{NAMESPACE, World, deployment, run, until},
};

const SERVERS: [u8; 3] = [1, 2, 3];

/// The size of each server's disk.
const DISK_MEGABYTES: u32 = 512;

/// The time of a fault that the others need not notice.
const WHILE: Duration = Duration::from_secs(2);

/// What happens to one server.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    /// The process is suspended, then resumes with stale state.
    Pause,
    /// Clients reach the server, and the other servers do not.
    Partition,
    /// The server can send to its peers but receives nothing from them.
    Deafness,
    /// A fifth of all packets to the server is lost.
    Loss,
    /// The link goes down and up each second.
    Flap,
    FullDisk,
    /// The clock is shifted by this many seconds, then restored.
    Clock(i64),
}

const FAULTS: [Fault; 9] = [
    Fault::Kill,
    Fault::Pause,
    Fault::Partition,
    Fault::Deafness,
    Fault::Loss,
    Fault::Flap,
    Fault::FullDisk,
    Fault::Clock(3600),
    Fault::Clock(-3600),
];

impl Fault {
    /// Injects the fault, checks that the cluster still accepts writes, and clears the fault.
    fn strike(self, w: &World, node: u8, traffic: &Traffic) {
        let harness = |verb| run(w.harness(&[verb, &node.to_string()]));
        let drop_packets = |chains: &[&str], which: &str| {
            let change = |verb: &str| {
                for chain in chains {
                    let line = format!("iptables -t mangle {verb} {chain} {which} -j DROP");
                    run(w.inside(node, &line.split(' ').collect::<Vec<_>>()));
                }
            };
            change("-I");
            sleep(WHILE);
            traffic.goes_on();
            change("-D");
        };
        let range = format!("{}-{}", World::address(1), World::address(3));
        let between = format!("-m iprange --src-range {range} --dst-range {range}");
        match self {
            Self::Kill => {
                w.kill_server(node);
                traffic.goes_on();
                w.start_server(node);
            }
            Self::Pause => {
                let pid = w.server_dir(node).join("server.pid");
                w.signal(node, &pid, "-STOP");
                traffic.goes_on();
                w.signal(node, &pid, "-CONT");
            }
            Self::Partition => drop_packets(&["INPUT", "OUTPUT"], &between),
            Self::Deafness => drop_packets(&["INPUT"], &between),
            Self::Loss => drop_packets(&["INPUT"], "-m statistic --mode random --probability 0.2"),
            Self::Flap => {
                let term = || until("the term", || w.metric(node, "mainstay_raft_term"));
                let before = term();
                for verb in ["partition", "heal"].repeat(5) {
                    harness(verb);
                    sleep(Duration::from_millis(500));
                }
                traffic.goes_on();
                assert!(term() - before <= 3.0, "one election after the other");
            }
            Self::FullDisk => fill_disk(w, node, traffic),
            Self::Clock(seconds) => {
                set_clock(w, node, seconds);
                sleep(WHILE);
                traffic.goes_on();
                set_clock(w, node, 0);
            }
        }
    }
}

fn fill_disk(w: &World, node: u8, traffic: &Traffic) {
    let filler = w.server_dir(node).join("filler");
    let mut bytes = 400_000;
    // The log has space in reserve, which large objects use up.
    until("the disk is full", || {
        let mut file = fs::File::options().append(true).create(true).open(&filler).unwrap();
        std::io::copy(&mut std::io::repeat(1), &mut file).unwrap_err();
        bytes += 1;
        w.push(&[("large.yaml", &config_map("large", bytes))], "A large object");
        (w.metric(node, "mainstay_raft_storage_full") == Some(1.0)).then_some(())
    });
    traffic.goes_on();
    fs::remove_file(filler).unwrap();
}

/// Guards against lost or duplicated writes, stale reads, missed watch events, container restarts
/// and servers that do not recover.
#[test]
fn clients_see_a_consistent_history_under_server_faults() {
    let test = "clients_see_a_consistent_history_under_server_faults";
    let disks = |w: &World| SERVERS.map(|node| w.small_disk(&w.server_dir(node), DISK_MEGABYTES));
    let Some(w) = World::up_with(test, 3, |w| _ = disks(w)) else { return };
    let time = env::var("MAINSTAY_TORTURE").unwrap_or_else(|_| "0s".to_owned());
    let time = time.parse::<SignedDuration>().expect("a time such as 30m").unsigned_abs();
    let seed = env::var("MAINSTAY_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut rng = StdRng::seed_from_u64(seed);
    own_clocks(&w, &SERVERS);
    w.servers(3, STEADY);
    w.agents(&SERVERS);
    // Pods of a StatefulSet are the first that a node stops when it believes that it is cut off.
    let db = deployment("db", 3, "1").replace("Deployment", "StatefulSet");
    let db = db.replace(r#""replicas""#, r#""podManagementPolicy":"Parallel","replicas""#);
    w.settled(1, &w.push(&[("ns.yaml", NAMESPACE), ("db.yaml", &db)], "db"));
    let containers = w.ids(&SERVERS, "shop/db");
    let (begun, mut count) = (Instant::now(), 0);
    Traffic::during(&w, 3, |traffic| {
        while count == 0 || begun.elapsed() < time {
            let mut faults = FAULTS;
            faults.shuffle(&mut rng);
            for fault in faults {
                let leader = w.some_leader();
                let node = if count < FAULTS.len() { leader } else { rng.random_range(1..=3) };
                let at = begun.elapsed().as_secs();
                eprintln!("{at} s: {fault:?} at server {node}, while {leader} leads");
                fault.strike(&w, node, traffic);
                let is_ready =
                    |node: &u8| w.curl(*node, &["https://127.0.0.1:6443/readyz"]).0 == 200;
                until("all servers are ready", || SERVERS.iter().all(is_ready).then_some(()));
                count += 1;
            }
        }
    });
    eprintln!("{count} faults in {} s", begun.elapsed().as_secs());
    assert_eq!(w.ids(&SERVERS, "shop/db"), containers);
}
