//! The pod bridge: the `ip` commands that create or repair it.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use model::Cidr;
use serde::Deserialize;

use super::Network;

/// The MTU when no link has the node's address.
const MTU: u32 = 1500;

/// The name prefix of the pods' ports on the bridge.
const PORT: &str = "pod";

/// One network interface of the node, in the output of `ip -j -d addr`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Link {
    ifname: String,
    flags: Vec<String>,
    mtu: u32,
    master: String,
    addr_info: Vec<Address>,
    linkinfo: Info,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Address {
    local: String,
    prefixlen: u8,
    /// `global`, `link`, `host`
    scope: String,
    /// Whether this is a temporary privacy address, which changes after a few hours.
    temporary: bool,
    /// Whether new connections should not use the address any more.
    deprecated: bool,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Info {
    info_data: BridgeInfo,
    info_slave_data: PortInfo,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct BridgeInfo {
    nf_call_iptables: Option<u8>,
    nf_call_ip6tables: Option<u8>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct PortInfo {
    hairpin: Option<bool>,
}

/// One change of the node's links.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Repair {
    /// What the change is, and why.
    pub(super) text: String,
    /// The lines for `ip -batch`.
    pub(super) lines: Vec<String>,
}

impl Repair {
    fn new(text: String, lines: &[String]) -> Self {
        Self { text, lines: lines.to_vec() }
    }
}

/// The name of the port of the pod with this address.
pub(super) fn port(pod: Ipv4Addr) -> String {
    format!("{PORT}{:08x}", u32::from(pod))
}

/// The pod of a port with this name.
pub(super) fn pod_of(port: &str) -> Option<Ipv4Addr> {
    let digits = port.strip_prefix(PORT).filter(|digits| digits.len() == 8)?;
    u32::from_str_radix(digits, 16).ok().map(Ipv4Addr::from)
}

/// The hardware address for an address of the pod network. It is derived from the address, so that
/// neighbor entries cached for an earlier pod, or for the bridge before it was recreated, stay
/// valid.
pub(super) fn hardware(ip: Ipv4Addr) -> String {
    let [a, b, c, d] = ip.octets();
    format!("02:42:{a:02x}:{b:02x}:{c:02x}:{d:02x}")
}

/// The MTU of the link with the node's own address. Larger pod packets would be lost on the way to
/// other hosts.
pub(super) fn mtu(links: &[Link], node: IpAddr) -> u32 {
    let node = node.to_string();
    let has_address = |link: &&Link| link.addr_info.iter().any(|address| address.local == node);
    // The loopback interface has an MTU of 64 KiB, unlike any other link.
    let is_real = |link: &&Link| !link.flags.iter().any(|flag| flag == "LOOPBACK");
    links.iter().filter(is_real).find(has_address).map_or(MTU, |link| link.mtu)
}

/// The stable IPv6 address on the link with the node's own address.
pub(super) fn ipv6_beside(links: &[Link], node: IpAddr) -> Option<Ipv6Addr> {
    let node = node.to_string();
    let link = links.iter().find(|link| link.addr_info.iter().any(|a| a.local == node))?;
    let lasting = |a: &&Address| a.scope == "global" && !a.temporary && !a.deprecated;
    link.addr_info.iter().filter(lasting).find_map(|a| a.local.parse().ok())
}

/// Whether the bridge exists.
pub(super) fn exists(links: &[Link], want: &Network) -> bool {
    links.iter().any(|link| link.ifname == want.bridge)
}

/// The range that the bridge has instead of the wanted one, and the number of its ports.
pub(super) fn other_range(links: &[Link], want: &Network) -> Option<(Cidr, usize)> {
    let bridge = links.iter().find(|link| link.ifname == want.bridge)?;
    let (other, prefix) = other_address(bridge, want)?;
    let ports = links.iter().filter(|link| link.master == want.bridge).count();
    Some((Cidr::around(other, prefix), ports))
}

/// An address of the bridge that does not belong to the wanted range.
fn other_address(bridge: &Link, want: &Network) -> Option<(Ipv4Addr, u8)> {
    let wanted = (want.pods.gateway(), want.pods.prefix());
    let addresses =
        bridge.addr_info.iter().filter_map(|a| Some((a.local.parse().ok()?, a.prefixlen)));
    addresses.into_iter().find(|address| *address != wanted)
}

/// The changes that the bridge and its ports need.
pub(super) fn repairs(links: &[Link], want: &Network) -> Vec<Repair> {
    let Network { bridge: name, pods, node, ipv6 } = want;
    let mtu = mtu(links, *node);
    let (gateway, prefix) = (pods.gateway(), pods.prefix());
    let mut all = vec![];
    let mut add = |text: String, lines: &[String]| all.push(Repair::new(text, lines));
    let address = format!("addr replace {gateway}/{prefix} dev {name}");
    let up = format!("link set dev {name} up");
    let filtered = format!("link set dev {name} type bridge nf_call_iptables 1");
    match links.iter().find(|link| link.ifname == *name) {
        None => {
            let hardware = hardware(gateway);
            let link = format!("link add {name} address {hardware} mtu {mtu} type bridge");
            add(format!("created bridge {name} ({pods})"), &[link, address, up, filtered]);
        }
        Some(bridge) => {
            if let Some((other, other_prefix)) = other_address(bridge, want) {
                let range = Cidr::around(other, other_prefix);
                let removed = format!("addr del {other}/{other_prefix} dev {name}");
                add(
                    format!("changed the range of {name} to {pods} (was {range})"),
                    &[removed, address],
                );
            } else if bridge.addr_info.iter().all(|a| a.local != gateway.to_string()) {
                add(format!("assigned {name} the address {gateway}"), &[address]);
            }
            if bridge.mtu != mtu {
                let text = format!("set the MTU of {name} to {mtu} to match the node's interface");
                add(text, &[format!("link set dev {name} mtu {mtu}")]);
            }
            if !bridge.flags.iter().any(|flag| flag == "UP") {
                add(format!("brought {name} up"), &[up]);
            }
            if bridge.linkinfo.info_data.nf_call_iptables == Some(0) {
                let text = format!(
                    "enabled iptables for {name} so that Services work between pods on the same node"
                );
                add(text, &[filtered]);
            }
        }
    }
    let bridge = links.iter().find(|link| link.ifname == *name);
    if let Some(range) = ipv6.map(|all| all.embed_range(*pods)) {
        let gateway = range.gateway();
        let has = |a: &Address| a.local.parse() == Ok(gateway);
        if !bridge.is_some_and(|bridge| bridge.addr_info.iter().any(has)) {
            // The address is unique, so duplicate address detection is unnecessary.
            let line = format!("addr replace {gateway}/{} dev {name} nodad", range.prefix());
            add(format!("assigned {name} the address {gateway}"), &[line]);
        }
        if bridge.is_none_or(|b| b.linkinfo.info_data.nf_call_ip6tables != Some(1)) {
            let line = format!("link set dev {name} type bridge nf_call_ip6tables 1");
            add(format!("enabled ip6tables for {name}"), &[line]);
        }
    }
    for link in links {
        let port = &link.ifname;
        let hairpin = format!("link set dev {port} type bridge_slave hairpin on");
        let is_lost = link.master.is_empty() && pod_of(port).is_some_and(|ip| pods.contains(ip));
        if is_lost {
            let lines = [format!("link set dev {port} master {name}"), hairpin];
            add(format!("reattached {port} to {name}"), &lines);
        } else if link.master == *name && link.linkinfo.info_slave_data.hairpin == Some(false) {
            let text = format!(
                "enabled hairpin mode for {port} on {name} so that a pod can reach itself through its Service"
            );
            add(text, &[hairpin]);
        }
    }
    all
}
