//! Determines the path over which pod traffic reaches each other node.
//!
//! In: the other nodes and the device of the direct path to each of them. Out: the path to use and
//! the unreachable nodes, as `agent_core::network::paths` decides. Called by
//! `agent::network::proxy`. The same sockets respond to the other nodes' probes.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{Ipv4Addr, SocketAddrV4, UdpSocket},
    os::fd::AsRawFd,
    sync::Arc,
    time::Duration,
};

use agent_core::network::paths::{PROBE_BYTES, PROBE_PORT, Path, Paths, Probe, Summary, reply};
use model::{Cidr, Timestamp};
use nix::sys::socket::{
    AddressFamily, SockFlag, SockType, SockaddrIn, bind, setsockopt, socket, sockopt::BindToDevice,
};
use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
    time::{Instant, sleep_until},
};

use super::{encryption, tunnel};
use crate::command::{Netns, blocking};

/// Maximum time for opening a socket.
const DEADLINE: Duration = Duration::from_secs(5);

/// Maximum number of responses that wait to be read; more are lost, as on a network.
const RESPONSES_MAX: usize = 1_024;

/// The nodes to probe.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Targets {
    /// The preferred path to each node, used if it works, by pod range.
    pub preferred: BTreeMap<Cidr, Path>,
    /// The path in use to each node, by its pod range.
    pub used: BTreeMap<Cidr, Path>,
    /// The device of the direct path to each node; a node without one is not reached directly.
    pub direct: BTreeMap<Cidr, String>,
}

impl Targets {
    /// The devices of all paths that are in use or may be.
    pub fn devices(&self) -> BTreeSet<&str> {
        let both = |(range, path): (&Cidr, &Path)| [(*range, *path), (*range, path.other())];
        let paths = self.preferred.iter().flat_map(both);
        paths.filter_map(|(range, path)| self.device(range, path)).collect()
    }

    /// The device of a path; `None` while there is no direct path.
    fn device(&self, range: Cidr, path: Path) -> Option<&str> {
        match path {
            Path::Direct => self.direct.get(&range).map(String::as_str),
            Path::Tunnel => Some(tunnel::DEVICE),
            Path::Encrypted(slot) => Some(encryption::device(slot)),
        }
    }
}

/// The probing of the other nodes. It ends when this value is dropped.
pub struct Prober {
    targets: watch::Sender<Targets>,
    summary: watch::Receiver<Summary>,
    task: JoinHandle<()>,
}

impl Prober {
    /// Starts without nodes. `gateway` is the first address of this node's pod range, from which
    /// the probes are sent, so they only pass over a path that carries pod addresses.
    pub fn start(netns: Netns, gateway: Ipv4Addr) -> Self {
        let (targets, wanted) = watch::channel(Targets::default());
        let (tell, summary) = watch::channel(Summary::default());
        let ports = Ports { netns, gateway, open: BTreeMap::new() };
        let task = supervisor::spawn(run(ports, wanted, tell));
        Self { targets, summary, task }
    }

    /// Sets the nodes to probe, and opens sockets that could not be opened before.
    pub fn set(&self, targets: Targets) {
        self.targets.send_replace(targets);
    }

    /// The current results, and all later ones.
    pub fn summary(&self) -> watch::Receiver<Summary> {
        self.summary.clone()
    }
}

