//! The rules for Services in the kernel: how long the maps of nftables take to load beside the
//! chains of iptables, how long one change takes with few and with many Services, and how long a
//! connection to the last Service takes beside a direct one. Everything happens in network
//! namespaces of the measurement. Run as root with `cargo bench -- services`.

use std::{
    io::Write as _,
    net::{IpAddr, Ipv4Addr, SocketAddrV4, TcpListener, TcpStream},
    process::{Command, Stdio},
    time::Instant,
};

use mainstay::{
    agent::network::{iptables::Iptables, nftables::Nftables},
    agent_core::network::{
        rules::{Facts, Family, Program, ProxyMode, Renderer, SERVICE_NAME_LABEL, diff},
        services::Services,
    },
    model::{NodeName, Object, Objects},
};
use nix::{
    libc::linger,
    sys::socket::{setsockopt, sockopt::Linger},
};
use serde_json::json;

use crate::common::{self, Result, ms, space::Space};

/// Services of the full load; iptables takes seconds for each thousand above.
const LOADED: usize = 10_000;
/// How often the full load is measured.
const LOADS: usize = 3;
/// Services of the other measurements.
const COUNTS: [usize; 3] = [1_000, 10_000, 30_000];
/// How often a change is measured, and a connection.
const CHANGES: usize = 11;
const CONNECTIONS: usize = 1_000;

/// The endpoint that answers, and its port.
const ENDPOINT: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(10, 244, 1, 1), 8080);
const OTHER: Ipv4Addr = Ipv4Addr::new(10, 244, 2, 10);

pub(crate) fn run() -> Result<()> {
    common::title("services: two endpoints each, in network namespaces");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(full_load())?;
    runtime.block_on(change_of_chain())?;
    runtime.block_on(change_and_connect())
}

async fn full_load() -> Result<()> {
    let rules = program(ProxyMode::Iptables, LOADED)?.rules;
    let chains = rules.to_restore();
    let table = program(ProxyMode::Nftables, LOADED)?.table.ok_or("no table")?;
    let (mut ours, mut ours_as_chains, mut theirs) = (vec![], vec![], vec![]);
    for _ in 0..LOADS {
        let space = Cluster::new("maps")?;
        let begun = Instant::now();
        Nftables::new(space.0.netns(), Family::Ipv4).sync(&table).await?;
        ours.push(ms(begun.elapsed()));
        let space = Cluster::new("agent")?;
        let begun = Instant::now();
        Iptables::open(space.0.netns(), Family::Ipv4).await?.sync(&rules).await?;
        ours_as_chains.push(ms(begun.elapsed()));
        let space = Cluster::new("chains")?;
        let begun = Instant::now();
        space.feed("iptables-restore", &chains)?;
        theirs.push(ms(begun.elapsed()));
    }
    common::compare(("10,000 Services in nftables", &ours), ("iptables-restore", &theirs), 0.15);
    common::compare(("the same in iptables", &ours_as_chains), ("iptables-restore", &theirs), 1.15);
    Ok(())
}

/// From changed objects to the kernel, beside a load of the finished text.
async fn change_of_chain() -> Result<()> {
    let space = Cluster::new("chain")?;
    let mut iptables = Iptables::open(space.0.netns(), Family::Ipv4).await?;
    let (facts, mut renderer) = (facts(ProxyMode::Iptables)?, Renderer::default());
    let mut objects = objects(LOADED)?;
    let mut services = Services::of(&objects);
    let mut before = renderer.render(&facts, &services).rules;
    iptables.sync(&before).await?;
    let (mut ours, mut theirs) = (vec![], vec![]);
    for last in 0..CHANGES {
        let slice = slice(0, Ipv4Addr::new(10, 244, 3, u8::try_from(last)?))?;
        let begun = Instant::now();
        objects.insert(slice);
        services.follow(&objects);
        let after = renderer.render(&facts, &services).rules;
        iptables.sync(&after).await?;
        ours.push(ms(begun.elapsed()));
        let (text, begun) = (diff(&before, &after), Instant::now());
        space.feed("iptables-restore", &text)?;
        theirs.push(ms(begun.elapsed()));
        before = after;
    }
    common::compare(
        ("one endpoint of 10,000 in iptables", &ours),
        ("iptables-restore", &theirs),
        1.3,
    );
    Ok(())
}

