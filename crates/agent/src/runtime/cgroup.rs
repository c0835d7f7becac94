//! The cgroup of a pod with pod-level limits (`spec.resources`).
//!
//! The engine creates the containers' own cgroups in it. The engine's cgroup driver (the engine
//! itself or systemd) decides how the pod's cgroup is named and limited.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use agent_core::pod::resources::{CPU_PERIOD_US, Limits};

use crate::command::{CommandError, Netns, run};

/// The cgroup mount point.
const ROOT: &str = "/sys/fs/cgroup";

/// The parent of the pods' cgroups.
const PARENT: &str = "mainstay";

/// Where systemd keeps the limits of slices until the host restarts.
const SLICES: &str = "/run/systemd/system.control";

/// Maximum time for one call of `systemctl`.
const DEADLINE: Duration = Duration::from_secs(20);

/// The cgroup driver of an engine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Manager {
    /// The engine creates directories in the kernel's file system (`cgroupfs`).
    #[default]
    Engine,
    /// The engine requests a scope in a slice from systemd.
    Systemd,
}

/// The reason why a pod has no cgroup with its limits.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The kernel rejected a group or a limit.
    #[error("cannot set pod-level resource limits: {path}: {cause}")]
    Kernel {
        /// The file.
        path: String,
        /// The kernel's error.
        cause: io::Error,
    },
    /// systemd rejected a limit.
    #[error("cannot set pod-level resource limits: {0}")]
    Systemd(#[from] CommandError),
}

impl Manager {
    /// Reads the engine's setting.
    pub(crate) fn of(driver: Option<&str>) -> Self {
        if driver == Some("systemd") { Self::Systemd } else { Self::Engine }
    }

    /// The name of a pod's group, in the form that the engine expects.
    pub(crate) fn group(self, uid: &str) -> String {
        match self {
            Self::Engine => format!("/{PARENT}/pod{uid}"),
            // In a slice name, a hyphen introduces a nested slice.
            Self::Systemd => format!("{PARENT}-pod{}.slice", uid.replace('-', "_")),
        }
    }

    /// Creates a pod's cgroup with these limits, or updates them.
    pub(crate) async fn limit(self, uid: &str, limits: &Limits) -> Result<(), Error> {
        let group = self.group(uid);
        if self == Self::Engine {
            return limit_directory(Path::new(ROOT), group.trim_start_matches('/'), limits);
        }
        let set = properties(limits);
        let mut args = vec!["set-property", "--runtime", &group];
        args.extend(set.iter().map(String::as_str));
        run(&Netns::own(), "systemctl", &args, "", DEADLINE).await?;
        Ok(())
    }

    /// Removes the group of a pod whose containers no longer exist, if it has one.
    pub(crate) async fn remove(self, uid: &str) {
        let group = self.group(uid);
        if self == Self::Engine {
            for root in hierarchies(Path::new(ROOT)) {
                // Most pods have no group, and the next agent finds a busy one again.
                drop(fs::remove_dir(root.join(group.trim_start_matches('/'))));
            }
        } else if Path::new(SLICES).join(format!("{group}.d")).exists() {
            remove_slice(&group).await;
        }
    }
}

/// Removes the cgroups of all pods, under either driver.
pub(crate) async fn remove_all() {
    for root in hierarchies(Path::new(ROOT)) {
        let above = root.join(PARENT);
        for group in fs::read_dir(&above).into_iter().flatten().flatten() {
            drop(fs::remove_dir(group.path()));
        }
        drop(fs::remove_dir(above));
    }
    for found in fs::read_dir(SLICES).into_iter().flatten().flatten() {
        let name = found.file_name();
        let slice = name.to_str().and_then(|name| name.strip_suffix(".d"));
        if let Some(slice) = slice.filter(|slice| slice.starts_with("mainstay-pod")) {
            remove_slice(slice).await;
        }
    }
}

