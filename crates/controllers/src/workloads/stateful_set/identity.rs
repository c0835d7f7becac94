//! The number, name and volumes of each pod of a StatefulSet.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::{
        apps::v1::StatefulSet,
        core::v1::{
            PersistentVolumeClaim, PersistentVolumeClaimVolumeSource, Pod, PodTemplateSpec, Volume,
        },
    },
    apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference},
};
use model::Object;

use super::retention::Retention;
use crate::workloads::{pod_creation::pod_of, revisions::REVISION_LABEL};

const NAME_LABEL: &str = "statefulset.kubernetes.io/pod-name";
const INDEX_LABEL: &str = "apps.kubernetes.io/pod-index";

/// The number of a pod, if its name belongs to this set.
pub(super) fn ordinal_of(set: &str, pod: &str) -> Option<i32> {
    let number = pod.strip_prefix(set)?.strip_prefix('-')?;
    let ordinal: i32 = number.parse().ok()?;
    // `db-007` and `db-+7` do not belong to the set.
    (ordinal.to_string() == number).then_some(ordinal)
}

/// The pod with this number.
pub(crate) fn pod(
    object: &Object,
    set: &StatefulSet,
    ordinal: i32,
    template: &PodTemplateSpec,
    revision: &str,
) -> Pod {
    let name = format!("{}-{ordinal}", object.key().name);
    let mut pod = pod_of(template, object, "", &name);
    pod.metadata.generate_name = None;
    let labels = pod.metadata.labels.get_or_insert_default();
    for (label, value) in [
        (NAME_LABEL, name.clone()),
        (INDEX_LABEL, ordinal.to_string()),
        (REVISION_LABEL, revision.to_owned()),
    ] {
        labels.insert(label.to_owned(), value);
    }
    let spec = pod.spec.get_or_insert_default();
    spec.hostname = Some(name);
    spec.subdomain = set.spec.service_name.clone().filter(|service| !service.is_empty());
    let volumes = spec.volumes.get_or_insert_default();
    for template in templates(set) {
        let name = template.metadata.name.clone().unwrap_or_default();
        let claim_name = claim_name(&name, object, ordinal);
        volumes.retain(|volume| volume.name != name);
        let claim = PersistentVolumeClaimVolumeSource { claim_name, read_only: Some(false) };
        volumes.push(Volume { name, persistent_volume_claim: Some(claim), ..Volume::default() });
    }
    pod
}

fn templates(set: &StatefulSet) -> impl Iterator<Item = &PersistentVolumeClaim> {
    set.spec.volume_claim_templates.iter().flatten()
}

fn claim_name(template: &str, set: &Object, ordinal: i32) -> String {
    format!("{template}-{}-{ordinal}", set.key().name)
}

/// Whether the name of a claim belongs to this set.
pub(crate) fn may_claim(set: &StatefulSet, claim: &str) -> bool {
    let name = set.metadata.name.as_deref().unwrap_or_default();
    templates(set).any(|template| {
        let template = template.metadata.name.as_deref().unwrap_or_default();
        ordinal_of(&format!("{template}-{name}"), claim).is_some()
    })
}

/// The claims of the pod with this number.
pub(crate) fn claims(
    object: &Object,
    set: &StatefulSet,
    ordinal: i32,
) -> Vec<PersistentVolumeClaim> {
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

/// The claim with this owner instead of its set or pod; `None` when the claim already has this
/// owner.
pub(super) fn owned_by(
    claim: &Object,
    set: &Object,
    pod: &Object,
    owner: &Option<OwnerReference>,
) -> Option<PersistentVolumeClaim> {
    let before = claim.meta().owner_references.clone().unwrap_or_default();
    let mut after = before.clone();
    after.retain(|o| o.uid != set.uid() && o.uid != pod.uid());
    after.extend(owner.clone());
    if after == before {
        return None;
    }
    let mut claim = claim.view::<PersistentVolumeClaim>()?.clone();
    claim.metadata.owner_references = Some(after).filter(|owners| !owners.is_empty());
    Some(claim)
}

/// Whether a claim is being deleted, or will be, because it belongs to an earlier pod of this name.
pub(super) fn is_going(claim: &Object, pod: &str) -> bool {
    let follows = |owner: &OwnerReference| owner.kind == "Pod" && owner.name == pod;
    claim.is_terminating() || claim.owners().iter().any(follows)
}
