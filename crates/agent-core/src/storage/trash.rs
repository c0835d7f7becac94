//! The trash of a node: which PVC directories are moved into it, restored from it, and erased.

use std::{collections::BTreeSet, time::Duration};

use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use model::{
    CommitRange, Key, Object, Objects, TRASH_SECONDS, Timestamp, TrashedDir, VOLUME_DELETED_BY,
    VOLUME_EPHEMERAL, VolumeDir,
};
use scheduler::{claim_data::directory_id, volumes::claims};

/// Maximum number of trashed directories in a node's status, which is written to the Raft log in
/// full, at about 200 bytes each. Older ones stay on disk until they expire.
const REPORTED_MAX: usize = 500;

/// The finalizer that a volume has while it is bound to a PVC.
const CLAIMED: &str = "kubernetes.io/pv-protection";

/// How long directories stay in the trash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention(pub Duration);

impl Default for Retention {
    fn default() -> Self {
        Self(Duration::from_secs(TRASH_SECONDS.into()))
    }
}

/// A directory whose volume was deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Removal {
    /// The directory.
    pub folder: VolumeDir,
    /// The commits that deleted the PVC.
    pub deleted_by: Option<CommitRange>,
    /// Whether the data belonged to a single pod and is erased immediately.
    pub is_ephemeral: bool,
}

/// The directories among `held` whose data must be deleted: the volume is being deleted, no PVC is
/// bound to it, and its policy is `Delete`. A volume that is deleted while bound keeps its data.
pub fn to_remove(objects: &Objects, held: &[VolumeDir]) -> Vec<Removal> {
    let removal = |(object, volume): (&Object, &PersistentVolume)| {
        let policy = volume.spec.as_ref()?.persistent_volume_reclaim_policy.as_deref();
        let id =
            directory_id(volume).filter(|_| is_released(object) && policy == Some("Delete"))?;
        Some(Removal {
            folder: held.iter().find(|folder| folder.id == id)?.clone(),
            deleted_by: object.annotation(VOLUME_DELETED_BY).and_then(CommitRange::parse),
            is_ephemeral: object.annotation(VOLUME_EPHEMERAL).is_some(),
        })
    };
    objects.list::<PersistentVolume>().filter_map(removal).collect()
}

/// Whether a volume is being deleted and no PVC is bound to it.
fn is_released(volume: &Object) -> bool {
    volume.is_terminating() && !volume.meta().finalizers.iter().flatten().any(|one| one == CLAIMED)
}

/// The directories in the trash for which a volume exists again.
pub fn to_undelete(objects: &Objects, trash: &[TrashedDir]) -> Vec<VolumeDir> {
    let volumes = objects.list::<PersistentVolume>().filter(|(object, _)| !is_released(object));
    let ids: BTreeSet<&str> = volumes.filter_map(|(_, volume)| directory_id(volume)).collect();
    let folders = trash.iter().map(|trashed| &trashed.folder);
    folders.filter(|folder| ids.contains(folder.id.as_str())).cloned().collect()
}

/// The next directory to erase: the oldest, once it has expired or when the disk is nearly full.
pub fn to_erase(trash: &[TrashedDir], lacks_space: bool, now: Timestamp) -> Option<&VolumeDir> {
    let oldest = trash.iter().min()?;
    (lacks_space || oldest.expires_at <= now).then_some(&oldest.folder)
}

/// The names for `status.volumesInUse`: all directories, and the newest ones in the trash.
pub fn report(held: &[VolumeDir], trash: &[TrashedDir]) -> Vec<String> {
    let mut trash: Vec<&TrashedDir> = trash.iter().collect();
    trash.sort();
    let newest = trash.into_iter().rev().take(REPORTED_MAX).map(ToString::to_string);
    held.iter().map(ToString::to_string).chain(newest).collect()
}

/// Whether a non-terminated pod mounts the PVC of a directory.
pub fn is_user(pod: &Pod, folder: &VolumeDir) -> bool {
    let meta = &pod.metadata;
    let (namespace, name) = (meta.namespace.as_deref(), meta.name.as_deref());
    let key = Key::of::<Pod>(namespace.unwrap_or_default(), name.unwrap_or_default());
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    !matches!(phase, Some("Succeeded" | "Failed"))
        && pod.spec.iter().any(|spec| claims(&key, spec).any(|claim| folder.is_of(&claim.key)))
}

#[cfg(test)]
mod tests {
    use model::LOCAL_DRIVER;
    use serde_json::{Value, json};

    use super::*;

    fn folder(id: &str) -> VolumeDir {
        VolumeDir { namespace: "shop".into(), claim: "data".into(), id: id.into() }
    }

    fn trashed(id: &str, at: i64) -> TrashedDir {
        let (deleted_at, expires_at) = (Timestamp(at), Timestamp(at + 100));
        TrashedDir { deleted_at, expires_at, folder: folder(id), deleted_by: None }
    }

    fn volume(is_deleted: bool, finalizers: Value, policy: &str) -> Objects {
        let mut volume = json!({
            "apiVersion": "v1", "kind": "PersistentVolume",
            "metadata": {"name": "pvc-u1", "finalizers": finalizers},
            "spec": {
                "persistentVolumeReclaimPolicy": policy,
                "csi": {"driver": LOCAL_DRIVER, "volumeHandle": "u1"},
            },
        });
        if is_deleted {
            volume["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        }
        Objects::from_iter([Object::from_value(&volume).unwrap()])
    }

    /// `kubectl delete pv` must not delete the data of a PVC that pods use.
    #[test]
    fn volume_data_is_deleted_only_when_unclaimed_and_not_retained() {
        let is_removed = |objects: Objects| !to_remove(&objects, &[folder("u1")]).is_empty();
        let free = || json!(["local.mainstay.io/folder"]);
        assert!(is_removed(volume(true, free(), "Delete")));
        assert!(!is_removed(volume(true, json!([CLAIMED, "local.mainstay.io/folder"]), "Delete")));
        assert!(!is_removed(volume(true, free(), "Retain")));
        assert!(!is_removed(volume(false, free(), "Delete")));
    }

    /// Must not happen: a volume that is being deleted restores its directory from the trash.
    #[test]
    fn directory_is_restored_from_trash_only_for_a_non_terminating_volume() {
        let trash = [trashed("u1", 0), trashed("u2", 0)];
        assert_eq!(to_undelete(&volume(false, json!([]), "Delete"), &trash), [folder("u1")]);
        assert_eq!(to_undelete(&volume(true, json!([]), "Delete"), &trash), []);
    }

    #[test]
    fn the_oldest_folder_is_erased_when_it_expires_or_space_runs_out() {
        let trash = [trashed("a-new", 50), trashed("z-old", 10)];
        assert_eq!(to_erase(&trash, false, Timestamp(109)), None);
        assert_eq!(to_erase(&trash, false, Timestamp(110)), Some(&folder("z-old")));
        assert_eq!(to_erase(&trash, true, Timestamp(60)), Some(&folder("z-old")));
    }

    #[test]
    fn a_large_trash_is_reported_from_its_newest_end() {
        let trash: Vec<_> = (0..600).map(|n| trashed(&n.to_string(), n)).collect();
        let names = report(&[folder("live")], &trash);
        assert_eq!(names.len(), 1 + REPORTED_MAX);
        assert_eq!(names[..2], [folder("live").to_string(), trash[599].to_string()]);
    }
}
