//! Ownership: adopts objects without a controller that a selector matches, and releases objects
//! that it no longer matches.

use std::collections::BTreeSet;

use controller_core::batch::{Batch, controlled_by};
use k8s_openapi::{
    Metadata, Resource,
    api::core::v1::Namespace,
    apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta},
};
use model::{GroupKind, Key, Object, Selector};
use serde::{Serialize, de::DeserializeOwned};
use state::{Change, View};

/// The objects of kind `T` that `owner` controls, after it has adopted those without a controller
/// that its selector matches and released those that it no longer matches. A terminating owner
/// adopts none.
pub(super) fn claim<'a, T>(
    view: &'a View,
    owner: &Object,
    selector: &LabelSelector,
    batch: &mut Batch,
) -> Vec<(&'a Object, T)>
where
    T: Resource
        + Metadata<Ty = ObjectMeta>
        + Clone
        + Serialize
        + DeserializeOwned
        + Send
        + Sync
        + 'static,
{
    claim_if(view, owner, selector, |_| true, batch)
}

/// Like [`claim`], but only for objects that match `can_be`.
pub(super) fn claim_if<'a, T>(
    view: &'a View,
    owner: &Object,
    selector: &LabelSelector,
    can_be: impl Fn(&Object) -> bool,
    batch: &mut Batch,
) -> Vec<(&'a Object, T)>
where
    T: Resource
        + Metadata<Ty = ObjectMeta>
        + Clone
        + Serialize
        + DeserializeOwned
        + Send
        + Sync
        + 'static,
{
    let Ok(selector) = Selector::from_label_selector(selector) else { return Vec::new() };
    // A full step creates no pods, so the rest of them can be claimed by the next one. Other kinds
    // are few, and their owners must see all of them.
    let must_wait = |batch: &Batch| T::KIND == "Pod" && batch.is_full();
    let mut claimed = Vec::new();
    for object in view.owned_by(owner.uid()) {
        let Some(typed) = object.view::<T>() else { continue };
        if selector.matches(object.meta().labels.as_ref()) && can_be(object) {
            claimed.push((object, typed.clone()));
        } else if !owner.is_terminating() && !must_wait(batch) {
            let mut released = typed.clone();
            let owners = released.metadata_mut().owner_references.get_or_insert_default();
            owners.retain(|o| o.uid != owner.uid());
            batch.update(object, &released);
        }
    }
    if owner.is_terminating() || selector.is_empty() {
        return claimed;
    }
    for object in view.orphans(&GroupKind::of::<T>(), &owner.key().namespace) {
        let wanted = !object.is_terminating() && selector.matches(object.meta().labels.as_ref());
        let wanted = wanted && can_be(object) && !must_wait(batch);
        if let (true, Some(typed)) = (wanted, object.view::<T>()) {
            let mut adopted = typed.clone();
            let owners = adopted.metadata_mut().owner_references.get_or_insert_default();
            owners.push(controlled_by(owner));
            batch.update(object, &adopted);
            claimed.push((object, adopted));
        }
    }
    claimed.sort_by(|(a, _), (b, _)| a.key().cmp(b.key()));
    claimed
}

/// The objects of kind `T` whose pods a change may concern: the controller of the pod, or the
/// objects that would adopt the pod.
pub(super) fn touched_by<T>(
    change: &Change,
    view: &View,
    selector: impl Fn(&T) -> LabelSelector,
) -> BTreeSet<Key>
where
    T: Resource + Metadata<Ty = ObjectMeta> + DeserializeOwned + Send + Sync + 'static,
{
    let versions = [&change.old, &change.new].into_iter().flatten();
    versions.flat_map(|pod| owners_of(pod, view, &selector)).collect()
}

fn owners_of<T>(pod: &Object, view: &View, selector: &impl Fn(&T) -> LabelSelector) -> Vec<Key>
where
    T: Resource + Metadata<Ty = ObjectMeta> + DeserializeOwned + Send + Sync + 'static,
{
    let namespace = &pod.key().namespace;
    if pod.controller_uid().is_some() {
        let owner = pod.controller().filter(|o| o.kind == GroupKind::of::<T>());
        let owner = owner.map(|o| Key::of::<T>(namespace, &o.name));
        return owner.filter(|key| view.object(key).is_some()).into_iter().collect();
    }
    let labels = pod.meta().labels.as_ref();
    let names =
        |of: &T| Selector::from_label_selector(&selector(of)).is_ok_and(|s| s.matches(labels));
    let all = view.list::<T>(Some(namespace)).filter(|(_, of)| names(of));
    all.map(|(object, _)| object.key().clone()).collect()
}

/// Whether a namespace is being deleted, so that no object may be created in it.
pub(crate) fn is_closing(view: &View, namespace: &str) -> bool {
    let namespace = view.object(&Key::of::<Namespace>("", namespace));
    namespace.is_some_and(Object::is_terminating)
}
