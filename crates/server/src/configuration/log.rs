//! Converts the settings of the Raft log, and the address of this server in it.

use std::{net::SocketAddr, path::Path, time::Duration};

use config::ServerConfig;

use crate::PKI;

/// The directory of a server's Raft log.
pub(crate) const LOG: &str = "log";

/// The address at which other servers reach this one: the configured address, or else the listening
/// one; loopback if that is a wildcard.
pub(crate) fn advertised(config: &ServerConfig, listening: SocketAddr) -> SocketAddr {
    match config.advertise {
        Some(address) if address.port() == 0 => SocketAddr::new(address.ip(), listening.port()),
        Some(address) => address,
        None if listening.ip().is_unspecified() => {
            SocketAddr::from(([127, 0, 0, 1], listening.port()))
        }
        None => listening,
    }
}

pub(crate) fn raft_config(dir: &Path, config: &ServerConfig, address: SocketAddr) -> raft::Config {
    raft::Config {
        heartbeat: Duration::from_millis(config.raft.heartbeat_ms),
        election_min: Duration::from_millis(config.raft.election_ms_min),
        election_max: Duration::from_millis(config.raft.election_ms_max),
        accept_loss: config.accept_loss,
        key_file: log_keys(dir, config),
        ..raft::Config::new(dir.join(LOG), address.to_string())
    }
}

/// The Raft log's keys are stored separately, so that a copy of its directory alone cannot be
/// decrypted.
fn log_keys(dir: &Path, config: &ServerConfig) -> raft::KeyFile {
    match &config.raft.key_file {
        Some(path) => raft::KeyFile { path: path.clone(), is_own: false },
        None => raft::KeyFile { path: dir.join(PKI).join("log.key"), is_own: true },
    }
}
