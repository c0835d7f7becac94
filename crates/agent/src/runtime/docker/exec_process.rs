//! Ends a command that runs in a container, for which Docker has no request.

use nix::{
    sys::signal::{Signal, kill as signal_process, killpg},
    unistd::{Pid, getpgid},
};

/// Kills a process of a container, with the processes that it has started. Does nothing unless the
/// process is in the container's cgroup: Docker's pid means another process in another pid
/// namespace.
pub(super) fn kill(pid: i64, container: &str) {
    let Ok(pid) = i32::try_from(pid).map(Pid::from_raw) else { return };
    let groups = std::fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
    if container.is_empty() || !groups.contains(container) {
        return;
    }
    // The runtime makes each command the leader of a process group.
    let killed = if getpgid(Some(pid)) == Ok(pid) {
        killpg(pid, Signal::SIGKILL)
    } else {
        signal_process(pid, Signal::SIGKILL)
    };
    if let Err(error) = killed {
        tracing::debug!(event = "command not killed", container, %error);
    }
}
