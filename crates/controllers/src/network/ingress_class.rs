//! The IngressClass of the proxy that runs on every node.

use std::collections::BTreeSet;

use controller_core::{Controller, Inputs, ReconcileResult, batch::Batch};
use k8s_openapi::{
    api::networking::v1::{IngressClass, IngressClassSpec},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kinds::{DEFAULT_CLASS_ANNOTATION, INGRESS_CONTROLLER};
use model::Key;
use state::{Change, View};

const NAME: &str = "mainstay";

/// Creates the IngressClass.
pub(crate) const CONTROLLER: Controller =
    Controller { name: "ingress-class-controller", affected, all, reconcile };

fn all(_view: &View) -> BTreeSet<Key> {
    [Key::of::<IngressClass>("", NAME)].into()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    all(view).into_iter().filter(|key| *key == change.key).collect()
}

/// An existing class is not changed: a user may have made another class the default.
fn reconcile(view: &View, key: &Key, _inputs: &Inputs<'_>) -> ReconcileResult {
    let mut batch = Batch::default();
    if view.object(key).is_none() {
        let is_default = (DEFAULT_CLASS_ANNOTATION.to_owned(), "true".to_owned());
        batch.create(&IngressClass {
            metadata: ObjectMeta {
                name: Some(NAME.to_owned()),
                annotations: Some([is_default].into()),
                ..ObjectMeta::default()
            },
            spec: Some(IngressClassSpec {
                controller: Some(INGRESS_CONTROLLER.to_owned()),
                ..IngressClassSpec::default()
            }),
        });
    }
    batch.into_result(None)
}
