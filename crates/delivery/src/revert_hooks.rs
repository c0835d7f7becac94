//! The way out for a revert whose `PreSync` hook fails. An old migration tool often refuses the
//! newer schema, and the reverted version would keep running.

use kinds::{CommitRollout, CommitStatus, HookPhase};
use model::{CommitName, Key};
use state::View;

use crate::{health, source_option};

/// The command that applies a failed commit, if it is a revert and one of `failed` is such a hook.
pub(crate) fn advice<'a>(
    view: &View,
    name: &CommitName,
    rollout: &CommitRollout,
    mut failed: impl Iterator<Item = &'a Key>,
) -> Option<String> {
    // The delete policy of a hook may have removed it.
    let is_early_hook = |key: &Key| {
        view.object(key).map_or(view.is_hook(key), |hook| {
            kinds::order(hook).hook.is_some_and(|hook| hook.phase == HookPhase::PreSync)
        })
    };
    let is_revert = || {
        !rollout.reverts.is_empty()
            || rollout.retried_content.is_empty() && returns_to_earlier_revision(view, name)
    };
    (failed.any(is_early_hook) && is_revert()).then(|| command(name))
}

/// Whether the failure of a commit has that advice.
pub(crate) fn is_advised(name: &CommitName, status: &CommitStatus) -> bool {
    status.warnings.iter().any(|warning| warning.message == command(name))
}

pub(crate) fn command(name: &CommitName) -> String {
    let source = source_option(&name.source);
    format!("`mainstay rollback {}{source}` applies this commit without hooks", name.id.short())
}

/// A Deployment that waits for a hook has a ReplicaSet for its template only if that ran before.
/// In a release, it was not stable.
fn returns_to_earlier_revision(view: &View, name: &CommitName) -> bool {
    health::workloads(view).any(|key| {
        view.origin_in(&name.source, key)
            .is_some_and(|origin| origin.rollouts.last() == Some(&name.id))
            && canary::versions::newest(view, key).is_some()
            && canary::of_deployment(view, key).is_none()
    })
}
