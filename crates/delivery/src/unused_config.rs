//! Deletes generated ConfigMaps and Secrets only once nothing uses them.
//!
//! A generator gives each version of its data a new name, and the commit prunes the old one. The
//! pods and Jobs of the old version still need it to start a container. So it only leaves the
//! source, is listed in the status of the applied commit, and is deleted later by [`CONTROLLER`].

use std::collections::BTreeSet;

use controller_core::{
    Controller, Inputs, ReconcileResult, batch::Batch, pods, references::used_by,
};
use k8s_openapi::api::{
    apps::v1::ReplicaSet,
    batch::v1::Job,
    core::v1::{ConfigMap, Pod, PodSpec, Secret},
};
use kinds::Commit;
use model::{GroupKind, Key, Object};
use state::{Change, Ending, View};

use crate::candidate::Candidate;

/// Maximum number of objects that wait for their deletion; further ones are deleted at once.
const WAITING_MAX: usize = 1000;

/// Seconds between two checks whether the objects are still in use.
const CHECK_SECONDS: i64 = 2;

/// The characters of the hash that kustomize appends to a name.
const HASH_ALPHABET: &str = "gh2k456789mbcdtf";
const HASH_CHARS: usize = 10;

/// Deletes the objects that a commit's status lists, once they are unused.
pub const CONTROLLER: Controller =
    Controller { name: "unused-config-controller", affected, all, reconcile };

/// The objects that wait for their deletion after a commit: those of earlier commits, and those of
/// its own deletions that are in use.
pub(crate) fn waiting(view: &View, candidate: &Candidate) -> BTreeSet<Key> {
    let source = candidate.spec.source.as_str();
    let head = view.head_of(source).and_then(|head| view.commit_of(source, &head.commit));
    let earlier = head.into_iter().flat_map(|commit| orphans(view, commit)).map(Object::key);
    let generated: Vec<&Key> =
        candidate.deletes.iter().filter(|key| is_generated(view, key)).collect();
    let used = in_use(view, &generated);
    let new = generated.into_iter().filter(|key| used.contains(key));
    earlier.chain(new).take(WAITING_MAX).cloned().collect()
}

fn is_generated(view: &View, key: &Key) -> bool {
    let is_hash =
        |text: &str| text.len() == HASH_CHARS && text.chars().all(|c| HASH_ALPHABET.contains(c));
    (key.is::<ConfigMap>() || key.is::<Secret>())
        && view.origin(key).is_some_and(|origin| origin.made_by.is_some())
        && key.name.rsplit_once('-').is_some_and(|(_, suffix)| is_hash(suffix))
}

/// The listed objects that still exist, and that no later commit has adopted.
fn orphans<'a>(view: &'a View, commit: &'a Commit) -> impl Iterator<Item = &'a Object> {
    let keys = commit.status.prune_when_unused.iter().filter_map(|path| Key::parse(path).ok());
    let objects = keys.filter(|key| view.origin(key).is_none()).filter_map(|key| view.object(&key));
    objects.filter(|object| !object.is_terminating())
}

/// What the pods in the namespaces of some objects use, including pods that are yet to be created
/// by a Job or a ReplicaSet.
fn in_use(view: &View, keys: &[&Key]) -> BTreeSet<Key> {
    let namespaces: BTreeSet<&str> = keys.iter().map(|key| key.namespace.as_str()).collect();
    let mut used = BTreeSet::new();
    for namespace in namespaces {
        let mut add = |spec: Option<&PodSpec>| {
            used.extend(spec.into_iter().flat_map(|spec| used_by(spec, namespace)))
        };
        for (_, pod) in view.list::<Pod>(Some(namespace)) {
            add(pod.spec.as_ref().filter(|_| !matches!(pods::phase(pod), "Succeeded" | "Failed")));
        }
        for (_, job) in
            view.list::<Job>(Some(namespace)).filter(|(job, _)| Ending::of(job).is_none())
        {
            add(job.spec.as_ref().and_then(|spec| spec.template.spec.as_ref()));
        }
        for (_, set) in
            view.list::<ReplicaSet>(Some(namespace)).filter(|(_, set)| set.spec.replicas != Some(0))
        {
            add(set.spec.template.as_ref().and_then(|template| template.spec.as_ref()));
        }
    }
    used
}

fn has_list(commit: &Object) -> bool {
    commit.view::<Commit>().is_some_and(|commit| !commit.status.prune_when_unused.is_empty())
}

fn all(view: &View) -> BTreeSet<Key> {
    let commits = view.of_kind(&GroupKind::of::<Commit>(), None);
    commits.filter(|commit| has_list(commit)).map(|commit| commit.key().clone()).collect()
}

fn affected(change: &Change, _: &View) -> BTreeSet<Key> {
    change.new.iter().filter(|commit| has_list(commit)).map(|commit| commit.key().clone()).collect()
}

fn reconcile(view: &View, key: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    let commit = view.object(key).and_then(Object::view::<Commit>);
    let is_applied = |commit: &&Commit| {
        let source = commit.spec.source.as_str();
        let head = view.head_of(source).and_then(|head| view.commit_of(source, &head.commit));
        head.is_some_and(|head| head.metadata.name == commit.metadata.name)
    };
    let objects: Vec<&Object> =
        commit.filter(is_applied).into_iter().flat_map(|c| orphans(view, c)).collect();
    let used = in_use(view, &Vec::from_iter(objects.iter().map(|object| object.key())));
    let (waiting, unused): (Vec<_>, Vec<_>) =
        objects.into_iter().partition(|o| used.contains(o.key()));
    let mut batch = Batch::default();
    unused.into_iter().for_each(|object| batch.delete(object));
    batch.into_result((!waiting.is_empty()).then(|| inputs.now.plus_seconds(CHECK_SECONDS)))
}
