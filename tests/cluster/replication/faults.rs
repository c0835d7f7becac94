//! Eight clients read and write while everything that may fail does.

use std::{
    env,
    path::PathBuf,
    process::Command,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use mainstay::{
    model::Revision,
    sim::history::{Answer, History, Operation},
};
use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio_util::sync::CancellationToken;

use super::*;

const CLIENTS: u64 = 8;

/// The number of writes that must be acknowledged in each step.
const WRITES_PER_STEP: u64 = 100;

#[derive(Default)]
struct Clients {
    history: Mutex<History>,
    writes: AtomicU64,
    stop: CancellationToken,
}

impl Clients {
    /// Repeats each request until it is answered, so that the number of changes is known.
    fn run(&self, cluster: &Cluster, client: u64) {
        cluster.w.enter(None);
        let (mut rng, mut connection) = (StdRng::seed_from_u64(client), None::<Connection>);
        for value in (client << 32..).take_while(|_| !self.stop.is_cancelled()) {
            // Keys change over time, which keeps the search for a linearization short.
            let key =
                format!("/keys/{}-{}", self.writes.load(Relaxed) / 200, rng.random_range(0..3));
            let (method, operation) = if rng.random() {
                ("PUT", Operation::Write(Some(value)))
            } else {
                ("GET", Operation::Read)
            };
            // The padding makes snapshots due.
            let headers = format!("Idempotency-Key: {value}\r\nPadding: {:03000}\r\n", 0);
            let call = self.history.lock().unwrap().begin(&key, operation);
            let response = until("a response", || {
                let address =
                    format!("{}:{NODE_PORT}", World::address(*cluster.nodes.choose(&mut rng)?));
                let kept = connection.take().filter(|_| value % 20 != 0);
                let mut open = kept.or_else(|| {
                    Connection::open(address.parse().unwrap(), Duration::from_secs(2)).ok()
                })?;
                let response = open.send(&format!("{method} {key}"), &headers, &value.to_string());
                let response = response.ok().filter(|response| response.status < 500)?;
                connection = Some(open);
                Some(response)
            });
            let answer = match (operation, response.status) {
                (Operation::Read, 200 | 404) => Answer::Found(response.body.parse().ok()),
                (_, 200) => Answer::Done(Revision(response.sequence)),
                // The write was applied, and a snapshot has replaced its response.
                (_, 409) => Answer::Silence,
                _ => panic!("{response:?}"),
            };
            self.history.lock().unwrap().end(call, answer);
            self.writes.fetch_add((method == "PUT").into(), Relaxed);
            thread::sleep(Duration::from_millis(50));
        }
    }

    fn make_progress(&self, step: &str) {
        let goal = self.writes.load(Relaxed) + WRITES_PER_STEP;
        until(step, || (self.writes.load(Relaxed) >= goal).then_some(()));
        eprintln!("{step}: {goal} writes");
    }
}

fn disturb(cluster: &Cluster, clients: &Clients) {
    let w = &cluster.w;
    let recovered = |step, replicas| {
        clients.make_progress(step);
        cluster.until_in_sync(replicas);
    };
    recovered("no fault", 3);
    cluster.kill(&cluster.pods()[0]);
    recovered("a killed pod", 3);
    cluster.pods().iter().for_each(|pod| cluster.kill(pod));
    recovered("all pods killed", 3);

    let leader = cluster.leader();
    cluster.fault("partition", leader);
    clients.make_progress("a partitioned leader");
    cluster.fault("heal", leader);
    recovered("the leader is back", 3);

    let mut next = store::deployment("kv", 3);
    next["spec"]["template"]["metadata"]["labels"]["version"] = "2".into();
    for (step, replicas) in [("a rolling update", 3), ("scaled to 5", 5), ("scaled to 3", 3)] {
        next["spec"]["replicas"] = replicas.into();
        w.settled(1, &cluster.push(&next, SNAPSHOTS));
        recovered(step, replicas);
    }

    let leader = cluster.leader();
    w.stop_server(1);
    clients.make_progress("no control plane");
    cluster.fault("poweroff", leader);
    clients.make_progress("no control plane, and the leader is powered off");
    w.start_server(1);
    cluster.fault("boot", leader);
    w.start_agent(leader);
    recovered("everything is back", 3);
}

#[test]
fn history_is_linearizable_and_replicas_are_equal_through_faults() {
    let Some(cluster) = &Cluster::up(&[2, 3, 4, 5, 6]) else { return };
    cluster.deploy(3, SNAPSHOTS);
    let clients = &Clients::default();
    thread::scope(|threads| {
        let _stop = clients.stop.clone().drop_guard();
        (1..=CLIENTS).for_each(|client| drop(threads.spawn(move || clients.run(cluster, client))));
        disturb(cluster, clients);
    });
    cluster.until_equal(clients.writes.load(Relaxed));
    assert_eq!(clients.history.lock().unwrap().judge(), [""; 0]);
    assert!(cluster.members().iter().all(|one| one.snapshot_sequence > 0));
}

#[test]
fn logs_survive_a_power_cut_a_rebuild_and_the_loss_of_the_quorum() {
    let Some(mut cluster) = Cluster::up(&[1, 2, 3]) else { return };
    cluster.deploy(3, Some(""));
    let count = |cluster: &Cluster, expected: u64| {
        let key = format!("Idempotency-Key: {expected}\r\n");
        let response = until("a write", || {
            Some(cluster.send("POST /keys/n", &key, "")).filter(|r| r.status == 200)
        });
        assert_eq!(response.body, expected.to_string());
        cluster.until_equal(expected);
    };
    count(&cluster, 1);
    for what in ["poweroff", "boot"] {
        (1..=3).for_each(|node| cluster.fault(what, node));
    }
    cluster.w.start_server(1);
    (1..=3).for_each(|node| cluster.w.start_agent(node));
    count(&cluster, 2);

    let w = &cluster.w;
    until("the nodes are exported", || w.status_file(&format!("nodes/{}.yaml", w.host(3))));
    run(w.git(&["clone", "-q", "--mirror", "../repo.git", "../clone.git"]));
    crate::cluster::drill::lose_servers(w, &w.path("clone.git"));
    w.servers(1, CALM);
    (1..=3).for_each(|node| w.stop_agent(node));
    w.agents(&[1, 2, 3]);
    count(&cluster, 3);

    let recover = format!("replication recover kv -n shop --node {}", w.host(1));
    assert!(cluster.mainstay(&recover).unwrap_err().contains("needs no recovery"));
    let survivor = format!("{}:8080", cluster.pods()[0].ip);
    (2..=3).for_each(|node| cluster.fault("poweroff", node));
    until("the quorum is lost", || (!cluster.members()[0].problem.is_empty()).then_some(()));
    assert_eq!(cluster.send_to(&survivor, "POST /keys/n", "", "").unwrap().status, 503);
    cluster.mainstay(&recover).unwrap();
    // A node of the old group returns, and the other is given up.
    cluster.fault("boot", 2);
    w.start_agent(2);
    assert_eq!(w.as_admin(1, &["-XDELETE"], &format!("/api/v1/nodes/{}", w.host(3))).0, 200);
    cluster.nodes.pop();
    count(&cluster, 4);
}

/// `tests/run upgrade` names the earlier program. After each node, the group loses its leader.
#[test]
fn history_is_linearizable_while_machines_are_replaced_by_this_version() {
    let replicates = |program: &PathBuf| {
        Command::new(program).args(["replication", "--help"]).output().unwrap().status.success()
    };
    let Some(earlier) = env::var_os("MAINSTAY_EARLIER").map(PathBuf::from).filter(replicates)
    else {
        let why = "MAINSTAY_EARLIER names no release with replicated Services";
        return testutil::skip(&testutil::test_name(), testutil::Missing::Optional, why);
    };
    let nodes = [2, 3, 4];
    let programs = nodes.map(|node| (node, earlier.clone())).into();
    let Some(cluster) = &Cluster::up_with(&nodes, programs) else { return };
    cluster.deploy(3, SNAPSHOTS);
    let clients = &Clients::default();
    thread::scope(|threads| {
        let _stop = clients.stop.clone().drop_guard();
        (1..=CLIENTS).for_each(|client| drop(threads.spawn(move || clients.run(cluster, client))));
        for node in nodes {
            cluster.until_in_sync(3);
            cluster.w.stop_agent(node);
            cluster.w.programs.lock().unwrap().remove(&node);
            cluster.w.start_agent(node);
            clients.make_progress("an upgraded node");
            cluster.until_in_sync(3);
            let leader = cluster.leader();
            cluster.fault("partition", leader);
            clients.make_progress("a partitioned leader");
            cluster.fault("heal", leader);
        }
    });
    cluster.until_equal(clients.writes.load(Relaxed));
    assert_eq!(clients.history.lock().unwrap().judge(), [""; 0]);
}

#[test]
fn acknowledged_writes_survive_the_leader_and_all_pods() {
    let Some(cluster) = Cluster::up(&[1, 2, 3]) else { return };
    cluster.deploy(3, SNAPSHOTS);
    cluster.until_in_sync(3);
    let increment = |key: &str| {
        let headers = format!("Idempotency-Key: {key}\r\n");
        until("the write", || {
            Some(cluster.send("POST /keys/n", &headers, "")).filter(|one| one.status == 200)
        })
        .body
    };
    assert_eq!(increment("a"), "1");
    let leader = cluster.leader();
    cluster.w.kill_agent(leader);
    assert_eq!(increment("b"), "2");
    cluster.pods().iter().for_each(|pod| cluster.kill(pod));
    cluster.w.start_agent(leader);
    assert_eq!(increment("c"), "3");
    cluster.until_in_sync(3);
    cluster.until_equal(3);
}
