//! The requests to Docker for a sandbox and for a container.

use std::net::Ipv4Addr;

use agent_core::{
    Assignment, ContainerSpec,
    pod::{
        assignment::{Device, Mount, VolumeImage},
        registry::{Login, TOKEN_USER, host_of},
        resources,
        resources::Limits,
        sandbox::{NetworkMode, Users},
        state::labels,
    },
    runtime::{ContainerRequest, Error},
    storage::volumes::{HostKind, Source},
};
use bollard::{
    auth::DockerCredentials,
    models::{
        ContainerCreateBody, ContainerUpdateBody, DeviceMapping, DriverData, EndpointIpamConfig,
        EndpointSettings, HealthConfig, HostConfig, HostConfigLogConfig, Mount as BindMount,
        MountBindOptions, MountBindOptionsPropagationEnum, MountImageOptions, MountType,
        MountVolumeOptions, MountVolumeOptionsDriverConfig, NetworkingConfig, ResourcesUlimits,
    },
};

use crate::{
    network::veth,
    runtime::{
        engine::{ContainerMount, SandboxConfig},
        pause_image,
    },
};

/// Logs of one container: five files of 10 MiB (the kubelet's own limits).
const LOG_SIZE: (&str, &str) = ("10m", "5");

pub(super) fn container_name(name: &str, want: &Assignment, attempt: u32) -> String {
    let (pod, namespace) = (&want.key.name, &want.key.namespace);
    format!("mainstay_{name}_{pod}_{namespace}_{}_{attempt}", want.uid)
}

/// The name of an image, and its tag or digest; without either, the tag is `latest`.
pub(super) fn reference(image: &str) -> (String, String) {
    if let Some((name, digest)) = image.split_once('@') {
        return (name.to_owned(), digest.to_owned());
    }
    match image.rsplit_once(':') {
        Some((name, tag)) if !tag.contains('/') => (name.to_owned(), tag.to_owned()),
        _ => (image.to_owned(), "latest".to_owned()),
    }
}

/// The capabilities that the sandbox process needs to create a network namespace and then drop all
/// capabilities.
const NAMESPACE_CAPABILITIES: [&str; 2] = ["SYS_ADMIN", "SETPCAP"];

pub(super) fn sandbox_body(
    want: &Assignment,
    config: SandboxConfig,
    oom_score_adj: i64,
) -> ContainerCreateBody {
    let SandboxConfig { mode, network, ip, ip6, cgroup_parent } = config;
    let spec = &want.sandbox;
    let mut labels = want.labels();
    labels.insert(labels::KIND.into(), "sandbox".into());
    if let Some(ip) = ip {
        labels.insert(labels::IP.into(), ip.to_string());
    }
    if let Some(ip) = ip6 {
        labels.insert(labels::IP6.into(), ip.to_string());
    }
    let is_bridged = mode == NetworkMode::Bridge;
    let words = |words: &[&str]| Some(words.iter().map(|word| (*word).to_owned()).collect());
    let host = |yes: bool, otherwise: &str| Some(if yes { "host" } else { otherwise }.to_owned());
    let mut sysctls = spec.sysctls.clone();
    // The agent applies the network sysctls of a sandbox that it connects.
    sysctls.retain(|name, _| !is_bridged || !veth::is_of_network(name));
    ContainerCreateBody {
        image: Some(pause_image::SANDBOX.to_owned()),
        cmd: words(&[pause_image::OWN_NETWORK]).filter(|_| is_bridged),
        hostname: Some(spec.hostname.clone()).filter(|h| !h.is_empty()),
        labels: Some(labels.into_iter().collect()),
        networking_config: (mode == NetworkMode::Engine).then(|| endpoint(&network, ip)),
        host_config: Some(HostConfig {
            network_mode: host(mode != NetworkMode::Engine, &network),
            ipc_mode: host(spec.host_ipc, "shareable"),
            pid_mode: Some("host".to_owned()).filter(|_| spec.host_pid),
            oom_score_adj: Some(oom_score_adj),
            cgroup_parent,
            userns_mode: users_mode(spec.users),
            cpu_shares: Some(2),
            sysctls: Some(sysctls.into_iter().collect()),
            readonly_rootfs: Some(true),
            cap_drop: words(&["ALL"]),
            cap_add: words(&NAMESPACE_CAPABILITIES).filter(|_| is_bridged),
            security_opt: words(&["no-new-privileges"]),
            log_config: Some(HostConfigLogConfig { typ: Some("none".to_owned()), config: None }),
            ..HostConfig::default()
        }),
        ..ContainerCreateBody::default()
    }
}

