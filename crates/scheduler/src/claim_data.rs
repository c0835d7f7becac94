//! Where the data of claims are: on a node, in a node's trash, or missing.
//!
//! The scheduler and the controller of claims both ask here, so that no pod gets an empty volume in
//! place of data that should be there (docs/adr/0072-volume-trash.md).

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use model::{
    CommitRange, Key, LOCAL_DRIVER, NodeName, Object, TrashedFolder, VOLUME_DELETED_BY,
    VOLUME_NODE, VolumeFolder,
};
use state::View;

/// The id of a volume's folder; `None` for a volume that is not a folder of a node.
pub fn folder_id(volume: &PersistentVolume) -> Option<&str> {
    let csi = volume.spec.as_ref()?.csi.as_ref().filter(|csi| csi.driver == LOCAL_DRIVER)?;
    Some(&csi.volume_handle)
}

/// The claim that a volume is bound to or reserved for.
pub fn claim_of(volume: &PersistentVolume) -> Option<Key> {
    let claim = volume.spec.as_ref()?.claim_ref.as_ref()?;
    Some(Key::of::<PersistentVolumeClaim>(claim.namespace.as_deref()?, claim.name.as_deref()?))
}

fn listed(node: &Node) -> impl Iterator<Item = &str> {
    let names = node.status.iter().flat_map(|status| status.volumes_in_use.iter().flatten());
    names.map(String::as_str)
}

/// The ids of the folders on a node, without those in its trash.
pub fn held(node: &Node) -> impl Iterator<Item = &str> {
    listed(node).filter_map(|name| Some(name.strip_prefix(LOCAL_DRIVER)?.rsplit_once('/')?.1))
}

/// The folders with a claim's data for which this cluster has no volume: an earlier cluster created
/// them.
pub fn folders<'a>(
    view: &'a View,
    claim: &'a Key,
) -> impl Iterator<Item = (NodeName, VolumeFolder)> + 'a {
    view.list::<Node>(None).flat_map(move |(object, node)| {
        let held = node.status.iter().flat_map(|status| status.volumes_in_use.iter().flatten());
        let folders = held.filter_map(|name| name.parse::<VolumeFolder>().ok());
        let left = folders.filter(move |folder| {
            folder.is_of(claim) && view.object(&volume_of(&folder.id)).is_none()
        });
        left.map(|folder| (NodeName::new(&object.key().name), folder))
    })
}

/// The volume for a folder.
pub fn volume_of(folder: &str) -> Key {
    Key::of::<PersistentVolume>("", &format!("pvc-{folder}"))
}

/// The folders in the trash of a node.
pub fn trash_of(node: &Node) -> impl Iterator<Item = TrashedFolder> {
    listed(node).filter_map(TrashedFolder::parse)
}

/// The folders in the trash of all nodes, each with its node.
pub fn trash(view: &View) -> impl Iterator<Item = (&Object, TrashedFolder)> {
    let nodes = view.list::<Node>(None);
    nodes.flat_map(|(object, node)| trash_of(node).map(move |trashed| (object, trashed)))
}

/// The reason why the data of a volume are missing, with advice; `None` when they are on their node
/// or in its trash, or when the volume has had no data yet.
pub fn missing(view: &View, volume: &Object) -> Option<String> {
    let (id, name) = (folder_id(volume.view()?)?, volume.annotation(VOLUME_NODE)?);
    let advice =
        "restore a backup with `mainstay volume restore`, or delete the claim to start empty";
    let Some(node) = view.get::<Node>("", name) else {
        return Some(format!(
            "its data are on node {name}, which was deleted: let a machine of that name join; \
             then, if the disk is lost, {advice}"
        ));
    };
    let is_there = held(node).any(|other| other == id)
        || trash_of(node).any(|trashed| trashed.folder.id == id);
    (!is_there)
        .then(|| format!("its data are missing from node {name}: mount their disk, {advice}"))
}

/// The reason why a claim cannot get a new, empty folder, with advice.
pub fn unprovisionable(claim: &PersistentVolumeClaim) -> Option<String> {
    let spec = claim.spec.as_ref()?;
    if spec.volume_mode.as_deref() == Some("Block") {
        let text = "a folder of a node cannot be a block device: create a PersistentVolume with \
                    `local` and volumeMode: Block";
        return Some(text.to_owned());
    }
    let source = data_source(claim)?;
    Some(format!(
        "nothing fills a volume from its data source, {source}: reserve a PersistentVolume with \
         the data for the claim, or remove dataSource and dataSourceRef to start empty"
    ))
}

/// The kind and name of the object from which a claim wants its first data.
pub(super) fn data_source(claim: &PersistentVolumeClaim) -> Option<String> {
    let spec = claim.spec.as_ref()?;
    let new = spec.data_source_ref.as_ref().map(|source| (&source.kind, &source.name));
    let old = spec.data_source.as_ref().map(|source| (&source.kind, &source.name));
    new.or(old).map(|(kind, name)| format!("{kind} {name}"))
}

/// Data that still exist although a commit has deleted their claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedData {
    /// The claim.
    pub claim: Key,
    /// The name of the PersistentVolume, which is gone when the data are in the trash.
    pub volume: String,
    /// The commits that deleted the claim.
    pub deleted_by: CommitRange,
}

/// All data whose claims commits have deleted: in volumes, and in the trash of nodes.
pub fn deleted(view: &View) -> impl Iterator<Item = DeletedData> {
    let in_volumes = view.list::<PersistentVolume>(None).filter_map(|(object, volume)| {
        let deleted_by = CommitRange::parse(object.annotation(VOLUME_DELETED_BY)?)?;
        let (claim, volume) = (claim_of(volume)?, object.key().name.to_string());
        Some(DeletedData { claim, volume, deleted_by })
    });
    let in_trash = trash(view).filter_map(|(_, TrashedFolder { folder, deleted_by, .. })| {
        Some(DeletedData {
            deleted_by: deleted_by?,
            claim: Key::of::<PersistentVolumeClaim>(&folder.namespace, &folder.claim),
            volume: volume_of(&folder.id).name.to_string(),
        })
    });
    in_volumes.chain(in_trash)
}

/// The name of the volume that a claim without one gets back, because an admitted commit has
/// reverted its deletion. Data of the claim that are on a node and not in the trash come first.
pub fn restored(view: &View, claim: &Key) -> Option<String> {
    let candidates: Vec<DeletedData> = deleted(view).filter(|data| data.claim == *claim).collect();
    if candidates.is_empty() || folders(view, claim).next().is_some() {
        return None;
    }
    let commits = view.heads().flat_map(|(source, _)| view.commits_of(source));
    let reverts = commits.filter_map(|(_, _, commit)| {
        let admitted_at = commit.status.timings.admitted_at?;
        let volume = commit.spec.restored_volumes.iter().find(|volume| {
            candidates.iter().any(|data| {
                data.volume == volume.name && data.deleted_by.tip.as_str() == volume.deleted_by
            })
        })?;
        Some((admitted_at, &volume.name))
    });
    reverts.max().map(|(_, volume)| volume.clone())
}
