//! Inspects the Docker daemon of a host before it becomes a node.

use std::{path::Path, time::Duration};

use agent_core::node_status::preflight::Engine;
use bollard::Docker;
use tokio::time::timeout;

/// Reads the daemon's version and settings, and waits up to `limit` for each response.
pub(crate) async fn inspect_daemon(socket: &Path, limit: Duration) -> Result<Engine, String> {
    let socket = socket.display().to_string();
    let docker = Docker::connect_with_unix(&socket, limit.as_secs(), bollard::API_DEFAULT_VERSION);
    let docker = docker.map_err(|e| e.to_string())?;
    let info = timeout(limit, docker.info()).await;
    let info = info
        .map_err(|_| format!("{socket} is not responding"))?
        .map_err(|e| format!("{socket}: {e}"))?;
    let has_selinux = info.security_options.iter().flatten().any(|o| o.contains("name=selinux"));
    let version = timeout(limit, docker.version()).await;
    let version = version
        .map_err(|_| format!("{socket} is not responding"))?
        .map_err(|e| format!("{socket}: {e}"))?;
    Ok(Engine {
        is_podman: version.components.iter().flatten().any(|part| part.name.contains("Podman")),
        version: info.server_version.unwrap_or_default(),
        limits_memory: info.memory_limit != Some(false),
        root: info.docker_root_dir.unwrap_or_default(),
        has_selinux,
    })
}