/// An endpoint with a fixed address in one of the engine's networks.
fn endpoint(network: &str, ip: Option<Ipv4Addr>) -> NetworkingConfig {
    let endpoint = EndpointSettings {
        ipam_config: ip.map(|ip| EndpointIpamConfig {
            ipv4_address: Some(ip.to_string()),
            ..EndpointIpamConfig::default()
        }),
        ..EndpointSettings::default()
    };
    NetworkingConfig { endpoints_config: Some([(network.to_owned(), endpoint)].into()) }
}

/// The user namespace of a container; `None` for the engine's default.
fn users_mode(users: Users) -> Option<String> {
    (users == Users::Host).then(|| "host".to_owned())
}

/// A mount in Docker's form.
pub(super) fn mount(mount: &ContainerMount) -> BindMount {
    match mount {
        ContainerMount::Bind { source, target, read_only, propagation } => {
            let propagation = match *propagation {
                "rslave" => Some(MountBindOptionsPropagationEnum::RSLAVE),
                "rshared" => Some(MountBindOptionsPropagationEnum::RSHARED),
                // Docker's default is `rprivate`, except in or above its root directory, where it
                // rejects that mode.
                _ => None,
            };
            BindMount {
                source: Some(source.to_string_lossy().into_owned()),
                target: Some(target.clone()),
                typ: Some(MountType::BIND),
                read_only: Some(*read_only),
                bind_options: Some(MountBindOptions { propagation, ..MountBindOptions::default() }),
                ..BindMount::default()
            }
        }
        ContainerMount::Image { image, mount } => image_mount(image, mount),
        ContainerMount::Nfs { server, path, options, mount, read_only } => {
            nfs_mount(server, path, options, mount, *read_only)
        }
    }
}

/// The mount of an NFS export. Docker's volume driver mounts it when the container starts, and
/// unmounts it when the last container ends, so the agent itself never opens it.
fn nfs_mount(
    server: &str,
    path: &str,
    options: &[String],
    mount: &Mount,
    read_only: bool,
) -> BindMount {
    let mut all = vec![format!("addr={server}")];
    all.extend(read_only.then(|| "ro".to_owned()));
    all.extend(options.iter().cloned());
    let (device, how) = (format!(":{path}"), all.join(","));
    let options = [("type", "nfs"), ("device", device.as_str()), ("o", how.as_str())];
    BindMount {
        target: Some(mount.path.clone()),
        typ: Some(MountType::VOLUME),
        read_only: Some(read_only),
        volume_options: Some(MountVolumeOptions {
            no_copy: Some(true),
            subpath: Some(mount.sub_path.clone()).filter(|path| !path.is_empty()),
            driver_config: Some(local_driver(options)),
            ..MountVolumeOptions::default()
        }),
        ..BindMount::default()
    }
}

/// The first version of Docker's API that mounts a part of a volume (Docker 26).
const SUB_PATH_API: (usize, usize) = (1, 45);

/// Rejects a `subPath` that the engine would ignore: the container would get the whole export.
pub(super) fn check_sub_paths(mounts: &[BindMount], api: (usize, usize)) -> Result<(), Error> {
    let mut parts = mounts.iter().filter_map(|m| m.volume_options.as_ref()?.subpath.as_ref());
    match parts.next().filter(|_| api < SUB_PATH_API) {
        None => Ok(()),
        Some(part) => Err(Error::Refused(format!(
            "subPath {part:?} of an NFS volume requires Docker 26 or newer on the node; upgrade Docker, or add \
             the directory to nfs.path"
        ))),
    }
}

fn local_driver(options: [(&str, &str); 3]) -> MountVolumeOptionsDriverConfig {
    MountVolumeOptionsDriverConfig {
        name: Some("local".to_owned()),
        options: Some(options.map(|(name, value)| (name.to_owned(), value.to_owned())).into()),
    }
}

