//! The machine that the verbs run on.

use std::{
    fs,
    net::SocketAddr,
    path::Path,
    time::{SystemTime, UNIX_EPOCH},
};

use anyhow::Context;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::{
    agent,
    agent_core::{MachineFacts, NodeFacts},
    cli::Error,
    controllers::cluster::server_node::ServerMachine,
    model::{NodeName, Timestamp},
    pki::write_private,
};

/// The wall clock.
pub(crate) fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// A random id for a new cluster.
pub(crate) fn random_id() -> String {
    format!("{:016x}", rand::random::<u64>())
}

/// The machine's host name in the form of a node's name.
pub(crate) fn node_name() -> anyhow::Result<NodeName> {
    let host = fs::read_to_string("/proc/sys/kernel/hostname").context("host name")?;
    let plain = |c: char| if c.is_ascii_alphanumeric() || c == '.' { c } else { '-' };
    let name: String = host.trim().to_lowercase().chars().map(plain).collect();
    Ok(NodeName::new(name.trim_matches(['-', '.'])))
}

/// The machine's own id, which distinguishes machines of the same name; empty when there is none.
pub(crate) fn machine_id() -> String {
    fs::read_to_string("/etc/machine-id").unwrap_or_default().trim().to_owned()
}

/// A token that is cancelled when the process is asked to end (SIGTERM, SIGINT).
pub(crate) fn terminated() -> anyhow::Result<CancellationToken> {
    let (mut term, mut int) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let token = CancellationToken::new();
    let cancelled = token.clone();
    tokio::spawn(async move {
        tokio::select! {
            _ = term.recv() => {}
            _ = int.recv() => {}
        }
        cancelled.cancel();
    });
    Ok(token)
}

/// Whether systemd is shutting the machine down; not where there is none.
pub(crate) async fn shuts_down() -> bool {
    let state = tokio::process::Command::new("systemctl").arg("is-system-running").output().await;
    state.is_ok_and(|state| state.stdout.trim_ascii() == b"stopping")
}

/// The facts of the machine of a server, which others reach at this address.
pub(crate) fn facts(at: SocketAddr) -> anyhow::Result<MachineFacts> {
    Ok(agent::facts::find(node_name()?, at.ip(), "", Path::new("/"), at.port()))
}

/// The machine as a node of the cluster.
pub(crate) fn of_server(facts: &MachineFacts) -> ServerMachine {
    let NodeFacts { name, ip, cpu_milli, memory_bytes, .. } = facts.node.clone();
    let (info, port) = (facts.info.clone(), facts.port);
    ServerMachine { node: name, ip, port, info, cpu_milli, memory_bytes }
}

/// The runtime in which a verb runs its tasks.
pub(crate) fn runtime() -> Result<tokio::runtime::Runtime, Error> {
    tokio::runtime::Runtime::new().map_err(|e| Error::ours(format!("no runtime: {e}")))
}

/// Writes a file that only its owner may read, and makes its folder when there is none.
pub(crate) fn write(path: &Path, bytes: &[u8]) -> Result<(), Error> {
    let written = path.parent().map_or(Ok(()), fs::create_dir_all);
    let written = written.and_then(|()| write_private(path, bytes));
    written.map_err(|e| Error::ours(format!("{}: {e}", path.display())))
}
