//! Assigns load balancer addresses to a node, and serves their health checks.
//!
//! In: the addresses from the cluster's pool that the node must own, and the checks to serve. Out:
//! addresses on a dedicated device, announced on the link of the node's own address, and HTTP
//! responses. The kernel replies to ARP for its addresses on every link. Called by
//! `agent::network::proxy`.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, ErrorKind},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener},
    os::fd::AsRawFd,
    sync::Arc,
    time::Duration,
};

use agent_core::network::balancer::{HealthCheck, announcements};
use axum::{
    Router,
    http::{StatusCode, header::CONTENT_TYPE},
    response::IntoResponse,
};
use nix::{
    ifaddrs::getifaddrs,
    sys::socket::{
        AddressFamily, LinkAddr, MsgFlags, SockFlag, SockType, SockaddrLike, sendto, socket,
    },
};
use serde::Deserialize;
use tokio::{sync::watch, task::JoinHandle};

use crate::command::{CommandError, Netns, blocking, run};

/// The device for these addresses; the agent owns all addresses on it. It is a bridge without
/// ports, because every node supports bridges.
const DEVICE: &str = "podlb0";

/// Maximum time for one command.
const DEADLINE: Duration = Duration::from_secs(20);

/// An error while assigning the addresses to the node.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// `ip` is missing, hangs or fails.
    #[error(transparent)]
    Command(#[from] CommandError),
    /// The output of `ip -j` is not a list of addresses.
    #[error("ip -j address: {0}; iproute2 4.18 or newer is required")]
    Json(#[from] serde_json::Error),
    /// The addresses could not be announced to the neighbors.
    #[error("cannot send ARP announcements from {by}")]
    Announce {
        /// The node's own address.
        by: Ipv4Addr,
        /// The system's error.
        #[source]
        cause: io::Error,
    },
}

/// The addresses that a node owns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldAddresses {
    /// The addresses.
    pub addresses: BTreeSet<Ipv4Addr>,
    /// The node's own address; the other addresses are announced on its link.
    pub by: Ipv4Addr,
}

#[derive(Deserialize)]
struct DeviceLine {
    #[serde(default)]
    addr_info: Vec<AddressLine>,
}

#[derive(Deserialize)]
struct AddressLine {
    local: Ipv4Addr,
}

/// The addresses on the device; `None` without the device.
async fn read(netns: &Netns) -> Result<Option<BTreeSet<Ipv4Addr>>, Error> {
    let args = ["-4", "-j", "address", "show", "dev", DEVICE];
    let text = match run(netns, "ip", &args, "", DEADLINE).await {
        Ok(text) => text,
        Err(CommandError::Failed { stderr, .. }) if stderr.contains("does not exist") => {
            return Ok(None);
        }
        Err(other) => return Err(other.into()),
    };
    let text = if text.trim().is_empty() { "[]" } else { &text };
    let devices: Vec<DeviceLine> = serde_json::from_str(text)?;
    Ok(Some(devices.into_iter().flat_map(|d| d.addr_info).map(|address| address.local).collect()))
}

/// Adds and removes addresses as needed, and announces all of them: a neighbor that misses a single
/// announcement keeps sending to the old node for minutes. Returns a message for each change.
pub async fn sync(netns: &Netns, want: &HeldAddresses) -> Result<Vec<String>, Error> {
    let there = read(netns).await?;
    let mut batch = String::new();
    if there.is_none() && !want.addresses.is_empty() {
        batch = format!("link add {DEVICE} type bridge\nlink set {DEVICE} up\n");
    }
    let there = there.unwrap_or_default();
    let new: Vec<&Ipv4Addr> = want.addresses.difference(&there).collect();
    let gone: Vec<&Ipv4Addr> = there.difference(&want.addresses).collect();
    let line = |verb: &str, ip: &&Ipv4Addr| format!("address {verb} {ip}/32 dev {DEVICE}\n");
    batch.extend(gone.iter().map(|ip| line("del", ip)).chain(new.iter().map(|ip| line("add", ip))));
    if !batch.is_empty() {
        run(netns, "ip", &["-4", "-batch", "-"], &batch, DEADLINE).await?;
    }
    if !want.addresses.is_empty() {
        let (by, wanted) = (want.by, want.clone());
        let sent = blocking(netns, "arp", DEADLINE, move || announce(&wanted)).await?;
        sent.map_err(|cause| Error::Announce { by, cause })?;
    }
    let new = new.iter().map(|ip| format!("added load balancer address {ip}"));
    Ok(new.chain(gone.iter().map(|ip| format!("removed load balancer address {ip}"))).collect())
}

