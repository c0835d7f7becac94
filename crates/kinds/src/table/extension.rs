//! Objects that configure the API server itself: webhooks, admission policies, other servers,
//! priorities.

use k8s_openapi::{
    api::{
        admissionregistration::v1::{
            MutatingAdmissionPolicy, MutatingAdmissionPolicyBinding, MutatingWebhookConfiguration,
            ParamKind, ParamRef, ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding,
            ValidatingWebhookConfiguration,
        },
        flowcontrol::v1::{FlowSchema, PriorityLevelConfiguration},
        node::v1::RuntimeClass,
    },
    kube_aggregator::pkg::apis::apiregistration::v1::APIService,
};
use model::{Object, Timestamp};
use serde_json::Value;

use super::{
    AGE, Column, NAME,
    age::age,
    text::{NONE, name, or_none, selector},
};

const PARAM_KIND: Column = Column::text("ParamKind", "Kind of the policy's parameter resource.");
pub(crate) const WEBHOOKS: [Column; 3] =
    [NAME, Column::number("Webhooks", "Number of webhooks."), AGE];
pub(crate) const VALIDATING_POLICY: [Column; 4] =
    [NAME, Column::number("Validations", "Number of validations."), PARAM_KIND, AGE];
pub(crate) const MUTATING_POLICY: [Column; 4] =
    [NAME, Column::number("Mutations", "Number of mutations."), PARAM_KIND, AGE];
pub(crate) const POLICY_BINDING: [Column; 4] = [
    NAME,
    Column::text("PolicyName", "Name of the bound policy."),
    Column::text("ParamRef", "Reference to the policy's parameters."),
    AGE,
];
pub(crate) const API_SERVICE: [Column; 4] = [
    NAME,
    Column::text("Service", "Service that serves the API, or Local."),
    Column::text("Available", "Whether the API is available."),
    AGE,
];
pub(crate) const RUNTIME_CLASS: [Column; 3] =
    [NAME, Column::text("Handler", "Name of the runtime handler on the node."), AGE];
pub(crate) const FLOW_SCHEMA: [Column; 6] = [
    NAME,
    Column::text("PriorityLevel", "Priority level of matching requests."),
    Column::text("MatchingPrecedence", "Matching precedence; lower values match first."),
    Column::text("DistinguisherMethod", "How requests are divided into flows."),
    AGE,
    Column::text("MissingPL", "Whether the priority level is missing."),
];
pub(crate) const PRIORITY_LEVEL: [Column; 7] = [
    NAME,
    Column::text("Type", "Whether the priority level is limited or exempt."),
    Column::text("NominalConcurrencyShares", "Share of the server's concurrency limit."),
    Column::text("Queues", "Number of queues."),
    Column::text("HandSize", "Number of queues that one flow can use."),
    Column::text("QueueLengthLimit", "Maximum number of requests per queue."),
    AGE,
];

/// The cell of a policy without parameters.
const UNSET: &str = "<unset>";

pub(crate) fn validating_webhooks(object: &Object, now: Timestamp) -> Option<Vec<Value>> {
    let hooks: &ValidatingWebhookConfiguration = object.view()?;
    let count = hooks.webhooks.as_ref().map_or(0, Vec::len);
    Some(vec![name(object), count.into(), age(object, now)])
}

pub(crate) fn mutating_webhooks(object: &Object, now: Timestamp) -> Option<Vec<Value>> {
    let hooks: &MutatingWebhookConfiguration = object.view()?;
    let count = hooks.webhooks.as_ref().map_or(0, Vec::len);
    Some(vec![name(object), count.into(), age(object, now)])
}

pub(crate) fn validating_policy(object: &Object, now: Timestamp) -> Option<Vec<Value>> {
    let policy: &ValidatingAdmissionPolicy = object.view()?;
    let spec = policy.spec.clone().unwrap_or_default();
    let count = spec.validations.map_or(0, |v| v.len());
    let of_kind = param_kind(spec.param_kind.as_ref());
    Some(vec![name(object), count.into(), of_kind.into(), age(object, now)])
}

pub(crate) fn mutating_policy(object: &Object, now: Timestamp) -> Option<Vec<Value>> {
    let policy: &MutatingAdmissionPolicy = object.view()?;
    let spec = policy.spec.clone().unwrap_or_default();
    let count = spec.mutations.map_or(0, |m| m.len());
    let of_kind = param_kind(spec.param_kind.as_ref());
    Some(vec![name(object), count.into(), of_kind.into(), age(object, now)])
}

