//! Encrypts traffic between pods on different nodes with WireGuard.
//!
//! In: the keyrings of the other nodes, the node's own address and pod range, and the time. Out:
//! the node's own keyring, and a WireGuard device for each slot of
//! `agent_core::network::encryption`. Called by `agent::network::proxy`; the routes of
//! `agent::network::routes` decide which packets use the devices.
//!
//! Kernel WireGuard is used if available, otherwise a userspace implementation in this process.
//! WireGuard drops packets from a node whose source address is not one of its pods.

mod kernel;
mod keys;
pub(super) mod names;
mod process;

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, Ipv6Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use agent_core::network::{
    encryption::{Keyring, Protection, PublicKey, Slot},
    routes::Peers,
};
use model::{Cidr, Timestamp};

pub use self::names::device;
use self::{keys::Keys, process::Process};
use super::{tunnel, tunnel::Link};
use crate::command::{CommandError, Netns, run};

/// The bytes that WireGuard adds to each packet: the headers of IPv4, UDP and its own, and its
/// signature.
const HEADER_BYTES: u32 = 60;

/// WireGuard pads packets to a multiple of this number of bytes.
const BLOCK_BYTES: u32 = 16;

/// Maximum time for one command.
const DEADLINE: Duration = Duration::from_secs(20);

/// The reason why packets cannot be encrypted.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A tool is missing, hangs or fails.
    #[error(transparent)]
    Command(#[from] CommandError),
    /// The links of the node cannot be read, or none has its address.
    #[error(transparent)]
    Link(#[from] tunnel::Error),
    /// The file with the node's keys cannot be read or written.
    #[error(
        "cannot use key file {path} (if it is corrupt, delete it and the node generates new keys)"
    )]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        cause: io::Error,
    },
    /// The kernel rejected the WireGuard settings.
    #[error("cannot configure kernel WireGuard")]
    Kernel(#[source] io::Error),
    /// Neither the kernel nor this process can encrypt.
    #[error(
        "this kernel does not support WireGuard (module `wireguard`), and /dev/net/tun (module `tun`) is missing \
         or not accessible to the agent"
    )]
    Tun(#[source] io::Error),
    /// The userspace WireGuard in this process failed.
    #[error(transparent)]
    Process(#[from] gotatun::device::Error),
}

/// The configuration of the encryption.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Whether this node sends and accepts only encrypted packets.
    pub is_required: bool,
    /// The file with the node's keys.
    pub keys: PathBuf,
    /// The clock by which all nodes rotate their keys.
    pub clock: fn() -> Timestamp,
}

/// A WireGuard peer.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Peer {
    key: PublicKey,
    at: SocketAddr,
    /// The addresses of the node's pods.
    pods: Vec<Cidr<IpAddr>>,
}

/// The changes that a device needs.
#[derive(Default)]
struct Change {
    key: Option<keys::Key>,
    /// Whether this is the first change, which must replace all of the device's settings.
    is_first: bool,
    gone: Vec<PublicKey>,
    new: Vec<Peer>,
}

/// Where packets are encrypted.
enum Engine {
    Kernel,
    Process(Process),
}

/// A device, and the settings that it has.
struct Device {
    engine: Engine,
    key: Option<PublicKey>,
    peers: BTreeMap<PublicKey, Peer>,
}

/// The changes of [`Encryption::sync`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SyncResult {
    /// Whether a device was created.
    pub made: bool,
    /// A message for each change.
    pub changes: Vec<String>,
}

/// The encrypted links of this node.
pub struct Encryption {
    netns: Netns,
    settings: Settings,
    /// The range of all pods' IPv6 addresses.
    ipv6: Option<Cidr<Ipv6Addr>>,
    devices: BTreeMap<Slot, Device>,
}

impl Encryption {
    /// Does not create a device yet.
    pub fn new(netns: Netns, settings: Settings, ipv6: Option<Cidr<Ipv6Addr>>) -> Self {
        Self { netns, settings, ipv6, devices: BTreeMap::new() }
    }

    /// The slot to use now.
    pub fn slot(&self) -> Slot {
        Slot::at((self.settings.clock)())
    }

    fn keys(&self) -> Result<Keys, Error> {
        keys::open(&self.settings.keys, (self.settings.clock)())
    }

    /// The node's keyring, for the other nodes.
    pub fn keyring(&self) -> Result<Keyring, Error> {
        let keys = self.keys()?.map(|key| key.public());
        Ok(Keyring { is_required: self.settings.is_required, keys })
    }

