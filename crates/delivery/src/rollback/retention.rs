//! Which of the objects that an automatic rollback removes from Git stay in the cluster.

use std::collections::BTreeSet;

use model::{Key, Object};
use render::Manifests;
use state::View;

use super::relations::{self, Relations, is_companion, is_credential, runs_pods};
use crate::{data_use, deletion, fault::Fault};

/// The `removed` objects of a source that are retained. The others are of a kind whose deletion is
/// known to be harmless, and nothing needs them, except perhaps the workloads that failed.
pub(crate) fn retained(
    view: &View,
    source: &str,
    removed: &[Key],
    planned: &Manifests,
) -> BTreeSet<Key> {
    if removed.is_empty() {
        return BTreeSet::new();
    }
    let mut retained = deletion::retained(view, removed);
    let (deletable, others): (Vec<&Object>, Vec<&Object>) = removed
        .iter()
        .filter_map(|key| view.object(key))
        .partition(|object| is_deletable(view, object));
    retained.extend(others.iter().map(|object| object.key().clone()));
    let mut needed = needed_by_remaining(view, source, removed, planned);
    let relations = Relations::new(view, &[], removed.iter());
    let mut waiting: Vec<(&Object, BTreeSet<Key>)> = Vec::new();
    for object in deletable {
        waiting.push((object, relations.served_by(object).unwrap_or_default()));
    }
    let mut added: Vec<&Object> = retained.iter().filter_map(|key| view.object(key)).collect();
    loop {
        needed.extend(added.iter().flat_map(|object| relations::needs(object)));
        let stays = |(object, served): &mut (&Object, BTreeSet<Key>)| {
            needed.contains(object.key()) || !served.is_disjoint(&retained)
        };
        added = waiting.extract_if(.., stays).map(|(object, _)| object).collect();
        if added.is_empty() {
            return retained;
        }
        retained.extend(added.iter().map(|object| object.key().clone()));
    }
}

/// The kinds, beside workloads and credentials, that do nothing until something refers to them or
/// that affect only a retained workload.
const PASSIVE_KINDS: [&str; 12] = [
    "ConfigMap",
    "CustomResourceDefinition",
    "GitSource",
    "HorizontalPodAutoscaler",
    "Namespace",
    "PersistentVolume",
    "PersistentVolumeClaim",
    "PodDisruptionBudget",
    "PriorityClass",
    "RuntimeClass",
    "Service",
    "StorageClass",
];

/// Whether an object is known to neither restrict nor route, so that retaining it is harmless.
pub(super) fn is_passive(key: &Key) -> bool {
    runs_pods(key)
        || is_credential(key)
        || kinds::lookup(&key.kind).is_some() && PASSIVE_KINDS.contains(&key.kind.kind.as_str())
}

fn is_deletable(view: &View, object: &Object) -> bool {
    let key = object.key();
    runs_pods(key) && !data_use::has_state(view, object) || is_companion(key) || is_credential(key)
}

/// What the objects that stay in Git need, and the objects that the source does not manage.
fn needed_by_remaining(
    view: &View,
    source: &str,
    removed: &[Key],
    planned: &Manifests,
) -> BTreeSet<Key> {
    let due = view.due_reverts().map(|(_, bad)| bad).filter(|bad| bad.source == source);
    let failures = due.filter_map(|bad| view.commit(bad)?.status.failure.as_ref());
    let failed: BTreeSet<Key> = failures.flat_map(|one| Fault::of_failure(one).objects).collect();
    let mut namespaces: BTreeSet<&str> = removed.iter().map(|key| key.namespace.as_str()).collect();
    namespaces.insert("");
    let mut needed = BTreeSet::new();
    for (key, found) in planned.objects() {
        // Pods refer only to their own namespace.
        let is_elsewhere = runs_pods(key) && !namespaces.contains(key.namespace.as_str());
        if !is_elsewhere && !failed.contains(key) {
            needed.extend(relations::needs(&found.object));
        }
    }
    for kind in view.stored_kinds() {
        let live = namespaces.iter().flat_map(|name| view.of_kind(&kind, Some(name)));
        let foreign = live.filter(|object| view.origin_in(source, object.key()).is_none());
        let foreign = foreign.filter(|object| !relations::is_part_of_workload(view, object));
        needed.extend(foreign.flat_map(relations::needs));
    }
    needed
}
