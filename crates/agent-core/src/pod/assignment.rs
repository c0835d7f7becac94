//! The assignment of one pod: the values that the node needs to run the pod, read from its object.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use k8s_openapi::{
    Resource as _,
    api::{
        apps::v1::StatefulSet,
        core::v1::{self as core, Pod, PodSpec},
    },
};
use model::{Key, Object, Objects, Timestamp, fencing::FENCE_STOP_SECONDS};
use sha2::{Digest, Sha256};

use super::{
    credentials,
    credentials::{CredentialNeed, Credentials},
    env,
    env::Scope,
    files::PodDns,
    probe,
    probe::{Action, ProbeSpec},
    pull_policy::PullPolicy,
    registry,
    registry::Login,
    resources,
    resources::{Limits, Qos},
    restart::{Restart, RestartPolicy},
    sandbox::SandboxSpec,
    security::Security,
    size_budget::SizeBudget,
    state::{Container, Image, labels},
};
use crate::{
    network::ipam::Addresses,
    node_status::{eviction::Eviction, facts::NodeFacts},
    storage::{
        volumes,
        volumes::{Source, VolumeSpec},
    },
};

/// The time that a pod has to stop if it does not set `terminationGracePeriodSeconds`.
pub const GRACE: Duration = Duration::from_secs(30);
/// The longest grace period that the node grants. A longer one is probably a mistake, and a drain
/// waits for the pod.
const GRACE_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// One pod of this node.
#[derive(Clone, Debug, PartialEq)]
pub struct Assignment {
    /// The pod.
    pub key: Key,
    /// The uid of the pod.
    pub uid: String,
    /// The pod's object; `None` if the server no longer sends it and only the containers are known.
    pub object: Option<Object>,
    /// Whether the pod should run.
    pub wanted: Goal,
    /// Whether the cluster may have only one copy of the pod, which could also start on another
    /// node. Such a pod stops when the lease of its node ends.
    pub is_single: bool,
    /// The time that the containers have to stop.
    pub grace: Duration,
    /// The time by which all containers must have stopped, whatever their grace period is.
    pub stop_by: Option<Timestamp>,
    /// The longest time for which the pod may be active on this node.
    pub active_max: Option<Duration>,
    /// The eviction of the pod, if it is being evicted.
    pub eviction: Option<Eviction>,
    /// Whether containers that exit are restarted.
    pub restart: RestartPolicy,
    /// The sandbox.
    pub sandbox: SandboxSpec,
    /// The init containers, in their order, with the sidecars.
    pub init: Vec<ContainerSpec>,
    /// The other containers.
    pub app: Vec<ContainerSpec>,
    /// Containers that users started to examine the others.
    pub ephemeral: Vec<ContainerSpec>,
    /// Set when the node does not have the resources that the containers now request; running
    /// containers keep their current resources.
    pub infeasible: Option<String>,
    /// The volumes.
    pub volumes: Vec<VolumeSpec>,
    /// The registry credentials with which the node pulls the pod's images.
    pub logins: Vec<Login>,
    /// The service account with which the pod's programs use the API.
    pub account: String,
    /// The credentials of this account that the pod's volumes contain.
    pub credential_needs: Vec<CredentialNeed>,
    /// The QoS class.
    pub qos: Qos,
    /// The node's addresses.
    pub host_ips: Addresses,
}

/// Whether a pod should run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// The pod should run.
    Running,
    /// The pod should run, but may already run on another node: it waits until a server responds.
    Held,
    /// The pod has terminated (`Succeeded`, `Failed`) and never runs again; its containers are kept
    /// for their logs.
    Ended,
    /// The pod should be removed completely.
    Gone,
}

/// The role of a container in its pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Runs to completion before the next container starts.
    Init,
    /// An init container with `restartPolicy: Always`: the next container starts once this one has
    /// started.
    Sidecar,
    /// Runs together with the other ordinary containers.
    App,
    /// Runs once beside the others, and does not change the phase of the pod.
    Ephemeral,
}

