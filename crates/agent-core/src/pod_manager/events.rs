//! The events and effects of the driver of pods.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::Duration,
};

use model::{
    ClockStep, Objects, Timestamp,
    session::{ObservedEvent, ObservedPod},
};

use crate::{
    Assignment, NodeFacts, Step,
    network::ipam::PodRange,
    node_status::eviction::Eviction,
    pod::{
        credentials::{Credential, CredentialNeed},
        files::PodDns,
        probe::{Action, Kind, Outcome},
        registry::Login,
    },
    runtime::{ContainerRequest, Error, FoundImage, RuntimePod},
};

/// The facts of the node that its pods depend on.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The node.
    pub node: NodeFacts,
    /// The DNS settings of the node's pods.
    pub dns: PodDns,
    /// The node's pod range; `None` until the server has sent one.
    pub range: Option<PodRange>,
    /// Whether new pods wait for the rules of the NetworkPolicies.
    pub awaits_policies: bool,
}

/// An event for the driver of pods.
#[derive(Debug)]
pub enum Event {
    /// The complete desired state: this node's pods, and the ConfigMaps and Secrets that they use.
    Desired(Objects),
    /// The node's facts, DNS or range changed.
    Settings(Box<Settings>),
    /// The pods on the machine were listed.
    Listed {
        /// The number from [`Effect::List`] or [`Effect::Connect`].
        sequence: u64,
        /// The pods on the machine, by uid.
        result: Result<BTreeMap<String, RuntimePod>, Error>,
    },
    /// A server has received the agent's heartbeat with this time of the agent's clock. An agent
    /// that knows such a time from before its start sends this event first.
    Heard(Timestamp),
    /// The node's clock was stepped. Precedes the first event with the new time.
    ClockSet(ClockStep),
    /// The connection to the container engine was lost.
    Disconnected,
    /// The pod with this uid changed on the machine.
    Changed(String),
    /// A step was done, and the pod's state was read after it.
    Stepped {
        /// The pod.
        uid: String,
        /// The step; `None` when only the state was read.
        step: Option<Step>,
        /// A warning, or the error of the step.
        result: Result<Option<String>, Error>,
        /// The pod's state now.
        found: Result<Option<Box<RuntimePod>>, Error>,
    },
    /// The agent searched for an image on the node, or pulled it.
    Image {
        /// The image's reference.
        image: String,
        /// The pod, container and attempt for which the image was pulled; `None` after a search.
        pulled: Option<(String, String, u32)>,
        /// How long the pull took.
        took: Duration,
        /// The image on the node; `None` when it is missing.
        result: Result<Option<FoundImage>, Error>,
    },
    /// A container was asked to stop.
    Stopped {
        /// The pod.
        uid: String,
        /// The container's id.
        id: String,
        /// The error of the container's hook, when the hook failed.
        hook: Option<String>,
        /// The outcome of the signal.
        result: Result<(), Error>,
    },
    /// A probe finished.
    Probed {
        /// The pod.
        uid: String,
        /// The container's id.
        id: String,
        /// The kind of the probe.
        kind: Kind,
        /// The outcome of the probe.
        outcome: Outcome,
    },
    /// The server has responded to a token request.
    Credential {
        /// The pod.
        uid: String,
        /// The requested token.
        need: CredentialNeed,
        /// The token, or the reason why there is none.
        result: Result<Credential, Error>,
    },
    /// A pod is evicted from the node.
    Evict {
        /// The pod.
        uid: String,
        /// The reason, and the time that the pod has to stop.
        eviction: Eviction,
    },
    /// Whether the node's disk is running out, so that the files of ended pods are deleted.
    DiskIsFull(bool),
    /// The time from [`super::Pods::wake`] has come.
    Tick,
}

/// An action that the agent takes for the driver of pods.
#[derive(Debug)]
pub enum Effect {
    /// Wait, watch the machine for changes, then list its pods.
    Connect {
        /// The number that [`Event::Listed`] returns.
        sequence: u64,
        /// The time to wait first.
        after: Duration,
    },
    /// List the pods on the machine.
    List {
        /// The number that [`Event::Listed`] returns.
        sequence: u64,
    },
    /// Do a step, then read the pod's state.
    Do {
        /// The pod.
        want: Arc<Assignment>,
        /// The step; `None` to only read the state.
        step: Option<Step>,
        /// The address for a new sandbox.
        ip: Option<Ipv4Addr>,
        /// The container to create.
        make: Option<ContainerRequest>,
        /// The hook to run when the container was started.
        post_start: Option<Action>,
        /// The pod's address.
        pod_ip: Option<IpAddr>,
    },
    /// Search for an image on the node, or pull it.
    Image {
        /// The image's reference.
        image: String,
        /// The pod, container and attempt that need the pull; `None` to only search.
        pull: Option<(String, String, u32)>,
        /// The logins for the pull, the best match first.
        logins: Vec<Login>,
    },
    /// Stop a container: run its hook, then send its signal.
    Stop {
        /// The pod.
        uid: String,
        /// The container's id.
        id: String,
        /// The hook to run before the signal.
        hook: Option<Action>,
        /// How long the hook may take.
        grace: Duration,
        /// The signal that the pod specifies.
        signal: Option<String>,
        /// The pod's address.
        pod_ip: Option<IpAddr>,
    },
    /// Probe a container.
    Probe {
        /// The pod.
        uid: String,
        /// The container's id.
        id: String,
        /// The kind of the probe.
        kind: Kind,
        /// The action of the probe.
        action: Action,
        /// How long the probe may take.
        timeout: Duration,
        /// The pod's address.
        pod_ip: Option<IpAddr>,
    },
    /// Request a token for the pod's service account from a server.
    Credential {
        /// The pod.
        want: Arc<Assignment>,
        /// The token to request.
        need: CredentialNeed,
    },
    /// Report the state of a pod to the server.
    Report(ObservedPod),
    /// Report an event to the server.
    Tell(ObservedEvent),
}

impl Effect {
    /// Searches for an image without pulling it.
    pub(super) fn find_image(image: String) -> Self {
        Self::Image { image, pull: None, logins: vec![] }
    }

    /// Reads the state of a pod without a step.
    pub(super) fn inspect_pod(want: Arc<Assignment>) -> Self {
        Self::Do { want, step: None, ip: None, make: None, post_start: None, pod_ip: None }
    }
}

/// Whether the concurrency limit [`super::STARTS_MAX`] applies to a step.
pub(super) fn is_start(step: &Step) -> bool {
    matches!(
        step,
        Step::CreateSandbox
            | Step::StartSandbox { .. }
            | Step::CreateContainer { .. }
            | Step::StartContainer { .. }
    )
}
