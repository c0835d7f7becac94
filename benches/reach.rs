//! The time from a ready endpoint until it is reached from every node, among many Services:
//! through the API, the log, the sessions and the rules of a real cluster. Run as root with
//! `cargo bench -- reach`.

use std::{
    io::{Read, Write},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use crate::{
    client::{Client, LAB},
    common::{self, DEADLINE, Result},
    world::{CALM, World},
};

/// The part of the kernel that has the rules, and the number of Services.
const CASES: [(&str, usize); 3] = [("iptables", 1_000), ("nftables", 1_000), ("nftables", 10_000)];
const NODES: [u8; 2] = [1, 2];

/// The number of changes, and the longest pause between two. The run is long enough for some of
/// them to meet an agent that checks its rules.
const CHANGES: usize = 200;
const PAUSE_MS_MAX: u64 = 500;

/// The Service that changes, and the ports of the two endpoints that it has in turn.
const SERVICE: (Ipv4Addr, u16) = (Ipv4Addr::new(10, 96, 0, 20), 80);
const PORTS: [u16; 2] = [7001, 7002];

const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/lab/endpointslices";

pub(crate) fn run() -> Result<()> {
    common::title(&format!("reach: one endpoint, from {} nodes", NODES.len()));
    CASES.into_iter().try_for_each(|(proxy, services)| run_case(proxy, services))
}

fn run_case(proxy: &str, services: usize) -> Result<()> {
    let Some(w) = World::up("reach", 2) else { return Ok(()) };
    w.servers(1, CALM);
    w.healthy(1, &w.push(&[("lab.yaml", LAB)], "A namespace"));
    // A thread of its own goes from network to network.
    let times = thread::scope(|scope| {
        scope.spawn(|| measure(&w, proxy, services).map_err(|e| e.to_string())).join()
    });
    let mut times = times.map_err(|_| "the measurement panicked")??;
    times.sort_by(f64::total_cmp);
    let (median, p99) = (common::median(&times), times[times.len() * 99 / 100 - 1]);
    let result = if p99 < 100.0 { "reached" } else { "NOT reached" };
    eprint!("{services} Services in {proxy}: ");
    eprintln!("median {median:.0} ms, 99th percentile {p99:.0} ms (under 100: {result})");
    Ok(())
}

fn measure(w: &World, proxy: &str, services: usize) -> Result<Vec<f64>> {
    let client = Client::new(w);
    let write = |method: &str, path: &str, object: &Value| match client.ask(
        1,
        method,
        path,
        Some(object),
    ) {
        Some((200 | 201, _)) => Ok(()),
        other => Err(format!("({method:?}, {path:?}): {other:?}")),
    };
    for port in PORTS {
        let listener = TcpListener::bind((World::address(254), port))?;
        // A caller that has left needs no answer.
        let answer = move |mut stream: TcpStream| drop(stream.write_all(&port.to_be_bytes()));
        thread::spawn(move || listener.incoming().flatten().for_each(answer));
    }
    for number in 0..services {
        let service = json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": format!("s{number}")},
            "spec": {"clusterIP": (number == 0).then_some(SERVICE.0), "ports": [{"port": SERVICE.1}]},
        });
        write("POST", "/api/v1/namespaces/lab/services", &service)?;
        write("POST", SLICES, &slice(number, PORTS[1]))?;
    }
    w.agents_with(&NODES, &format!("network: {{proxy: {proxy}}}\n"));
    reached(w, PORTS[1])?;
    let mut times = Vec::new();
    for port in PORTS.into_iter().cycle().take(CHANGES) {
        thread::sleep(Duration::from_millis(rand::random_range(0..PAUSE_MS_MAX)));
        let begun = Instant::now();
        write("PUT", &format!("{SLICES}/s0"), &slice(0, port))?;
        reached(w, port)?;
        times.push(common::ms(begun.elapsed()));
    }
    Ok(times)
}

fn slice(number: usize, port: u16) -> Value {
    let name = format!("s{number}");
    json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}},
        "addressType": "IPv4", "ports": [{"port": port}],
        "endpoints": [{"addresses": [World::address(254)]}],
    })
}

/// Waits until the endpoint at this port answers for the Service on every node.
fn reached(w: &World, port: u16) -> Result<()> {
    let answer = || {
        let (to, mut port) = (SocketAddr::from(SERVICE), [0; 2]);
        let mut stream = TcpStream::connect_timeout(&to, Duration::from_millis(20)).ok()?;
        stream.read_exact(&mut port).ok().map(|()| u16::from_be_bytes(port))
    };
    let begun = Instant::now();
    for node in NODES {
        w.enter(Some(node));
        while answer() != Some(port) {
            if begun.elapsed() > DEADLINE {
                return Err(format!("node {node} does not reach the endpoint").into());
            }
            thread::sleep(Duration::from_millis(2));
        }
    }
    Ok(())
}
