//! Represents mainstay's components as pods in `kube-system`.
//!
//! Tutorials, dashboards and users look for the Kubernetes components in this namespace. Each
//! component has the name and labels of its Kubernetes counterpart, and its own log lines as its
//! log. Like a kubelet's mirror pods, these pods are for display only: they are never scheduled,
//! sent to an agent, or counted (docs/adr/0048-the-cluster-shows-itself.md).

use std::collections::BTreeSet;

use controller_core::{
    batch::{Batch, controlled_by, object},
    pods,
};
use k8s_openapi::{
    api::core::v1::{
        Container, ContainerState, ContainerStateRunning, ContainerStatus, Namespace, Node, Pod,
        PodCondition, PodIP, PodSpec, PodStatus, Toleration,
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kinds::{MIRROR, MIRRORS_NAMESPACE, is_part_pod};
use model::{Key, Object, Timestamp};
use state::{Command, Expect, Op, Part as ObjectPart, View, has_agent};

use super::server_node::server_of;

/// The priority that Kubernetes gives to node-critical pods.
const PRIORITY: (&str, i32) = ("system-node-critical", 2_000_001_000);

/// The path under which a process serves the logs of its components.
pub const LOGS_PATH: &str = "/partLogs/";

/// The process that runs a component.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Process {
    /// `mainstay server`
    Server,
    /// `mainstay agent`
    Agent,
}

/// The mainstay component that corresponds to one Kubernetes component.
#[derive(Debug)]
pub struct Part {
    /// The name of the Kubernetes component, and of the pod's container.
    pub name: &'static str,
    /// The process that runs the component and writes its log.
    pub process: Process,
    labels: [(&'static str, &'static str); 2],
}

const fn of_server(name: &'static str) -> Part {
    let labels = [("component", name), ("tier", "control-plane")];
    Part { name, process: Process::Server, labels }
}

const fn of_agent(name: &'static str, app: &'static str) -> Part {
    Part { name, process: Process::Agent, labels: [("k8s-app", app), ("tier", "node")] }
}

/// All components.
pub const PARTS: [Part; 6] = [
    of_server("etcd"),
    of_server("kube-apiserver"),
    of_server("kube-controller-manager"),
    of_server("kube-scheduler"),
    of_agent("kube-proxy", "kube-proxy"),
    of_agent("coredns", "kube-dns"),
];

/// The component that a mirror pod represents.
pub fn part_of(pod: &Object) -> Option<&'static Part> {
    let name = pod.annotation(MIRROR).filter(|_| is_part_pod(pod))?;
    PARTS.iter().find(|part| part.name == name)
}

/// The commands that create, update and delete pods so that each component on each node has one. A
/// pod is ready when its component responds; `answering` are the ids of the reachable servers.
pub fn mirror(view: &View, answering: &BTreeSet<u64>, now: Timestamp) -> Vec<Command> {
    let namespace = view.object(&Key::of::<Namespace>("", MIRRORS_NAMESPACE));
    if namespace.is_none_or(Object::is_terminating) {
        return Vec::new();
    }
    let mut commands = Vec::new();
    let mut shown = BTreeSet::new();
    for (object, node) in view.list::<Node>(None).filter(|(object, _)| !object.is_terminating()) {
        let (server, image) = (server_of(object), image(node));
        for part in &PARTS {
            let is_ready = match part.process {
                Process::Server => server.map(|id| answering.contains(&id)),
                Process::Agent => has_agent(node).then(|| is_ready(node)),
            };
            let Some(is_ready) = is_ready else { continue };
            let key = Key::of::<Pod>(MIRRORS_NAMESPACE, &name(part, object));
            let pod = || pod(part, object, node, is_ready, now);
            commands.extend(put(view.object(&key), pod, is_ready, &image));
            shown.insert(key);
        }
    }
    let mut batch = Batch::default();
    let pods = view.list::<Pod>(Some(MIRRORS_NAMESPACE)).map(|(object, _)| object);
    let left = pods.filter(|object| is_part_pod(object) && !shown.contains(object.key()));
    left.for_each(|object| batch.delete_after(object, Some(0)));
    commands.extend(batch.into_commands());
    commands
}

fn name(part: &Part, node: &Object) -> String {
    format!("{}-{}", part.name, node.key().name)
}

