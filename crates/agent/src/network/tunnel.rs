//! The VXLAN device that carries pod traffic where the network between nodes drops it.
//!
//! In: the node's address and pod range, and the other nodes. Out: the device, and for each other
//! node its hardware address and the address to send to. Called by `agent::network::proxy`; the
//! routes of `agent::network::routes` decide which packets use the device.
//!
//! The hardware address of each node's device is derived from its pod range, so nodes need not
//! exchange it.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use agent_core::network::{paths::TUNNEL_PORT, routes::Peers};
use model::Cidr;
use serde::Deserialize;

use super::{routes::tunnel_hop, steering};
use crate::command::{CommandError, Netns, blocking, in_sys, run};

/// The name of the device.
pub const DEVICE: &str = "podvx0";

/// The VXLAN network identifier, which separates this tunnel from others on the same port.
const NETWORK_ID: u32 = 1;

/// The bytes that the tunnel adds to each packet between nodes with IPv4 addresses; IPv6 takes
/// [`IPV6_BYTES`] more.
const HEADER_BYTES: u32 = 50;

/// The size difference between the IPv6 and IPv4 headers.
pub(crate) const IPV6_BYTES: u32 = 20;

/// Maximum time for one command.
const DEADLINE: Duration = Duration::from_secs(20);

/// The reason why there is no tunnel.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A tool is missing, hangs or fails.
    #[error(transparent)]
    Command(#[from] CommandError),
    /// The kernel has no VXLAN.
    #[error(
        "this kernel does not support VXLAN (module `vxlan`), so nodes on other networks are unreachable"
    )]
    Unsupported,
    /// No link of the node has its address.
    #[error("no interface on this host has the node address {0}; set `address` in agent.yaml")]
    NoLink(IpAddr),
    /// A tool's output does not match its documentation.
    #[error("ip -j: {0}; iproute2 4.18 or newer is required")]
    Json(#[from] serde_json::Error),
}

/// The changes of [`Tunnel::sync`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SyncResult {
    /// Whether the device was created.
    pub made: bool,
    /// A message for each change.
    pub changes: Vec<String>,
}

/// The end of the tunnel on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tunnel {
    /// The address of the node.
    pub node: IpAddr,
    /// The node's pod range.
    pub pods: Cidr,
    /// Whether pods have IPv6 addresses, too.
    pub has_ipv6: bool,
}

/// A network link of the node.
#[derive(Deserialize)]
pub(crate) struct Link {
    pub(crate) ifname: String,
    address: Option<String>,
    pub(crate) mtu: u32,
    #[serde(default)]
    addr_info: Vec<LinkAddress>,
    linkinfo: Option<LinkInfo>,
}

impl Link {
    /// Whether the link has this address.
    pub(crate) fn has(&self, address: impl Into<IpAddr>) -> bool {
        let address = address.into().to_string();
        self.addr_info.iter().any(|own| own.local == address)
    }

    fn has_ipv4(&self) -> bool {
        self.addr_info.iter().any(|own| own.local.parse::<Ipv4Addr>().is_ok())
    }

    /// Whether the link is a device of the kernel's WireGuard.
    pub(crate) fn is_wireguard(&self) -> bool {
        self.linkinfo.as_ref().is_some_and(|info| info.info_kind.as_deref() == Some("wireguard"))
    }
}

#[derive(Deserialize)]
struct LinkAddress {
    local: String,
}

#[derive(Deserialize)]
struct LinkInfo {
    info_kind: Option<String>,
    info_data: Option<Vxlan>,
}

#[derive(Deserialize)]
struct Vxlan {
    id: Option<u32>,
    port: Option<u16>,
    local: Option<String>,
    local6: Option<String>,
    link: Option<String>,
}

