//! Inspects a host before it becomes a node, without changing it.
//!
//! In: the settings of the agent. Out: the facts that `agent_core::node_status::preflight`
//! evaluates. Called when an agent starts, and by `mainstay agent join --check`.

use std::{
    io::ErrorKind,
    net::{IpAddr, SocketAddr, TcpListener, UdpSocket},
    path::Path,
    process::Command,
    time::Duration,
};

use agent_core::{
    network::{encryption::Slot, paths::TUNNEL_PORT, rules::ProxyMode},
    node_status::preflight::Machine,
};
use tokio::{net::TcpStream, time::timeout};

use super::{
    command::{Netns, run},
    runtime::docker,
};

/// Maximum time for a response from Docker, a server or a tool.
const DEADLINE: Duration = Duration::from_secs(5);

/// The programs that the agent runs, and the Debian package of each.
const PROGRAMS: [(&str, &str); 4] = [
    ("ip", "iproute2"),
    ("bridge", "iproute2"),
    ("iptables", "iptables"),
    ("conntrack", "conntrack"),
];

/// One rule of each kind that nftables mode needs: a kernel may support only some of them.
const NFT_TRIAL: &str = "\
add table ip try
add chain ip try translate { type nat hook prerouting priority -101; }
add rule ip try translate fib daddr type local accept
add rule ip try translate meta l4proto 6 dnat ip to numgen random mod 1 map { 0 : 10.0.0.1 . 80 }
add chain ip try masquerading { type nat hook postrouting priority 99; }
add rule ip try masquerading masquerade fully-random
add chain ip try filter { type filter hook input priority -1; }
add rule ip try filter ct state new reject
";

/// The settings of an agent that concern the host.
#[derive(Clone, Debug)]
pub struct Plans<'a> {
    /// The directory of the agent.
    pub folder: &'a Path,
    /// Docker's socket.
    pub docker: &'a Path,
    /// The address of the node.
    pub address: Option<IpAddr>,
    /// The addresses on which the agent will listen, each with its setting; empty if it is already
    /// listening.
    pub listens: Vec<(SocketAddr, &'static str)>,
    /// Whether the node must encrypt pods' packets.
    pub encrypts: bool,
    /// The server that the host must reach, `host:port`.
    pub server: Option<&'a str>,
    /// The backend for Service rules.
    pub proxy: ProxyMode,
}

/// Inspects the host.
pub async fn look(plans: &Plans<'_>) -> Machine {
    let has_nft = plans.proxy == ProxyMode::Nftables;
    let programs = PROGRAMS.into_iter().chain(has_nft.then_some(("nft", "nftables")));
    let missing: Vec<_> = programs.filter(|(program, _)| is_missing(program)).collect();
    let taken = plans.listens.iter().filter(|(address, _)| is_taken(TcpListener::bind(address)));
    let mut taken: Vec<_> = taken.copied().collect();
    let encrypted = Slot::ALL.map(|slot| (slot.port(), "network.encryption"));
    let encrypted = encrypted.into_iter().filter(|_| plans.encrypts);
    let ports = encrypted.chain([(TUNNEL_PORT, "network.tunnel")]);
    for (port, setting) in ports.filter(|_| !plans.listens.is_empty()) {
        let address = SocketAddr::from(([0, 0, 0, 0], port));
        if is_taken(UdpSocket::bind(address)) {
            taken.push((address, setting));
        }
    }
    Machine {
        engine: docker::inspect_daemon(plans.docker, DEADLINE).await,
        folder: plans.folder.display().to_string(),
        lacks_nf_tables: match has_nft && missing.iter().all(|(program, _)| *program != "nft") {
            true => probe_nft_error().await,
            false => None,
        },
        missing,
        has_vxlan: can_create_link("vxlan id 1 dstport 4789").await,
        lacks_encryption: plans.encrypts
            && !Path::new("/dev/net/tun").exists()
            && !can_create_link("wireguard").await,
        address: plans.address,
        taken,
        silent_server: match plans.server {
            Some(server) => reach(server).await.err().map(|why| (server.to_owned(), why)),
            None => None,
        },
    }
}

fn is_missing(program: &str) -> bool {
    let ran = Command::new(program).arg("-V").output();
    ran.is_err_and(|error| error.kind() == ErrorKind::NotFound)
}

fn is_taken<T>(bound: std::io::Result<T>) -> bool {
    bound.is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
}

/// Whether the kernel can create devices of a type; tested in a temporary network namespace.
async fn can_create_link(kind: &str) -> bool {
    let args = ["--net", "ip", "link", "add", "try0", "type"];
    let args: Vec<&str> = args.into_iter().chain(kind.split(' ')).collect();
    run(&Netns::own(), "unshare", &args, "", DEADLINE).await.is_ok()
}

/// The kernel's error for the rules of nftables mode, if any; tested like the tunnel.
async fn probe_nft_error() -> Option<String> {
    let args = ["--net", "nft", "-f", "-"];
    let tried = run(&Netns::own(), "unshare", &args, NFT_TRIAL, DEADLINE).await;
    tried.err().map(|cause| cause.to_string().lines().next().unwrap_or_default().to_owned())
}

async fn reach(server: &str) -> Result<(), String> {
    match timeout(DEADLINE, TcpStream::connect(server)).await {
        Ok(connected) => connected.map(drop).map_err(|e| e.to_string()),
        Err(_) => Err(format!("no response within {} seconds", DEADLINE.as_secs())),
    }
}
