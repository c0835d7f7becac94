//! Writes the type errors of each ValidatingAdmissionPolicy into its status.

use std::collections::BTreeSet;

use controller_core::{Controller, Inputs, ReconcileResult, batch::Batch};
use k8s_openapi::api::admissionregistration::v1::{
    TypeChecking, ValidatingAdmissionPolicy as Policy,
};
use model::Key;
use state::{Change, View};

/// Checks each generation of a policy once.
pub(crate) const CONTROLLER: Controller =
    Controller { name: "validatingadmissionpolicy-status", affected, all, reconcile };

fn all(view: &View) -> BTreeSet<Key> {
    view.list::<Policy>(None).map(|(object, _)| object.key().clone()).collect()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    if change.key.is::<Policy>() {
        controller_core::still(&change.key, view)
    } else {
        BTreeSet::new()
    }
}

fn reconcile(view: &View, key: &Key, _: &Inputs<'_>) -> ReconcileResult {
    let mut batch = Batch::default();
    if let Some(object) = view.object(key)
        && let Some(Policy { metadata, spec: Some(spec), status }) = object.view()
    {
        let mut status = status.clone().unwrap_or_default();
        if status.observed_generation < metadata.generation {
            let expression_warnings =
                Some(kinds::expression_warnings(view.kinds(), spec)).filter(|all| !all.is_empty());
            status.type_checking = Some(TypeChecking { expression_warnings });
            status.observed_generation = metadata.generation;
            batch.status(object, &status);
        }
    }
    batch.into_result(None)
}
