//! Sorts writes into those that may share a commit, and limits the hooks that they create.

use api::WriteRequest;
use kinds::{Freeze, HOOK_SCOPE};
use lead::WriteKind;
use model::Object;
use plan::delivery::purpose::Operation;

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

/// What a write may do when the branch cannot take it.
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

/// Limits a hook that is written through the API to its namespace: the right to write there must
/// not delay or fail the rollouts of other namespaces.
pub(super) fn with_hook_scope(mut request: WriteRequest) -> WriteRequest {
    let is_hook =
        |value: &_| Object::from_value(value).is_ok_and(|o| kinds::order(&o).hook.is_some());
    if let Some(after) = request.after.as_mut().filter(|after| is_hook(after)) {
        after["metadata"]["annotations"][HOOK_SCOPE] = "Namespace".into();
    }
    request
}