fn param_kind(kind: Option<&ParamKind>) -> String {
    let Some(ParamKind { api_version, kind }) = kind else { return UNSET.to_owned() };
    let text = |t: &Option<String>| t.clone().unwrap_or_default();
    format!("{}/{}", text(api_version), text(kind))
}

pub(crate) fn validating_binding(object: &Object, now: Timestamp) -> Option<Vec<Value>> {
    let spec = &object.view::<ValidatingAdmissionPolicyBinding>()?.spec;
    Some(binding(object, &spec.policy_name, spec.param_ref.as_ref(), now))
}

pub(crate) fn mutating_binding(object: &Object, now: Timestamp) -> Option<Vec<Value>> {
    let spec = object.view::<MutatingAdmissionPolicyBinding>()?.spec.clone().unwrap_or_default();
    let policy = spec.policy_name.unwrap_or_default();
    Some(binding(object, &policy, spec.param_ref.as_ref(), now))
}

fn binding(
    object: &Object,
    policy: &str,
    parameters: Option<&ParamRef>,
    now: Timestamp,
) -> Vec<Value> {
    let parameters = parameters.map(|p| {
        let namespace = p.namespace.as_deref().filter(|n| !n.is_empty()).unwrap_or("*");
        let which = p.name.clone().filter(|n| !n.is_empty());
        format!("{namespace}/{}", which.unwrap_or_else(|| selector(p.selector.as_ref())))
    });
    let parameters = parameters.unwrap_or_else(|| UNSET.to_owned());
    vec![name(object), policy.into(), parameters.into(), age(object, now)]
}

pub(crate) fn api_service(object: &Object, now: Timestamp) -> Option<Vec<Value>> {
    let service: &APIService = object.view()?;
    let behind = service.spec.as_ref().and_then(|s| s.service.as_ref()).map(|s| {
        let text = |t: &Option<String>| t.clone().unwrap_or_default();
        format!("{}/{}", text(&s.namespace), text(&s.name))
    });
    let mut conditions = service.status.iter().flat_map(|s| s.conditions.iter().flatten());
    let available = conditions.find(|c| c.type_ == "Available").map(|c| match &c.reason {
        Some(reason) if c.status != "True" => format!("{} ({reason})", c.status),
        _ => c.status.clone(),
    });
    Some(vec![
        name(object),
        behind.unwrap_or_else(|| "Local".to_owned()).into(),
        available.unwrap_or_else(|| "Unknown".to_owned()).into(),
        age(object, now),
    ])
}

pub(crate) fn runtime_class(object: &Object, now: Timestamp) -> Option<Vec<Value>> {
    let class: &RuntimeClass = object.view()?;
    Some(vec![name(object), class.handler.as_str().into(), age(object, now)])
}

pub(crate) fn flow_schema(object: &Object, now: Timestamp) -> Option<Vec<Value>> {
    let schema: &FlowSchema = object.view()?;
    let spec = &schema.spec;
    let method = spec.distinguisher_method.as_ref().map(|m| m.type_.as_str());
    let mut conditions = schema.status.iter().flat_map(|s| s.conditions.iter().flatten());
    let dangling = conditions.find(|c| c.type_ == "Dangling").and_then(|c| c.status.as_deref());
    Some(vec![
        name(object),
        spec.priority_level_configuration.name.as_str().into(),
        spec.matching_precedence.unwrap_or(0).into(),
        or_none(method).into(),
        age(object, now),
        dangling.unwrap_or("?").into(),
    ])
}

pub(crate) fn priority_level(object: &Object, now: Timestamp) -> Option<Vec<Value>> {
    let spec = &object.view::<PriorityLevelConfiguration>()?.spec;
    let limited = spec.limited.as_ref();
    let exempt = spec.exempt.as_ref().and_then(|e| e.nominal_concurrency_shares);
    let queuing = limited.and_then(|l| l.limit_response.queuing.as_ref());
    let number = |n: Option<i32>| n.map_or_else(|| NONE.into(), Value::from);
    Some(vec![
        name(object),
        spec.type_.as_str().into(),
        number(limited.and_then(|l| l.nominal_concurrency_shares).or(exempt)),
        number(queuing.and_then(|q| q.queues)),
        number(queuing.and_then(|q| q.hand_size)),
        number(queuing.and_then(|q| q.queue_length_limit)),
        age(object, now),
    ])
}
