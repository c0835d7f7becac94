//! Builds the state of a pod from its inspected sandbox and containers.

use std::{collections::BTreeMap, time::Duration};

use agent_core::{
    network::ipam::Addresses,
    pod::state::{Container, Sandbox, State, labels},
    runtime::RuntimePod,
};
use k8s_openapi::api::core::v1::Pod;
use model::Key;

use super::{engine::ContainerInfo, pod_network::bridge_address, volumes::PodVolumes};
use crate::network::veth::Interfaces;

/// Adds an inspected sandbox or container to its pod.
pub(super) fn add_container(
    pods: &mut BTreeMap<String, RuntimePod>,
    container: ContainerInfo,
    interfaces: &Interfaces,
    volumes: &PodVolumes,
) {
    let is_connected = bridge_address(&container).is_none_or(|ip| interfaces.has_port_of(ip));
    let ContainerInfo { id, mut state, created, image, image_id, limits, .. } = container;
    let label = |name: &str| container.labels.get(name).cloned().unwrap_or_default();
    let uid = label(labels::UID);
    let found = pods.entry(uid.clone()).or_default();
    found.key = Some(Key::of::<Pod>(&label(labels::NAMESPACE), &label(labels::POD)));
    found.grace = label(labels::GRACE).parse().ok().map(Duration::from_secs);
    if label(labels::KIND) == "sandbox" {
        // The start of a sandbox includes its connection to the bridge. An agent that was killed
        // between the two starts it again, which connects it.
        if state.is_running() && !is_connected {
            state = State::Created;
        }
        found.claimed = label(labels::IP).parse().ok();
        found.claimed6 = label(labels::IP6).parse().ok();
        let ips = if state.is_running() {
            Addresses::of_pod(found.claimed, found.claimed6)
        } else {
            Addresses::default()
        };
        found.sandbox = Some(Sandbox { id, state, ips, created });
        return;
    }
    let name = label(labels::CONTAINER);
    let attempt = label(labels::ATTEMPT).parse().unwrap_or_default();
    if let State::Exited(exit) = &mut state {
        exit.message = volumes.termination_message(&uid, &name, attempt);
    }
    found.containers.entry(name).or_default().push(Container {
        id,
        attempt,
        backoff: Duration::from_millis(label(labels::BACKOFF).parse().unwrap_or_default()),
        sandbox: label(labels::SANDBOX),
        image,
        image_id,
        created,
        limits,
        state,
    });
}
