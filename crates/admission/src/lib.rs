//! The rules that the objects of a cluster set for new objects: defaults of a namespace,
//! priorities, limits, quotas, Pod Security Standards.
//!
//! In: an [`Attempt`] to write an object, and the new value. Out: the value with the defaults that
//! follow from State ([`complete`]), or a [`Refusal`]; also warnings for the author, and the
//! amounts that are charged to quotas ([`Ledger`]). Called by the API's write path and by the
//! controllers that create pods, so that the same rules apply to all pods. Everything here is pure.
//! Never here: the identity of the user (`api`), or the rules of a kind for its own objects
//! (`kinds`).
//!
//! | rule | fills in | refuses |
//! |---|---|---|
//! | [`pod`]: service account, tolerations, priority | yes | yes |
//! | [`runtime_class`]: overhead, nodes that have the runtime | yes | yes |
//! | [`limits`]: LimitRange | yes | yes |
//! | [`pod_security`]: Pod Security Standards | | and warns |
//! | [`quota`]: ResourceQuota; checked last, since it charges amounts | | yes |
//!
//! [`validating`] asks the ValidatingAdmissionPolicies, which look at who writes as well: it is
//! asked for what users and commits write, and not for what controllers do. [`mutating`] changes
//! objects as the MutatingAdmissionPolicies say, before webhooks see them. [`webhooks`] says which
//! webhooks a write is sent to and what their answers mean; whoever calls it asks them.
//!
//! [`rbac`] finds the permissions that roles and their bindings grant. [`network`] says which
//! connections between pods NetworkPolicies allow. [`join_token`] says which tokens let machines
//! join, and [`deleted_nodes`] which certificates of nodes count no longer.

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

/// Adds the defaults that follow from State, before the value is decoded.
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
