//! Groups writes that can share a commit, and limits the scope of the ordering that they set.

use apiserver::WriteRequest;
use delivery::purpose::Operation;
use kinds::{Freeze, HOOK_SCOPE, ORDER_SCOPE};
use leader::WriteKind;
use model::Object;
use serde_json::Value;

/// The operation that a write performs, if it is an operational write. Helm's writes are a part of
/// a release, whatever they change.
pub(super) fn operation(request: &WriteRequest) -> Option<Operation> {
    let operation = Operation::of(&request.key, request.before.as_ref(), request.after.as_ref());
    operation.filter(|_| !request.adopt && !is_from_helm(request))
}

/// Whether Helm made a write. One release is many commits, so only Helm can roll it back.
pub(super) fn is_from_helm(request: &WriteRequest) -> bool {
    let program = request.via.split(['/', ' ']).next().unwrap_or_default();
    program.eq_ignore_ascii_case("helm")
}

/// What a write is allowed to do when it cannot be pushed.
pub(super) fn kind(request: &WriteRequest) -> WriteKind {
    if request.key.is::<Freeze>() {
        WriteKind::Freeze
    } else if operation(request).is_some() {
        WriteKind::Operation
    } else {
        WriteKind::Change
    }
}

/// Whether two writes may be in one commit. A write to a Freeze may be based on another commit.
pub(super) fn may_share_commit(one: &WriteRequest, other: &WriteRequest) -> bool {
    one.author == other.author
        && kind(one) != WriteKind::Freeze
        && (kind(one), is_from_helm(one)) == (kind(other), is_from_helm(other))
}

/// Limits a hook, a wave or a dependency that is written through the API to its namespace: write
/// permission there must not delay or fail the rollouts of other namespaces. A wave or a dependency
/// that was pushed keeps its scope until a write changes it.
pub(super) fn with_scopes(mut request: WriteRequest) -> WriteRequest {
    let order = |value: &Value| Object::from_value(value).map(|o| kinds::order(&o)).ok();
    let old = request.before.as_ref().and_then(order).unwrap_or_default();
    let Some(after) = request.after.as_mut() else { return request };
    let new = order(after).unwrap_or_default();
    let is_changed = (new.wave, &new.after) != (old.wave, &old.after);
    if new.hook.is_some() {
        after["metadata"]["annotations"][HOOK_SCOPE] = "Namespace".into();
    }
    if new.is_ordered() && (is_changed || old.is_namespaced) {
        after["metadata"]["annotations"][ORDER_SCOPE] = "Namespace".into();
    }
    request
}
