//! The built-in StorageClass, whose volumes are directories on the nodes.

use std::collections::BTreeSet;

use controller_core::{Controller, Inputs, ReconcileResult, batch::Batch};
use k8s_openapi::{api::storage::v1::StorageClass, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use model::{Key, LOCAL_DRIVER};
use scheduler::volumes::DEFAULT_CLASS;
use state::{Change, View};

/// The name of the StorageClass.
const LOCAL: &str = "local";

/// Creates the StorageClass.
pub(crate) const CONTROLLER: Controller =
    Controller { name: "storage-class-controller", affected, all, reconcile };

fn all(_view: &View) -> BTreeSet<Key> {
    [Key::of::<StorageClass>("", LOCAL)].into()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    let ours = change.key.is::<StorageClass>() && change.key.name == LOCAL;
    if ours && change.new.is_none() { all(view) } else { BTreeSet::new() }
}

/// An existing class is not changed: a user may have made another class the default.
fn reconcile(view: &View, key: &Key, _inputs: &Inputs<'_>) -> ReconcileResult {
    let mut batch = Batch::default();
    if view.object(key).is_none() {
        let default = (DEFAULT_CLASS.to_owned(), "true".to_owned());
        batch.create(&StorageClass {
            metadata: ObjectMeta {
                name: Some(LOCAL.to_owned()),
                annotations: Some([default].into()),
                ..ObjectMeta::default()
            },
            provisioner: LOCAL_DRIVER.to_owned(),
            reclaim_policy: Some("Delete".to_owned()),
            volume_binding_mode: Some("WaitForFirstConsumer".to_owned()),
            allow_volume_expansion: Some(true),
            ..StorageClass::default()
        });
    }
    batch.into_result(None)
}