/// The mount of an image, or of a part of it.
fn image_mount(image: &VolumeImage, mount: &Mount) -> BindMount {
    let part = Some(mount.sub_path.clone()).filter(|path| !path.is_empty());
    BindMount {
        source: Some(image.image.clone()),
        target: Some(mount.path.clone()),
        typ: Some(MountType::IMAGE),
        read_only: Some(true),
        image_options: part.map(|part| MountImageOptions { subpath: Some(part) }),
        ..BindMount::default()
    }
}

/// The same files as [`image_mount`], for an engine that cannot mount images: Docker's volume
/// driver mounts the image's layers when the container starts, and unmounts them when it ends.
/// `None` when the image is not `stored` as layers, or only a part of the image is wanted.
///
/// Docker does not count this as a use of the image, so `docker image prune -a` may delete the
/// layers while the pod runs.
pub(super) fn layers_mount(image: &BindMount, stored: Option<DriverData>) -> Option<BindMount> {
    let layers = stored.filter(|stored| stored.name == "overlay2")?.data;
    let top = layers.get("UpperDir").filter(|_| image.image_options.is_none())?;
    let (kind, device, how) = match layers.get("LowerDir") {
        Some(below) => ("overlay", "overlay", format!("ro,lowerdir={top}:{below}")),
        // An overlay has two layers or more.
        None => ("none", top.as_str(), "ro,bind".to_owned()),
    };
    let options = [("type", kind), ("device", device), ("o", how.as_str())];
    Some(BindMount {
        target: image.target.clone(),
        typ: Some(MountType::VOLUME),
        volume_options: Some(MountVolumeOptions {
            no_copy: Some(true),
            driver_config: Some(local_driver(options)),
            ..MountVolumeOptions::default()
        }),
        ..BindMount::default()
    })
}

/// The parts of a container's configuration that depend on the node.
pub(super) struct NodeParts {
    /// The mounts of volumes and files.
    pub(super) mounts: Vec<BindMount>,
    /// The block devices.
    pub(super) devices: Vec<DeviceMapping>,
    /// Docker's security options.
    pub(super) security: Vec<String>,
    /// The cgroup of the pod, if the pod has one.
    pub(super) cgroup_parent: Option<String>,
    /// The OOM score: the kernel kills containers with a high score first when memory is short.
    pub(super) oom_score_adj: i64,
    /// The limit on open files, if Docker's default is too low.
    pub(super) open_files: Option<ResourcesUlimits>,
}

/// The node's block devices for the volumes of a container.
pub(super) fn devices(
    want: &Assignment,
    spec: &ContainerSpec,
) -> Result<Vec<DeviceMapping>, Error> {
    let device = |device: &Device| {
        let volume = want.volumes.iter().find(|volume| volume.name == device.volume);
        let Some((Ok(Source::Host { path, kind: HostKind::BlockDevice }), volume)) =
            volume.map(|volume| (&volume.source, volume))
        else {
            let text = format!("volume {:?} is not a block device", device.volume);
            return Err(Error::Refused(text));
        };
        Ok(DeviceMapping {
            path_on_host: Some(path.clone()),
            path_in_container: Some(device.path.clone()),
            cgroup_permissions: Some(if volume.read_only { "r" } else { "rwm" }.to_owned()),
        })
    };
    spec.devices.iter().map(device).collect()
}

pub(super) fn container_body(
    want: &Assignment,
    spec: &ContainerSpec,
    make: &ContainerRequest,
    node: NodeParts,
) -> Result<ContainerCreateBody, Error> {
    let run = spec.run.as_ref().map_err(|e| Error::Refused(e.clone()))?;
    let mut labels = want.labels();
    labels.extend(
        [
            (labels::KIND, "container".to_owned()),
            (labels::CONTAINER, make.name.clone()),
            (labels::ATTEMPT, make.attempt.to_string()),
            (labels::BACKOFF, make.backoff.as_millis().to_string()),
            (labels::HASH, spec.hash.clone()),
            (labels::SANDBOX, make.sandbox.clone()),
        ]
        .map(|(k, v)| (k.to_owned(), v)),
    );
    let some = |words: &Vec<String>| Some(words.clone()).filter(|w| !w.is_empty());
    let healthcheck = HealthConfig { test: Some(vec!["NONE".into()]), ..HealthConfig::default() };
    Ok(ContainerCreateBody {
        image: Some(spec.image.clone()),
        labels: Some(labels.into_iter().collect()),
        env: Some(run.env.iter().map(|(k, v)| format!("{k}={v}")).collect()),
        entrypoint: some(&run.command),
        cmd: some(&run.args),
        working_dir: Some(run.working_dir.clone()).filter(|d| !d.is_empty()),
        user: Some(spec.security.user(&make.image_user)).filter(|u| !u.is_empty()),
        tty: Some(run.tty),
        open_stdin: Some(run.stdin),
        stdin_once: Some(run.stdin_once),
        // Kubernetes' probes replace the health check of the image.
        healthcheck: Some(healthcheck),
        host_config: Some(host_config(want, spec, make, node)),
        ..ContainerCreateBody::default()
    })
}