/// Stops a slice and resets its limits.
async fn remove_slice(slice: &str) {
    for subcommand in ["stop", "revert"] {
        if let Err(error) =
            run(&Netns::own(), "systemctl", &[subcommand, slice], "", DEADLINE).await
        {
            tracing::warn!(
                event = "slice of a pod not removed", slice, %error,
                "cannot remove the systemd slice of a pod; its cgroup may remain"
            );
        }
    }
}

/// The limits as properties of a slice.
fn properties(limits: &Limits) -> [String; 3] {
    let most = |set: i64, text: String| if set > 0 { text } else { String::new() };
    let percent = limits.cpu_quota_us * 100 / CPU_PERIOD_US;
    let memory = limits.memory_bytes;
    [
        format!("CPUWeight={}", weight(limits.cpu_shares)),
        format!("CPUQuota={}", most(percent, format!("{percent}%"))),
        format!("MemoryMax={}", if memory > 0 { memory.to_string() } else { "infinity".into() }),
    ]
}

/// The weight of cgroup v2 (1 to 10,000) for the shares of v1 (2 to 262,144), as runc converts
/// them.
fn weight(shares: i64) -> i64 {
    1 + (shares.max(2) - 2) * 9_999 / 262_142
}

/// The cgroup hierarchies: one per controller in version 1, a single one in version 2.
fn hierarchies(root: &Path) -> Vec<PathBuf> {
    if root.join("cgroup.controllers").exists() {
        return vec![root.to_owned()];
    }
    let directories = fs::read_dir(root).into_iter().flatten().flatten().map(|entry| entry.path());
    directories.filter(|path| path.is_dir()).collect()
}

fn limit_directory(root: &Path, group: &str, limits: &Limits) -> Result<(), Error> {
    let write = |path: PathBuf, text: &str| {
        let failed = |cause| Error::Kernel { path: path.display().to_string(), cause };
        fs::write(&path, text).map_err(failed)
    };
    let make = |path: PathBuf| {
        let failed = |cause| Error::Kernel { path: path.display().to_string(), cause };
        fs::create_dir_all(&path).map_err(failed).map(|()| path)
    };
    let (quota, memory) = (limits.cpu_quota_us, limits.memory_bytes);
    if root.join("cgroup.controllers").exists() {
        let directory = make(root.join(group))?;
        for above in [root, &root.join(PARENT)] {
            write(above.join("cgroup.subtree_control"), "+cpu +memory")?;
        }
        let text = |set: i64| if set > 0 { set.to_string() } else { "max".to_owned() };
        write(directory.join("cpu.weight"), &weight(limits.cpu_shares).to_string())?;
        write(directory.join("cpu.max"), &format!("{} {CPU_PERIOD_US}", text(quota)))?;
        return write(directory.join("memory.max"), &text(memory));
    }
    let text = |set: i64| if set > 0 { set.to_string() } else { "-1".to_owned() };
    let directory = make(root.join("cpu").join(group))?;
    write(directory.join("cpu.shares"), &limits.cpu_shares.max(2).to_string())?;
    write(directory.join("cpu.cfs_period_us"), &CPU_PERIOD_US.to_string())?;
    write(directory.join("cpu.cfs_quota_us"), &text(quota))?;
    let directory = make(root.join("memory").join(group))?;
    write(directory.join("memory.limit_in_bytes"), &text(memory))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn systemd_gets_the_limits_as_properties_of_a_slice() {
        let limits = Limits {
            cpu_shares: 1024,
            cpu_quota_us: 150_000,
            memory_bytes: 64 << 20,
            oom_score_adj: 0,
        };
        assert_eq!(properties(&limits), ["CPUWeight=39", "CPUQuota=150%", "MemoryMax=67108864"]);
        let none = Limits::default();
        assert_eq!(properties(&none), ["CPUWeight=1", "CPUQuota=", "MemoryMax=infinity"]);
        assert_eq!(Manager::of(Some("systemd")).group("a-b"), "mainstay-poda_b.slice");
        assert_eq!(Manager::of(Some("cgroupfs")).group("a-b"), "/mainstay/poda-b");
    }
}
