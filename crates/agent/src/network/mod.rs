//! The network of a node's pods, and the host settings that it needs to carry traffic.
//!
//! In: the wanted bridge. Out: the bridge, the pods' connections to it, the settings in the kernel,
//! and a message for each change. The bridge belongs to the agent, not to the container engine.
//! Called before pods start, when a pod starts, and by the loop of [`proxy`].

pub mod balancer;
mod bridge;
pub mod conntrack;
pub mod dns;
pub mod encryption;
mod flush_watch;
pub mod iptables;
pub mod nftables;
pub mod paths;
pub mod proxy;
pub use agent_core::network::reach;
pub mod routes;
pub(crate) mod steering;
pub mod tunnel;
pub(super) mod veth;

use std::{
    fs, io,
    net::{IpAddr, Ipv6Addr},
    path::Path,
    time::Duration,
};

use model::Cidr;

use self::bridge::{Link, Repair};
use super::command::{CommandError, Netns, blocking, run};

/// Maximum time for one call to Docker or the kernel; creating a network takes 33 to 151 ms.
pub(crate) const DEADLINE: Duration = Duration::from_secs(20);

/// The network of the pods.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Network {
    /// The name of the bridge, at most 15 characters (`podbr0`), and of the network in Docker.
    pub bridge: String,
    /// The node's pod range; its first address is the gateway.
    pub pods: Cidr,
    /// The range of the IPv6 addresses of all pods of the cluster; `None` without such addresses.
    pub ipv6: Option<Cidr<Ipv6Addr>>,
    /// The node's own address; its link determines the pods' MTU.
    pub node: IpAddr,
}