    /// Creates the devices that are missing or differ, and sets the peers of the encrypted links;
    /// if there are no such links, removes the devices. `own` is the address of this node and its
    /// pod range.
    pub async fn sync(
        &mut self,
        own: Option<(IpAddr, Cidr)>,
        peers: &Peers,
        protections: &BTreeMap<Cidr, Protection>,
    ) -> Result<SyncResult, Error> {
        let is_used = protections.values().any(|how| matches!(how, Protection::Encrypted(_)));
        let Some((node, pods)) = own.filter(|_| is_used) else {
            while let Some((slot, old)) = self.devices.pop_first() {
                old.remove(&self.netns, slot).await?;
            }
            return Ok(SyncResult::default());
        };
        let keys = self.keys()?;
        let (links, below) = tunnel::links(&self.netns, node).await?;
        let header = HEADER_BYTES + if node.is_ipv6() { tunnel::IPV6_BYTES } else { 0 };
        let mtu = below.mtu.saturating_sub(header) / BLOCK_BYTES * BLOCK_BYTES;
        let mut synced = SyncResult::default();
        for (slot, key) in Slot::ALL.into_iter().zip(keys) {
            let name = device(slot);
            let fits =
                |link: &Link| link.ifname == name && link.mtu == mtu && link.has(pods.base());
            let present = links.iter().find(|link| fits(link));
            if !self.devices.contains_key(&slot) && present.is_some_and(Link::is_wireguard) {
                // An earlier run of the agent created it, and it is carrying traffic.
                self.devices.insert(slot, Device::new(Engine::Kernel));
            } else if !self.devices.contains_key(&slot) || present.is_none() {
                let engine = self.make(slot, node, pods, mtu).await?;
                synced.made = true;
                let link = &below.ifname;
                synced.changes.push(format!("created {name} on {link}: {engine} encrypts packets"));
            }
            let Some(device) = self.devices.get_mut(&slot) else { continue };
            let wanted = protections.iter().filter_map(|(range, protection)| {
                let Protection::Encrypted(keyring) = protection else { return None };
                let at = SocketAddr::new(*peers.get(range)?, slot.port());
                let ipv6 = self.ipv6.map(|all| all.embed_range(*range).into());
                let pods = [(*range).into()].into_iter().chain(ipv6).collect();
                Some(Peer { key: keyring.key(slot), at, pods })
            });
            match device.sync(&self.netns, slot, key, wanted.collect()).await {
                Ok(new) => synced.changes.extend(new),
                Err(cause) => {
                    // It may be partially configured and pass no packets. The next pass recreates
                    // it.
                    if let Some(broken) = self.devices.remove(&slot) {
                        broken.remove(&self.netns, slot).await?;
                    }
                    return Err(cause);
                }
            }
        }
        Ok(synced)
    }

    /// Creates a device. Returns the name of the WireGuard implementation.
    async fn make(
        &mut self,
        slot: Slot,
        node: IpAddr,
        pods: Cidr,
        mtu: u32,
    ) -> Result<&'static str, Error> {
        let name = device(slot);
        if let Some(old) = self.devices.remove(&slot) {
            old.remove(&self.netns, slot).await?;
        }
        tunnel::remove_link(&self.netns, name).await?;
        let engine = if kernel::make(&self.netns, name).await? {
            Engine::Kernel
        } else {
            let mtu = u16::try_from(mtu).unwrap_or(u16::MAX);
            Engine::Process(Process::start(&self.netns, name, node, slot.port(), mtu).await?)
        };
        let batch =
            format!("address add {}/32 dev {name}\nlink set {name} mtu {mtu} up\n", pods.base());
        run(&self.netns, "ip", &["-batch", "-"], &batch, DEADLINE).await?;
        let name = match engine {
            Engine::Kernel => "the kernel",
            Engine::Process(_) => "the agent",
        };
        self.devices.insert(slot, Device::new(engine));
        Ok(name)
    }
}

impl Device {
    fn new(engine: Engine) -> Self {
        Self { engine, key: None, peers: BTreeMap::new() }
    }

    async fn remove(self, netns: &Netns, slot: Slot) -> Result<(), Error> {
        if let Engine::Process(process) = self.engine {
            process.stop().await;
        }
        Ok(tunnel::remove_link(netns, device(slot)).await?)
    }

    /// Sets the key and the peers. Returns a message for each new peer.
    async fn sync(
        &mut self,
        netns: &Netns,
        slot: Slot,
        key: keys::Key,
        wanted: Vec<Peer>,
    ) -> Result<Vec<String>, Error> {
        let wanted: BTreeMap<PublicKey, Peer> =
            wanted.into_iter().map(|peer| (peer.key, peer)).collect();
        let is_new = |peer: &&Peer| self.peers.get(&peer.key) != Some(peer);
        let change = Change {
            key: (self.key != Some(key.public())).then_some(key),
            is_first: self.key.is_none(),
            gone: self.peers.keys().filter(|key| !wanted.contains_key(key)).copied().collect(),
            new: wanted.values().filter(is_new).cloned().collect(),
        };
        if change.key.is_none() && change.gone.is_empty() && change.new.is_empty() {
            return Ok(vec![]);
        }
        match &self.engine {
            Engine::Kernel => kernel::apply(netns, device(slot), slot.port(), &change).await?,
            Engine::Process(process) => process.apply(&change).await?,
        }
        (self.key, self.peers) = (Some(key.public()), wanted);
        let say = |peer: &Peer| format!("packets to the node at {} are encrypted", peer.at);
        Ok(change.new.iter().map(say).collect())
    }
}

/// Removes the devices.
pub async fn remove(netns: &Netns) -> Result<(), Error> {
    for slot in Slot::ALL {
        tunnel::remove_link(netns, device(slot)).await?;
    }
    Ok(())
}
