//! Admission rules that cluster objects define for new objects: namespace defaults, priorities,
//! limits, quotas and Pod Security Standards.
//!
//! Input: an [`Attempt`] to write an object, and the new value. Output: the value with the defaults
//! derived from State ([`complete`]), or a [`Refusal`]; also warnings for the author, and the
//! amounts charged to quotas ([`Ledger`]). Called by the API's write path and by the controllers
//! that create pods, so that the same rules apply to all pods. The crate is pure. Not here: the
//! identity of the user (`apiserver`) and per-kind validation (`kinds`).
//!
//! | rule | mutates | rejects |
//! |---|---|---|
//! | [`pod`]: service account, tolerations, priority | yes | yes |
//! | [`runtime_class`]: overhead, nodes that have the runtime | yes | yes |
//! | [`limits`]: LimitRange | yes | yes |
//! | [`pod_security`]: Pod Security Standards | | and warns |
//! | [`quota`]: ResourceQuota; checked last, since it charges amounts | | yes |
//!
//! [`validating`] evaluates ValidatingAdmissionPolicies, which also consider the user: it runs for
//! writes by users and commits, but not by controllers. [`mutating`] applies
//! MutatingAdmissionPolicies before webhooks see the object. [`webhooks`] selects the webhooks for
//! a write and interprets their responses; the caller sends the requests.
//!
//! [`rbac`] computes the permissions that roles and bindings grant. [`network`] determines which
//! connections between pods NetworkPolicies allow. [`join_token`] determines which tokens let nodes
//! join, and [`deleted_nodes`] which node certificates are no longer valid.

mod attempt;
pub mod deleted_nodes;
pub mod escalation;
pub mod join_token;
mod limits;
pub mod mutating;
pub mod network;
mod pod;
mod pod_security;
mod pod_standards;
mod quota;
pub mod rbac;
mod runtime_class;
pub mod validating;
pub mod webhooks;
mod write;

use serde_json::Value;

pub use attempt::{Attempt, Refusal};
pub use pod::TIMES;
pub use quota::Ledger;
pub use write::{Write, Writer};

use model::Object;

/// Adds the defaults derived from State, before the value is decoded.
pub fn complete(attempt: &Attempt<'_>, value: &mut Value) -> Result<(), Refusal> {
    if !attempt.creates_pod() || !value["spec"].is_object() {
        return Ok(());
    }
    pod::priority(attempt, value)?;
    pod::tolerations(attempt.view, value);
    runtime_class::fill(attempt, value)?;
    pod::service_account(attempt, value)?;
    limits::fill(attempt, value);
    Ok(())
}

/// Checks an object after defaults and validation. Returns warnings for the author, and charges the
/// object's usage to the `ledger`.
pub fn check(
    attempt: &Attempt<'_>,
    object: &Object,
    ledger: &mut Ledger<'_>,
) -> Result<Vec<String>, Refusal> {
    if !(limits::concerns(attempt) || pod_security::concerns(attempt) || quota::concerns(attempt)) {
        return Ok(Vec::new());
    }
    let value = object.value();
    limits::validate(attempt, &value)?;
    let warnings = pod_security::validate(attempt, &value)?;
    ledger.charge(attempt, object, &value)?;
    Ok(warnings)
}
