//! The pods of a workload, and the controller of an object.

use std::cmp::Reverse;

use k8s_openapi::api::{apps::v1::ReplicaSet, core::v1::Pod};
use model::{Key, Object};
use state::View;

/// The pods of a workload, by name: the pods that the workload controls, directly or through a
/// ReplicaSet. For a pod, the pod itself.
pub fn pods_of<'a>(view: &'a View, object: &'a Object) -> Vec<&'a Object> {
    let mut pods = unsorted_pods(view, object);
    pods.sort_by(|a, b| a.key().cmp(b.key()));
    pods
}

/// As [`pods_of`], the newest first; these have the newest version.
pub fn newest_pods<'a>(view: &'a View, object: &'a Object) -> Vec<&'a Object> {
    let mut pods = unsorted_pods(view, object);
    pods.sort_by_key(|pod| Reverse(pod.meta().creation_timestamp.clone()));
    pods
}

fn unsorted_pods<'a>(view: &'a View, object: &'a Object) -> Vec<&'a Object> {
    if object.key().is::<Pod>() {
        return vec![object];
    }
    let sets = view.owned_by(object.uid()).filter(|child| child.key().is::<ReplicaSet>());
    let owners = std::iter::once(object).chain(sets);
    owners.flat_map(|owner| view.owned_by(owner.uid())).filter(|o| o.key().is::<Pod>()).collect()
}

/// The object that controls this object, if it is in the view.
pub fn controller<'a>(view: &'a View, object: &Object) -> Option<&'a Object> {
    let owner = object.controller()?;
    let found = view.object(&Key::new(owner.kind.clone(), &object.key().namespace, &owner.name))?;
    (found.uid() == owner.uid.as_str()).then_some(found)
}
