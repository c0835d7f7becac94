//! Checks the host for the faults of [`NodeFault`]. Each check has its own task, so that a hanging
//! disk does not hide a stopped Docker.

use std::{io::ErrorKind, net::IpAddr, path::Path, time::Duration};

use agent_core::{
    node_manager::Event,
    node_status::{
        faults::{CHECK_EVERY, NodeFault},
        firewall::{self, PodBridge},
    },
};
use model::Cidr;
use serde_json::Value;
use tokio::{sync::mpsc, time::timeout};

use crate::{
    command::{Netns, run},
    network,
    options::Options,
    runtime::{docker::DockerRuntime, engine::ContainerService},
};

/// The time within which Docker or a tool must answer.
const ANSWER_MAX: Duration = Duration::from_secs(8);

/// Starts the checks, which run until the receiver of their results is dropped.
pub(crate) fn start(options: &Options, docker: &DockerRuntime) -> mpsc::Receiver<Event> {
    let (sender, results) = mpsc::channel(8);
    let checker = Checker {
        options: options.clone(),
        docker: docker.clone(),
        had_address: has_address(options.address),
        sender,
    };
    for fault in [
        NodeFault::RuntimeUnavailable,
        NodeFault::DirectoryNotWritable,
        NodeFault::AddressLost,
        NodeFault::HostFirewall,
    ] {
        supervisor::spawn(checker.clone().repeat(fault));
    }
    results
}

/// Whether an address is one of this host's. True if that cannot be found out.
pub fn has_address(address: IpAddr) -> bool {
    let Ok(interfaces) = nix::ifaddrs::getifaddrs() else { return true };
    interfaces.filter_map(|interface| interface.address).any(|own| {
        own.as_sockaddr_in().is_some_and(|own| own.ip() == address)
            || own.as_sockaddr_in6().is_some_and(|own| own.ip() == address)
    })
}

#[derive(Clone)]
struct Checker {
    options: Options,
    docker: DockerRuntime,
    /// Whether the node's address was on the host at the start. Behind NAT, it never is.
    had_address: bool,
    sender: mpsc::Sender<Event>,
}

impl Checker {
    async fn repeat(self, fault: NodeFault) {
        while timeout(CHECK_EVERY, self.sender.closed()).await.is_err() {
            let result = match fault {
                NodeFault::RuntimeUnavailable => self.runtime().await,
                NodeFault::DirectoryNotWritable => directory(&self.options.dir).await,
                NodeFault::AddressLost => self.address(),
                NodeFault::HostFirewall => self.firewall().await,
                // The Service proxy reports it.
                NodeFault::RulesNotProgrammed => return,
            };
            self.sender.send(Event::HostChecked(fault, result)).await.ok();
        }
    }

    async fn runtime(&self) -> Result<(), String> {
        if let Ok(Some(_)) = timeout(ANSWER_MAX, self.docker.version()).await {
            return Ok(());
        }
        if let Ok(attached) = network::attached_pods() {
            self.sender.send(Event::AttachedPods(attached)).await.ok();
        }
        Err(runtime_problem(&self.options))
    }

    async fn firewall(&self) -> Result<(), String> {
        let name = self.options.bridge.as_str();
        let Some(pods) = pod_range(name) else { return Ok(()) };
        firewall_problem(&Netns::own(), PodBridge { name, pods }).await.map_or(Ok(()), Err)
    }

    fn address(&self) -> Result<(), String> {
        let address = self.options.address;
        if !self.had_address || has_address(address) {
            return Ok(());
        }
        Err(format!(
            "the host no longer has the address {address}: restore it, or correct `address` in agent.yaml and \
             restart the agent"
        ))
    }
}

/// A full disk is not this fault: it is disk pressure, and evictions may end it.
async fn directory(dir: &Path) -> Result<(), String> {
    // Opening fails on a read-only or shut-down file system, and keeps an idle disk idle.
    let mut options = tokio::fs::OpenOptions::new();
    match options.write(true).create(true).truncate(false).open(dir.join(".writable")).await {
        Err(error)
            if !matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) =>
        {
            Err(format!(
                "the agent cannot write to {}: {error}; repair or remount its disk",
                dir.display()
            ))
        }
        _ => Ok(()),
    }
}

/// The addresses of the pods on a bridge; `None` while it has no address.
fn pod_range(bridge: &str) -> Option<Cidr> {
    let mut interfaces =
        nix::ifaddrs::getifaddrs().ok()?.filter(|one| one.interface_name == bridge);
    interfaces.find_map(|one| {
        let mask = u32::from(one.netmask?.as_sockaddr_in()?.ip());
        Some(Cidr::around(one.address?.as_sockaddr_in()?.ip(), mask.count_ones().try_into().ok()?))
    })
}

/// `None` also on a host without `nft`, which then has loaded no such chain.
pub(crate) async fn firewall_problem(netns: &Netns, bridge: PodBridge<'_>) -> Option<String> {
    let (chains, mut problems) = (nft_list(netns, &["chains"]).await?, Vec::new());
    for [family, table] in firewall::foreign_tables(&chains) {
        let listing = nft_list(netns, &["table", family, table]).await;
        problems.extend(listing.iter().flat_map(|listing| firewall::problems(listing, bridge)));
    }
    (!problems.is_empty()).then(|| problems.join("; "))
}

/// The elements of named sets are left out: a block list may have millions.
async fn nft_list(netns: &Netns, what: &[&str]) -> Option<Value> {
    let text = run(netns, "nft", &[&["-j", "-t", "list"], what].concat(), "", ANSWER_MAX).await;
    serde_json::from_str(&text.ok()?).ok()
}

/// The message for a container runtime that does not answer.
pub(crate) fn runtime_problem(options: &Options) -> String {
    format!("Docker does not answer at {}: see `systemctl status docker`", options.docker.display())
}
