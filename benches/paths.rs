//! How much a pod can send to a pod of another node: through VXLAN and encrypted by WireGuard,
//! beside the direct path. The nodes are network namespaces of the measurement, with the proxy that
//! an agent runs. Run as root with `cargo bench -- paths`.

use std::{
    io::{Read, Write},
    net::{Ipv4Addr, TcpListener, TcpStream},
    sync::Arc,
    time::{Duration, Instant},
};

use mainstay::{
    agent::network::{
        Network,
        encryption::Settings,
        proxy::{Config, Proxy, ProxyInput, Report},
        reach::Reach,
    },
    agent_core::network::{
        dns::Resolvers,
        encryption::Keyring,
        paths::Tunnel,
        routes::REACH_CONDITION,
        rules::{Facts, ProxyMode},
    },
    model::{NodeName, Object, Objects, Revision, Timestamp},
};
use serde_json::json;
use tempfile::TempDir;

use crate::common::{self, DEADLINE, Result, space::Space};

/// How often each path is measured, and for how long. Single runs differ by half on a machine with
/// neighbors.
const PAIRS: usize = 21;
const RUN: Duration = Duration::from_millis(700);

/// Bytes of one write.
const CHUNK: usize = 128 << 10;

const PORT: u16 = 7000;

/// The path that pods' packets take.
#[derive(Clone, Copy, PartialEq)]
enum Path {
    Direct,
    Vxlan,
    Wireguard,
}

pub(crate) fn run() -> Result<()> {
    common::title("paths: one TCP connection between pods of two nodes");
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let nodes = |path| runtime.block_on(Nodes::new(path));
    let (direct, vxlan, wireguard) =
        (nodes(Path::Direct)?, nodes(Path::Vxlan)?, nodes(Path::Wireguard)?);
    for (name, nodes, least) in [("VXLAN", vxlan, Some(0.8)), ("WireGuard", wireguard, None)] {
        let (mut ours, mut theirs) = (vec![], vec![]);
        for _ in 0..PAIRS {
            ours.push(nodes.gigabits()?);
            theirs.push(direct.gigabits()?);
        }
        let ratios: Vec<f64> = ours.iter().zip(&theirs).map(|(a, b)| a / b).collect();
        let ratio = common::median(&ratios);
        let [ours, theirs] = [&ours, &theirs].map(|all| common::median(all));
        let result = match least {
            Some(least) if ratio < least => format!(" (at least {least}: NOT reached)"),
            Some(least) => format!(" (at least {least}: reached)"),
            None => String::new(),
        };
        eprintln!("{name}: {ours:.1} Gbit/s, direct {theirs:.1} Gbit/s, ratio {ratio:.2}{result}");
    }
    Ok(())
}

/// Two nodes with a pod each: 10.244.1.5 and 10.244.2.5.
struct Nodes {
    pods: [Space; 2],
    _proxies: [Proxy; 2],
    _nodes: [Space; 2],
    _folder: TempDir,
}

impl Nodes {
    async fn new(path: Path) -> Result<Self> {
        let space = |kind: &str, number: u8| Space::new(&format!("{kind}{number}{}", path as u8));
        let nodes = [space("n", 1)?, space("n", 2)?];
        let pods = [space("p", 1)?, space("p", 2)?];
        let cable = |from: &Space, port: &str, to: &Space| {
            from.ip(&format!("link add {port} type veth peer name eth0 netns {}", to.name))?;
            from.ip(&format!("link set {port} up"))?;
            to.ip("link set eth0 up")
        };
        cable(&nodes[0], "eth0", &nodes[1])?;
        for ((number, node), pod) in (1..).zip(&nodes).zip(&pods) {
            node.ip(&format!("addr add 192.168.7.{number}/24 dev eth0"))?;
            node.ip("link add podbr0 type bridge")?;
            node.ip(&format!("addr add 10.244.{number}.1/24 dev podbr0"))?;
            node.ip("link set podbr0 up")?;
            cable(node, "pod", pod)?;
            node.ip("link set pod master podbr0")?;
            pod.ip(&format!("addr add 10.244.{number}.5/24 dev eth0"))?;
            pod.ip(&format!("route add default via 10.244.{number}.1"))?;
        }
        let folder = tempfile::tempdir()?;
        let start = |number: u8| {
            let node = &nodes[usize::from(number) - 1];
            Result::Ok(Proxy::start(config(node, number, path, &folder)?))
        };
        let proxies = [start(1)?, start(2)?];
        introduce(&proxies, 1, [None; 2])?;
        if path == Path::Wireguard {
            // A node has keys once it knows of others.
            let [first, second] = &proxies;
            let first = reported(first, |report| report.keyring.is_some()).await?.keyring;
            let second = reported(second, |report| report.keyring.is_some()).await?.keyring;
            introduce(&proxies, 2, [first, second])?;
        }
        let reach = match path {
            Path::Direct => Reach { direct: 1, ..Reach::default() },
            Path::Vxlan => Reach { tunnel: 1, ..Reach::default() },
            Path::Wireguard => Reach { encrypted: 1, ..Reach::default() },
        };
        for proxy in &proxies {
            reported(proxy, |report| report.reach == reach).await?;
        }
        Ok(Self { pods, _proxies: proxies, _nodes: nodes, _folder: folder })
    }