impl Drop for Prober {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn run(
    mut ports: Ports,
    mut targets: watch::Receiver<Targets>,
    tell: watch::Sender<Summary>,
) {
    let epoch = Instant::now();
    let now = || Timestamp(i64::try_from(epoch.elapsed().as_millis()).unwrap_or(i64::MAX));
    let (answers, mut answered) = mpsc::channel(RESPONSES_MAX);
    let mut paths = Paths::new(rand::random());
    loop {
        let wake_at = paths.wake_at().and_then(|at| u64::try_from(at.0).ok());
        let wake_at = wake_at.map(|at| epoch + Duration::from_millis(at));
        tokio::select! {
            changed = targets.changed() => {
                if changed.is_err() {
                    return;
                }
                let new = targets.borrow_and_update().clone();
                paths.set_peers(&new.preferred, |range| new.used[&range]);
                ports.open_all(new.devices(), &answers).await;
            }
            Some(packet) = answered.recv() => paths.answer(&packet, now()),
            () = sleep_until(wake_at.unwrap_or(epoch)), if wake_at.is_some() => {
                let targets = targets.borrow().clone();
                for probe in paths.due(now()) {
                    ports.send(&probe, targets.device(probe.range, probe.path)).await;
                }
            }
        }
        tell.send_if_modified(|before| {
            let summary = paths.summary();
            let changed = *before != summary;
            *before = summary;
            changed
        });
    }
}

/// One socket per device: its packets leave only through that device, regardless of the routes.
struct Ports {
    netns: Netns,
    gateway: Ipv4Addr,
    open: BTreeMap<String, Port>,
}

struct Port {
    socket: Arc<tokio::net::UdpSocket>,
    reader: JoinHandle<()>,
}

impl Drop for Port {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

impl Ports {
    async fn open_all(&mut self, devices: BTreeSet<&str>, answers: &mpsc::Sender<Vec<u8>>) {
        // A reader stops when its device is deleted.
        self.open
            .retain(|name, port| devices.contains(name.as_str()) && !port.reader.is_finished());
        for device in devices {
            if self.open.contains_key(device) {
                continue;
            }
            match self.bind(device).await {
                Ok(socket) => {
                    let socket = Arc::new(socket);
                    let reader = supervisor::spawn(read(socket.clone(), answers.clone()));
                    self.open.insert(device.to_owned(), Port { socket, reader });
                }
                // The bridge or the tunnel may not exist yet; the next call tries again.
                Err(error) => tracing::debug!(event = "no probes", device, %error),
            }
        }
    }

    async fn bind(&self, device: &str) -> io::Result<tokio::net::UdpSocket> {
        let (at, device) = (SocketAddrV4::new(self.gateway, PROBE_PORT), device.to_owned());
        let open = move || {
            let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
            let socket = socket(AddressFamily::Inet, SockType::Datagram, flags, None)?;
            // Bind to the device before the address: sockets of two devices may have the same
            // address.
            setsockopt(&socket, BindToDevice, &device.into())?;
            bind(socket.as_raw_fd(), &SockaddrIn::from(at))?;
            Ok::<_, io::Error>(UdpSocket::from(socket))
        };
        let opened = blocking(&self.netns, "socket setup", DEADLINE, open).await;
        tokio::net::UdpSocket::from_std(opened.map_err(io::Error::other)??)
    }

    async fn send(&self, probe: &Probe, device: Option<&str>) {
        let Some(port) = device.and_then(|device| self.open.get(device)) else { return };
        let to = SocketAddrV4::new(probe.range.gateway(), PROBE_PORT);
        // A probe that cannot be sent counts as lost, as it gets no response.
        if let Err(error) = port.socket.send_to(&probe.packet, to).await {
            tracing::debug!(event = "probe not sent", %to, %error);
        }
    }
}

/// Responds to probes from other nodes, and forwards their responses.
async fn read(socket: Arc<tokio::net::UdpSocket>, answers: mpsc::Sender<Vec<u8>>) {
    let mut buffer = [0; PROBE_BYTES + 1];
    loop {
        let (length, from) = match socket.recv_from(&mut buffer).await {
            Ok(read) => read,
            Err(error) if is_icmp_error(&error) => continue,
            Err(error) => return tracing::debug!(event = "probes end", %error),
        };
        let packet = &buffer[..length];
        let passed = match reply(packet) {
            Some(answer) => socket.send_to(&answer, from).await.map(drop),
            None => answers.try_send(packet.to_vec()).map_err(io::Error::other),
        };
        if let Err(error) = passed {
            tracing::debug!(event = "probe not answered", %from, %error);
        }
    }
}

/// Whether the error was reported by the network for an earlier packet.
fn is_icmp_error(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionRefused, HostUnreachable, NetworkUnreachable};
    matches!(error.kind(), ConnectionRefused | HostUnreachable | NetworkUnreachable)
}