async fn change_and_connect() -> Result<()> {
    let plain = Cluster::new("plain")?;
    let mut few = vec![];
    for count in COUNTS {
        let space = Cluster::new("many")?;
        let mut nftables = Nftables::new(space.0.netns(), Family::Ipv4);
        let (facts, mut renderer) = (facts(ProxyMode::Nftables)?, Renderer::default());
        let mut objects = objects(count)?;
        let mut services = Services::of(&objects);
        nftables.sync(&renderer.render(&facts, &services).table.ok_or("no table")?).await?;
        let mut changes = vec![];
        for last in 0..CHANGES * 2 {
            let slice = slice(0, Ipv4Addr::new(10, 244, 3, u8::try_from(last)?))?;
            let begun = Instant::now();
            objects.insert(slice);
            services.follow(&objects);
            nftables.sync(&renderer.render(&facts, &services).table.ok_or("no table")?).await?;
            changes.push(ms(begun.elapsed()));
        }
        if few.is_empty() {
            few = changes.clone();
        }
        let name = format!("one endpoint of {count} Services");
        common::compare((&name, &changes), ("one of 1,000", &few), 1.5);
        let (mut ours, mut direct) = (vec![], vec![]);
        for _ in 0..CHANGES {
            ours.push(space.connect(SocketAddrV4::new(address(count - 1), 80))?);
            direct.push(plain.connect(ENDPOINT)?);
        }
        let name = format!("{CONNECTIONS} connections to the last of {count}");
        common::compare((&name, &ours), ("direct, without rules", &direct), 3.0);
    }
    Ok(())
}

/// The address of a Service.
fn address(number: usize) -> Ipv4Addr {
    let number = u32::try_from(number).unwrap_or_default();
    Ipv4Addr::from_bits(Ipv4Addr::new(10, 96, 1, 0).to_bits() + number)
}

fn facts(mode: ProxyMode) -> Result<Facts<IpAddr>> {
    Ok(Facts {
        zone: None,
        encrypted: vec![],
        name_servers: Default::default(),
        mode,
        node: NodeName::new("n1"),
        pod_cidr: "10.244.1.0/24".parse()?,
        cluster_cidr: "10.244.0.0/16".parse()?,
        node_port_addresses: vec![],
        host_ports: vec![],
        isolation: None,
        tunnel: None,
    })
}

/// The rules for this many Services.
fn program(mode: ProxyMode, count: usize) -> Result<Program> {
    Ok(Renderer::default().render(&facts(mode)?, &Services::of(&objects(count)?)))
}

/// This many Services with their EndpointSlices.
fn objects(count: usize) -> Result<Objects> {
    let service = |number: usize| {
        Ok(Object::from_value(&json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": {"name": format!("s{number}"), "namespace": "shop"},
            "spec": {"clusterIP": address(number), "ports": [{"port": 80}]},
        }))?)
    };
    // The last Service is the one to which clients connect.
    let other = |number| if number + 1 == count { *ENDPOINT.ip() } else { OTHER };
    let slices = (0..count).map(|number| slice(number, other(number)));
    slices.chain((0..count).map(service)).collect()
}

/// The endpoints of a Service: the one that answers, and another.
fn slice(number: usize, other: Ipv4Addr) -> Result<Object> {
    let name = format!("s{number}");
    Ok(Object::from_value(&json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": {"name": name, "namespace": "shop", "labels": {SERVICE_NAME_LABEL: name}},
        "addressType": "IPv4", "ports": [{"name": "", "port": ENDPOINT.port()}],
        "endpoints": [{"addresses": [ENDPOINT.ip()]}, {"addresses": [other]}],
    }))?)
}

/// A network namespace with the endpoint in it.
struct Cluster(Space);

impl Cluster {
    fn new(what: &str) -> Result<Self> {
        let space = Space::new(what)?;
        space.ip(&format!("addr add {}/32 dev lo", ENDPOINT.ip()))?;
        space.ip("route add default dev lo")?;
        Ok(Self(space))
    }

    /// The time of [`CONNECTIONS`] connections.
    fn connect(&self, to: SocketAddrV4) -> Result<f64> {
        let connect = || {
            // Another thread would fall behind, and a full queue costs the caller a second.
            let listener = TcpListener::bind(ENDPOINT)?;
            let (begun, reset) = (Instant::now(), linger { l_onoff: 1, l_linger: 0 });
            for _ in 0..CONNECTIONS {
                let stream = TcpStream::connect(to)?;
                // A gracefully closed connection keeps its port for a minute, and later connections
                // collide with it.
                setsockopt(&stream, Linger, &reset)?;
                let accepted = listener.accept()?;
                drop((stream, accepted));
            }
            std::io::Result::Ok(ms(begun.elapsed()))
        };
        Ok(self.0.inside(connect)??)
    }

    fn feed(&self, program: &str, text: &str) -> Result<()> {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.0.path())).args([program, "--noflush"]);
        let mut child = command.stdin(Stdio::piped()).spawn()?;
        child.stdin.take().ok_or("no stdin")?.write_all(text.as_bytes())?;
        if child.wait()?.success() { Ok(()) } else { Err(format!("{program} failed").into()) }
    }
}
