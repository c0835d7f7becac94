//! Whether a pod has worked with the new data of a ConfigMap or Secret.

use std::collections::BTreeSet;

use controller_core::{pods, references::used_by};
use k8s_openapi::api::core::v1::{ConfigMap, Pod, PodSpec, Secret};
use kinds::{CommitPurpose, CommitRollout};
use model::{CommitId, CommitName, GroupKind, Key, Timestamp};
use state::View;

/// Maximum number of objects in the list of a rollout. If it is full, all count as listed.
const OBJECTS_MAX: usize = 1000;

/// Records which of a commit's ConfigMaps and Secrets are in use. The pods may be gone when a
/// rollback needs to know.
pub(crate) fn record(view: &View, name: &CommitName, rollout: &mut CommitRollout) {
    if rollout.base.is_none() || rollout.purpose != CommitPurpose::Change {
        return;
    }
    let all = [GroupKind::of::<ConfigMap>(), GroupKind::of::<Secret>()]
        .into_iter()
        .flat_map(|kind| view.origins_of(&kind));
    let own = all.filter(|(key, origin)| {
        origin.rollouts.contains(&name.id)
            && origin.source == name.source
            && !rollout.used_configuration.contains(&key.to_path())
    });
    let unused = BTreeSet::from_iter(own.map(|(key, _)| key.clone()));
    for namespace in BTreeSet::from_iter(unused.iter().map(|key| key.namespace.as_str())) {
        let used = in_use(view, namespace, name);
        let room = OBJECTS_MAX.saturating_sub(rollout.used_configuration.len());
        rollout.used_configuration.extend(used.intersection(&unused).map(Key::to_path).take(room));
    }
}

/// Whether a pod that is or was ready may have read an object since one of these commits.
pub(crate) fn was_used(view: &View, source: &str, commits: &[CommitId], key: &Key) -> bool {
    commits.iter().map(|id| CommitName::new(source, id)).any(|name| {
        let recorded = view.commit(&name).and_then(|commit| commit.status.rollout.as_ref());
        recorded
            .map(|rollout| &rollout.used_configuration)
            .is_none_or(|used| used.len() >= OBJECTS_MAX || used.contains(&key.to_path()))
            || in_use(view, &key.namespace, &name).contains(key)
    })
}

/// What the ready pods of a namespace have read since a commit: their volumes, and their
/// environment if a container has started.
fn in_use(view: &View, namespace: &str, commit: &CommitName) -> BTreeSet<Key> {
    let admitted_at = view.commit(commit).and_then(|commit| commit.status.timings.admitted_at);
    // The times in a pod are whole seconds.
    let since = Timestamp(admitted_at.unwrap_or_default() / 1000 * 1000);
    let read_by = |pod: &Pod| {
        let spec = pod.spec.as_ref().filter(|_| pods::is_ready(pod))?;
        let containers = pod.status.as_ref()?.container_statuses.iter().flatten();
        let mut starts =
            containers.filter_map(|one| one.state.as_ref()?.running.as_ref()?.started_at.as_ref());
        if starts.any(|at| Timestamp::from(at) >= since) {
            return Some(used_by(spec, namespace));
        }
        Some(used_by(&PodSpec { volumes: spec.volumes.clone(), ..PodSpec::default() }, namespace))
    };
    view.list::<Pod>(Some(namespace)).filter_map(|(_, pod)| read_by(pod)).flatten().collect()
}
