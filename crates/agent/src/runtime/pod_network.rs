//! Connects sandboxes to the pod network, and the agent to ports inside a sandbox.

use std::{
    io::ErrorKind,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use agent_core::{Assignment, pod::state::labels, runtime::Error};

use super::engine::{ContainerInfo, NetworkService, Wire};
use crate::{
    command::{Netns, blocking},
    error::chain,
    network::{
        self, Network,
        veth::{self, VethConfig},
    },
};

/// Maximum time for a connection to a port inside a pod; on the same host the port accepts or
/// refuses immediately.
const CONNECT: Duration = Duration::from_secs(10);

/// The pod network of a node. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct PodNetwork {
    /// The network and its MTU; `None` until the servers have assigned a range to the node.
    current: Arc<Mutex<Option<(Network, u32)>>>,
}

impl PodNetwork {
    /// Creates the network that new pods join. Returns a description of each change on the node.
    pub(super) async fn configure(
        &self,
        engine: &impl NetworkService,
        network: Network,
    ) -> Result<Vec<String>, network::Error> {
        let changes = ensure(engine, &Netns::own(), &network).await?;
        let mtu = network::mtu(&Netns::own(), &network).await?;
        *self.current.lock().unwrap_or_else(PoisonError::into_inner) = Some((network, mtu));
        Ok(changes)
    }

    /// Creates the engine's network on the bridge unless it exists, and returns its name.
    pub(super) async fn engine_network(
        &self,
        engine: &impl NetworkService,
    ) -> Result<String, Error> {
        let (network, mtu) = self.current()?;
        engine.ensure_network(&network, mtu).await.map_err(|e| Error::Refused(chain(&e)))?;
        Ok(network.bridge)
    }

    /// The IPv6 address of the pod with this IPv4 address; `None` in a cluster without IPv6.
    pub(super) fn ipv6_of(&self, ip: Ipv4Addr) -> Option<Ipv6Addr> {
        let (network, _) = self.current().ok()?;
        network.ipv6.map(|range| range.embed(ip))
    }

    /// Connects a started sandbox to the bridge, if it has a [`bridge_address`].
    pub(super) async fn attach(
        &self,
        want: &Assignment,
        sandbox: &ContainerInfo,
    ) -> Result<(), Error> {
        let Some(ip) = bridge_address(sandbox) else { return Ok(()) };
        let ip6 = sandbox.labels.get(labels::IP6).and_then(|ip| ip.parse().ok());
        let veth_config =
            VethConfig { process: sandbox.pid, ip, ip6, sysctls: want.sandbox.sysctls.clone() };
        let (network, mtu) = self.current()?;
        let connected = veth::connect(&Netns::own(), &network, mtu, veth_config).await;
        connected.map_err(|e| Error::Refused(chain(&e)))
    }

    fn current(&self) -> Result<(Network, u32), Error> {
        let current = self.current.lock().unwrap_or_else(PoisonError::into_inner).clone();
        current.ok_or_else(|| Error::Refused("the node has no pod network yet".to_owned()))
    }
}

/// Removes the veth pair of a sandbox, if it has a [`bridge_address`].
pub(super) async fn detach(sandbox: &ContainerInfo) -> Result<(), Error> {
    let Some(ip) = bridge_address(sandbox) else { return Ok(()) };
    veth::disconnect(&Netns::own(), ip).await.map_err(|e| Error::Refused(chain(&e)))
}

/// The address of a sandbox that the agent connects to the bridge. Such a sandbox starts on the
/// node's network and leaves it.
pub(super) fn bridge_address(sandbox: &ContainerInfo) -> Option<Ipv4Addr> {
    sandbox.labels.get(labels::IP).filter(|_| sandbox.starts_on_host_network)?.parse().ok()
}

/// Creates the bridge, unless it exists with the wanted settings. The engine's network of that name
/// is removed if no container uses it; it is created again for the pods that need it. Returns a
/// description of each change.
pub(crate) async fn ensure(
    engine: &impl NetworkService,
    netns: &Netns,
    want: &Network,
) -> Result<Vec<String>, network::Error> {
    let mut changes = Vec::from_iter(engine.remove_unused_network(want).await?);
    changes.extend(network::ensure_bridge(netns, want).await?);
    Ok(changes)
}

/// Removes the engine's network and the bridge, if they exist.
pub(crate) async fn remove(
    engine: &impl NetworkService,
    netns: &Netns,
    bridge: &str,
) -> Result<(), network::Error> {
    engine.remove_network(bridge).await?;
    network::remove_bridge(netns, bridge).await
}

/// Connects to a port on the loopback address of a sandbox's network.
pub(super) async fn dial(sandbox: &ContainerInfo, port: u16) -> Result<Wire, Error> {
    let pid = sandbox.pid;
    if pid <= 0 {
        return Err(Error::NotFound("the pod sandbox is not running".into()));
    }
    let netns = Netns::at(format!("/proc/{pid}/ns/net"));
    let dial = move || {
        let v4 = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let v6 = SocketAddr::from((Ipv6Addr::LOCALHOST, port));
        // The error of the first address is reported: most pods have no other address.
        TcpStream::connect_timeout(&v4, CONNECT)
            .or_else(|e| TcpStream::connect_timeout(&v6, CONNECT).map_err(|_| e))
    };
    let refused = |e: String| Error::Refused(format!("dial tcp 127.0.0.1:{port}: {e}"));
    let dialed = blocking(&netns, "dial", CONNECT * 2, dial).await;
    let stream =
        dialed.map_err(|e| refused(e.to_string()))?.map_err(|e| refused(dial_error(&e)))?;
    let ready = || {
        stream.set_nonblocking(true)?;
        stream.set_nodelay(true)?;
        tokio::net::TcpStream::from_std(stream)
    };
    Ok(Box::new(ready().map_err(|e: std::io::Error| refused(e.to_string()))?))
}

/// The reason why a connection to a port failed, in Kubernetes' wording.
pub(crate) fn dial_error(error: &std::io::Error) -> String {
    match error.kind() {
        ErrorKind::ConnectionRefused => "connect: connection refused".to_owned(),
        ErrorKind::TimedOut => "i/o timeout".to_owned(),
        _ => error.to_string(),
    }
}
