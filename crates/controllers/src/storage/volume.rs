//! PersistentVolumes: their PVCs, and reclamation after the PVC is deleted.

use std::collections::BTreeSet;

use controller_core::{Controller, Inputs, ReconcileResult, batch::Batch};
use k8s_openapi::api::core::v1::{
    Node, PersistentVolume, PersistentVolumeClaim, PersistentVolumeStatus,
};
use model::{GroupKind, Key, Object, VOLUME_NODE};
use scheduler::{
    claim_data::{directory_id, held, trash_of},
    volumes::reaches,
};
use state::{Change, View};

use super::{add_finalizer, annotate, drop_finalizer};

const NAME: &str = "persistentvolume-controller";
/// The finalizer of a volume that a PVC uses.
pub(super) const PROTECTION: &str = "kubernetes.io/pv-protection";
/// The finalizer of a volume whose directory is still on its node.
pub(super) const FOLDER: &str = "local.mainstay.io/folder";

/// Maintains the status of every volume. Deletes a directory volume without a PVC when its reclaim
/// policy is `Delete`.
pub(crate) const CONTROLLER: Controller = Controller { name: NAME, affected, all, reconcile };

fn all(view: &View) -> BTreeSet<Key> {
    let kind = GroupKind::of::<PersistentVolume>();
    view.of_kind(&kind, None).map(|o| o.key().clone()).collect()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    if change.key.is::<PersistentVolume>() {
        return controller_core::still(&change.key, view);
    }
    if change.key.is::<PersistentVolumeClaim>() {
        let claims = [&change.old, &change.new].into_iter().flatten();
        let names = claims.filter_map(|claim| {
            claim.view::<PersistentVolumeClaim>()?.spec.as_ref()?.volume_name.as_deref()
        });
        let volumes = names.map(|name| Key::of::<PersistentVolume>("", name));
        return volumes.flat_map(|key| controller_core::still(&key, view)).collect();
    }
    if change.key.is::<Node>() {
        let node = change.new.as_ref().and_then(Object::view::<Node>);
        let ids: BTreeSet<&str> = node.into_iter().flat_map(held).collect();
        let is_found = |object: &Object, volume: &PersistentVolume| {
            directory_id(volume).is_some_and(|id| ids.contains(id))
                && object.annotation(VOLUME_NODE) != Some(&*change.key.name)
        };
        let volumes = view.list::<PersistentVolume>(None);
        let due = volumes.filter(|(o, volume)| o.is_terminating() || is_found(o, volume));
        return due.map(|(object, _)| object.key().clone()).collect();
    }
    BTreeSet::new()
}

fn reconcile(view: &View, key: &Key, _inputs: &Inputs<'_>) -> ReconcileResult {
    let Some(object) = view.object(key) else { return ReconcileResult::default() };
    let Some(volume) = object.view::<PersistentVolume>() else { return ReconcileResult::default() };
    let mut batch = Batch::default();
    let status = status(view, object, volume);
    let phase = status.phase.as_deref().unwrap_or_default();
    let is_over = phase == "Released" && goes_with_claim(volume);
    let mut next = volume.clone();
    if !object.is_terminating() {
        add_finalizer(&mut next.metadata, PROTECTION);
        if let Some(node) = holder(view, volume) {
            add_finalizer(&mut next.metadata, FOLDER);
            annotate(&mut next.metadata, VOLUME_NODE, &node.key().name);
        }
        if next != *volume {
            batch.update(object, &next);
        }
    } else if phase != "Bound" {
        let mut changed = drop_finalizer(&mut next.metadata, PROTECTION);
        if !reclaims(volume) || holder(view, volume).is_none() {
            changed |= drop_finalizer(&mut next.metadata, FOLDER);
        }
        if changed {
            batch.update(object, &next);
        }
    }
    if volume.status.as_ref() != Some(&status) && !object.is_terminating() {
        if phase == "Failed" {
            let message = status.message.clone().unwrap_or_default();
            batch.warning(object, NAME, "VolumeFailedDelete", message);
        }
        batch.status(object, &status);
    }
    if is_over && !object.is_terminating() {
        batch.delete(object);
    }
    batch.into_result(None)
}

fn status(view: &View, object: &Object, volume: &PersistentVolume) -> PersistentVolumeStatus {
    let kept = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
    let claim = kept.and_then(|kept| {
        view.get::<PersistentVolumeClaim>(kept.namespace.as_deref()?, kept.name.as_deref()?)
    });
    let uid = kept.and_then(|kept| kept.uid.as_deref()).filter(|uid| !uid.is_empty());
    let same = claim.filter(|claim| uid.is_none() || claim.metadata.uid.as_deref() == uid);
    let has = |claim: &PersistentVolumeClaim| {
        let name = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref());
        name == Some(&*object.key().name)
    };
    let (phase, message) = match (uid, same) {
        (Some(_), Some(claim)) if has(claim) => ("Bound", None),
        (Some(_), None) if reclaims(volume) && !is_directory_volume(volume) => {
            let text = "no deletable volume plugin matched: delete the data manually and then the PersistentVolume, or \
                 remove spec.claimRef to reuse it";
            ("Failed", Some(text.to_owned()))
        }
        (Some(_), None) => ("Released", None),
        _ => ("Available", None),
    };
    let before = volume.status.clone().unwrap_or_default();
    PersistentVolumeStatus { phase: Some(phase.to_owned()), message, ..before }
}

/// Whether the volume is a directory that agents create and remove.
pub(crate) fn is_directory_volume(volume: &PersistentVolume) -> bool {
    directory_id(volume).is_some()
}

/// Whether the volume is deleted after its PVC is deleted.
pub(super) fn goes_with_claim(volume: &PersistentVolume) -> bool {
    is_directory_volume(volume) && reclaims(volume)
}

/// Whether the data is deleted together with the PVC.
fn reclaims(volume: &PersistentVolume) -> bool {
    let spec = volume.spec.as_ref();
    spec.and_then(|s| s.persistent_volume_reclaim_policy.as_deref()) == Some("Delete")
}

/// The node of a volume, if it has the directory. A deleted node has no directories.
fn holder<'a>(view: &'a View, volume: &PersistentVolume) -> Option<&'a Object> {
    let id = directory_id(volume)?;
    let mut nodes = view.list::<Node>(None);
    let found = nodes.find(|(o, node)| held(node).any(|other| other == id) && reaches(volume, o));
    found.map(|(object, _)| object)
}

/// The volumes whose directories this node must restore from its trash.
pub(crate) fn to_undelete<'a>(view: &'a View, node: &Object) -> Vec<&'a Object> {
    let trash = node.view::<Node>().into_iter().flat_map(trash_of);
    let ids: BTreeSet<String> = trash.map(|trashed| trashed.folder.id).collect();
    if ids.is_empty() {
        return Vec::new();
    }
    let volumes = view.list::<PersistentVolume>(None).filter(|(object, volume)| {
        !object.is_terminating()
            && directory_id(volume).is_some_and(|id| ids.contains(id))
            && reaches(volume, node)
    });
    volumes.map(|(object, _)| object).collect()
}

/// Whether this node must remove the volume's directory: the volume is being deleted, and no PVC
/// uses it.
pub(crate) fn is_to_remove(object: &Object, node: &Object) -> bool {
    let is_claimed = object.meta().finalizers.iter().flatten().any(|one| one == PROTECTION);
    object.is_terminating()
        && !is_claimed
        && object.view::<PersistentVolume>().is_some_and(|volume| {
            is_directory_volume(volume) && reclaims(volume) && reaches(volume, node)
        })
}
