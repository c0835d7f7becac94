//! What it means for a pod to be a replica of a replicated Service, in the terms of Kubernetes: it
//! has a readiness gate, and its containers only restart together. The servers never see this spec.

use k8s_openapi::api::core::v1::{
    ContainerRestartRule, ContainerRestartRuleOnExitCodes, Pod, PodCondition, PodReadinessGate,
};
use kinds::replication::POD_CONDITION;
pub use kinds::replication::PROXY_PORT;
use model::Object;

/// The state of a replica.
#[derive(Clone, Debug)]
pub struct ReplicaCondition {
    /// Whether it may get requests.
    pub is_ready: bool,
    /// One word.
    pub reason: String,
    /// One sentence.
    pub message: String,
}

/// The pod as a replica in this state, or without a state as an ordinary pod. `None` if that
/// changes nothing.
pub fn mark(object: &Object, state: Option<ReplicaCondition>) -> Option<Object> {
    let pod = object.view::<Pod>()?;
    let mut stored = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let mut pod =
        (state.is_some() || stored.any(|one| one.type_ == POD_CONDITION)).then(|| pod.clone())?;
    let conditions = pod.status.get_or_insert_default().conditions.get_or_insert_default();
    conditions.retain(|one| one.type_ != POD_CONDITION);
    if let Some((state, spec)) = state.zip(pod.spec.as_mut()) {
        conditions.push(PodCondition {
            type_: POD_CONDITION.to_owned(),
            status: if state.is_ready { "True" } else { "False" }.to_owned(),
            reason: Some(state.reason),
            message: Some(state.message).filter(|text| !text.is_empty()),
            ..PodCondition::default()
        });
        spec.readiness_gates
            .get_or_insert_default()
            .push(PodReadinessGate { condition_type: POD_CONDITION.to_owned() });
        let any_exit =
            ContainerRestartRuleOnExitCodes { operator: "NotIn".to_owned(), values: None };
        let rule = ContainerRestartRule {
            action: "RestartAllContainers".to_owned(),
            exit_codes: Some(any_exit),
        };
        let sidecars = spec
            .init_containers
            .iter_mut()
            .flatten()
            .filter(|one| one.restart_policy.as_deref() == Some("Always"));
        for container in spec.containers.iter_mut().chain(sidecars) {
            container.restart_policy_rules = Some(vec![rule.clone()]);
        }
    }
    Object::from_value(&serde_json::to_value(pod).ok()?).ok()
}