fn host_config(
    want: &Assignment,
    spec: &ContainerSpec,
    make: &ContainerRequest,
    node: NodeParts,
) -> HostConfig {
    let joined = format!("container:{}", make.sandbox);
    let (limits, security, pod) = (&spec.limits, &spec.security, &want.sandbox);
    // An empty list means that no part of `/proc` is hidden or read-only.
    let unmasked = security.unmasked_proc.then(Vec::new);
    let (size, files) = LOG_SIZE;
    let log = [("max-size".to_owned(), size.to_owned()), ("max-file".to_owned(), files.to_owned())];
    let non_empty = |list: &Vec<String>| Some(list.clone()).filter(|l| !l.is_empty());
    let set = |value: i64| Some(value).filter(|v| *v > 0);
    HostConfig {
        network_mode: Some(if pod.host_network { "host".to_owned() } else { joined.clone() }),
        ipc_mode: Some(if pod.host_ipc { "host".to_owned() } else { joined.clone() }),
        pid_mode: match (pod.host_pid, pod.share_pid, &make.target) {
            (true, ..) => Some("host".to_owned()),
            (false, true, _) => Some(joined),
            (false, false, target) => target.as_ref().map(|id| format!("container:{id}")),
        },
        mounts: Some(node.mounts),
        devices: Some(node.devices).filter(|devices| !devices.is_empty()),
        cpu_shares: set(limits.cpu_shares),
        cpu_period: set(limits.cpu_quota_us).map(|_| resources::CPU_PERIOD_US),
        cpu_quota: set(limits.cpu_quota_us),
        memory: set(limits.memory_bytes),
        // The same as the memory limit, so there is no swap.
        memory_swap: set(limits.memory_bytes),
        oom_score_adj: Some(node.oom_score_adj),
        ulimits: node.open_files.map(|limit| vec![limit]),
        cgroup_parent: node.cgroup_parent,
        userns_mode: users_mode(pod.users),
        runtime: pod.runtime.clone(),
        masked_paths: unmasked.clone(),
        readonly_paths: unmasked,
        cap_add: non_empty(&security.add),
        cap_drop: non_empty(&security.drop),
        group_add: non_empty(&security.groups),
        privileged: Some(security.privileged),
        readonly_rootfs: Some(security.read_only_root),
        security_opt: non_empty(&node.security),
        log_config: Some(HostConfigLogConfig {
            typ: Some("json-file".to_owned()),
            config: Some(log.into_iter().collect()),
        }),
        ..HostConfig::default()
    }
}

/// The request to Docker that changes the limits of a running container.
pub(super) fn update_body(limits: &Limits) -> ContainerUpdateBody {
    let set = |value: i64| Some(value).filter(|v| *v > 0);
    ContainerUpdateBody {
        cpu_shares: set(limits.cpu_shares),
        cpu_period: set(limits.cpu_quota_us).map(|_| resources::CPU_PERIOD_US),
        cpu_quota: set(limits.cpu_quota_us),
        memory: set(limits.memory_bytes),
        memory_swap: set(limits.memory_bytes),
        ..ContainerUpdateBody::default()
    }
}

/// The limits of a container in Docker.
pub(super) fn limits_of(host: &HostConfig) -> Limits {
    Limits {
        cpu_shares: host.cpu_shares.unwrap_or_default(),
        cpu_quota_us: host.cpu_quota.unwrap_or_default(),
        memory_bytes: host.memory.unwrap_or_default(),
        oom_score_adj: host.oom_score_adj.unwrap_or_default(),
    }
}

