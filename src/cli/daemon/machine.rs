//! The machine that the subcommands run on.

use std::{net::SocketAddr, path::Path};

pub(crate) use daemon::host::{node_name, now};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::{
    agent,
    agent_core::{MachineFacts, NodeFacts},
    cli::Error,
    controllers::cluster::server_node::ServerMachine,
};

/// A random id for a new cluster.
pub(crate) fn random_id() -> String {
    format!("{:016x}", rand::random::<u64>())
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

/// Whether systemd is shutting down the host; false without systemd.
pub(crate) async fn shuts_down() -> bool {
    let state = tokio::process::Command::new("systemctl").arg("is-system-running").output().await;
    state.is_ok_and(|state| state.stdout.trim_ascii() == b"stopping")
}

/// Information about the host of a server that is reachable at this address.
pub(crate) fn facts(at: SocketAddr) -> anyhow::Result<MachineFacts> {
    Ok(agent::facts::find(node_name()?, at.ip(), "", Path::new("/"), at.port()))
}

/// The machine as a node of the cluster.
pub(crate) fn of_server(facts: &MachineFacts) -> ServerMachine {
    let NodeFacts { name, ip, cpu_milli, memory_bytes, .. } = facts.node.clone();
    let (info, port) = (facts.info.clone(), facts.port);
    ServerMachine { node: name, ip, port, info, cpu_milli, memory_bytes }
}

/// The runtime in which a subcommand runs its tasks.
pub(crate) fn runtime() -> Result<tokio::runtime::Runtime, Error> {
    tokio::runtime::Runtime::new()
        .map_err(|e| Error::ours(format!("cannot start the async runtime: {e}")))
}

/// Reads a file that a user has saved, in UTF-8 or UTF-16 and with any line ends.
pub(crate) fn read_text(path: &Path) -> std::io::Result<String> {
    let text = crate::model::text::decode_lines(&std::fs::read(path)?);
    text.map_err(|error| std::io::Error::other(error.to_string()))
}

/// Writes a file that only its owner can read, creating its directory if necessary.
pub(crate) fn write(path: &Path, bytes: &[u8]) -> Result<(), Error> {
    Ok(daemon::host::write(path, bytes)?)
}

/// Whether this process runs as root.
pub(crate) fn is_root() -> bool {
    use std::os::unix::fs::MetadataExt;
    std::fs::metadata("/proc/self").is_ok_and(|own| own.uid() == 0)
}
