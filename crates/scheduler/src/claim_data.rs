//! Locates the data of PVCs: on a node, in a node's trash, or missing.
//!
//! The scheduler and the PVC controller both use this module, so that no pod gets an empty volume
//! in place of data that should exist (docs/adr/0072-volume-trash.md).

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use model::{
    CommitRange, Key, LOCAL_DRIVER, NodeName, Object, TrashedDir, VOLUME_DELETED_BY, VOLUME_NODE,
    VolumeDir,
};
use state::View;

/// The annotation with which a person gives a PVC the data of an earlier one with its name (`use`),
/// or an empty volume (`ignore`).
const EXISTING_DATA: &str = "mainstay.io/existing-data";

/// The id of a volume's directory; `None` for a volume that is not a directory on a node.
pub fn directory_id(volume: &PersistentVolume) -> Option<&str> {
    let csi = volume.spec.as_ref()?.csi.as_ref().filter(|csi| csi.driver == LOCAL_DRIVER)?;
    Some(&csi.volume_handle)
}

/// The PVC that a volume is bound to or reserved for.
pub fn claim_of(volume: &PersistentVolume) -> Option<Key> {
    let claim = volume.spec.as_ref()?.claim_ref.as_ref()?;
    Some(Key::of::<PersistentVolumeClaim>(claim.namespace.as_deref()?, claim.name.as_deref()?))
}

fn listed(node: &Node) -> impl Iterator<Item = &str> {
    let names = node.status.iter().flat_map(|status| status.volumes_in_use.iter().flatten());
    names.map(String::as_str)
}

/// The ids of the directories on a node, excluding those in its trash.
pub fn held(node: &Node) -> impl Iterator<Item = &str> {
    listed(node).filter_map(|name| Some(name.strip_prefix(LOCAL_DRIVER)?.rsplit_once('/')?.1))
}

/// The directories with a PVC's data for which this cluster has no volume: a previous cluster
/// created them.
pub fn folders<'a>(
    view: &'a View,
    claim: &'a Key,
) -> impl Iterator<Item = (NodeName, VolumeDir)> + 'a {
    let is_wanted = choice(view, claim) != Some("ignore");
    view.list::<Node>(None).filter(move |_| is_wanted).flat_map(move |(object, node)| {
        let held = node.status.iter().flat_map(|status| status.volumes_in_use.iter().flatten());
        let folders = held.filter_map(|name| name.parse::<VolumeDir>().ok());
        let left = folders.filter(move |folder| {
            folder.is_of(claim) && view.object(&volume_of(&folder.id)).is_none()
        });
        left.map(|folder| (NodeName::new(&object.key().name), folder))
    })
}

/// The volume for a directory.
pub fn volume_of(folder: &str) -> Key {
    Key::of::<PersistentVolume>("", &format!("pvc-{folder}"))
}

/// The directories in the trash of a node.
pub fn trash_of(node: &Node) -> impl Iterator<Item = TrashedDir> {
    listed(node).filter_map(TrashedDir::parse)
}

/// The directories in the trash of all nodes, each with its node.
pub fn trash(view: &View) -> impl Iterator<Item = (&Object, TrashedDir)> {
    let nodes = view.list::<Node>(None);
    nodes.flat_map(|(object, node)| trash_of(node).map(move |trashed| (object, trashed)))
}

/// The reason why a volume's data is missing, with advice; `None` when it is on its node or in the
/// node's trash, or when the volume has had no data yet.
pub fn missing(view: &View, volume: &Object) -> Option<String> {
    let (id, name) = (directory_id(volume.view()?)?, volume.annotation(VOLUME_NODE)?);
    let advice = "restore a backup with `mainstay volume restore`, or delete the PVC to start with an empty volume";
    let Some(node) = view.get::<Node>("", name) else {
        return Some(format!(
            "its data is on node {name}, which was deleted; join a node with that name, then, if the disk is \
             lost, {advice}"
        ));
    };
    let is_there = held(node).any(|other| other == id)
        || trash_of(node).any(|trashed| trashed.folder.id == id);
    (!is_there).then(|| {
        format!("its data is missing from node {name}; mount the disk that contains it, {advice}")
    })
}

