//! The state of one pod on this node, and the agent's memory of it.
//!
//! Data that must outlive the agent are in labels of the containers ([`labels`]); [`Memory`] may be
//! lost.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use k8s_openapi::api::core::v1::PodStatus;
use model::{ClockSteps, Timestamp};
use serde::{Deserialize, Serialize};

use super::{probe, resources::Limits};
use crate::network::ipam::Addresses;

/// The labels of the containers that the agent creates.
pub mod labels {
    /// The pod's uid.
    pub const UID: &str = "io.mainstay.pod.uid";
    /// The pod's namespace.
    pub const NAMESPACE: &str = "io.mainstay.pod.namespace";
    /// The pod's name.
    pub const POD: &str = "io.mainstay.pod.name";
    /// The grace period in seconds, for a pod that is no longer in the assignment.
    pub const GRACE: &str = "io.mainstay.pod.grace";
    /// The address of a sandbox.
    pub const IP: &str = "io.mainstay.pod.ip";
    /// The IPv6 address of a sandbox.
    pub const IP6: &str = "io.mainstay.pod.ip6";
    /// `sandbox`, `init` or `app`.
    pub const KIND: &str = "io.mainstay.kind";
    /// The container's name.
    pub const CONTAINER: &str = "io.mainstay.container.name";
    /// The number of earlier restarts of the container.
    pub const ATTEMPT: &str = "io.mainstay.container.attempt";
    /// The delay before the container's next restart, in milliseconds.
    pub const BACKOFF: &str = "io.mainstay.container.backoff";
    /// The hash of the container's spec, for agents of earlier releases, which compare it.
    pub const HASH: &str = "io.mainstay.container.hash";
    /// The id of the sandbox that the container was joined to.
    pub const SANDBOX: &str = "io.mainstay.sandbox.id";
    /// Marks a setting that this host rejected (`oom`).
    pub const DEGRADED: &str = "io.mainstay.degraded";
    /// The file of the container's termination message, inside the container.
    pub const MESSAGE: &str = "io.mainstay.container.message";
}

/// The state of one pod, and the agent's memory of it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PodState {
    /// The newest sandbox.
    pub sandbox: Option<Sandbox>,
    /// The containers, by name, then by attempt.
    pub containers: BTreeMap<String, Vec<Container>>,
    /// The volumes on disk, each with the hash of its last written content.
    pub volumes: BTreeMap<String, String>,
    /// Whether the pod's directory exists, with or without volumes.
    pub directory: bool,
    /// The images of the pod's containers, by reference.
    pub images: BTreeMap<String, Image>,
    /// The time from which all containers are recreated (`RestartAllContainers`): those created
    /// earlier are stopped or ignored.
    pub restarted: Option<Timestamp>,
    /// Whether the node's disk is running out.
    pub disk_is_full: bool,
    /// Whether the node's pod network can take pods.
    pub network_ready: bool,
    /// Whether the rules of the NetworkPolicies are not programmed yet.
    pub awaits_policies: bool,
    /// The agent's memory of the pod.
    pub memory: Memory,
    /// The pod's last status: from this agent, or else from an earlier agent, as the server has it.
    pub previous: Option<PodStatus>,
    /// The time at which this node first got the pod.
    pub start_time: Option<Timestamp>,
}

/// A sandbox: the container that holds the pod's network, IPC and UTS namespaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sandbox {
    /// Docker's id.
    pub id: String,
    /// Whether the sandbox runs.
    pub state: State,
    /// The addresses of the sandbox; none on the host's network or while the sandbox is stopped.
    pub ips: Addresses,
    /// When the sandbox was created.
    pub created: Timestamp,
}

/// One container of a pod, running or not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Container {
    /// Docker's id.
    pub id: String,
    /// The number of earlier starts of the container of this name.
    pub attempt: u32,
    /// The delay before the container's next restart.
    pub backoff: Duration,
    /// The sandbox that the container was joined to.
    pub sandbox: String,
    /// The reference of the image that the container was made from.
    pub image: String,
    /// The image's id, `sha256:…`.
    pub image_id: String,
    /// When the container was created.
    pub created: Timestamp,
    /// The container's limits, as far as the engine reports them.
    pub limits: Option<Limits>,
    /// Whether the container runs.
    pub state: State,
}

/// The state of a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    /// Created, but not started.
    Created,
    /// Running since this time.
    Running(Timestamp),
    /// Exited, or failed to start.
    Exited(Exit),
}

