//! Chooses the version of NFS for a volume.
//!
//! Docker calls `mount(2)` itself, and the kernel's default is version 3, which many servers do not
//! offer. `mount.nfs` tries version 4 first; this file does the same with trial mounts, each in a
//! mount namespace that ends with its command.

use std::time::Duration;

use agent_core::{Assignment, storage::volumes::Source};
use tokio::{net::lookup_host, time::timeout};

use crate::command::{CommandError, Netns, run};

/// The versions that are tried, in this order. After them, the kernel's default applies.
const VERSIONS: [&str; 3] = ["vers=4.2", "vers=4.1", "vers=4.0"];
/// Mount options that choose a version, or that only version 3 has.
const DECISIVE: [&str; 9] =
    ["vers", "nfsvers", "minorversion", "v3", "v4", "udp", "mountport", "mountproto", "mountvers"];
/// Mount options for `mount`, `mount.nfs` and systemd, which the kernel rejects.
const OF_MOUNT_COMMAND: [&str; 10] =
    ["_netdev", "nofail", "auto", "noauto", "user", "users", "nouser", "owner", "comment", ""];
/// Timeout for a name lookup or a trial mount: an unresponsive server must not delay the start of
/// other pods.
const TRIAL: Duration = Duration::from_secs(10);

/// Adds the newest version that works to the options of the NFS volumes that a container mounts.
pub(crate) async fn choose_versions(want: &mut Assignment, container: &str) {
    let mounts = want.container(container).map(|spec| spec.mounts.clone()).unwrap_or_default();
    for volume in &mut want.volumes {
        if let Ok(Source::Nfs { server, path, options }) = &mut volume.source
            && mounts.iter().any(|mount| mount.volume == volume.name)
        {
            let needs_version_4 = keep_kernel_options(options);
            if !has_version(options) {
                let version = newest_of(server, path, options).await;
                options.extend(version.or(needs_version_4.then_some("vers=4")).map(str::to_owned));
            }
        }
    }
}

/// Removes the options that only `mount.nfs` understands, and a version of just 4, for which
/// `mount.nfs` negotiates the minor version. Returns whether there was such a version.
fn keep_kernel_options(options: &mut Vec<String>) -> bool {
    let all: Vec<&str> =
        options.iter().flat_map(|option| option.split(',')).map(str::trim).collect();
    let has_minor_version = all.iter().any(|option| option.starts_with("minorversion="));
    let is_version_4 =
        |option: &str| !has_minor_version && ["vers=4", "nfsvers=4", "v4"].contains(&option);
    let is_for_kernel = |option: &&&str| {
        let name = option.split('=').next().unwrap_or_default();
        !(OF_MOUNT_COMMAND.contains(&name) || name.starts_with("x-") || is_version_4(option))
    };
    let needs_version_4 = all.iter().any(|option| is_version_4(option));
    *options = all.iter().filter(is_for_kernel).map(|option| (*option).to_owned()).collect();
    needs_version_4
}

fn has_version(options: &[String]) -> bool {
    let mut all = options.iter().flat_map(|option| option.split(','));
    all.any(|option| {
        let name = option.split(['=', '.']).next().unwrap_or_default();
        DECISIVE.contains(&name) || option.starts_with("proto=udp")
    })
}

/// `None` also when the name is unknown: Docker then reports that with the container.
async fn newest_of(server: &str, path: &str, options: &[String]) -> Option<&'static str> {
    let address = timeout(TRIAL, lookup_host((server, 0))).await.ok()?.ok()?.next()?.ip();
    let (device, own) = (format!(":{path}"), options.join(","));
    newest(|version| {
        let all = format!("addr={address},{version},{own}");
        let device = device.clone();
        async move {
            let mount = ["--mount", "mount", "-n", "-i", "-t", "nfs", "-o", &all, &device, "/tmp"];
            run(&Netns::own(), "unshare", &mount, "", TRIAL).await.map(drop)
        }
    })
    .await
}

/// The first version that mounts. The next version is tried only after a rejection.
async fn newest<F>(mount: impl Fn(&'static str) -> F) -> Option<&'static str>
where
    F: Future<Output = Result<(), CommandError>>,
{
    for version in VERSIONS {
        match mount(version).await {
            Ok(()) => return Some(version),
            Err(CommandError::Failed { stderr, .. }) => {
                tracing::debug!(event = "NFS version refused", version, stderr);
            }
            Err(error) => {
                tracing::warn!(
                    event = "NFS version 4 not tried", %error,
                    "cannot probe for NFS version 4; set the version in the mount options"
                );
                return None;
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn newest_mountable_nfs_version_is_chosen() {
        let only = |offered: &'static str| {
            move |version: &'static str| {
                let (program, status, stderr) = Default::default();
                let refusal = CommandError::Failed { program, status, stderr };
                ready(if version == offered { Ok(()) } else { Err(refusal) })
            }
        };
        assert_eq!(newest(|_| ready(Ok(()))).await, Some("vers=4.2"));
        assert_eq!(newest(only("vers=4.1")).await, Some("vers=4.1"));
        assert_eq!(newest(only("vers=3")).await, None);
        let silent = |version| {
            assert_eq!(version, "vers=4.2", "a silent server is asked once");
            ready(Err(CommandError::TimedOut { program: String::new(), deadline: TRIAL }))
        };
        assert_eq!(newest(silent).await, None);
    }

    #[test]
    fn explicit_nfs_version_in_mount_options_is_detected() {
        for option in ["nfsvers=3", "hard,vers=4.1", "v4.1", "proto=udp"] {
            assert!(has_version(&[option.to_owned()]), "{option}");
        }
        assert!(!has_version(&["hard".to_owned(), "rsize=1048576".to_owned()]));
    }

    #[test]
    fn options_of_the_mount_command_are_removed_and_version_4_is_negotiated() {
        let kept = |text: &str| {
            let mut options = Vec::from_iter(text.split(' ').map(str::to_owned));
            (keep_kernel_options(&mut options), options.join(","))
        };
        assert_eq!(
            kept("hard,_netdev nofail x-systemd.automount nfsvers=4"),
            (true, "hard".to_owned())
        );
        assert_eq!(kept("vers=4 minorversion=1"), (false, "vers=4,minorversion=1".to_owned()));
        assert_eq!(kept("nfsvers=4.1"), (false, "nfsvers=4.1".to_owned()));
    }
}
