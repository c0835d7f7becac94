//! A key-value store as a replicated Service, beside the same store without replication and on
//! etcd. Needs root, dockerd and etcd (Debian package etcd-server).

use std::{
    net::SocketAddr,
    path::Path,
    process::{Child, Stdio},
    thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use crate::{
    common::{self, Result},
    store::{self, Connection},
    world::{self, CALM, NAMESPACE, World},
};

const CLIENTS: usize = 64;
const RUNS: usize = 3;
const RUN_TIME: Duration = Duration::from_secs(3);
const ETCD_IMAGE: &str = "mainstay.test/store-on-etcd:1";
const SNAPSHOTS: Option<&str> = Some("snapshot-path=/state");

/// The number of groups over which the memory of an idle agent is averaged.
const IDLE_GROUPS: u16 = 5;

/// Names, replicas and settings. The node ports follow each other from 30000.
const SERVICES: [(&str, u32, Option<&str>); 6] = [
    ("unreplicated", 3, None),
    ("on-etcd", 3, None),
    ("replicas-1", 1, SNAPSHOTS),
    ("replicas-3", 3, SNAPSHOTS),
    ("replicas-5", 5, SNAPSHOTS),
    ("local-reads", 3, Some("reads=local")),
];

const INGRESS: &str = "{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: a, namespace: shop}, \
    spec: {defaultBackend: {service: {name: unreplicated, port: {number: 80}}}}}";

pub(crate) fn run() -> Result<()> {
    common::title("replicated: 64 clients, 5 nodes on this machine");
    let etcd = common::program("etcd").ok_or("needs etcd in PATH (Debian package etcd-server)")?;
    let w = World::up("replicated", 5).ok_or("needs root and dockerd")?;
    w.load_program(store::SOURCE, store::IMAGE);
    w.load_program("benches/programs/store_on_etcd.rs", ETCD_IMAGE);
    w.servers(1, CALM);
    w.agents(&[1, 2, 3, 4, 5]);
    w.commit(&[("ns.yaml", NAMESPACE), ("ingress.yaml", INGRESS)], "namespace");
    idle_memory(&w);
    // These end with their nodes.
    let _members = (1..=3).map(|node| start_etcd(&w, &etcd, node)).collect::<Result<Vec<_>>>()?;
    deploy(
        &w,
        (30_000..)
            .zip(SERVICES)
            .map(|(port, (name, count, settings))| objects(&w, name, port, count, settings)),
    );
    let writes = measure(&w, "PUT", &[0, 1, 2, 3, 4]);
    common::compare_rates(
        ("writes a second, 3 replicas", &writes[3]),
        ("on etcd", &writes[1]),
        1.5,
    );
    let reads = measure(&w, "GET", &[0, 2, 3, 4, 5, SERVICES.len()]);
    common::compare_rates(
        ("local reads a second", &reads[4]),
        ("through the Ingress proxy", &reads[5]),
        0.9,
    );
    Ok(())
}

/// A Service with its pods on the first nodes.
fn objects(w: &World, name: &str, port: u16, replicas: u32, settings: Option<&str>) -> [Value; 2] {
    let mut workload = store::deployment(name, replicas);
    let spec = &mut workload["spec"]["template"]["spec"];
    let nodes = Vec::from_iter((1..=replicas as u8).map(|node| w.host(node)));
    let term = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": nodes}]});
    spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] =
        json!({"nodeSelectorTerms": [term]});
    spec["containers"][0]["readinessProbe"] = Value::Null;
    if name == "on-etcd" {
        spec["containers"][0]["image"] = ETCD_IMAGE.into();
        spec["containers"][0]["env"] =
            json!([{"name": "ETCD", "valueFrom": {"fieldRef": {"fieldPath": "status.hostIP"}}}]);
    }
    [workload, store::service(name, port, settings)]
}

fn deploy(w: &World, objects: impl Iterator<Item = [Value; 2]>) {
    let text = String::from_iter(objects.flatten().map(|object| format!("---\n{object}\n")));
    w.settled(1, &w.push(&[("all.yaml", &text)], "Services\n\nPrune-Approved: yes"));
}