/// One container.
#[derive(Clone, Debug, PartialEq)]
pub struct ContainerSpec {
    /// The name of the container.
    pub name: String,
    /// The container's role in the pod.
    pub role: Role,
    /// The rules for restarts of the container.
    pub restart: Restart,
    /// The image.
    pub image: String,
    /// When to pull the image.
    pub pull: PullPolicy,
    /// The images that the container mounts as volumes, in the order of the volumes.
    pub volume_images: Vec<VolumeImage>,
    /// The hash of the container's spec, for the label [`labels::HASH`].
    pub hash: String,
    /// The command and environment, or the reason why they are not known yet
    /// (`CreateContainerConfigError`).
    pub run: Result<Process, String>,
    /// The mounts of volumes.
    pub mounts: Vec<Mount>,
    /// The volumes without a file system, as block devices.
    pub devices: Vec<Device>,
    /// The limits of CPU and memory.
    pub limits: Limits,
    /// Whether a change of CPU, and one of memory, restarts the container (`resizePolicy`).
    pub resize_restarts: (bool, bool),
    /// The name of the container whose processes this container sees.
    pub target: Option<String>,
    /// The security settings of the container.
    pub security: Security,
    /// The probes.
    pub probes: BTreeMap<probe::Kind, ProbeSpec>,
    /// The hook that runs before the container is asked to stop.
    pub pre_stop: Option<Action>,
    /// The hook that runs once the container has started.
    pub post_start: Option<Action>,
    /// The signal that asks the container to stop, when the container sets one.
    pub stop_signal: Option<String>,
    /// The file in which the container may leave a termination message.
    pub message_path: String,
    /// Whether the last log lines replace the missing termination message of a failed container.
    pub message_from_logs: bool,
}

/// The command and environment of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Process {
    /// Replaces the image's entry point when not empty.
    pub command: Vec<String>,
    /// Replaces the image's command when not empty.
    pub args: Vec<String>,
    /// The environment.
    pub env: BTreeMap<String, String>,
    /// The directory in which the command starts; the directory of the image when empty.
    pub working_dir: String,
    /// Whether the command has a terminal.
    pub tty: bool,
    /// Whether the container's input stays open.
    pub stdin: bool,
    /// Whether the container's stdin closes when the first attached client closes its own.
    pub stdin_once: bool,
}

/// A volume at a path of a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    /// The volume.
    pub volume: String,
    /// The path in the container.
    pub path: String,
    /// The part of the volume; the whole volume when empty.
    pub sub_path: String,
    /// Whether the container can only read the volume.
    pub read_only: bool,
    /// The propagation of mounts: `rslave`, `rshared` or empty.
    pub propagation: &'static str,
}

/// A block device of a volume in a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Device {
    /// The volume.
    pub volume: String,
    /// The path in the container.
    pub path: String,
}

/// An image whose files a container sees as one of its volumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeImage {
    /// The volume.
    pub volume: String,
    /// The image's reference.
    pub image: String,
    /// When to pull the image.
    pub pull: PullPolicy,
}

impl Assignment {
    /// Reads a pod that this node should run. `objects` has the ConfigMaps and Secrets that the pod
    /// may use, `pod_ips` are the addresses of the pod's sandbox if it exists, and `credentials`
    /// has the pod's present credentials. `None` if the object is not a pod.
    pub fn of(
        object: &Object,
        objects: &Objects,
        node: &NodeFacts,
        dns: &PodDns,
        pod_ips: Addresses,
        credentials: &Credentials,
    ) -> Option<Self> {
        let pod: &Pod = object.view()?;
        let spec = pod.spec.as_ref()?;
        let is_of_host = spec.host_network == Some(true) && pod_ips.first.is_none();
        let pod_ips = if is_of_host { node.ips() } else { pod_ips };
        let scope = Scope { pod, objects, node, pod_ips, credentials };
        let qos = resources::qos(spec);
        let volumes = volumes::volumes(spec, scope);
        let mut budget = SizeBudget::of_containers();
        let mut make =
            |c: &core::Container, role| container(c, role, spec, scope, qos, &mut budget);
        Some(Self {
            key: object.key().clone(),
            uid: object.uid().to_owned(),
            object: Some(object.clone()),
            wanted: wanted(pod),
            is_single: is_single(pod, &volumes),
            grace: grace(pod),
            stop_by: None,
            active_max: spec
                .active_deadline_seconds
                .and_then(|s| u64::try_from(s).ok())
                .map(Duration::from_secs),
            eviction: None,
            restart: RestartPolicy::of(spec.restart_policy.as_deref()),
            sandbox: SandboxSpec::of(spec, scope, dns),
            init: spec
                .init_containers
                .iter()
                .flatten()
                .map(|c| {
                    let sidecar = c.restart_policy.as_deref() == Some("Always");
                    make(c, if sidecar { Role::Sidecar } else { Role::Init })
                })
                .collect(),
            app: spec.containers.iter().map(|c| make(c, Role::App)).collect(),
            ephemeral: spec
                .ephemeral_containers
                .iter()
                .flatten()
                .map(|own| ContainerSpec {
                    target: own.target_container_name.clone().filter(|name| !name.is_empty()),
                    ..make(&kinds::of_ephemeral(own), Role::Ephemeral)
                })
                .collect(),
            infeasible: resources::infeasible(spec, node),
            volumes,
            logins: logins(spec, scope),
            account: spec.service_account_name.clone().unwrap_or_else(|| "default".to_owned()),
            credential_needs: credentials::needs(spec),
            qos,
            host_ips: node.ips(),
        })
    }