/// An error while creating the network or connecting a pod to it.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The container engine rejected the request or was unreachable.
    #[error("{what}")]
    Engine {
        /// The request that failed.
        what: String,
        /// The engine's error.
        #[source]
        cause: Box<dyn std::error::Error + Send + Sync>,
    },
    /// Docker did not respond.
    #[error("{what}: Docker did not respond within {DEADLINE:?}")]
    TimedOut {
        /// The request that got no response.
        what: String,
    },
    /// The bridge has a different range and is in use by pods.
    #[error(
        "the pod network {bridge} has range {found} instead of {wanted} and is in use by {pods} pods; remove them \
         so that it can be recreated"
    )]
    InUse {
        /// The name of the bridge.
        bridge: String,
        /// The range of the existing network.
        found: String,
        /// The wanted range.
        wanted: Cidr,
        /// The number of pods in the network.
        pods: usize,
    },
    /// The sandbox exited, or is still in the node's network namespace.
    #[error(
        "the pod sandbox could not create its network namespace; check whether a security module on this node \
         denies it"
    )]
    NoNamespace,
    /// The kernel rejected a setting of the pod.
    #[error("cannot set sysctl {name} to {value:?}: {cause}")]
    Sysctl {
        /// The name of the setting.
        name: String,
        /// The value that the pod requests.
        value: String,
        /// The kernel's error.
        cause: io::Error,
    },
    /// A tool of the host failed.
    #[error(transparent)]
    Command(#[from] CommandError),
    /// `ip -j` printed something unexpected.
    #[error("ip -j addr: {0}; iproute2 4.18 or newer is required")]
    Json(#[from] serde_json::Error),
}

/// Creates the bridge, unless it exists with the wanted settings. Returns a description of each
/// change.
pub(crate) async fn ensure_bridge(netns: &Netns, want: &Network) -> Result<Vec<String>, Error> {
    let mut changes = vec![];
    let links = links(netns).await?;
    if let Some((found, pods)) = bridge::other_range(&links, want).filter(|(_, pods)| *pods > 0) {
        let (bridge, found, wanted) = (want.bridge.clone(), found.to_string(), want.pods);
        return Err(Error::InUse { bridge, found, wanted, pods });
    }
    load_filter(netns).await?;
    for Repair { text, lines } in bridge::repairs(&links, want) {
        run(netns, "ip", &["-batch", "-"], &lines.join("\n"), DEADLINE).await?;
        changes.push(text);
    }
    if let Some(problem) = open_firewalld(netns, &want.bridge).await {
        tracing::warn!(
            event = "network",
            problem,
            "cannot configure firewalld for the pod bridge; pod traffic may be blocked"
        );
    }
    Ok(changes)
}

/// If firewalld is running, adds the bridge to a zone that accepts everything, because the default
/// zone rejects pod traffic. Docker has such a zone for its own bridges. Returns a problem, if any.
async fn open_firewalld(netns: &Netns, bridge: &str) -> Option<String> {
    let change = format!("--change-interface={bridge}");
    for zone in ["--zone=docker", "--zone=trusted"] {
        match run(netns, "firewall-cmd", &[zone, &change], "", DEADLINE).await {
            Ok(_) | Err(CommandError::Missing(_)) => return None,
            Err(CommandError::Failed { stderr, .. }) if stderr.contains("INVALID_ZONE") => {}
            // It does not run, or is not installed in that namespace.
            Err(CommandError::Failed { stderr, .. })
                if ["not running", "No such file"].iter().any(|text| stderr.contains(text)) =>
            {
                return None;
            }
            Err(cause) => return Some(format!("firewalld may block pod traffic: {cause}")),
        }
    }
    None
}

/// Removes the bridge, if it exists.
pub(crate) async fn remove_bridge(netns: &Netns, bridge: &str) -> Result<(), Error> {
    match run(netns, "ip", &["link", "del", "dev", bridge], "", DEADLINE).await {
        Err(CommandError::Failed { stderr, .. }) if stderr.contains("Cannot find device") => Ok(()),
        result => Ok(result.map(drop)?),
    }
}

/// The addresses of the pods whose network namespace exists.
pub(crate) fn attached_pods() -> nix::Result<std::collections::BTreeSet<std::net::Ipv4Addr>> {
    Ok(nix::ifaddrs::getifaddrs()?
        .filter_map(|link| bridge::pod_of(&link.interface_name))
        .collect())
}

/// The MTU for pods.
pub(crate) async fn mtu(netns: &Netns, want: &Network) -> Result<u32, Error> {
    Ok(bridge::mtu(&links(netns).await?, want.node))
}

/// The IPv6 address at which other hosts reach the node, if it has one: on the same link as its own
/// address.
pub(crate) async fn ipv6_of_node(netns: &Netns, node: IpAddr) -> Result<Option<Ipv6Addr>, Error> {
    Ok(bridge::ipv6_beside(&links(netns).await?, node))
}

async fn links(netns: &Netns) -> Result<Vec<Link>, Error> {
    let text = run(netns, "ip", &["-j", "-d", "addr", "show"], "", DEADLINE).await?;
    Ok(serde_json::from_str(&text)?)
}

/// A kernel setting that connections between pods need.
struct Setting {
    path: &'static str,
    /// The connections that fail without the setting.
    why: &'static str,
}

const SETTINGS: [Setting; 2] = [
    Setting { path: "/proc/sys/net/ipv4/ip_forward", why: "pods can reach other nodes" },
    Setting {
        path: "/proc/sys/net/ipv4/conf/all/route_localnet",
        why: "node ports are reachable on 127.0.0.1",
    },
];

/// The setting that sends the packets of all bridges through iptables.
const FILTER_ALL: &str = "/proc/sys/net/bridge/bridge-nf-call-iptables";

/// Enables IPv6 forwarding. The node could then lose its default route, because a router ignores
/// router advertisements, so links that accept them are configured to keep doing so.
fn forward_ipv6(checked: &mut HostCheck) {
    const FORWARDING: Setting = Setting {
        path: "/proc/sys/net/ipv6/conf/all/forwarding",
        why: "pods can reach other nodes over IPv6",
    };
    if fs::read_to_string(FORWARDING.path).is_ok_and(|value| value.trim() == "1") {
        return;
    }
    let links = fs::read_dir("/proc/sys/net/ipv6/conf").into_iter().flatten().flatten();
    for path in links.map(|link| link.path().join("accept_ra")) {
        let takes_routes = fs::read_to_string(&path).is_ok_and(|value| value.trim() == "1");
        match takes_routes.then(|| fs::write(&path, "2")) {
            None => {}
            Some(Ok(())) => checked
                .changed
                .push(format!("set {} to 2, so that the node keeps its routes", path.display())),
            Some(Err(cause)) => {
                let text = format!("{} must be 2: {cause}; IPv6 remains disabled", path.display());
                return checked.problems.push(text);
            }
        }
    }
    correct(&FORWARDING, checked);
}

/// The result of [`ensure_host`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostCheck {
    /// A message for each changed setting.
    pub changed: Vec<String>,
    /// A message for each setting that could not be changed.
    pub problems: Vec<String>,
}

