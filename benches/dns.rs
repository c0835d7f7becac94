//! Queries to a node's DNS server, compared with a bare loop that returns as many bytes. Each
//! server is a separate process. Run with `cargo bench -- dns`.
//!
//! The rates require an idle machine; the CPU time per response is largely independent of other
//! load.

use std::{
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    sync::Arc,
    time::{Duration, Instant},
};

use k8s_openapi::api::core::v1::Service;
use mainstay::{
    agent::network::dns::{Context, Dns},
    agent_core::network::dns::{Resolvers, SearchPath, Zone},
};
use serde_json::json;

use crate::common::{
    self, Result,
    part::{Serving, serve},
};

/// Concurrent in-flight queries.
const TOGETHER: usize = 16;
/// Pairs of runs, one run with each server.
const PAIRS: usize = 5;
/// How long a run takes.
const RUN: Duration = Duration::from_secs(2);
/// Time after which a packet is lost.
const PATIENCE: Duration = Duration::from_secs(5);
/// Services of the cluster.
const SERVICES: usize = 1_000;
/// The least share of the bare loop's rate.
const LEAST: f64 = 0.5;

pub(crate) fn run() -> Result<()> {
    common::title(&format!("dns: {TOGETHER} questions at a time, {SERVICES} Services"));
    let dir = tempfile::tempdir()?;
    let names = Serving::start("names", dir.path())?;
    let echo = Serving::start("echo", dir.path())?;
    for (what, name) in [
        ("a name of the cluster", "service-7.shop.svc.cluster.local"),
        ("a cached name", "service-7.shop.svc.corp.example"),
        ("a search for it", "service-7.shop.svc.corp.example.shop.svc.cluster.local"),
    ] {
        compare(what, &question(name), &names, &echo)?;
    }
    eprintln!("memory: {:.0} MiB", names.memory_mib("VmRSS"));
    Ok(())
}

/// Measures both servers in turn, and prints their medians and the median ratios.
fn compare(what: &str, question: &[u8], names: &Serving, echo: &Serving) -> Result<()> {
    let answer = query_once(names.address, question)?;
    if answer.get(3).is_none_or(|flags| flags & 0xf != 0) || answer.get(7) == Some(&0) {
        return Err(format!("{what}: no answer").into());
    }
    let same_size = vec![0; answer.len()];
    let (mut ours, mut theirs) = (vec![], vec![]);
    for _ in 0..PAIRS {
        ours.push(rate(names, question)?);
        theirs.push(rate(echo, &same_size)?);
    }
    let median = |of: fn(&Rate) -> f64| {
        let ratios: Vec<f64> = ours.iter().zip(&theirs).map(|(a, b)| of(a) / of(b)).collect();
        let [ours, theirs] = [&ours, &theirs].map(|all| all.iter().map(of).collect::<Vec<_>>());
        (common::median(&ours), common::median(&theirs), common::median(&ratios))
    };
    let (ours, theirs, ratio) = median(|rate| rate.answers);
    let result = if ratio >= LEAST { "reached" } else { "NOT reached" };
    eprintln!("{what}, {} bytes", answer.len());
    eprintln!("  answers a second: {ours:.0}, bare loop {theirs:.0}");
    eprintln!("  ratio, median of the pairs: {ratio:.2} (at least {LEAST}: {result})");
    let (ours, theirs, ratio) = median(|rate| rate.cpu_us);
    eprintln!("  processor time: {ours:.1} µs, bare loop {theirs:.1} µs, ratio {ratio:.2}");
    Ok(())
}

/// Runs the DNS server or the bare loop.
pub(crate) async fn part(name: &str) -> Result<()> {
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    if name == "echo" {
        let socket = tokio::net::UdpSocket::bind(any).await?;
        let address = socket.local_addr()?;
        tokio::spawn(async move {
            let mut buffer = [0; 2048];
            while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
                if socket.send_to(&buffer[..length], from).await.is_err() {
                    return;
                }
            }
        });
        return serve(address, async |_| Ok(String::new())).await;
    }
    let resolver = Dns::start(any, Resolvers::default(), Arc::default()).await?;
    resolver.set_zone(Zone::new("corp.example", &services()?, []).into());
    let context = Arc::<Context>::default();
    let path = SearchPath::new(["shop.svc.cluster.local", "svc.cluster.local", "cluster.local"]);
    context.set_search_paths([(Ipv4Addr::LOCALHOST, path)].into());
    let dns = Dns::start(any, vec![resolver.address()].into(), context).await?;
    dns.set_zone(Zone::new("cluster.local", &services()?, []).into());
    serve(dns.address(), async |_| Ok(String::new())).await
}

fn services() -> Result<Vec<Service>> {
    let service = |i: usize| {
        let address = format!("10.96.{}.{}", i / 250, i % 250 + 1);
        serde_json::from_value(json!({
            "metadata": { "name": format!("service-{i}"), "namespace": "shop" },
            "spec": { "clusterIP": address, "ports": [{ "name": "http", "port": 80 }] },
        }))
    };
    Ok((0..SERVICES).map(service).collect::<std::result::Result<_, _>>()?)
}

/// A query for the IPv4 addresses of a name.
fn question(name: &str) -> Vec<u8> {
    let mut bytes = vec![0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        bytes.push(label.len() as u8);
        bytes.extend(label.as_bytes());
    }
    bytes.extend([0, 0, 1, 0, 1]);
    bytes
}

fn query_once(server: SocketAddr, question: &[u8]) -> Result<Vec<u8>> {
    let (socket, mut buffer) = (socket(server)?, [0; 2048]);
    socket.send(question)?;
    let length = socket.recv(&mut buffer)?;
    Ok(buffer[..length].to_vec())
}

fn socket(server: SocketAddr) -> Result<UdpSocket> {
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    socket.connect(server)?;
    socket.set_read_timeout(Some(PATIENCE))?;
    Ok(socket)
}

/// The figures of one run.
struct Rate {
    /// Responses per second.
    answers: f64,
    /// CPU time of the server for one response, in microseconds.
    cpu_us: f64,
}

fn rate(server: &Serving, question: &[u8]) -> Result<Rate> {
    let (socket, mut buffer) = (socket(server.address)?, [0; 2048]);
    let cpu_before = server.cpu_ms();
    for _ in 0..TOGETHER {
        socket.send(question)?;
    }
    let (begun, mut answers) = (Instant::now(), 0_u32);
    while begun.elapsed() < RUN {
        socket.recv(&mut buffer)?;
        answers += 1;
        socket.send(question)?;
    }
    let answers_each_second = f64::from(answers) / begun.elapsed().as_secs_f64();
    let cpu_us = (server.cpu_ms() - cpu_before) * 1000.0 / f64::from(answers);
    Ok(Rate { answers: answers_each_second, cpu_us })
}