    /// The assignment of a pod whose object no longer exists: the labels of the containers are
    /// enough to remove the pod.
    pub fn orphan(key: Key, uid: &str, grace: Duration) -> Self {
        Self {
            key,
            uid: uid.to_owned(),
            object: None,
            wanted: Goal::Gone,
            is_single: false,
            grace,
            stop_by: None,
            active_max: None,
            eviction: None,
            restart: RestartPolicy::Never,
            sandbox: SandboxSpec::default(),
            init: vec![],
            app: vec![],
            ephemeral: vec![],
            infeasible: None,
            volumes: vec![],
            logins: vec![],
            account: String::new(),
            credential_needs: vec![],
            qos: Qos::BestEffort,
            host_ips: Addresses::default(),
        }
    }

    /// The assignment that removes the pod.
    #[must_use]
    pub fn gone(self) -> Self {
        Self { wanted: Goal::Gone, ..self }
    }

    /// The assignment of a pod that never runs again; a pod that is being removed is still removed.
    #[must_use]
    pub fn ended(self) -> Self {
        let wanted = if self.wanted == Goal::Gone { Goal::Gone } else { Goal::Ended };
        Self { wanted, ..self }
    }

    /// The assignment while the node has no lease, for a pod that may exist only once: the pod
    /// must have stopped soon after `until`.
    #[must_use]
    pub fn fenced(self, until: Timestamp) -> Self {
        let wanted = if self.wanted == Goal::Running { Goal::Held } else { self.wanted };
        let stop_by = Some(until.plus_seconds(FENCE_STOP_SECONDS));
        Self { wanted, stop_by, ..self }
    }

    /// The assignment of an evicted pod.
    #[must_use]
    pub fn evicted(self, eviction: Eviction) -> Self {
        Self { grace: self.grace.min(eviction.grace_max), eviction: Some(eviction), ..self }
    }

    /// All containers, init containers first.
    pub fn containers(&self) -> impl Iterator<Item = &ContainerSpec> {
        self.init.iter().chain(&self.app).chain(&self.ephemeral)
    }

    /// The images that the containers run or mount.
    pub fn images(&self) -> impl Iterator<Item = &str> {
        self.containers().flat_map(|container| {
            let shown = container.volume_images.iter().map(|volume| volume.image.as_str());
            shown.chain([container.image.as_str()])
        })
    }

    /// The container with this name.
    pub fn container(&self, name: &str) -> Option<&ContainerSpec> {
        self.containers().find(|c| c.name == name)
    }

    /// The decoded pod.
    pub fn pod(&self) -> Option<&Pod> {
        self.object.as_ref()?.view()
    }

    /// The labels of every container of the pod.
    pub fn labels(&self) -> BTreeMap<String, String> {
        [
            (labels::UID, self.uid.clone()),
            (labels::NAMESPACE, self.key.namespace.to_string()),
            (labels::POD, self.key.name.to_string()),
            (labels::GRACE, self.grace.as_secs().to_string()),
        ]
        .map(|(k, v)| (k.to_owned(), v))
        .into()
    }
}

impl ContainerSpec {
    /// The reason why this container cannot be created from this image, with Kubernetes' message
    /// for `CreateContainerConfigError`.
    pub fn refusal(&self, image: Option<&Image>) -> Option<String> {
        if let Err(message) = &self.run {
            return Some(message.clone());
        }
        self.security.refusal(image)
    }