    /// The rate at which the first pod's bytes arrive at the second.
    fn gigabits(&self) -> Result<f64> {
        let to = (Ipv4Addr::new(10, 244, 2, 5), PORT);
        let listener = self.pods[1].inside(|| TcpListener::bind(to))??;
        let mut sender = self.pods[0].inside(|| TcpStream::connect(to))??;
        let (mut receiver, _) = listener.accept()?;
        let sent = std::thread::spawn(move || {
            let (chunk, begun) = (vec![7; CHUNK], Instant::now());
            while begun.elapsed() < RUN {
                sender.write_all(&chunk)?;
            }
            std::io::Result::Ok(())
        });
        let (mut buffer, mut bytes, begun) = (vec![0; CHUNK], 0, Instant::now());
        loop {
            match receiver.read(&mut buffer)? {
                0 => break,
                count => bytes += count,
            }
        }
        let seconds = begun.elapsed().as_secs_f64();
        sent.join().map_err(|_| "the sender panicked")??;
        Ok(bytes as f64 * 8.0 / seconds / 1e9)
    }
}

/// Gives both proxies the Node objects with these keys.
fn introduce(
    proxies: &[Proxy; 2],
    generation: u64,
    [first, second]: [Option<Keyring>; 2],
) -> Result<()> {
    let objects = Objects::from_iter([node(1, first)?, node(2, second)?]);
    for proxy in proxies {
        let (generation, objects) = (Revision(generation), objects.clone());
        proxy.desire(ProxyInput { generation, objects, ..ProxyInput::default() });
    }
    Ok(())
}

/// Waits until a proxy reports this.
async fn reported(proxy: &Proxy, is_there: impl FnMut(&Report) -> bool) -> Result<Report> {
    let mut report = proxy.report();
    let wait = tokio::time::timeout(DEADLINE, report.wait_for(is_there)).await;
    match wait {
        Ok(report) => Ok(report?.clone()),
        Err(_) => Err(format!("not in time: {:?}", proxy.report().borrow().clone()).into()),
    }
}

fn config(node: &Space, number: u8, path: Path, folder: &TempDir) -> Result<Config> {
    let pods = format!("10.244.{number}.0/24").parse()?;
    let node_ip = format!("192.168.7.{number}").parse()?;
    Ok(Config {
        facts: Facts {
            mode: ProxyMode::Iptables,
            node: NodeName::new(&format!("n{number}")),
            zone: None,
            pod_cidr: pods,
            cluster_cidr: "10.244.0.0/16".parse()?,
            node_port_addresses: vec![],
            host_ports: vec![],
            isolation: None,
            tunnel: None,
            encrypted: vec![],
            name_servers: Default::default(),
        },
        netns: node.netns(),
        network: Network { bridge: "podbr0".into(), pods, ipv6: None, node: node_ip },
        dns: "127.0.0.1:0".parse()?,
        domain: "cluster.local".into(),
        resolv_conf: "/dev/null".into(),
        resolvers: Resolvers::default(),
        tunnel: if path == Path::Vxlan { Tunnel::Always } else { Tunnel::Never },
        encryption: Settings {
            is_required: path == Path::Wireguard,
            keys: folder.path().join(number.to_string()),
            clock: || Timestamp(0),
        },
        loads: Arc::default(),
        names: Arc::default(),
    })
}

fn node(number: u8, keyring: Option<Keyring>) -> Result<Object> {
    let condition = |name| json!({"type": name, "status": "True"});
    let mut addresses =
        vec![json!({"type": "InternalIP", "address": format!("192.168.7.{number}")})];
    addresses.extend(keyring.map(|keyring| json!(keyring.address())));
    Ok(Object::from_value(&json!({
        "apiVersion": "v1", "kind": "Node",
        "metadata": {"name": format!("n{number}")},
        "spec": {"podCIDR": format!("10.244.{number}.0/24")},
        "status": {
            "addresses": addresses,
            "conditions": [condition("Ready"), condition(REACH_CONDITION)],
        },
    }))?)
}
