//! The one timeout from the leader's configuration that all servers need: how long pods stay on a
//! lost node. Every server reads it from a ConfigMap when it creates a pod.

use std::collections::BTreeSet;

use admission::TIMES;
use controller_core::{Controller, Inputs, ReconcileResult, Timing, batch::Batch};
use k8s_openapi::{api::core::v1::ConfigMap, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use model::Key;
use state::{Change, View};

/// Maintains the ConfigMap with the timeout, and reverts changes to it.
pub(crate) const CONTROLLER: Controller =
    Controller { name: "times-controller", affected, all, reconcile };

fn key() -> Key {
    Key::of::<ConfigMap>("kube-system", TIMES.0)
}

fn all(_view: &View) -> BTreeSet<Key> {
    [key()].into()
}

fn affected(change: &Change, _view: &View) -> BTreeSet<Key> {
    if change.key == key() { all(_view) } else { BTreeSet::new() }
}

fn reconcile(view: &View, key: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    let mut batch = Batch::default();
    let seconds = inputs.timing.lost_node_seconds;
    let wanted = (seconds != Timing::default().lost_node_seconds)
        .then(|| [(TIMES.1.to_owned(), seconds.max(0).to_string())].into());
    let live = view.object(key);
    let stored = live.and_then(|o| o.view::<ConfigMap>()?.data.as_ref());
    if stored != wanted.as_ref() {
        match (live, wanted) {
            // An immutable ConfigMap can only be deleted and created again.
            (Some(object), _) => batch.delete(object),
            (None, Some(data)) => batch.create(&ConfigMap {
                metadata: ObjectMeta {
                    name: Some(key.name.to_string()),
                    namespace: Some(key.namespace.to_string()),
                    ..ObjectMeta::default()
                },
                data: Some(data),
                ..ConfigMap::default()
            }),
            (None, None) => {}
        }
    }
    batch.into_result(None)
}