/// The credentials for an image in Docker's format. The containerd image store uses them only if
/// they name the image's host, not a pattern.
pub(super) fn credentials(login: &Login, image: &str) -> DockerCredentials {
    let (serveraddress, secret) = (Some(host_of(image).to_owned()), Some(login.password.clone()));
    let bare = DockerCredentials { serveraddress, ..DockerCredentials::default() };
    if login.user == TOKEN_USER {
        return DockerCredentials { identitytoken: secret, ..bare };
    }
    DockerCredentials { username: Some(login.user.clone()), password: secret, ..bare }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_references_split_as_docker_splits_them() {
        for (image, name, tag) in [
            ("web", "web", "latest"),
            ("web:1", "web", "1"),
            ("localhost:5000/web", "localhost:5000/web", "latest"),
            ("localhost:5000/a/web:1.2", "localhost:5000/a/web", "1.2"),
            ("web@sha256:ab", "web", "sha256:ab"),
        ] {
            assert_eq!(reference(image), (name.to_owned(), tag.to_owned()), "{image}");
        }
    }

    #[test]
    fn image_volume_falls_back_to_mounting_overlay_layers() {
        let image = BindMount { target: Some("/shown".into()), ..BindMount::default() };
        let stored = |name: &str, layers: &[(&str, &str)]| {
            let data = layers.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
            Some(DriverData { name: name.to_owned(), data })
        };
        let options = |layers: &[(&str, &str)]| {
            let mount = layers_mount(&image, stored("overlay2", layers)).unwrap();
            assert_eq!(mount.target, image.target);
            let driver = mount.volume_options.unwrap().driver_config.unwrap();
            let options = driver.options.unwrap();
            ["type", "device", "o"].map(|name| options[name].clone()).join(" ")
        };
        assert_eq!(options(&[("UpperDir", "/1")]), "none /1 ro,bind");
        let three = [("UpperDir", "/3"), ("LowerDir", "/2:/1")];
        assert_eq!(options(&three), "overlay overlay ro,lowerdir=/3:/2:/1");
        assert_eq!(layers_mount(&image, stored("zfs", &three)), None);
        let part = BindMount { image_options: Some(MountImageOptions::default()), ..image.clone() };
        assert_eq!(layers_mount(&part, stored("overlay2", &three)), None);
    }

    #[test]
    fn nfs_volume_is_mounted_by_docker() {
        let (volume, path) = ("photos".to_owned(), "/photos".to_owned());
        let at = |sub_path: &str| Mount {
            volume: volume.clone(),
            path: path.clone(),
            sub_path: sub_path.to_owned(),
            read_only: false,
            propagation: "",
        };
        let options = ["nfsvers=4".to_owned()];
        let mount = |sub: &str, read_only| {
            let mount = nfs_mount("files.example.org", "/all", &options, &at(sub), read_only);
            assert_eq!(
                (mount.target.as_deref(), mount.read_only),
                (Some("/photos"), Some(read_only))
            );
            let volume = mount.volume_options.unwrap();
            let options = volume.driver_config.unwrap().options.unwrap();
            let text = ["type", "device", "o"].map(|name| options[name].clone()).join(" ");
            (text, volume.subpath)
        };
        let whole = "nfs :/all addr=files.example.org,nfsvers=4".to_owned();
        assert_eq!(mount("", false), (whole, None));
        let read = "nfs :/all addr=files.example.org,ro,nfsvers=4".to_owned();
        assert_eq!(mount("2026", true), (read, Some("2026".to_owned())));

        let is_accepted = |sub: &str, version| {
            let mount = nfs_mount("files", "/all", &[], &at(sub), false);
            check_sub_paths(&[mount], version).is_ok()
        };
        assert!(is_accepted("", (1, 41)) && is_accepted("2026", (1, 45)));
        assert!(!is_accepted("2026", (1, 44)), "the container would get the whole export");
    }

    #[test]
    fn a_login_for_a_pattern_is_sent_with_the_host_of_the_image() {
        let login = |user: &str| Login {
            registry: "*.example.com".into(),
            user: user.into(),
            password: "pw".into(),
        };
        let sent = credentials(&login("ada"), "reg.example.com/web:1");
        assert_eq!(sent.serveraddress.as_deref(), Some("reg.example.com"));
        let token = credentials(&login("<token>"), "reg.example.com/web:1");
        assert_eq!((token.identitytoken.as_deref(), token.password), (Some("pw"), None));
    }
}
