//! Decides what happens to the objects that a commit no longer has, considering everything that
//! their deletion would cascade to.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::{
    api::core::v1::{Namespace, PersistentVolume, PersistentVolumeClaim, Pod},
    apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
};
use kinds::PruneSpec;
use model::{GroupKind, Key, Object, Problem};
use render::{Deletions, PruneOptions};
use state::View;

use crate::storage;

/// Maximum number of retained objects that a commit's status names.
const RETAINED_MAX: usize = 200;

/// Whether an object is a PersistentVolumeClaim or a PersistentVolume.
pub(crate) fn is_volume(key: &Key) -> bool {
    key.is::<PersistentVolumeClaim>() || key.is::<PersistentVolume>()
}

/// The kind that a CustomResourceDefinition defines.
pub(crate) fn defined_kind(object: &Object) -> Option<GroupKind> {
    let spec = &object.view::<CustomResourceDefinition>()?.spec;
    Some(GroupKind::new(&spec.group, &spec.names.kind))
}

/// The objects that are deleted with an object: the contents of a Namespace, the objects of a
/// CustomResourceDefinition, and all dependents. Ephemeral volumes count as a part of their pod.
fn cascade<'a>(view: &'a View, key: &Key) -> BTreeMap<&'a Key, &'a Object> {
    let mut found = BTreeMap::new();
    let mut open: Vec<&Object> = view.object(key).into_iter().collect();
    while let Some(object) = open.pop() {
        let mut next: Vec<&Object> = view.dependents_of(object.uid()).collect();
        if object.key().is::<Pod>() {
            next.retain(|dependent| dependent.controller_uid() != Some(object.uid()));
        } else if object.key().is::<Namespace>() {
            let namespace = Some(object.key().name.as_str());
            next.extend(view.stored_kinds().flat_map(|kind| view.of_kind(&kind, namespace)));
        } else if let Some(kind) = defined_kind(object)
            && !kinds::networking::gateway::is_served_without(&object.key().name)
        {
            next.extend(view.of_kind(&kind, None));
        }
        next.retain(|other| other.key() != key && found.insert(other.key(), *other).is_none());
        open.extend(next);
    }
    found
}

/// Names the first of some objects, and counts the others.
fn summary<'a>(mut keys: impl Iterator<Item = &'a Key>) -> Option<String> {
    let first = keys.next()?;
    Some(match keys.count() {
        0 => first.to_string(),
        more => format!("{first} and {more} more"),
    })
}

/// What deleting `keys` would destroy besides these objects, by the object that causes it.
#[derive(Debug, Default)]
pub(crate) struct Consequences {
    /// The objects whose deletion also deletes volumes or custom resources, each with a description
    /// of those.
    pub(crate) with_data: BTreeMap<Key, String>,
    /// The deletions that would cascade to an object that is marked to be kept.
    pub(crate) problems: Vec<Problem>,
}

/// The consequences of deleting `keys`.
pub(crate) fn consequences(view: &View, keys: &[Key]) -> Consequences {
    let mut found = Consequences::default();
    let deleted: BTreeSet<&Key> = keys.iter().collect();
    for key in keys {
        let mut taken = cascade(view, key);
        taken.retain(|other, _| !deleted.contains(other));
        // Controllers copy annotations to the objects that they create.
        let is_kept = |(other, object): &(&&Key, &&Object)| {
            kinds::order(object).keep && (is_volume(other) || object.controller_uid().is_none())
        };
        if let Some(kept) = summary(taken.iter().filter(is_kept).map(|(other, _)| *other)) {
            let message = format!(
                "deleting {key} would delete {kept}, which must not be pruned: keep the manifest of {key}, or \
                 remove the annotation that prevents pruning in an earlier commit"
            );
            found.problems.push(at_origin(view, key, message));
        }
        let defined = view.object(key).and_then(defined_kind);
        let resources = taken.keys().filter(|other| Some(&other.kind) == defined.as_ref());
        let volumes = taken.keys().filter(|other| is_volume(other));
        let contents: Vec<String> =
            summary(resources.copied()).into_iter().chain(summary(volumes.copied())).collect();
        if !contents.is_empty() && !key.is::<Namespace>() {
            found.with_data.insert(key.clone(), format!("also {}", contents.join(", and ")));
        }
    }
    let sets = storage::with_data(view, keys).into_iter();
    found.with_data.extend(sets.map(|key| (key, "all of its contents".to_owned())));
    found
}

fn at_origin(view: &View, key: &Key, message: String) -> Problem {
    let (file, line) = view.origin(key).map(|o| (o.file.clone(), o.line)).unwrap_or_default();
    Problem { file, line, message, ..Problem::default() }
}

/// The objects among `keys` that a rollback keeps in the cluster, because deleting them may destroy
/// data. Namespaces and definitions are kept even while empty, since a PVC may appear in them at
/// any moment; so is a custom resource whose operator cleans up after it.
pub(crate) fn retained(view: &View, keys: &[Key]) -> BTreeSet<Key> {
    let sets = storage::with_data(view, keys);
    let holds_data = |key: &&Key| {
        let Some(object) = view.object(key) else { return false };
        let finalizers = object.meta().finalizers.as_deref().unwrap_or_default();
        let is_protected = |(other, object): (&&Key, &&Object)| {
            is_volume(other) || kinds::order(object).keep && object.controller_uid().is_none()
        };
        is_volume(key)
            || key.is::<Namespace>()
            || key.is::<CustomResourceDefinition>()
            || sets.contains(*key)
            || kinds::lookup(&key.kind).is_none() && !finalizers.is_empty()
            || cascade(view, key).iter().any(is_protected)
    };
    keys.iter().filter(holds_data).cloned().collect()
}

