//! The PriorityClasses that every cluster has.

use std::collections::BTreeSet;

use controller_core::{Controller, Inputs, ReconcileResult, batch::Batch};
use k8s_openapi::{
    api::scheduling::v1::PriorityClass, apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kinds::SYSTEM_PRIORITY_CLASSES;
use model::Key;
use state::{Change, View};

/// Creates the system's PriorityClasses.
pub(crate) const CONTROLLER: Controller =
    Controller { name: "system-priority-class-controller", affected, all, reconcile };

fn all(_view: &View) -> BTreeSet<Key> {
    SYSTEM_PRIORITY_CLASSES.iter().map(|(name, _)| Key::of::<PriorityClass>("", name)).collect()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    match change.key.is::<PriorityClass>() && all(view).contains(&change.key) {
        true => [change.key.clone()].into(),
        false => BTreeSet::new(),
    }
}

/// An existing class is not changed: users may only change its description, and that change stays.
fn reconcile(view: &View, key: &Key, _inputs: &Inputs<'_>) -> ReconcileResult {
    let mut batch = Batch::default();
    let class = SYSTEM_PRIORITY_CLASSES.iter().find(|(name, _)| key.name == *name);
    if let (None, Some((name, value))) = (view.object(key), class) {
        let of = if name.contains("node") { "a node" } else { "the cluster" };
        batch.create(&PriorityClass {
            metadata: ObjectMeta { name: Some((*name).to_owned()), ..ObjectMeta::default() },
            value: Some(*value),
            description: Some(format!("Used for pods that are critical to {of}.")),
            preemption_policy: Some("PreemptLowerPriority".to_owned()),
            ..PriorityClass::default()
        });
    }
    batch.into_result(None)
}