    /// Whether a running container must be replaced. In a running pod, only the image of a
    /// container can change ([`resources`] change in place), so nothing else is compared: a new
    /// default, or another release of the agent, never stops a container.
    pub fn replaces(&self, container: &Container) -> bool {
        !container.image.is_empty() && container.image != self.image
    }
}

/// The logins in the pod's `imagePullSecrets`, each Secret once. A missing Secret is skipped: the
/// pull may succeed without it.
fn logins(spec: &PodSpec, scope: Scope<'_>) -> Vec<Login> {
    let mut names = BTreeSet::new();
    let secrets =
        spec.image_pull_secrets.iter().flatten().filter(|named| names.insert(&named.name));
    secrets.filter_map(|named| scope.secret(&named.name).ok()).flat_map(registry::logins).collect()
}

fn wanted(pod: &Pod) -> Goal {
    let phase = pod.status.as_ref().and_then(|s| s.phase.as_deref());
    match phase {
        _ if pod.metadata.deletion_timestamp.is_some() => Goal::Gone,
        Some("Succeeded" | "Failed") => Goal::Ended,
        _ => Goal::Running,
    }
}

/// Whether the cluster may have only one copy of a pod, which could also start on another node. A
/// pod with a local volume directory cannot run anywhere else.
fn is_single(pod: &Pod, volumes: &[VolumeSpec]) -> bool {
    if volumes.iter().any(|volume| matches!(volume.source, Ok(Source::SourceDirectory { .. }))) {
        return false;
    }
    let mut owners = pod.metadata.owner_references.iter().flatten();
    owners.any(|owner| owner.controller == Some(true) && owner.kind == StatefulSet::KIND)
}

fn grace(pod: &Pod) -> Duration {
    let requested = pod.metadata.deletion_grace_period_seconds;
    let own = pod.spec.as_ref().and_then(|s| s.termination_grace_period_seconds);
    let seconds = requested.or(own).and_then(|s| u64::try_from(s).ok());
    seconds.map_or(GRACE, Duration::from_secs).min(GRACE_MAX)
}

fn container(
    c: &core::Container,
    role: Role,
    spec: &PodSpec,
    scope: Scope<'_>,
    qos: Qos,
    budget: &mut SizeBudget,
) -> ContainerSpec {
    let (security, volume_images) = pod_settings(c, spec, budget);
    let env = env::resolve(c, scope, budget);
    let mounts = env.as_ref().map_err(Clone::clone).and_then(|env| mounts(c, env, budget));
    let run = env.and_then(|env| {
        mounts.as_ref().map_err(Clone::clone)?;
        let mut words = |words: &Option<Vec<String>>| -> Result<Vec<String>, String> {
            words.iter().flatten().map(|word| env::expand(word, &env, budget)).collect()
        };
        Ok(Process {
            command: words(&c.command)?,
            args: words(&c.args)?,
            working_dir: c.working_dir.clone().unwrap_or_default(),
            tty: c.tty == Some(true),
            stdin: c.stdin == Some(true),
            stdin_once: c.stdin_once == Some(true),
            env,
        })
    });
    let probes = probe::Kind::ALL.into_iter().filter(|_| role != Role::Init);
    let life = c.lifecycle.as_ref();
    ContainerSpec {
        name: c.name.clone(),
        role,
        restart: Restart::of(c, spec),
        image: c.image.clone().unwrap_or_default(),
        pull: PullPolicy::of(c.image_pull_policy.as_deref()),
        volume_images,
        hash: hash(c),
        run,
        mounts: mounts.unwrap_or_default(),
        devices: devices(c),
        limits: resources::limits(c, spec, qos, scope.node.memory_bytes),
        resize_restarts: (resize_restarts(c, "cpu"), resize_restarts(c, "memory")),
        target: None,
        security,
        probes: probes.filter_map(|k| ProbeSpec::of(c, k).map(|p| (k, p))).collect(),
        pre_stop: life.and_then(|l| l.pre_stop.as_ref()).and_then(|h| hook(h, c)),
        post_start: life.and_then(|l| l.post_start.as_ref()).and_then(|h| hook(h, c)),
        stop_signal: life.and_then(|l| l.stop_signal.clone()),
        message_path: c
            .termination_message_path
            .clone()
            .unwrap_or_else(|| "/dev/termination-log".to_owned()),
        message_from_logs: c.termination_message_policy.as_deref() == Some("FallbackToLogsOnError"),
    }
}