/// The objects that a commit deletes or releases.
#[derive(Debug, Default)]
pub(crate) struct Pruning {
    /// The objects to delete, in a safe order.
    pub(crate) deletes: Vec<Key>,
    /// The objects that stay and no longer belong to a source.
    pub(crate) left: Vec<Key>,
    /// Those of `left` that a rollback keeps, or that move to another unit.
    pub(crate) retained: Vec<Key>,
    /// The reasons to reject the commit.
    pub(crate) problems: Vec<Problem>,
    /// Warnings about objects that are kept, or that are deleted along with others.
    pub(crate) warnings: Vec<Problem>,
}

/// The objects that a commit no longer has, and what its source and its message allow.
#[derive(Clone, Debug)]
pub(crate) struct Removal<'a> {
    /// The objects.
    pub(crate) keys: Vec<Key>,
    /// The number of objects that the source owns, including `keys`.
    pub(crate) owned: usize,
    /// The number of objects in the commit.
    pub(crate) remaining: usize,
    /// The trailers of the commit.
    pub(crate) trailers: &'a [(String, String)],
    /// The limits of the source.
    pub(crate) spec: &'a PruneSpec,
    /// The objects whose deletion one of several new commits approves.
    pub(crate) approved: &'a BTreeSet<Key>,
    /// The objects that a rollback keeps in the cluster.
    pub(crate) retained: BTreeSet<Key>,
    /// Whether any share of the source's objects may be deleted.
    pub(crate) is_unlimited: bool,
}

/// As [`prune`], but if that rejects the commit, the objects that `moved` returns only leave the
/// source. They are never deleted later, since nobody has approved that.
pub(crate) fn prune_unmoved(
    view: &View,
    removal: Removal<'_>,
    moved: impl FnOnce() -> BTreeSet<Key>,
) -> Pruning {
    let mut rest = removal.clone();
    let pruning = prune(view, removal);
    if pruning.problems.is_empty() {
        return pruning;
    }
    let moved = moved();
    let moved = Vec::from_iter(rest.keys.extract_if(.., |key| moved.contains(key)));
    if moved.is_empty() {
        return pruning;
    }
    let mut pruning = prune(view, rest);
    pruning.retained.extend(moved.iter().cloned());
    pruning.left.extend(moved);
    pruning
}

/// Decides which of the removed objects are deleted.
fn prune(view: &View, removal: Removal<'_>) -> Pruning {
    let Removal { mut keys, owned, remaining, trailers, spec, .. } = removal;
    let mut pruning = Pruning::default();
    let is_marked = |key: &mut Key| view.object(key).is_some_and(|o| kinds::order(o).keep);
    pruning.left = keys.extract_if(.., is_marked).collect();
    for key in &pruning.left {
        let message = format!(
            "{key} is not pruned because of its annotations; it is no longer managed by Git"
        );
        pruning.warnings.push(at_origin(view, key, message));
    }
    // `mainstay disown` has given these to their controller.
    let is_disowned =
        |key: &mut Key| view.object(key).and_then(kinds::ownership::creator).is_some();
    pruning.left.extend(keys.extract_if(.., is_disowned));
    if keys.is_empty() || spec.disabled {
        return pruning;
    }
    pruning.retained = keys.extract_if(.., |key| removal.retained.contains(key)).collect();
    pruning.left.extend(pruning.retained.iter().cloned());
    let Consequences { with_data, problems } = consequences(view, &keys);
    pruning.problems = problems;
    for (key, contents) in with_data.iter().filter(|(key, _)| !kinds::is_workload(key)) {
        let message = format!("the commit deletes {key} and {contents}");
        pruning.warnings.push(at_origin(view, key, message));
    }
    let usual = PruneOptions::default();
    let share = if removal.is_unlimited { Some(100) } else { spec.share_percent_max };
    let share_percent_max = share.map_or(usual.share_percent_max, |share| share as usize);
    let options = PruneOptions { share_percent_max, ..usual };
    let guard = |keys: Vec<Key>, trailers: &[(String, String)]| {
        let deletions = Deletions { keys, with_data: with_data.clone() };
        render::prune_guard(deletions, owned, remaining, trailers, options)
    };
    let unapproved = keys.iter().filter(|key| !removal.approved.contains(key)).cloned().collect();
    let approving = [trailers, &[(render::TRAILER.to_owned(), "yes".to_owned())]].concat();
    match guard(unapproved, trailers).and_then(|_| guard(keys, &approving)) {
        Ok(deletes) => pruning.deletes = deletes,
        Err(problem) => pruning.problems.push(problem),
    }
    pruning
}

/// The retained objects after a commit of a source: those of earlier rollbacks that still exist and
/// that no commit has adopted, and the `new` ones.
pub(crate) fn still_retained(
    view: &View,
    source: &str,
    new: &[Key],
    is_in_commit: impl Fn(&Key) -> bool,
) -> Vec<String> {
    let head = view.head_of(source).and_then(|head| view.commit_of(source, &head.commit));
    let earlier = head.iter().flat_map(|head| &head.status.retained);
    let earlier = earlier.filter_map(|path| Key::parse(path).ok());
    let earlier = earlier.filter(|key| {
        view.object(key).is_some() && view.origin(key).is_none() && !is_in_commit(key)
    });
    new.iter().cloned().chain(earlier).take(RETAINED_MAX).map(|key| key.to_path()).collect()
}