fn idle_memory(w: &World) {
    let [plain, replicated] = [None, SNAPSHOTS].map(|settings| {
        deploy(
            w,
            (0..IDLE_GROUPS).map(|i| objects(w, &format!("idle-{i}"), 31_000 + i, 3, settings)),
        );
        thread::sleep(Duration::from_secs(15));
        w.memory(2, &w.agent_dir(2).join("agent.pid")) as f64 / f64::from(1 << 20)
    });
    eprintln!(
        "idle agent: {:.2} MiB for each group (below 5)",
        (replicated - plain) / f64::from(IDLE_GROUPS)
    );
}

fn start_etcd(w: &World, program: &Path, node: u8) -> Result<Child> {
    let url = |node, port| format!("http://{}:{port}", World::address(node));
    let all = [1, 2, 3].map(|node| format!("m{node}={}", url(node, 2380))).join(",");
    let (peer, client, data) = (url(node, 2380), url(node, 2379), w.path(&format!("etcd{node}")));
    let line = format!(
        "{} --name m{node} --data-dir {} --initial-cluster {all} --listen-peer-urls {peer} \
         --initial-advertise-peer-urls {peer} --listen-client-urls {client} --advertise-client-urls {client}",
        program.display(),
        data.display()
    );
    Ok(w.inside(node, &Vec::from_iter(line.split(' '))).stderr(Stdio::null()).spawn()?)
}

/// The rates of some of the [`SERVICES`], which take turns. The index after them is the Ingress.
fn measure(w: &World, method: &str, services: &[usize]) -> Vec<Vec<f64>> {
    let port = |index: usize| if index < SERVICES.len() { 30_000 + index } else { 80 };
    let address =
        |index: &usize| format!("{}:{}", World::address(1), port(*index)).parse().unwrap();
    let runs = [(); RUNS].map(|()| {
        Vec::from_iter(services.iter().map(|at| load(w, address(at), method, CLIENTS, RUN_TIME)))
    });
    let report = |(at, index): (usize, &usize)| {
        let rates =
            Vec::from_iter(runs.iter().map(|run| run[at].len() as f64 / RUN_TIME.as_secs_f64()));
        let mut times = Vec::from_iter(runs.iter().flat_map(|run| run[at].clone()));
        times.sort_by(f64::total_cmp);
        let alone = common::median(&load(w, address(index), method, 1, RUN_TIME / 6));
        let (name, rate) =
            (SERVICES.get(*index).map_or("Ingress", |one| one.0), common::median(&rates));
        let [median, slow] = [50, 99].map(|percent| times[times.len() * percent / 100]);
        eprintln!(
            "{method} {name}: {rate:.0}/s, median {median:.1} ms, p99 {slow:.1} ms; one client {alone:.2} ms"
        );
        rates
    };
    services.iter().enumerate().map(report).collect()
}

/// The milliseconds of each request.
pub(crate) fn load(
    w: &World,
    address: SocketAddr,
    method: &str,
    clients: usize,
    time: Duration,
) -> Vec<f64> {
    let (value, together) = ("v".repeat(100), std::sync::Barrier::new(clients));
    let client = |number: usize| {
        w.enter(Some(1));
        let mut connection =
            world::until("a connection", || Connection::open(address, common::DEADLINE).ok());
        // Unreplicated pods have different keys, but each has a digest.
        let (line, body) = if method == "PUT" {
            (format!("PUT /keys/{number}"), &*value)
        } else {
            ("GET /digest".to_owned(), "")
        };
        together.wait();
        let (end, mut times) = (Instant::now() + time, Vec::new());
        while let Some(start) = Some(Instant::now()).filter(|now| *now < end) {
            let response = connection.send(&line, "", body).unwrap();
            assert_eq!(response.status, 200, "{}", response.body);
            times.push(common::ms(start.elapsed()));
        }
        times
    };
    thread::scope(|threads| {
        let all = Vec::from_iter((0..clients).map(|number| threads.spawn(move || client(number))));
        all.into_iter().flat_map(|one| one.join().unwrap()).collect()
    })
}
