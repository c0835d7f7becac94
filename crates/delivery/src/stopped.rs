//! Workloads that were scaled to zero before their rollout had finished. They have no pod that
//! could fail, but their new version has not been shown to work.

use std::collections::BTreeSet;

use kinds::CommitPurpose;
use model::{Key, Object, Problem};
use state::{DesiredObject, View};

use crate::{health, health::Waiting, template};

/// Maximum number of workloads that the status of one commit lists.
const WORKLOADS_MAX: usize = 200;

/// Whether a workload is scaled to zero.
pub(crate) fn has_no_replicas(workload: &Object) -> bool {
    workload.value().pointer("/spec/replicas").is_some_and(|replicas| *replicas == 0)
}

/// The workloads that a commit scales to zero in the middle of an earlier commit's rollout.
pub(crate) fn by_commit(
    view: &View,
    purpose: CommitPurpose,
    changed: &[&DesiredObject],
) -> Vec<String> {
    let is_stopped = |desired: &DesiredObject| {
        let key = desired.object.key();
        let origin =
            view.origin(key).filter(|_| kinds::is_workload(key) && !desired.origin.open)?;
        let rollout =
            view.commit_of(&origin.source, origin.rollouts.last()?)?.status.rollout.as_ref()?;
        let live =
            view.object(key).filter(|_| rollout.state == kinds::RolloutState::Progressing)?;
        let stops = has_no_replicas(&desired.object)
            && !has_no_replicas(live)
            && !template::starts_rollout(live, &desired.object);
        (stops && !health::is_current(view, key)).then(|| key.to_path())
    };
    let changed = changed.iter().filter(|_| purpose != CommitPurpose::Rollback);
    changed.filter_map(|desired| is_stopped(desired)).take(WORKLOADS_MAX).collect()
}

/// The workloads of a source that are still scaled to zero in the rollout that was interrupted.
pub(crate) fn all(view: &View, source: &str) -> BTreeSet<Key> {
    let started_at = |key: &Key| {
        let newest = view.origin_in(source, key)?.rollouts.last()?;
        view.commit_of(source, newest)?.status.timings.admitted_at
    };
    let mut keys = BTreeSet::new();
    for status in view.commits_of(source).map(|(.., commit)| &commit.status) {
        let listed = status.rollout.iter().flat_map(|rollout| &rollout.scaled_to_zero);
        keys.extend(listed.filter_map(|path| Key::parse(path).ok()).filter(|key| {
            started_at(key).is_some_and(|at| Some(at) <= status.timings.admitted_at)
                && view.object(key).is_some_and(has_no_replicas)
        }));
    }
    keys
}

/// What the rollout of such a workload waits for.
pub(crate) fn waiting(view: &View, key: Key) -> Waiting {
    let (file, line) = view.origin(&key).map(|o| (o.file.clone(), o.line)).unwrap_or_default();
    let message = format!("{key}: scaled to zero before its new version was ready");
    let problem = Problem { file, line, message, ..Problem::default() };
    Waiting { key, failed: false, reason: "ScaledToZero".to_owned(), away_since: None, problem }
}
