//! Redirects a port inside a pod's network namespace to the agent.

use std::{
    fs::{self, File},
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    os::{fd::AsRawFd, unix::fs::MetadataExt},
    time::Duration,
};

use agent_core::pod::{replica::PROXY_PORT, state::labels};
use futures_util::future::BoxFuture;
use replication::PodNetwork;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::{
    command::{self, Netns},
    runtime::engine::ContainerInfo,
};

/// Maximum time for a tool, and for a connection.
const DEADLINE: Duration = Duration::from_secs(10);

/// The number of connections that may wait for the proxy.
const BACKLOG: u32 = 1024;

/// The chain in both tables.
const CHAIN: &str = "MAINSTAY-REPLICA";

pub(super) struct SandboxNetwork {
    id: String,
    /// Holds the namespace, because the sandbox's process ID may be reused.
    namespace: File,
    /// The addresses at which the application may listen.
    addresses: Vec<IpAddr>,
}

impl SandboxNetwork {
    /// `None` for a sandbox in the node's own network, whose rules must never be touched.
    pub(super) fn open(sandbox: &ContainerInfo) -> io::Result<Option<Self>> {
        let namespace = File::open(format!("/proc/{}/ns/net", sandbox.pid))?;
        let is_own = namespace.metadata()?.ino() != fs::metadata(Netns::own().file())?.ino();
        let own = [labels::IP, labels::IP6]
            .into_iter()
            .filter_map(|name| sandbox.labels.get(name)?.parse().ok());
        let addresses = [Ipv4Addr::LOCALHOST.into()].into_iter().chain(own).collect();
        Ok(is_own.then(|| Self {
            id: format!("{}/{}", sandbox.id, sandbox.pid),
            namespace,
            addresses,
        }))
    }

    fn netns(&self) -> Netns {
        Netns::at(format!("/proc/{}/fd/{}", std::process::id(), self.namespace.as_raw_fd()))
    }

    fn has_ipv6(&self) -> bool {
        self.addresses.iter().any(IpAddr::is_ipv6)
    }

    async fn socket(&self, address: IpAddr) -> io::Result<TcpSocket> {
        let create = if address.is_ipv4() { TcpSocket::new_v4 } else { TcpSocket::new_v6 };
        command::blocking(&self.netns(), "socket", DEADLINE, create)
            .await
            .map_err(io::Error::other)?
    }

    /// Redirects a port, or none. Rules that the pod has made itself stay.
    async fn program(&self, port: Option<u16>) -> io::Result<()> {
        let netns = self.netns();
        for (family, is_required) in [("iptables", true), ("ip6tables", self.has_ipv6())] {
            let loading = async {
                let saved =
                    command::run(&netns, &format!("{family}-save"), &[], "", DEADLINE).await?;
                command::run(
                    &netns,
                    &format!("{family}-restore"),
                    &["--wait", "--noflush"],
                    &rules(port, &saved),
                    DEADLINE,
                )
                .await
            };
            // A pod without an IPv6 address may still have a link-local one.
            if let (Err(error), true) = (loading.await, is_required) {
                return Err(io::Error::other(error));
            }
        }
        Ok(())
    }
}

/// The input of `iptables-restore`. The filter ends connections from before the redirection.
fn rules(port: Option<u16>, saved: &str) -> String {
    let table = |table: &str, hook: &str, target: &str| {
        let jump = format!("{hook} -j {CHAIN}\n");
        let jump = if saved.contains(&jump) { String::new() } else { format!("-I {jump}") };
        let rule =
            port.map(|port| format!("-A {CHAIN} ! -i lo -p tcp --dport {port} -j {target}\n"));
        // A NetworkPolicy that allows every port but the application's must not open the proxy.
        let direct = format!(
            "-A {CHAIN} ! -i lo -p tcp --dport {PROXY_PORT} -m conntrack ! --ctstate DNAT -j DROP\n"
        );
        let rule = rule.map(|rule| if table == "filter" { rule + &direct } else { rule });
        format!("*{table}\n:{CHAIN} - [0:0]\n{jump}{}COMMIT\n", rule.unwrap_or_default())
    };
    table("filter", "INPUT", "REJECT --reject-with tcp-reset")
        + &table("nat", "PREROUTING", &format!("REDIRECT --to-ports {PROXY_PORT}"))
}

impl PodNetwork for SandboxNetwork {
    fn id(&self) -> &str {
        &self.id
    }

    fn intercept(&self, port: u16) -> BoxFuture<'_, io::Result<TcpListener>> {
        Box::pin(async move {
            let any: IpAddr = if self.has_ipv6() {
                Ipv6Addr::UNSPECIFIED.into()
            } else {
                Ipv4Addr::UNSPECIFIED.into()
            };
            let socket = self.socket(any).await?;
            socket.set_reuseaddr(true)?;
            socket.bind((any, PROXY_PORT).into())?;
            let listener = socket.listen(BACKLOG)?;
            self.program(Some(port)).await.map(|()| listener)
        })
    }

    fn release(&self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(self.program(None))
    }

    fn connect(&self, port: u16) -> BoxFuture<'_, io::Result<TcpStream>> {
        Box::pin(async move {
            let mut result = Err(io::ErrorKind::ConnectionRefused.into());
            for address in &self.addresses {
                let connecting = self.socket(*address).await?.connect((*address, port).into());
                result = tokio::time::timeout(DEADLINE, connecting).await?;
                if result.is_ok() {
                    break;
                }
            }
            result
        })
    }
}