/// Checks and corrects the bridge and the host settings that the pod network needs: forwarding,
/// node ports on 127.0.0.1, iptables for bridged packets, the bridge's address and MTU, and the
/// pods' ports with hairpin mode on each. A deleted bridge is recreated.
pub async fn ensure_host(netns: &Netns, want: &Network) -> Result<HostCheck, Error> {
    load_filter(netns).await?;
    let has_ipv6 = want.ipv6.is_some();
    let mut checked = blocking(netns, "sysctl", DEADLINE, move || {
        let mut checked = HostCheck::default();
        SETTINGS.iter().for_each(|setting| correct(setting, &mut checked));
        if has_ipv6 {
            forward_ipv6(&mut checked);
        }
        if !Path::new(FILTER_ALL).exists() {
            let text = "kernel module br_netfilter is missing, so Services do not work between pods on the same node";
            checked.problems.push(text.to_owned());
        }
        checked
    })
    .await?;
    let links = links(netns).await?;
    for Repair { text, lines } in bridge::repairs(&links, want) {
        match run(netns, "ip", &["-batch", "-"], &lines.join("\n"), DEADLINE).await {
            Ok(_) => checked.changed.push(text),
            // The pod may have terminated meanwhile; a port that still exists is found again at the
            // next check.
            Err(CommandError::Failed { stderr, .. }) if stderr.contains("Cannot find device") => {}
            Err(cause) => checked.problems.push(format!("bridge repair failed ({text}): {cause}")),
        }
    }
    if !bridge::exists(&links, want) {
        checked.problems.extend(open_firewalld(netns, &want.bridge).await);
    }
    Ok(checked)
}

/// Loads the kernel module that sends bridged packets through iptables. It starts enabled for all
/// bridges, which would cut off virtual machines on other bridges, so it is disabled again; the pod
/// bridge has its own setting.
async fn load_filter(netns: &Netns) -> Result<(), Error> {
    let path = Path::new(FILTER_ALL);
    if path.exists() {
        return Ok(());
    }
    // [`ensure_host`] reports a missing module.
    drop(run(&Netns::own(), "modprobe", &["br_netfilter"], "", DEADLINE).await);
    if path.exists() {
        drop(blocking(netns, "sysctl", DEADLINE, || fs::write(FILTER_ALL, "0")).await?);
    }
    Ok(())
}

fn correct(setting: &Setting, checked: &mut HostCheck) {
    let Setting { path, why } = setting;
    let set = || -> io::Result<bool> {
        if fs::read_to_string(path)?.trim() == "1" {
            return Ok(false);
        }
        fs::write(path, "1")?;
        Ok(true)
    };
    match set() {
        Ok(false) => {}
        Ok(true) => checked.changed.push(format!("set {path} to 1, so that {why}")),
        Err(cause) => checked.problems.push(format!("{path} must be 1, so that {why}: {cause}")),
    }
}
