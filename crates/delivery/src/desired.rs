//! The objects that a rendered commit wants, and those that it removes.

use std::collections::{BTreeMap, BTreeSet};

use controller_core::autoscaler;
use k8s_openapi::{
    api::{
        autoscaling::v2::HorizontalPodAutoscaler,
        core::v1::{Namespace, Secret},
    },
    apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
};
use kinds::{Apply, Kinds};
use model::{CommitId, GroupKind, Key, Object, Seal};
use render::{Manifests, RenderedObject};
use smol_str::SmolStr;
use state::{DesiredObject, Origin, View};

use crate::source_policy;

/// The kinds that exist once the source runs the commit.
pub fn kinds(view: &View, source: &str, manifests: &Manifests) -> Kinds {
    let mut kinds = view.kinds().clone();
    let owned = view.origins_of(&GroupKind::of::<CustomResourceDefinition>());
    let own = owned.filter(|(key, origin)| origin.source == source && !manifests.contains(key));
    own.for_each(|(key, _)| kinds.forget(key));
    for found in manifests.definitions() {
        let stored = view.list::<CustomResourceDefinition>(None).map(|(_, other)| other);
        kinds.promise(&found.object, view.object(found.object.key()), stored);
    }
    kinds
}

/// The options for rendering the commits of a source.
pub fn options(view: &View, source: &str) -> render::Options {
    render::Options { live_namespaces: foreign_namespaces(view, source) }
}

/// The existing namespaces that no commit of this source created; the source does not delete them.
fn foreign_namespaces(view: &View, source: &str) -> BTreeSet<String> {
    view.list::<Namespace>(None)
        .filter(|(object, _)| view.origin_in(source, object.key()).is_none())
        .map(|(object, _)| object.key().name.to_string())
        .collect()
}

/// The keys of a source's objects that have custom kinds or come from SealedSecrets: their files
/// can only be read when all kinds are known.
pub(crate) fn custom_keys(view: &View, source: &str) -> BTreeSet<Key> {
    let kinds: Vec<GroupKind> = view.kinds().custom().map(|info| info.group_kind()).collect();
    let own = |(_, origin): &(&Key, &Origin)| origin.source == source;
    let keys = |kind: &GroupKind| view.origins_of(kind).filter(own).map(|(key, _)| key.clone());
    let secrets = GroupKind::of::<Secret>();
    let is_made = |key: &Key| view.object(key).is_some_and(Seal::is_of_controller);
    let secrets = keys(&secrets).filter(is_made).collect::<Vec<_>>();
    kinds.iter().flat_map(keys).chain(secrets).collect()
}

/// The objects of a commit: only those in `suspects`, or all if it is `None`.
pub(crate) fn wanted(
    manifests: &Manifests,
    source: &str,
    commit: &CommitId,
    suspects: Option<&BTreeSet<Key>>,
    scaled: &BTreeMap<Key, bool>,
) -> Vec<DesiredObject> {
    let source = SmolStr::new(source);
    let desired = |found: RenderedObject| DesiredObject {
        base: None,
        origin: Origin {
            open: scaled.get(found.object.key()).copied().unwrap_or(found.open),
            source: source.clone(),
            commit: commit.clone(),
            file: found.file,
            line: found.line,
            made_by: found.made_by,
            ended: None,
            digest: format!("{:032x}", found.digest),
            manifest_hash: found.manifest_hash,
            rollouts: Box::default(),
        },
        object: found.object,
    };
    match suspects {
        Some(keys) => keys.iter().filter_map(|key| manifests.object(key)).map(desired).collect(),
        None => manifests.objects().map(|(_, found)| desired(found)).collect(),
    }
}

/// The workloads that an autoscaler targets, and whether the commit leaves their replica count
/// unset. The autoscaler may be in the commit, in another source, or not in Git.
pub(crate) fn autoscaled(view: &View, source: &str, manifests: &Manifests) -> BTreeMap<Key, bool> {
    let kind = GroupKind::of::<HorizontalPodAutoscaler>();
    let others = view.of_kind(&kind, None);
    let others = others.filter(|object| view.origin_in(source, object.key()).is_none());
    let own = manifests.of_kind(kind.clone());
    let own = own.filter_map(|found| autoscaler::target(&found.object));
    let with_openness = |key: Key| {
        let file = manifests.object(&key);
        (key, file.is_none_or(|file| !autoscaler::obeys_file(view, &file.object)))
    };
    others.filter_map(autoscaler::target).chain(own).map(with_openness).collect()
}

/// Whether an object is applied: annotations can limit this to missing objects, or forbid it.
pub(crate) fn is_applied(view: &View, desired: &DesiredObject) -> bool {
    match kinds::order(&desired.object).apply {
        Apply::Always => true,
        Apply::IfNotPresent => view.object(desired.object.key()).is_none_or(Object::is_terminating),
        Apply::Never => false,
    }
}

/// The objects that a source owns and its commit no longer has, with those of the sources among
/// them, and the number of all objects that these sources own. Only `suspects` are compared, or
/// else all objects of the source.
pub(crate) fn removed(
    view: &View,
    source: &str,
    manifests: &Manifests,
    suspects: Option<&BTreeSet<Key>>,
) -> (Vec<Key>, usize) {
    let is_gone = |key: &&Key| view.origin_in(source, key).is_some() && !manifests.contains(key);
    let mut gone: Vec<Key> = match suspects {
        Some(keys) => keys.iter().filter(is_gone).cloned().collect(),
        None => view.origins_in(source).map(|(key, _)| key).filter(is_gone).cloned().collect(),
    };
    if gone.is_empty() {
        return (gone, 0);
    }
    let of_guests = source_policy::left_behind(view, &gone);
    let owned = view.origins_in(source).count() + of_guests.len();
    gone.extend(of_guests);
    (gone, owned)
}
