//! Connects the network namespace of a pod to the bridge.
//!
//! Each pod has a veth pair: `eth0` in the pod, and a bridge port whose name is derived from the
//! pod's address. The kernel removes both with the pod's namespace, which a connection into the pod
//! may keep alive after the pod has ended. The port is set up last, so a port that is up belongs to
//! a connected pod.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::{Ipv4Addr, Ipv6Addr},
    path::PathBuf,
    time::Duration,
};

use nix::{
    ifaddrs::{InterfaceAddress, InterfaceAddressIterator, getifaddrs},
    net::if_::InterfaceFlags,
};
use tokio::time::{Instant, sleep};

use super::{DEADLINE, Error, Network, bridge};
use crate::command::{CommandError, Netns, blocking, run};

/// Maximum time that the sandbox needs for its own network namespace after Docker has started it.
const UNSHARE: Duration = Duration::from_secs(10);

/// The time between two checks of the sandbox's namespace.
const POLL: Duration = Duration::from_millis(1);

/// The settings that Docker applies to containers on a bridge: unprivileged processes can bind any
/// port and send pings.
const SYSCTLS: [(&str, &str); 2] =
    [("net.ipv4.ip_unprivileged_port_start", "0"), ("net.ipv4.ping_group_range", "0 2147483647")];

/// For a pod without an IPv6 address: only the loopback interface has IPv6 addresses.
const WITHOUT_IPV6: [(&str, &str); 1] = [("net.ipv6.conf.default.disable_ipv6", "1")];

/// For a pod with an IPv6 address: its neighbors cannot give it routes or further addresses.
const WITH_IPV6: [(&str, &str); 3] = [
    ("net.ipv6.conf.default.disable_ipv6", "0"),
    ("net.ipv6.conf.default.accept_ra", "0"),
    ("net.ipv6.conf.default.accept_dad", "0"),
];

/// The network of one pod.
#[derive(Clone, Debug)]
pub(crate) struct VethConfig {
    /// The process of the pod's sandbox.
    pub(crate) process: i64,
    /// The pod's address.
    pub(crate) ip: Ipv4Addr,
    /// The pod's IPv6 address, if it has one.
    pub(crate) ip6: Option<Ipv6Addr>,
    /// The pod's sysctls; only network sysctls (`net.`) are applied here.
    pub(crate) sysctls: BTreeMap<String, String>,
}

/// Whether a setting belongs to the network namespace of a pod.
pub(crate) fn is_of_network(sysctl: &str) -> bool {
    sysctl.starts_with("net.") || sysctl.starts_with("net/")
}

/// The node's interfaces that are up; `None` when the kernel does not list them.
pub(crate) struct Interfaces(Option<BTreeSet<String>>);

impl Interfaces {
    /// Reads the list.
    pub(crate) fn read() -> Self {
        let is_on = |i: &InterfaceAddress| i.flags.contains(InterfaceFlags::IFF_UP);
        let names = |all: InterfaceAddressIterator| all.filter(is_on).map(|i| i.interface_name);
        Self(getifaddrs().ok().map(|all| names(all).collect()))
    }

    /// Whether the pod with this address is connected.
    pub(crate) fn has_port_of(&self, pod: Ipv4Addr) -> bool {
        self.0.as_ref().is_none_or(|names| names.contains(&bridge::port(pod)))
    }
}

/// The name of the port of the pod with this address.
pub(crate) fn port(pod: Ipv4Addr) -> String {
    bridge::port(pod)
}