/// Removes the device with all its addresses.
pub async fn remove_all(netns: &Netns) -> Result<(), Error> {
    if read(netns).await?.is_some() {
        run(netns, "ip", &["link", "del", DEVICE], "", DEADLINE).await?;
    }
    Ok(())
}

fn announce(held: &HeldAddresses) -> io::Result<()> {
    let Some((link, mac)) = link_of(held.by)? else {
        let text = "no interface with a MAC address has this IP address";
        return Err(io::Error::new(ErrorKind::AddrNotAvailable, text));
    };
    let family = AddressFamily::Packet;
    let socket = socket(family, SockType::Raw, SockFlag::SOCK_CLOEXEC, None)?;
    for frame in held.addresses.iter().flat_map(|address| announcements(mac, *address)) {
        sendto(socket.as_raw_fd(), &frame, &link, MsgFlags::empty())?;
    }
    Ok(())
}

/// The link that has an address, and its hardware address.
fn link_of(address: Ipv4Addr) -> io::Result<Option<(LinkAddr, [u8; 6])>> {
    let all: Vec<_> = getifaddrs()?.collect();
    let has = |found: &nix::ifaddrs::InterfaceAddress| {
        let found = found.address.as_ref().and_then(|a| a.as_sockaddr_in());
        found.is_some_and(|found| found.ip() == address)
    };
    let Some(name) = all.iter().find(|found| has(found)).map(|found| &found.interface_name) else {
        return Ok(None);
    };
    let links = all.iter().filter(|found| found.interface_name == *name);
    let mut links = links.filter_map(|found| found.address.as_ref()?.as_link_addr());
    let link = links.find(|link| link.family() == Some(AddressFamily::Packet));
    Ok(link.and_then(|link| Some((*link, link.addr().filter(|mac| *mac != [0; 6])?))))
}

/// The health check servers, by port. They stop when dropped.
#[derive(Debug, Default)]
pub struct HealthPorts(BTreeMap<u16, HealthServer>);

#[derive(Debug)]
struct HealthServer {
    check: watch::Sender<Arc<HealthCheck>>,
    task: JoinHandle<()>,
}

impl Drop for HealthServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl HealthPorts {
    /// Serves only these checks; returns a message for each port that another process uses.
    pub async fn serve(
        &mut self,
        netns: &Netns,
        checks: BTreeMap<u16, HealthCheck>,
    ) -> Vec<String> {
        self.0.retain(|port, served| checks.contains_key(port) && !served.task.is_finished());
        let mut problems = vec![];
        for (port, check) in checks {
            if let Some(served) = self.0.get(&port) {
                served.check.send_replace(Arc::new(check));
                continue;
            }
            let name = format!("{}/{}", check.namespace, check.name);
            match listen(netns, port).await {
                Ok(listener) => {
                    let (check, latest) = watch::channel(Arc::new(check));
                    let task = supervisor::spawn(answer(listener, latest));
                    self.0.insert(port, HealthServer { check, task });
                }
                Err(cause) => {
                    problems.push(format!(
                        "cannot serve the health check of {name} on port {port}: {cause}"
                    ));
                }
            }
        }
        problems
    }
}

async fn listen(netns: &Netns, port: u16) -> io::Result<tokio::net::TcpListener> {
    let bind = move || {
        // An IPv6 socket also accepts IPv4 connections; some kernels have no IPv6.
        let all: [IpAddr; 2] = [Ipv6Addr::UNSPECIFIED.into(), Ipv4Addr::UNSPECIFIED.into()];
        let listener = TcpListener::bind(&all.map(|ip| SocketAddr::new(ip, port))[..])?;
        listener.set_nonblocking(true)?;
        Ok::<_, io::Error>(listener)
    };
    let bound = blocking(netns, "listen", DEADLINE, bind).await;
    tokio::net::TcpListener::from_std(bound.map_err(io::Error::other)??)
}

async fn answer(listener: tokio::net::TcpListener, latest: watch::Receiver<Arc<HealthCheck>>) {
    let reply = move || {
        let (status, body) = latest.borrow().answer();
        let status = StatusCode::from_u16(status).unwrap_or(StatusCode::SERVICE_UNAVAILABLE);
        std::future::ready((status, [(CONTENT_TYPE, "application/json")], body).into_response())
    };
    if let Err(error) = axum::serve(listener, Router::new().fallback(reply)).await {
        tracing::warn!(
            event = "health check ended", %error,
            "a load balancer health check listener exited; checks on its port will fail"
        );
    }
}
