//! The lifecycle of sandboxes and containers.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, Ipv6Addr},
    path::PathBuf,
};

use agent_core::{
    Assignment, ContainerSpec,
    pod::{
        assignment::{Mount, VolumeImage},
        resources::Limits,
        sandbox::NetworkMode,
        state::State,
    },
    runtime::{ContainerRequest, Error},
};
use futures_util::stream::BoxStream;
use model::Timestamp;

use crate::runtime::cgroup;

/// The settings of an engine on which sandboxes depend.
#[derive(Clone, Copy, Debug, Default)]
pub struct EngineFacts {
    /// Whether the engine runs containers in a user namespace (Docker's `userns-remap`).
    pub has_user_namespaces: bool,
    /// The manager of the containers' cgroups.
    pub cgroups: cgroup::Manager,
}

/// An entry in the list of containers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerRef {
    /// The id of the container or sandbox.
    pub id: String,
    /// The uid of its pod.
    pub pod_uid: String,
}

/// An inspected container or sandbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerInfo {
    /// The id.
    pub id: String,
    /// The labels; see [`agent_core::pod::state::labels`].
    pub labels: BTreeMap<String, String>,
    /// The state, without a termination message or log lines.
    pub state: State,
    /// The time of creation.
    pub created: Timestamp,
    /// The image, as it was named at creation.
    pub image: String,
    /// The id of the image.
    pub image_id: String,
    /// The current resource limits.
    pub limits: Option<Limits>,
    /// The id of the main process on the node; 0 when it does not run.
    pub pid: i64,
    /// Whether the engine starts it in the node's network namespace.
    pub starts_on_host_network: bool,
}

/// The parts of a sandbox's configuration that depend on the node.
#[derive(Clone, Debug)]
pub struct SandboxConfig {
    /// How the sandbox gets its network.
    pub mode: NetworkMode,
    /// The name of the engine's network; empty unless the mode is [`NetworkMode::Engine`].
    pub network: String,
    /// The pod's address; `None` on the host network.
    pub ip: Option<Ipv4Addr>,
    /// The pod's IPv6 address, if it has one.
    pub ip6: Option<Ipv6Addr>,
    /// The pod's cgroup, if it has one.
    pub cgroup_parent: Option<String>,
}

/// The parts of a container's configuration that depend on the node.
#[derive(Clone, Debug)]
pub struct ContainerConfig {
    /// The mounts of volumes and files.
    pub mounts: Vec<ContainerMount>,
    /// The content of the container's `Localhost` seccomp profile, if it has one.
    pub seccomp_profile: Option<String>,
    /// The pod's cgroup, if it has one.
    pub cgroup_parent: Option<String>,
}

/// A mount of a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ContainerMount {
    /// A file or directory of the node.
    Bind {
        /// The path on the node.
        source: PathBuf,
        /// The path in the container.
        target: String,
        /// Whether the mount is read-only.
        read_only: bool,
        /// `rslave` or `rshared`; anything else means the engine's default.
        propagation: &'static str,
    },
    /// The files of an image.
    Image {
        /// The image.
        image: VolumeImage,
        /// The path in the container, and the subpath.
        mount: Mount,
    },
    /// An NFS export, which the engine mounts.
    Nfs {
        /// The NFS server.
        server: String,
        /// The exported path.
        path: String,
        /// The mount options.
        options: Vec<String>,
        /// The path in the container, and the subpath.
        mount: Mount,
        /// Whether the mount is read-only.
        read_only: bool,
    },
}

/// Creates, inspects, stops and removes sandboxes and containers.
pub trait ContainerService: Send + Sync {
    /// The engine's version; `None` when it does not respond.
    fn version(&self) -> impl Future<Output = Option<String>> + Send;

    /// The engine's settings as of the last [`watch`](Self::watch).
    fn facts(&self) -> EngineFacts;

    /// The sandboxes and containers of all pods, running or not; with `uid`, of that pod only.
    fn list(
        &self,
        uid: Option<&str>,
    ) -> impl Future<Output = Result<Vec<ContainerRef>, Error>> + Send;

    /// Inspects a sandbox or container.
    fn inspect(&self, id: &str) -> impl Future<Output = Result<ContainerInfo, Error>> + Send;

    /// The uids of pods whose containers change, from now on. The stream ends when the connection
    /// to the engine breaks.
    fn watch(&self) -> impl Future<Output = Result<BoxStream<'static, String>, Error>> + Send;

    /// Creates a pod's sandbox, and loads the sandbox image if it is missing. A sandbox that exists
    /// counts as success.
    fn create_sandbox(
        &self,
        want: &Assignment,
        config: SandboxConfig,
    ) -> impl Future<Output = Result<(), Error>> + Send;

    /// Creates a container that joins the sandbox. A container that exists counts as success.
    fn create_container(
        &self,
        want: &Assignment,
        spec: &ContainerSpec,
        make: &ContainerRequest,
        config: ContainerConfig,
    ) -> impl Future<Output = Result<(), Error>> + Send;

    /// Starts a sandbox or container. Returns a warning when the node rejected a setting; the
    /// container is then removed, and its next creation leaves the setting out.
    fn start(&self, id: &str) -> impl Future<Output = Result<Option<String>, Error>> + Send;

    /// Changes the resource limits of a running container.
    fn update_limits(
        &self,
        id: &str,
        limits: &Limits,
    ) -> impl Future<Output = Result<(), Error>> + Send;

    /// Sends `signal`, or else the container's stop signal.
    fn terminate(
        &self,
        id: &str,
        signal: Option<&str>,
    ) -> impl Future<Output = Result<(), Error>> + Send;

    /// Kills a container. A container that has already ended counts as success.
    fn kill(&self, id: &str) -> impl Future<Output = Result<(), Error>> + Send;

    /// Removes a sandbox or container. One that is already gone counts as success.
    fn remove(&self, id: &str) -> impl Future<Output = Result<(), Error>> + Send;

    /// Removes the sandboxes and containers of all pods. Returns a message for each one that is
    /// left.
    fn remove_all_containers(&self) -> impl Future<Output = Vec<String>> + Send;

    /// The bytes that a container wrote to its writable layer and its log; `None` when the engine
    /// does not respond.
    fn written_bytes(&self, id: &str) -> impl Future<Output = Option<u64>> + Send;
}