/// The image shown for the pods of a node: the binary, and the version that the node reports.
fn image(node: &Node) -> String {
    let info = node.status.iter().flat_map(|status| &status.node_info).next();
    let version = info.and_then(|info| info.kubelet_version.split_once("mainstay."));
    format!("mainstay:{}", version.map_or("unknown", |(_, version)| version))
}

fn is_ready(node: &Node) -> bool {
    let conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.into_iter().any(|c| c.type_ == "Ready" && c.status == "True")
}

/// Creates a pod, or corrects its readiness. Each pod has a command of its own, because another
/// client may have changed one of the pods meanwhile.
fn put(
    live: Option<&Object>,
    pod: impl FnOnce() -> Pod,
    is_ready: bool,
    image: &str,
) -> Option<Command> {
    let Some(live) = live else {
        let pod = object(&pod());
        return Some(Command::Write(vec![
            Op::Put { object: pod.clone(), expect: Expect::Absent, part: ObjectPart::Main },
            Op::Put { object: pod, expect: Expect::Any, part: ObjectPart::Status },
        ]));
    };
    let stored = live.view::<Pod>().filter(|_| is_part_pod(live))?;
    let mut batch = Batch::default();
    let stored_image =
        stored.spec.as_ref().and_then(|spec| spec.containers.first()?.image.as_deref());
    if live.is_terminating() || stored_image != Some(image) {
        // The pod is being deleted, or it shows another version: the next call creates it again.
        batch.delete_after(live, Some(0));
    } else if pods::is_ready(stored) != is_ready || stored.status.is_none() {
        batch.status(live, &pod().status);
    }
    batch.into_commands().pop()
}

fn pod(part: &Part, object: &Object, node: &Node, is_ready: bool, now: Timestamp) -> Pod {
    let own = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
    let process = match part.process {
        Process::Server => "server",
        Process::Agent => "agent",
    };
    let container = Container {
        name: part.name.to_owned(),
        image: Some(image(node)),
        command: Some(vec!["mainstay".to_owned(), process.to_owned()]),
        image_pull_policy: Some("Never".to_owned()),
        ..Container::default()
    };
    // No taint evicts these pods, as with the mirror pods of a kubelet.
    let everything = Toleration {
        operator: Some("Exists".to_owned()),
        effect: Some("NoExecute".to_owned()),
        ..Toleration::default()
    };
    Pod {
        metadata: ObjectMeta {
            name: Some(name(part, object)),
            namespace: Some(MIRRORS_NAMESPACE.to_owned()),
            labels: Some(part.labels.map(own).into()),
            annotations: Some([own((MIRROR, part.name))].into()),
            owner_references: Some(vec![controlled_by(object)]),
            ..ObjectMeta::default()
        },
        spec: Some(PodSpec {
            containers: vec![container],
            host_network: Some(true),
            node_name: Some(object.key().name.to_string()),
            priority_class_name: Some(PRIORITY.0.to_owned()),
            priority: Some(PRIORITY.1),
            // No process has to stop when a user deletes the pod.
            termination_grace_period_seconds: Some(0),
            tolerations: Some(vec![everything]),
            ..PodSpec::default()
        }),
        status: Some(status(part, node, is_ready, now)),
    }
}

fn status(part: &Part, node: &Node, is_ready: bool, now: Timestamp) -> PodStatus {
    let condition = |type_: &str, holds: bool| PodCondition {
        type_: type_.to_owned(),
        status: if holds { "True" } else { "False" }.to_owned(),
        last_transition_time: Some(now.to_time()),
        ..PodCondition::default()
    };
    let conditions = [
        condition("Initialized", true),
        condition("Ready", is_ready),
        condition("ContainersReady", is_ready),
        condition("PodScheduled", true),
    ];
    let addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    let ip = addresses.into_iter().find(|a| a.type_ == "InternalIP").map(|a| a.address.clone());
    let container = ContainerStatus {
        name: part.name.to_owned(),
        image: image(node),
        ready: is_ready,
        started: Some(true),
        state: Some(ContainerState {
            running: Some(ContainerStateRunning { started_at: Some(now.to_time()) }),
            ..ContainerState::default()
        }),
        ..ContainerStatus::default()
    };
    PodStatus {
        phase: Some("Running".to_owned()),
        conditions: Some(conditions.into()),
        host_ip: ip.clone(),
        pod_ips: ip.clone().map(|ip| vec![PodIP { ip }]),
        pod_ip: ip,
        start_time: Some(now.to_time()),
        container_statuses: Some(vec![container]),
        ..PodStatus::default()
    }
}