/// How a container exited.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Exit {
    /// The exit code; 128 + signal when a signal ended the container.
    pub code: i32,
    /// When the container started.
    pub started: Timestamp,
    /// When the container exited.
    pub finished: Timestamp,
    /// Whether the kernel killed the container because it used too much memory.
    pub oom: bool,
    /// The error when the container failed to start; empty when it started.
    pub error: String,
    /// The container's termination message, at most 4 KiB.
    pub message: String,
    /// The container's last log lines, when it failed and left no message; at most 2 KiB.
    pub tail: String,
}

/// The state of an image on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Image {
    /// The agent has not searched for the image yet.
    Unknown,
    /// The image is not on the node.
    Absent,
    /// The image is on the node.
    Present {
        /// `docker-pullable://name@sha256:…`, or `docker://sha256:…` if the image was never pulled.
        id: String,
        /// The user that the image runs as; empty for root.
        user: String,
    },
    /// The agent is searching for the image or pulling it.
    Busy {
        /// The number of earlier pulls that failed in a row.
        failures: u32,
    },
    /// The last pull failed.
    Failed {
        /// The error from the daemon or registry.
        message: String,
        /// The number of failures in a row.
        count: u32,
        /// The time of the last failure.
        at: Timestamp,
    },
}

/// An agent's in-memory state of a pod, which is lost when the agent exits. A new agent starts
/// without it and brings the pod to the same state.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Memory {
    /// Probes, by container id and kind.
    pub probes: BTreeMap<(String, probe::Kind), probe::State>,
    /// Containers that are being stopped, by id.
    pub stopping: BTreeMap<String, Stopping>,
    /// The finished pulls for `imagePullPolicy: Always`, by container and attempt.
    pub pulled: BTreeSet<(String, u32)>,
    /// The last failures, by container name; failures of the sandbox and the volumes are under
    /// [`SANDBOX`].
    pub failures: BTreeMap<String, Failure>,
    /// The last limits that were set on running containers, by id. When the engine sets other
    /// values, the agent does not try again.
    pub resized: BTreeMap<String, Limits>,
    /// The clock steps during the pod's lifetime. The engine and the status keep their original
    /// times.
    pub clock_steps: ClockSteps,
}

impl Memory {
    /// Converts a time recorded by the engine to the current clock. A time in the future predates a
    /// step that this agent has not seen, and is treated as long ago.
    pub(crate) fn engine_time(&self, at: Timestamp, now: Timestamp) -> Timestamp {
        let at = self.clock_steps.corrected(at, now);
        if at > now { Timestamp::default() } else { at }
    }
}

/// The name in [`Memory::failures`] for failures of the sandbox and the volumes; no container can
/// have this name.
pub const SANDBOX: &str = "";

/// A container that is being stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stopping {
    /// The end of the container's grace period.
    pub deadline: Timestamp,
    /// The time at which the container was last killed.
    pub killed: Option<Timestamp>,
}

/// A step that failed and will be tried again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// Kubernetes' name of the failure, like `CreateContainerError`.
    pub reason: String,
    /// The message of the failure.
    pub message: String,
    /// The number of failures in a row.
    pub count: u32,
    /// The time of the last failure.
    pub at: Timestamp,
}

impl State {
    /// Whether the container runs.
    pub fn is_running(&self) -> bool {
        matches!(self, State::Running(_))
    }

    /// The container's exit; `None` if it has not exited.
    pub fn exit(&self) -> Option<&Exit> {
        match self {
            State::Exited(exit) => Some(exit),
            _ => None,
        }
    }
}

impl PodState {
    /// The newest container of that name.
    pub fn newest(&self, name: &str) -> Option<&Container> {
        self.containers.get(name)?.last()
    }

    /// The newest container of that name, if it belongs to the present sandbox, and was not created
    /// before all containers restarted.
    pub fn current(&self, name: &str) -> Option<&Container> {
        let sandbox = self.sandbox.as_ref()?;
        self.newest(name).filter(|c| c.sandbox == sandbox.id && !self.restarts(c))
    }

    /// Whether the container must be recreated with all containers of the pod.
    pub fn restarts(&self, container: &Container) -> bool {
        self.restarted.is_some_and(|at| container.created < at)
    }

    /// Every container, of every attempt.
    pub fn all(&self) -> impl Iterator<Item = (&str, &Container)> {
        self.containers.iter().flat_map(|(name, list)| list.iter().map(move |c| (&**name, c)))
    }

    /// Whether the node has no container, sandbox or directory of the pod.
    pub fn is_empty(&self) -> bool {
        self.sandbox.is_none() && self.containers.is_empty() && !self.directory
    }

    /// The result of one probe of one container.
    pub fn probe_result(&self, id: &str, kind: probe::Kind) -> Option<bool> {
        self.memory.probes.get(&(id.to_owned(), kind))?.result
    }
}
