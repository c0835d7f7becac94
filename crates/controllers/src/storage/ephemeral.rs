//! PVCs that are created for one pod and deleted with it.

use std::collections::BTreeSet;

use controller_core::{
    Controller, Inputs, ReconcileResult,
    batch::{Batch, controlled_by},
    pods,
};
use k8s_openapi::{
    api::core::v1::{PersistentVolumeClaim, Pod},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use model::{GroupKind, Key, Object};
use scheduler::volumes::claims;
use state::{Change, View};

/// Creates the PVCs of pods whose volumes have a claim template.
pub(crate) const CONTROLLER: Controller =
    Controller { name: "ephemeral-volume-controller", affected, all, reconcile };

fn has_templates(object: &Object) -> bool {
    let spec = object.view::<Pod>().and_then(|pod| pod.spec.as_ref());
    spec.is_some_and(|spec| spec.volumes.iter().flatten().any(|volume| volume.ephemeral.is_some()))
}

fn all(view: &View) -> BTreeSet<Key> {
    let pods = view.of_kind(&GroupKind::of::<Pod>(), None).filter(|pod| has_templates(pod));
    pods.map(|pod| pod.key().clone()).collect()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    if change.key.is::<Pod>() && change.new.as_ref().is_some_and(has_templates) {
        return controller_core::still(&change.key, view);
    }
    let gone = change
        .old
        .as_ref()
        .filter(|old| change.new.is_none() && old.key().is::<PersistentVolumeClaim>());
    let pod = gone.and_then(Object::controller).filter(|owner| owner.kind.is::<Pod>());
    let pod = pod.map(|owner| Key::of::<Pod>(&change.key.namespace, &owner.name));
    pod.into_iter().flat_map(|key| controller_core::still(&key, view)).collect()
}

fn reconcile(view: &View, key: &Key, _inputs: &Inputs<'_>) -> ReconcileResult {
    let mut batch = Batch::default();
    let Some(object) = view.object(key) else { return ReconcileResult::default() };
    if object.view::<Pod>().is_some_and(|pod| pods::is_active(object, pod)) {
        missing_claims(view, object).iter().for_each(|claim| batch.create(claim));
    }
    batch.into_result(None)
}

/// The PVCs that a pod's templates describe and that do not exist yet.
pub(crate) fn missing_claims(view: &View, pod: &Object) -> Vec<PersistentVolumeClaim> {
    let Some(spec) = pod.view::<Pod>().and_then(|pod| pod.spec.as_ref()) else { return Vec::new() };
    let templates = spec.volumes.iter().flatten().filter_map(|volume| volume.ephemeral.as_ref());
    let wanted = claims(pod.key(), spec).filter(|claim| claim.is_ephemeral).zip(templates);
    let missing = wanted.filter(|(claim, _)| view.object(&claim.key).is_none());
    let missing = missing.map(|(claim, source)| {
        let template = source.volume_claim_template.clone().unwrap_or_default();
        let made = template.metadata.unwrap_or_default();
        PersistentVolumeClaim {
            metadata: ObjectMeta {
                name: Some(claim.key.name.to_string()),
                namespace: Some(claim.key.namespace.to_string()),
                labels: made.labels,
                annotations: made.annotations,
                owner_references: Some(vec![controlled_by(pod)]),
                ..ObjectMeta::default()
            },
            spec: Some(template.spec),
            status: None,
        }
    });
    missing.collect()
}
