//! The status of the Node object.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{ContainerImage, NodeCondition, NodeStatus};
use kinds::node_fault::TRAFFIC_BLOCKED;
use model::{SIZES_CONDITION, Timestamp};

use super::network::ProxyStatus;
use crate::{
    MachineFacts,
    network::routes::REACH_CONDITION,
    node_status::{
        faults::{Faults, NodeFault},
        pressure::Condition,
    },
};

/// A condition of the Node that Kubernetes does not have, without its times.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConditionState {
    /// The type of the condition.
    pub kind: &'static str,
    /// Whether its status is `True`.
    pub is_true: bool,
    /// The reason, in one word.
    pub reason: &'static str,
    /// The message.
    pub message: String,
}

impl ConditionState {
    fn since(self, since: Timestamp) -> NodeCondition {
        NodeCondition {
            type_: self.kind.to_owned(),
            status: if self.is_true { "True" } else { "False" }.to_owned(),
            reason: Some(self.reason.to_owned()),
            message: Some(self.message),
            last_transition_time: Some(since.to_time()),
            last_heartbeat_time: Some(since.to_time()),
        }
    }
}

/// The values from which the status of the Node is built.
#[derive(Debug)]
pub(super) struct StatusInputs {
    pub(super) facts: MachineFacts,
    pub(super) images: Vec<ContainerImage>,
    /// The names of the PVC directories.
    pub(super) volumes: Vec<String>,
    /// Why PVC sizes are not enforced; `None` if they are.
    pub(super) why_unlimited: Option<String>,
    pub(super) proxy: ProxyStatus,
    /// The time of the last change of `proxy.reach`.
    pub(super) reach_since: Timestamp,
    /// The state of the Ingress ports and the time of its last change; `None` without a proxy.
    pub(super) ingress: Option<(ConditionState, Timestamp)>,
    /// The logs of replicated Services, and the time of their last change.
    pub(super) logs: Option<(String, Timestamp)>,
    pub(super) is_shutting_down: bool,
    pub(super) faults: Faults,
    /// When the agent started, or a fault last began or ended.
    pub(super) ready_since: Timestamp,
    /// Whether each pressure condition is true, and since when.
    pressures: BTreeMap<Condition, (bool, Timestamp)>,
    started: Timestamp,
}

impl StatusInputs {
    /// The inputs of an agent that starts now.
    pub(super) fn new(facts: MachineFacts, now: Timestamp) -> Self {
        Self {
            facts,
            images: Vec::new(),
            volumes: Vec::new(),
            why_unlimited: None,
            proxy: ProxyStatus::default(),
            reach_since: now,
            ingress: None,
            logs: None,
            is_shutting_down: false,
            faults: Faults::default(),
            ready_since: now,
            pressures: Condition::ALL.into_iter().map(|kind| (kind, (false, now))).collect(),
            started: now,
        }
    }

    /// Records the pressure conditions that are true. An unchanged condition keeps its time.
    pub(super) fn set_pressure(&mut self, holding: &BTreeSet<Condition>, now: Timestamp) {
        for (kind, state) in &mut self.pressures {
            if state.0 != holding.contains(kind) {
                *state = (holding.contains(kind), now);
            }
        }
    }

    /// Builds the status. Only a node with a pod network reports its paths to other nodes.
    pub(super) fn build(&self, has_network: bool, now: Timestamp) -> Box<NodeStatus> {
        let mut status = self.facts.status(
            self.images.clone(),
            self.volumes.clone(),
            self.ready_since.to_time().0,
        );
        let keys = self.proxy.keyring.map(|keys| keys.address());
        status.addresses.get_or_insert_default().extend(keys);
        let mut ready = status.conditions.take().unwrap_or_default();
        let (blocked, unready): (Vec<_>, Vec<_>) =
            self.faults.active().map(fault_condition).partition(|one| one.type_ == TRAFFIC_BLOCKED);
        if self.is_shutting_down {
            ready.iter_mut().for_each(|ready| set_not_ready(ready, now));
        } else if let Some(worst) = unready.into_iter().next() {
            ready = vec![worst];
        }
        let pressures = Condition::ALL.into_iter().map(|kind| {
            let (holds, since) = self.pressures[&kind];
            kind.of_node(holds, since)
        });
        let reach = has_network.then(|| self.reach_condition().since(self.reach_since));
        let ingress = self.ingress.clone().map(|(state, since)| state.since(since));
        let sizes = self.sizes_condition().since(self.started);
        let conditions =
            pressures.chain(ready).chain(blocked).chain(reach).chain(ingress).chain([sizes]);
        let kind = kinds::replication::NODE_CONDITION;
        let logs = self.logs.clone().map(|(message, since)| {
            ConditionState { kind, is_true: true, reason: "LogsOnDisk", message }.since(since)
        });
        status.conditions = Some(conditions.chain(logs).collect());
        Box::new(status)
    }

    fn reach_condition(&self) -> ConditionState {
        let (is_true, reason, message) = self.proxy.reach.words();
        ConditionState { kind: REACH_CONDITION, is_true, reason, message }
    }

    fn sizes_condition(&self) -> ConditionState {
        let (is_true, reason, message) = match &self.why_unlimited {
            None => (true, "ProjectQuotas", "PVC sizes are enforced".to_owned()),
            Some(why) => (false, "NoProjectQuotas", why.clone()),
        };
        ConditionState { kind: SIZES_CONDITION, is_true, reason, message }
    }
}

fn fault_condition((fault, message, since): (NodeFault, &str, Timestamp)) -> NodeCondition {
    let (kind, is_true) =
        if fault == NodeFault::HostFirewall { (TRAFFIC_BLOCKED, true) } else { ("Ready", false) };
    ConditionState { kind, is_true, reason: fault.reason(), message: message.to_owned() }
        .since(since)
}

/// Sets the Ready condition to false because the node is shutting down, so that it gets no more
/// pods.
fn set_not_ready(ready: &mut NodeCondition, now: Timestamp) {
    ready.status = "False".to_owned();
    ready.reason = Some("KubeletNotReady".to_owned());
    ready.message = Some("node is shutting down".to_owned());
    ready.last_transition_time = Some(now.to_time());
}