impl Tunnel {
    /// Creates the device if it is missing or differs, and sets the addresses of the other nodes.
    pub async fn sync(&self, netns: &Netns, peers: &Peers) -> Result<SyncResult, Error> {
        let (links, below) = links(netns, self.node).await?;
        let mut synced = SyncResult::default();
        if !links.iter().any(|link| link.ifname == DEVICE && self.fits(link, &below)) {
            remove(netns).await?;
            self.make(netns, &below.ifname).await?;
            synced.made = true;
            synced.changes.push(format!("created tunnel {DEVICE} on {}", below.ifname));
            if let Err(error) = in_sys(netns, DEADLINE, || steering::turn_on(DEVICE)).await {
                synced.changes.push(format!(
                    "{DEVICE} runs with reduced throughput: cannot enable receive packet steering ({error}); it \
                     requires a writable /sys and a kernel with CONFIG_RPS"
                ));
            }
        }
        if !below.has_ipv4() {
            self.add_address(netns, &below.ifname).await?;
            synced.changes.push(format!(
                "assigned {} the address {}",
                below.ifname,
                self.gateway()
            ));
        }
        synced.changes.extend(self.sync_peers(netns, peers).await?);
        Ok(synced)
    }

    /// Assigns the node's link the address at which pods reach the node. On a link without an IPv4
    /// address, the kernel drops all pod packets whose replies would use the tunnel, regardless of
    /// `rp_filter`.
    async fn add_address(&self, netns: &Netns, below: &str) -> Result<(), Error> {
        let address = format!("{}/32", self.gateway());
        run(netns, "ip", &["address", "replace", &address, "dev", below], "", DEADLINE).await?;
        Ok(())
    }

    fn gateway(&self) -> Ipv4Addr {
        self.pods.gateway()
    }

    fn fits(&self, device: &Link, below: &Link) -> bool {
        let vxlan = device.linkinfo.as_ref().and_then(|info| info.info_data.as_ref());
        device.address.as_deref() == Some(&hardware_address(self.pods))
            && device.mtu + self.header_bytes() == below.mtu
            && vxlan.is_some_and(|vxlan| {
                vxlan.id == Some(NETWORK_ID)
                    && vxlan.port == Some(TUNNEL_PORT)
                    && vxlan.local.as_ref().or(vxlan.local6.as_ref())
                        == Some(&self.node.to_string())
                    && vxlan.link.as_deref() == Some(&below.ifname)
            })
    }

    fn header_bytes(&self) -> u32 {
        if self.node.is_ipv6() { HEADER_BYTES + IPV6_BYTES } else { HEADER_BYTES }
    }

    async fn make(&self, netns: &Netns, below: &str) -> Result<(), Error> {
        let Self { node, pods, .. } = self;
        let mac = hardware_address(*pods);
        let batch = format!(
            "link add {DEVICE} address {mac} type vxlan id {NETWORK_ID} dstport \
             {TUNNEL_PORT} local {node} dev {below} nolearning\n\
             address add {}/32 dev {DEVICE}\n\
             link set {DEVICE} up\n",
            pods.base()
        );
        match run(netns, "ip", &["-batch", "-"], &batch, DEADLINE).await {
            Err(CommandError::Failed { stderr, .. }) if stderr.contains("Unknown device type") => {
                return Err(Error::Unsupported);
            }
            other => other?,
        };
        Ok(())
    }

    /// Sets where packets to each other node go, and removes nodes that have left.
    async fn sync_peers(&self, netns: &Netns, peers: &Peers) -> Result<Vec<String>, Error> {
        let neighbours: Vec<Neighbour> =
            read(netns, "ip", &["-j", "neigh", "show", "dev", DEVICE, "nud", "permanent"]).await?;
        let forwards: Vec<Forward> =
            read(netns, "bridge", &["-j", "fdb", "show", "dev", DEVICE]).await?;
        let has: BTreeSet<(IpAddr, String)> =
            neighbours.into_iter().filter_map(|n| Some((n.dst.parse().ok()?, n.lladdr?))).collect();
        let hops = |range: &Cidr| {
            let six = self.has_ipv6.then(|| tunnel_hop(range.base()).into());
            let mac = hardware_address(*range);
            [Some(range.base().into()), six].into_iter().flatten().map(move |ip| (ip, mac.clone()))
        };
        let want = peers.keys().flat_map(hops).collect();
        let line = |verb, (ip, mac): &(IpAddr, String)| {
            format!("neigh {verb} {ip} lladdr {mac} dev {DEVICE} nud permanent\n")
        };
        let batch = changes(&has, &want, line);
        if !batch.is_empty() {
            run(netns, "ip", &["-batch", "-"], &batch, DEADLINE).await?;
        }
        let has: BTreeSet<(String, String)> =
            forwards.into_iter().filter_map(|f| Some((f.mac, f.dst?))).collect();
        let want = peers.iter().map(|(range, node)| (hardware_address(*range), node.to_string()));
        let want: BTreeSet<(String, String)> = want.collect();
        let line = |verb, (mac, node): &(String, String)| {
            format!("fdb {verb} {mac} dev {DEVICE} dst {node} self permanent\n")
        };
        let batch = changes(&has, &want, line);
        if !batch.is_empty() {
            run(netns, "bridge", &["-batch", "-"], &batch, DEADLINE).await?;
        }
        let new = want.difference(&has);
        Ok(new.map(|(_, node)| format!("added tunnel peer {node}")).collect())
    }
}

