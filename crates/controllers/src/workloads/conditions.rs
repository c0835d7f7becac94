//! Conditions that several kinds of workloads share: their pods are rejected, or they are waiting
//! for other objects.
//!
//! The conditions of all workloads have the same fields; this module uses the ReplicaSet condition
//! type.

use admission::Refusal;
use controller_core::condition::WAITING;
use k8s_openapi::api::apps::v1::ReplicaSetCondition as Condition;
use model::Timestamp;
use serde::{Serialize, de::DeserializeOwned};

/// The condition of a workload whose pods are rejected.
pub(super) const FAILURE: &str = "ReplicaFailure";

/// Converts conditions into the type of another kind.
pub(crate) fn recast<A, B>(conditions: Option<Vec<A>>) -> Option<Vec<B>>
where
    A: Serialize,
    B: DeserializeOwned,
{
    let value = serde_json::to_value(conditions?).unwrap_or_default();
    let read = serde_json::from_value(value);
    Some(read.unwrap_or_else(|e| panic!("workload condition types are incompatible: {e}")))
}

/// Sets or removes the condition that pods are rejected; returns whether it changed. A message that
/// differs only in the pod's name is not a change, since each rejected pod has a different name.
pub(super) fn set_rejection_condition(
    conditions: &mut Option<Vec<Condition>>,
    refused: Option<&Refusal>,
    now: Timestamp,
) -> bool {
    let same = |text: &str| refused.is_some_and(|refused| text.ends_with(&refused.why));
    let message = refused.map(Refusal::to_string);
    set_condition(conditions, FAILURE, "FailedCreate", message, same, now)
}

/// Sets or removes the condition that a workload waits before it starts; returns whether it
/// changed.
pub(super) fn set_waiting_condition(
    conditions: &mut Option<Vec<Condition>>,
    held: Option<&str>,
    now: Timestamp,
) -> bool {
    let message = held.map(str::to_owned);
    set_condition(conditions, WAITING, "Ordered", message, |text| held == Some(text), now)
}

fn set_condition(
    conditions: &mut Option<Vec<Condition>>,
    kind: &str,
    reason: &str,
    message: Option<String>,
    same: impl Fn(&str) -> bool,
    now: Timestamp,
) -> bool {
    let mut all = conditions.take().unwrap_or_default();
    let at = all.iter().position(|c| c.type_.as_deref() == Some(kind));
    let earlier = at.and_then(|at| all[at].message.as_deref());
    let news = match (&message, earlier) {
        (None, earlier) => earlier.is_some(),
        (Some(_), earlier) => !earlier.is_some_and(same),
    };
    if news {
        all.retain(|c| c.type_.as_deref() != Some(kind));
        all.extend(message.map(|message| Condition {
            type_: Some(kind.to_owned()),
            status: Some("True".to_owned()),
            reason: Some(reason.to_owned()),
            message: Some(message),
            last_transition_time: Some(now.to_time()),
        }));
    }
    *conditions = Some(all).filter(|all| !all.is_empty());
    news
}