/// The settings that a container inherits from its pod. Over budget it gets none, and is not
/// created, because its environment is rejected.
fn pod_settings(
    c: &core::Container,
    spec: &PodSpec,
    budget: &mut SizeBudget,
) -> (Security, Vec<VolumeImage>) {
    if budget.check().is_err() {
        return Default::default();
    }
    let (security, images) = (Security::of(c, spec), volume_images(c, spec));
    let references = images.iter().map(|volume| &volume.image);
    let charged =
        security.inherited_texts().chain(references).try_for_each(|text| budget.charge(text.len()));
    charged.map(|()| (security, images)).unwrap_or_default()
}

fn resize_restarts(c: &core::Container, resource: &str) -> bool {
    let policies = c.resize_policy.iter().flatten();
    policies
        .into_iter()
        .any(|p| p.resource_name == resource && p.restart_policy == "RestartContainer")
}

/// The hash by which agents of earlier releases recognize their containers. Without it, a return to
/// such a release would restart every container. Resources are not part of it, because they change
/// while the container runs.
fn hash(c: &core::Container) -> String {
    let c = core::Container { resources: None, ..c.clone() };
    // Serializing a container cannot fail: its keys are strings and its numbers are finite.
    let json = serde_json::to_vec(&c).unwrap_or_default();
    volumes::hex(&Sha256::digest(&json))
}

/// The images of the volumes that a container mounts.
fn volume_images(c: &core::Container, spec: &PodSpec) -> Vec<VolumeImage> {
    let mounted: BTreeSet<&String> = c.volume_mounts.iter().flatten().map(|m| &m.name).collect();
    let volumes = spec.volumes.iter().flatten().filter(|v| mounted.contains(&v.name));
    let image = |v: &core::Volume| {
        let source = v.image.as_ref()?;
        Some(VolumeImage {
            volume: v.name.clone(),
            image: source.reference.clone()?,
            pull: PullPolicy::of(source.pull_policy.as_deref()),
        })
    };
    volumes.filter_map(image).collect()
}

fn hook(handler: &core::LifecycleHandler, c: &core::Container) -> Option<Action> {
    if let Some(exec) = &handler.exec {
        return Some(Action::Exec(exec.command.clone().unwrap_or_default()));
    }
    if let Some(get) = &handler.http_get {
        return Some(probe::http(get, c));
    }
    if let Some(tcp) = &handler.tcp_socket {
        return Some(probe::tcp(tcp, c));
    }
    let sleep = handler.sleep.as_ref()?;
    Some(Action::Sleep(Duration::from_secs(u64::try_from(sleep.seconds).unwrap_or(0))))
}

fn devices(c: &core::Container) -> Vec<Device> {
    let all = c.volume_devices.iter().flatten();
    all.map(|d| Device { volume: d.name.clone(), path: d.device_path.clone() }).collect()
}

fn mounts(
    c: &core::Container,
    env: &BTreeMap<String, String>,
    budget: &mut SizeBudget,
) -> Result<Vec<Mount>, String> {
    let mount = |m: &core::VolumeMount| {
        let sub = match m.sub_path_expr.as_deref().filter(|s| !s.is_empty()) {
            Some(text) => env::expand_known(text, env, budget)?,
            None => m.sub_path.clone().unwrap_or_default(),
        };
        if sub.starts_with('/') {
            return Err(format!("error SubPath `{sub}` must not be an absolute path"));
        }
        let sub_path = match sub.trim_end_matches('/') {
            "" => String::new(),
            sub => volumes::inside(sub)?,
        };
        Ok(Mount {
            volume: m.name.clone(),
            path: m.mount_path.clone(),
            sub_path,
            read_only: m.read_only == Some(true),
            propagation: match m.mount_propagation.as_deref() {
                Some("HostToContainer") => "rslave",
                Some("Bidirectional") => "rshared",
                _ => "",
            },
        })
    };
    c.volume_mounts.iter().flatten().map(mount).collect()
}