#[derive(Deserialize)]
struct Neighbour {
    dst: String,
    lladdr: Option<String>,
}

#[derive(Deserialize)]
struct Forward {
    mac: String,
    dst: Option<String>,
}

/// Accepts a node's packets on each of these devices, whichever one this node uses for replies:
/// some hosts drop packets that arrive on a different device than the route to their sender
/// (`rp_filter`). Returns a message for each change.
pub async fn take_both_paths(netns: &Netns, devices: BTreeSet<&str>) -> Result<Vec<String>, Error> {
    let devices: Vec<String> = devices.into_iter().map(str::to_owned).collect();
    let loosen = move || {
        let read = |device: &str| {
            let path = format!("/proc/sys/net/ipv4/conf/{device}/rp_filter");
            let value = std::fs::read_to_string(&path).unwrap_or_default();
            (path, value.trim().parse::<u8>().unwrap_or_default())
        };
        let for_all = read("all").1;
        let is_strict = |value: u8| value.max(for_all) == 1;
        let strict = devices.iter().map(|device| read(device)).filter(|(_, v)| is_strict(*v));
        let loosened = strict.filter(|(path, _)| std::fs::write(path, "2").is_ok());
        loosened
            .map(|(path, _)| format!("set {path} to 2, so that pods are reachable over both paths"))
            .collect()
    };
    Ok(blocking(netns, "sysctl", DEADLINE, loosen).await?)
}

/// The node's links and, separately, the one that has the node's own address.
pub(crate) async fn links(netns: &Netns, node: IpAddr) -> Result<(Vec<Link>, Link), Error> {
    let mut links: Vec<Link> = read(netns, "ip", &["-d", "-j", "address", "show"]).await?;
    let below = links.iter().position(|link| link.has(node)).ok_or(Error::NoLink(node))?;
    let below = links.remove(below);
    Ok((links, below))
}

/// Removes the device.
pub async fn remove(netns: &Netns) -> Result<(), Error> {
    remove_link(netns, DEVICE).await
}

/// Removes a link, if there is one with this name.
pub(crate) async fn remove_link(netns: &Netns, name: &str) -> Result<(), Error> {
    match run(netns, "ip", &["link", "del", name], "", DEADLINE).await {
        Err(CommandError::Failed { stderr, .. }) if stderr.contains("Cannot find device") => Ok(()),
        other => Ok(other.map(drop)?),
    }
}

/// The commands that turn one set of entries into another; removals come first.
fn changes<T: Ord>(
    has: &BTreeSet<T>,
    want: &BTreeSet<T>,
    line: impl Fn(&'static str, &T) -> String,
) -> String {
    let gone = has.difference(want).map(|entry| line("del", entry));
    gone.chain(want.difference(has).map(|entry| line("replace", entry))).collect()
}

/// The hardware address of the device of the node with this pod range.
fn hardware_address(pods: Cidr) -> String {
    let [a, b, c, d] = pods.base().octets();
    format!("0e:6d:{a:02x}:{b:02x}:{c:02x}:{d:02x}")
}

async fn read<T: serde::de::DeserializeOwned>(
    netns: &Netns,
    program: &str,
    args: &[&str],
) -> Result<Vec<T>, Error> {
    let text = run(netns, program, args, "", DEADLINE).await?;
    Ok(serde_json::from_str(if text.trim().is_empty() { "[]" } else { &text })?)
}