/// The reason why a PVC cannot get a new, empty directory, with advice.
pub fn unprovisionable(claim: &PersistentVolumeClaim) -> Option<String> {
    let spec = claim.spec.as_ref()?;
    if spec.volume_mode.as_deref() == Some("Block") {
        let text = "a directory on a node cannot be used as a block device; create a PersistentVolume with `local` and \
             volumeMode: Block";
        return Some(text.to_owned());
    }
    let source = data_source(claim)?;
    Some(format!(
        "cannot populate a volume from data source {source}; reserve a PersistentVolume that contains the data \
         for this PVC, or remove dataSource and dataSourceRef to start with an empty volume"
    ))
}

/// The kind and name of a PVC's data source.
pub(super) fn data_source(claim: &PersistentVolumeClaim) -> Option<String> {
    let spec = claim.spec.as_ref()?;
    let new = spec.data_source_ref.as_ref().map(|source| (&source.kind, &source.name));
    let old = spec.data_source.as_ref().map(|source| (&source.kind, &source.name));
    new.or(old).map(|(kind, name)| format!("{kind} {name}"))
}

/// Data that still exists although a commit has deleted its PVC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedData {
    /// The PVC.
    pub claim: Key,
    /// The name of the PersistentVolume, which no longer exists when the data is in the trash.
    pub volume: String,
    /// The commits that deleted the PVC.
    pub deleted_by: CommitRange,
}

/// All data whose PVCs were deleted by commits: in volumes, and in the trash of nodes.
pub fn deleted(view: &View) -> impl Iterator<Item = DeletedData> {
    let in_volumes = view.list::<PersistentVolume>(None).filter_map(|(object, volume)| {
        let deleted_by = CommitRange::parse(object.annotation(VOLUME_DELETED_BY)?)?;
        let (claim, volume) = (claim_of(volume)?, object.key().name.to_string());
        Some(DeletedData { claim, volume, deleted_by })
    });
    let in_trash = trash(view).filter_map(|(_, TrashedDir { folder, deleted_by, .. })| {
        Some(DeletedData {
            deleted_by: deleted_by?,
            claim: Key::of::<PersistentVolumeClaim>(&folder.namespace, &folder.claim),
            volume: volume_of(&folder.id).name.to_string(),
        })
    });
    in_volumes.chain(in_trash)
}

/// The name of the volume that an unbound PVC gets back because an applied commit has reverted its
/// deletion. Data of the PVC that is on a node and not in the trash takes precedence.
pub fn restored(view: &View, claim: &Key) -> Option<String> {
    let candidates: Vec<DeletedData> = deleted(view).filter(|data| data.claim == *claim).collect();
    if candidates.is_empty()
        || choice(view, claim) == Some("ignore")
        || folders(view, claim).next().is_some()
    {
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

/// Whether a volume exists, or its directory is on a node or in the trash.
pub fn exists(view: &View, volume: &str) -> bool {
    view.object(&Key::of::<PersistentVolume>("", volume)).is_some()
        || view
            .list::<Node>(None)
            .flat_map(|(_, node)| held(node))
            .any(|id| volume_of(id).name == volume)
        || trash(view).any(|(_, trashed)| volume_of(&trashed.folder.id).name == volume)
}

/// Whether a node has a directory of a namespace for which this cluster has no volume.
pub fn has_unclaimed(view: &View, namespace: &str) -> bool {
    let names = view.list::<Node>(None).flat_map(|(_, node)| listed(node));
    names
        .filter_map(|name| name.parse::<VolumeDir>().ok())
        .any(|one| one.namespace == namespace && view.object(&volume_of(&one.id)).is_none())
}

fn choice<'a>(view: &'a View, claim: &Key) -> Option<&'a str> {
    view.object(claim)?.annotation(EXISTING_DATA)
}

/// The question for a person, if an operator's new PVC has the name of existing data. The operator
/// takes the volume for empty, and would initialize it.
pub fn undecided(view: &View, claim: &Key) -> Option<String> {
    if !view.is_generated(claim) || choice(view, claim) == Some("use") {
        return None;
    }
    let on_node =
        folders(view, claim).next().map(|(_, folder)| volume_of(&folder.id).name.to_string());
    let volume = on_node.or_else(|| restored(view, claim))?;
    let (namespace, name) = (&claim.namespace, &claim.name);
    Some(format!(
        "volume {volume} has the data of an earlier PVC {name}, which the operator may overwrite; run `kubectl \
         annotate pvc {name} -n {namespace} {EXISTING_DATA}=use`, or `=ignore` for an empty volume. To keep \
         a database, see \"Recover without a record\" in the guide to operators"
    ))
}
