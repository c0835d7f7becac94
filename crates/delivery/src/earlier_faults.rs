//! A commit is judged by what it changed: a workload that was not ready before it, and that it left
//! alone, does not degrade it.
//!
//! Such a commit is `Healthy`, but has no `healthyAt` while the faults last. So the source is not
//! `Ready`, and whatever waits for a healthy source, such as the workloads behind a failed hook,
//! continues to wait.

use std::collections::BTreeSet;

use kinds::{CommitState, CommitStatus, RolloutState};
use model::Key;
use state::{DesiredObject, View};

use crate::{health, order, rollout_status::Unready};

/// Maximum number of faults that a commit lists; further ones count against it.
const FAULTS_MAX: usize = 500;

/// The faults of a source that a commit with these changes does not touch.
pub(crate) fn before(view: &View, source: &str, changed: &[&DesiredObject]) -> BTreeSet<String> {
    let Some(head) = view.head_of(source).and_then(|head| view.commit_of(source, &head.commit))
    else {
        return BTreeSet::new();
    };
    let earlier = head.status.rollout.iter().flat_map(|rollout| &rollout.earlier_faults);
    let mut faults = BTreeSet::from_iter(earlier.filter_map(|path| Key::parse(path).ok()));
    if head.status.state != CommitState::Healthy {
        faults.extend(health::health_summary(view, source).waiting.into_iter().map(|one| one.key));
        // A crashing workload may be ready for a moment.
        let failed = health::workloads(view).filter(|key| has_failed_rollout(view, source, key));
        faults.extend(failed.cloned());
    }
    for DesiredObject { object, origin, .. } in changed {
        let is_only_moved = view.origin(object.key()).is_some_and(|o| o.has_same_manifest(origin));
        if !is_only_moved || view.is_hook(object.key()) {
            faults.remove(object.key());
        }
    }
    // A commit that only marks hooks as done starts the workloads that waited for them.
    if !changed.is_empty() && changed.iter().all(|one| one.origin.ended.is_some()) {
        faults
            .retain(|key| view.object(key).is_none_or(|one| order::hold_back(view, one).is_none()));
    }
    faults.retain(|key| view.origin_in(source, key).is_some());
    faults.iter().take(FAULTS_MAX).map(Key::to_path).collect()
}

fn has_failed_rollout(view: &View, source: &str, key: &Key) -> bool {
    let last = view.origin_in(source, key).and_then(|origin| origin.rollouts.last());
    let rollout = last.and_then(|id| view.commit_of(source, id)?.status.rollout.as_ref());
    rollout.is_some_and(|rollout| rollout.state == RolloutState::Failed)
}

/// Forgets the faults that have ended.
pub(crate) fn update(view: &View, source: &str, status: &mut CommitStatus, unready: &[Unready]) {
    let Some(rollout) = status.rollout.as_mut().filter(|one| !one.earlier_faults.is_empty()) else {
        return;
    };
    let unready = BTreeSet::from_iter(unready.iter().map(|one| one.waiting.key.to_path()));
    rollout.earlier_faults.retain(|path| {
        unready.contains(path)
            || Key::parse(path).is_ok_and(|key| has_failed_rollout(view, source, &key))
    });
}

/// Whether a workload that is not ready leaves the applied commit healthy. A rollout in progress
/// delays the commit until it has a result, and a faulty node puts any success in doubt.
pub(crate) fn is_exempt(status: &CommitStatus, unready: &Unready) -> bool {
    unready.membership.is_none()
        && unready.by_restart.is_none()
        && unready.waiting.reason != health::NODE_FAULT
        && status.rollout.as_ref().is_some_and(|rollout| rollout.state != RolloutState::Failed)
        && status.is_earlier_fault(&unready.waiting.key)
}
