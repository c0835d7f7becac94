//! The PVCs of a StatefulSet: their names, and whether they are deleted with the set or on
//! scale-down.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::{
        apps::v1::StatefulSet,
        core::v1::{PersistentVolumeClaim, Pod},
    },
    apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference},
};
use model::{Key, Object};
use state::View;

/// The retention policy of a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    delete_with_set: bool,
    delete_when_scaled: bool,
}

impl Retention {
    /// The policy in the spec of a set.
    pub fn of(set: &StatefulSet) -> Self {
        let policy = set.spec.persistent_volume_claim_retention_policy.as_ref();
        let deletes = |policy: Option<&str>| policy == Some("Delete");
        Self {
            delete_with_set: deletes(policy.and_then(|p| p.when_deleted.as_deref())),
            delete_when_scaled: deletes(policy.and_then(|p| p.when_scaled.as_deref())),
        }
    }

    /// The effective policy: with an exemption, scaling deletes no PVC.
    pub fn unless(self, is_exempt: bool) -> Self {
        Self { delete_when_scaled: self.delete_when_scaled && !is_exempt, ..self }
    }

    /// Whether scaling down deletes the PVCs of the removed pods.
    pub fn deletes_when_scaled(self) -> bool {
        self.delete_when_scaled
    }

    /// The owner whose deletion also deletes the PVCs of a remaining pod.
    pub fn in_use(self, set: &Object) -> Option<OwnerReference> {
        self.delete_with_set.then(|| crate::batch::controlled_by(set))
    }

    /// The owner whose deletion also deletes the PVCs of a pod removed by scaling.
    pub fn scaled_away(self, set: &Object, pod: &Object) -> Option<OwnerReference> {
        if self.delete_when_scaled { Some(reference(pod)) } else { self.in_use(set) }
    }
}

/// A non-controller owner reference: a PVC that a pod controls would be an ephemeral volume.
fn reference(owner: &Object) -> OwnerReference {
    OwnerReference {
        api_version: owner.api_version().to_owned(),
        kind: owner.key().kind.kind.to_string(),
        name: owner.key().name.to_string(),
        uid: owner.uid().to_owned(),
        controller: None,
        block_owner_deletion: None,
    }
}

/// The ordinal of a pod, if its name belongs to this set.
pub fn ordinal_of(set: &str, pod: &str) -> Option<i32> {
    let number = pod.strip_prefix(set)?.strip_prefix('-')?;
    let ordinal: i32 = number.parse().ok()?;
    // `db-007` and `db-+7` do not belong to the set.
    (ordinal.to_string() == number).then_some(ordinal)
}

/// The claim templates of a set.
pub fn templates(set: &StatefulSet) -> impl Iterator<Item = &PersistentVolumeClaim> {
    set.spec.volume_claim_templates.iter().flatten()
}

/// The name of the PVC created from a template for the pod with this ordinal.
pub fn claim_name(template: &str, set: &Object, ordinal: i32) -> String {
    format!("{template}-{}-{ordinal}", set.key().name)
}

/// Whether a PVC name belongs to this set.
pub fn may_claim(set: &StatefulSet, claim: &str) -> bool {
    let name = set.metadata.name.as_deref().unwrap_or_default();
    templates(set).any(|template| {
        let template = template.metadata.name.as_deref().unwrap_or_default();
        ordinal_of(&format!("{template}-{name}"), claim).is_some()
    })
}

/// The PVCs of the pod with this ordinal.
pub fn claims_of(object: &Object, set: &StatefulSet, ordinal: i32) -> Vec<PersistentVolumeClaim> {
    let made = templates(set).map(|template| {
        let meta = &template.metadata;
        let mut labels: BTreeMap<String, String> = meta.labels.clone().unwrap_or_default();
        labels.extend(set.spec.selector.match_labels.clone().unwrap_or_default());
        PersistentVolumeClaim {
            metadata: ObjectMeta {
                name: Some(claim_name(meta.name.as_deref().unwrap_or_default(), object, ordinal)),
                namespace: Some(object.key().namespace.to_string()),
                labels: Some(labels),
                annotations: meta.annotations.clone(),
                owner_references: Retention::of(set).in_use(object).map(|owner| vec![owner]),
                ..ObjectMeta::default()
            },
            spec: template.spec.clone(),
            status: None,
        }
    });
    made.collect()
}

/// The PVCs that are deleted with their pods when `next` replaces a set, because it has fewer
/// replicas and its policy deletes their PVCs.
pub fn claims_scaled_away(view: &View, live: &Object, next: &StatefulSet) -> Vec<Key> {
    if !Retention::of(next).deletes_when_scaled() {
        return Vec::new();
    }
    let first = next.spec.ordinals.as_ref().and_then(|ordinals| ordinals.start).unwrap_or(0);
    let stay = first..first.saturating_add(next.spec.replicas.unwrap_or(1));
    let pods = view.owned_by(live.uid()).filter(|object| object.key().is::<Pod>());
    let ordinals = pods.filter_map(|pod| ordinal_of(&live.key().name, &pod.key().name));
    let claims = ordinals
        .filter(|ordinal| !stay.contains(ordinal))
        .flat_map(|ordinal| claims_of(live, next, ordinal));
    let key = |claim: PersistentVolumeClaim| {
        let name = claim.metadata.name.unwrap_or_default();
        Key::of::<PersistentVolumeClaim>(&live.key().namespace, &name)
    };
    let mut keys: Vec<Key> = claims.map(key).filter(|key| view.object(key).is_some()).collect();
    keys.sort();
    keys
}