/// Connects a pod to the bridge, after its sandbox has created its network namespace. `host` is the
/// namespace of the bridge. An older veth pair for the same address is removed.
pub(crate) async fn connect(
    host: &Netns,
    network: &Network,
    mtu: u32,
    veth_config: VethConfig,
) -> Result<(), Error> {
    let VethConfig { process, ip, ip6, sysctls } = veth_config;
    let inner = Netns::at(own_namespace(process).await?);
    let has_ipv6 = ip6.is_some();
    blocking(&inner, "sysctl", DEADLINE, move || set(&sysctls, has_ipv6)).await??;
    let (port, outer) = (bridge::port(ip), host.file());
    let (hardware, prefix) = (bridge::hardware(ip), network.pods.prefix());
    let gateway = network.pods.gateway();
    let mut lines = format!(
        "link add eth0 address {hardware} mtu {mtu} type veth peer name {port} mtu {mtu} netns {}\n\
         link set dev lo up\naddr add {ip}/{prefix} broadcast + dev eth0\nlink set dev eth0 up\n\
         route add default via {gateway}\n",
        outer.display()
    );
    if let Some((ip, all)) = ip6.zip(network.ipv6) {
        let range = all.embed_range(network.pods);
        let (prefix, gateway) = (range.prefix(), range.gateway());
        lines += &format!(
            "addr add {ip}/{prefix} dev eth0 nodad\nroute add ::/0 via {gateway} dev eth0\n"
        );
    }
    let lay = || run(&inner, "ip", &["-batch", "-"], &lines, DEADLINE);
    match lay().await {
        Err(CommandError::Failed { stderr, .. }) if stderr.contains("File exists") => {
            // It was left by a killed agent, or by a pod that just terminated.
            disconnect(host, ip).await?;
            lay().await?;
        }
        result => drop(result?),
    }
    let name = &network.bridge;
    let lines = format!(
        "link set dev {port} master {name}\nlink set dev {port} type bridge_slave hairpin on\n\
         link set dev {port} up\n"
    );
    run(host, "ip", &["-batch", "-"], &lines, DEADLINE).await?;
    Ok(())
}

/// Removes the veth pair of the pod with this address, if it still exists.
pub(crate) async fn disconnect(host: &Netns, ip: Ipv4Addr) -> Result<(), Error> {
    match run(host, "ip", &["link", "del", "dev", &bridge::port(ip)], "", DEADLINE).await {
        Err(CommandError::Failed { stderr, .. }) if stderr.contains("Cannot find device") => Ok(()),
        result => Ok(result.map(drop)?),
    }
}

/// Waits until the sandbox has its own network namespace. Its process drops all capabilities after
/// creating the namespace, so a process without capabilities has one.
async fn own_namespace(process: i64) -> Result<PathBuf, Error> {
    let until = Instant::now() + UNSHARE;
    loop {
        let status = fs::read_to_string(format!("/proc/{process}/status"));
        let status = status.map_err(|_| Error::NoNamespace)?;
        let permitted = status.lines().find_map(|line| line.strip_prefix("CapPrm:"));
        if permitted.is_some_and(|bits| bits.trim().bytes().all(|bit| bit == b'0')) {
            return Ok(PathBuf::from(format!("/proc/{process}/ns/net")));
        }
        if Instant::now() >= until {
            return Err(Error::NoNamespace);
        }
        sleep(POLL).await;
    }
}

/// Applies the pod's network sysctls in its namespace.
fn set(sysctls: &BTreeMap<String, String>, has_ipv6: bool) -> Result<(), Error> {
    let of_ipv6 = if has_ipv6 { &WITH_IPV6[..] } else { &WITHOUT_IPV6 };
    for (name, value) in SYSCTLS.iter().chain(of_ipv6) {
        // An old kernel, or one without IPv6, lacks some of them.
        drop(fs::write(path_of(name), value));
    }
    let own = sysctls.iter().filter(|(name, _)| is_of_network(name));
    own.into_iter().try_for_each(|(name, value)| {
        fs::write(path_of(name), value).map_err(|cause| Error::Sysctl {
            name: name.clone(),
            value: value.clone(),
            cause,
        })
    })
}

/// The file of a setting. The first separator of a name, a dot or a slash, separates its parts; the
/// other one stands for a dot in a part (`sysctl.d`(5)).
fn path_of(name: &str) -> PathBuf {
    let has_dots = name.find(['.', '/']).is_some_and(|at| name[at..].starts_with('.'));
    let swap = |letter| match letter {
        '.' => '/',
        '/' => '.',
        other => other,
    };
    let path = if has_dots { name.chars().map(swap).collect() } else { name.to_owned() };
    PathBuf::from("/proc/sys").join(path)
}
