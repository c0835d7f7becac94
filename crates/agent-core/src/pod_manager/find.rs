//! Finds the parts of a pod on the machine, for clients that read a log or attach to a container.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::{ContainerState, ContainerStatus};
use serde_json::{Value, json};

use super::{Pods, record::Pod};
use crate::pod::state::Container;

/// The part of a pod to find.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PodTarget {
    /// A container that has written a log: without a name, the pod's first.
    Log {
        /// The name of the container.
        container: Option<String>,
        /// Whether to find the instance before the last restart.
        previous: bool,
    },
    /// A container that runs.
    Running(String),
    /// The pod's sandbox, while it runs.
    Sandbox,
}

/// The place of a part on the machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location {
    /// Docker's id of the container or sandbox.
    pub id: String,
    /// The pod's address.
    pub ip: Option<IpAddr>,
}

/// The reason why the part was not found, with the kubelet's message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Missing {
    /// The node has no such pod.
    #[error("pod {0:?} not found")]
    Pod(String),
    /// The pod has no such part, or the part is not running.
    #[error("{0}")]
    Part(String),
}

impl Pods {
    /// Finds a part of a pod. When two pods have the same name, the one in the desired state takes
    /// precedence.
    pub fn find(
        &self,
        namespace: &str,
        pod: &str,
        wanted: &PodTarget,
    ) -> Result<Location, Missing> {
        let named = |p: &&Pod| p.key.namespace == namespace && p.key.name == pod;
        let found = self.pods.values().filter(named).max_by_key(|p| p.object.is_some());
        let found = found.ok_or_else(|| Missing::Pod(format!("{pod}_{namespace}")))?;
        let id = match wanted {
            PodTarget::Log { container, previous } => log(found, container.as_deref(), *previous),
            PodTarget::Running(name) => running(found, name),
            PodTarget::Sandbox => sandbox(found),
        };
        let ip = found.want.as_ref().and_then(|want| found.address(want));
        Ok(Location { id: id.map_err(Missing::Part)?, ip })
    }

    /// The desired pods, each with its newest status.
    pub fn described(&self) -> Vec<Value> {
        let with_status = |pod: &Pod| {
            let mut value = pod.object.as_ref()?.value();
            if let Some(status) = &pod.status {
                value["status"] = json!(status);
            }
            Some(value)
        };
        self.pods.values().filter_map(with_status).collect()
    }
}

fn running(pod: &Pod, name: &str) -> Result<String, String> {
    let newest = pod.found.containers.get(name).and_then(|list| list.last());
    let newest = newest.filter(|container| container.state.is_running());
    newest.map(|c| c.id.clone()).ok_or_else(|| format!("container not found ({name:?})"))
}

fn sandbox(pod: &Pod) -> Result<String, String> {
    let sandbox = pod.found.sandbox.as_ref().filter(|sandbox| sandbox.state.is_running());
    let name = &pod.key.name;
    sandbox.map(|s| s.id.clone()).ok_or_else(|| format!("pod {name:?} is not running"))
}

fn log(pod: &Pod, container: Option<&str>, previous: bool) -> Result<String, String> {
    let first = || pod.want.as_ref()?.app.first().map(|c| c.name.clone());
    let name = container.map(str::to_owned).or_else(first).unwrap_or_default();
    let list = pod.found.containers.get(&name).map(Vec::as_slice).unwrap_or_default();
    let chosen = if previous { before(pod, &name, list) } else { list.last() };
    chosen.map(|c| c.id.clone()).ok_or_else(|| no_log(pod, &name, previous))
}

/// The instance of a container that the status reports as last terminated. While the container
/// waits for its restart, this is the newest instance.
fn before<'a>(pod: &Pod, name: &str, list: &'a [Container]) -> Option<&'a Container> {
    let terminated = status(pod, name).and_then(|s| s.last_state.as_ref()?.terminated.as_ref());
    let last_id = terminated.and_then(|t| t.container_id.as_deref()?.strip_prefix("docker://"));
    let known = list.iter().rev().find(|container| Some(container.id.as_str()) == last_id);
    known.or_else(|| list.iter().rev().nth(1))
}

fn no_log(pod: &Pod, container: &str, previous: bool) -> String {
    let name = &pod.key.name;
    if previous {
        return format!("previous terminated container {container:?} in pod {name:?} not found");
    }
    let waiting = |state: &ContainerState| state.waiting.as_ref()?.reason.clone();
    let reason = status(pod, container).and_then(|s| waiting(s.state.as_ref()?));
    let why = match reason.as_deref() {
        Some("ErrImagePull") => "image can't be pulled",
        Some("ImagePullBackOff") => "trying and failing to pull image",
        Some(reason) => reason,
        None => return format!("container {container:?} in pod {name:?} is not available"),
    };
    format!("container {container:?} in pod {name:?} is waiting to start: {why}")
}

fn status<'a>(pod: &'a Pod, container: &str) -> Option<&'a ContainerStatus> {
    let status = pod.status.as_ref()?;
    let main = status.container_statuses.iter().chain(&status.init_container_statuses);
    let all = main.chain(&status.ephemeral_container_statuses).flatten();
    all.into_iter().find(|s| s.name == container)
}
