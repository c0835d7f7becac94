//! The ordinal, name and volumes of each pod of a StatefulSet.

use controller_core::{
    revisions::REVISION_LABEL,
    stateful_set::{claim_name, templates},
};
use k8s_openapi::{
    api::{
        apps::v1::StatefulSet,
        core::v1::{
            PersistentVolumeClaim, PersistentVolumeClaimVolumeSource, Pod, PodTemplateSpec, Volume,
        },
    },
    apimachinery::pkg::apis::meta::v1::OwnerReference,
};
use model::Object;

use crate::workloads::pod_creation::pod_of;

const NAME_LABEL: &str = "statefulset.kubernetes.io/pod-name";
const INDEX_LABEL: &str = "apps.kubernetes.io/pod-index";

/// The pod with this ordinal.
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

/// The PVC with this owner instead of its set or pod; `None` when the PVC already has this owner.
pub(super) fn owned_by(
    claim: &Object,
    set: &Object,
    pod: &Object,
    owner: &Option<OwnerReference>,
) -> Option<PersistentVolumeClaim> {
    let before = claim.meta().owner_references.clone().unwrap_or_default();
    let mut after = before.clone();
    after.retain(|o| o.uid != set.uid() && o.uid != pod.uid());
    // The retention policy leaves the PVC of another controller alone.
    if after.iter().all(|other| other.controller != Some(true)) {
        after.extend(owner.clone());
    }
    if after == before {
        return None;
    }
    let mut claim = claim.view::<PersistentVolumeClaim>()?.clone();
    claim.metadata.owner_references = Some(after).filter(|owners| !owners.is_empty());
    Some(claim)
}

/// Whether a PVC is being deleted, or will be because it belongs to an earlier pod with this name.
pub(super) fn is_going(claim: &Object, pod: &str) -> bool {
    let follows = |owner: &OwnerReference| owner.kind == "Pod" && owner.name == pod;
    claim.is_terminating() || claim.owners().iter().any(follows)
}
