//! PVCs, and the nodes that store their data.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use model::{Key, LOCAL_DRIVER, TrashedDir, VOLUME_NODE, VolumeDir};
use serde::{Deserialize, Serialize};
use state::View;

/// A PVC and its volume, or data on a node that belongs to no PVC.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClaimLine {
    /// The namespace of the PVC.
    pub namespace: String,
    /// The name of the PVC.
    pub claim: String,
    /// `Bound`, `Pending`, `Lost` or `Terminating`; `Left` for data without a PVC, which a new PVC
    /// with this name reuses; or `Deleted` for data in its node's trash.
    pub phase: String,
    /// The size of the PVC's volume, or the requested size if there is no volume yet.
    #[serde(skip_serializing_if = "String::is_empty", default)]
    pub size: String,
    /// The StorageClass of the PVC.
    #[serde(skip_serializing_if = "String::is_empty", default)]
    pub class: String,
    /// The PersistentVolume bound to the PVC.
    #[serde(skip_serializing_if = "String::is_empty", default)]
    pub volume: String,
    /// The node that stores the data.
    #[serde(skip_serializing_if = "String::is_empty", default)]
    pub node: String,
    /// The name of the data directory, under `volumes` in the node's agent directory.
    #[serde(skip_serializing_if = "String::is_empty", default)]
    pub folder: String,
    /// The scheduled pods that use the PVC.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub pods: Vec<String>,
    /// When the data was moved to the trash, in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub deleted_at: Option<i64>,
    /// The latest time at which the data is erased from the trash, in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub expires_at: Option<i64>,
    /// The full ID of the commit that deleted the PVC.
    #[serde(skip_serializing_if = "String::is_empty", default)]
    pub deleted_by: String,
}

impl ClaimLine {
    /// Whether the line is about data in the trash.
    pub fn is_deleted(&self) -> bool {
        self.deleted_at.is_some()
    }
}

/// All PVCs, ordered by namespace and name, then data that belongs to no PVC, then the trash,
/// newest first.
pub fn claims(view: &View) -> Vec<ClaimLine> {
    let mut folders: BTreeMap<String, (String, VolumeDir)> = BTreeMap::new();
    for (object, node) in view.list::<Node>(None) {
        let held = node.status.iter().flat_map(|status| status.volumes_in_use.iter().flatten());
        for folder in held.filter_map(|name| name.parse::<VolumeDir>().ok()) {
            folders.insert(folder.id.clone(), (object.key().name.to_string(), folder));
        }
    }
    let users = users(view);
    let mut lines = Vec::new();
    for (object, claim) in view.list::<PersistentVolumeClaim>(None) {
        let mut line = line(object.key(), claim);
        if object.is_terminating() {
            "Terminating".clone_into(&mut line.phase);
        }
        let volume = view.get::<PersistentVolume>("", &line.volume);
        let csi = volume.and_then(|volume| volume.spec.as_ref()?.csi.as_ref());
        if let Some(csi) = csi.filter(|csi| csi.driver == LOCAL_DRIVER) {
            let held = folders.remove(&csi.volume_handle);
            let last = volume.and_then(|one| one.metadata.annotations.as_ref()?.get(VOLUME_NODE));
            line.node = held.map(|(node, _)| node).or(last.cloned()).unwrap_or_default();
            line.folder.clone_from(&csi.volume_handle);
        }
        line.pods = users.get(object.key()).cloned().unwrap_or_default();
        lines.push(line);
    }
    lines.extend(folders.into_values().map(|(node, folder)| ClaimLine {
        namespace: folder.namespace,
        claim: folder.claim,
        phase: "Left".to_owned(),
        node,
        folder: folder.id,
        ..ClaimLine::default()
    }));
    lines.extend(trash(view));
    lines
}

/// The PVCs that were created again after a commit had deleted them, while their earlier data is
/// still in the trash; each with a statement about it.
pub(super) fn replaced_data(view: &View) -> impl Iterator<Item = (Key, String)> {
    trash(view).into_iter().filter(|line| !line.deleted_by.is_empty()).filter_map(|line| {
        let ClaimLine { namespace, claim, node, deleted_by, .. } = &line;
        let key = Key::of::<PersistentVolumeClaim>(namespace, claim);
        let volume = view.get::<PersistentVolumeClaim>(namespace, claim)?.spec.as_ref()?.volume_name.as_ref()?;
        let message = format!(
            "started empty: the data deleted by commit {deleted_by:.7} is in the trash of node {node}; to \
             get it back, stop its pods and run `mainstay volume undelete {claim} --namespace {namespace}`"
        );
        (!volume.ends_with(&line.folder)).then_some((key, message))
    })
}

fn trash(view: &View) -> Vec<ClaimLine> {
    let mut lines = Vec::new();
    for (object, node) in view.list::<Node>(None) {
        let names = node.status.iter().flat_map(|status| status.volumes_in_use.iter().flatten());
        lines.extend(names.filter_map(|name| TrashedDir::parse(name)).map(|trashed| ClaimLine {
            namespace: trashed.folder.namespace,
            claim: trashed.folder.claim,
            phase: "Deleted".to_owned(),
            node: object.key().name.to_string(),
            folder: trashed.folder.id,
            deleted_at: Some(trashed.deleted_at.0),
            expires_at: Some(trashed.expires_at.0),
            deleted_by: trashed.deleted_by.map(|by| by.tip.as_str().to_owned()).unwrap_or_default(),
            ..ClaimLine::default()
        }));
    }
    lines.sort_by_key(|line| std::cmp::Reverse(line.deleted_at));
    lines
}

fn line(key: &Key, claim: &PersistentVolumeClaim) -> ClaimLine {
    let (spec, status) =
        (claim.spec.clone().unwrap_or_default(), claim.status.clone().unwrap_or_default());
    let has = status.capacity.and_then(|mut all| all.remove("storage"));
    let asks = spec.resources.and_then(|r| r.requests?.remove("storage"));
    ClaimLine {
        namespace: key.namespace.to_string(),
        claim: key.name.to_string(),
        phase: status.phase.unwrap_or_else(|| "Pending".to_owned()),
        size: has.or(asks).map(|size| size.0).unwrap_or_default(),
        class: spec.storage_class_name.unwrap_or_default(),
        volume: spec.volume_name.unwrap_or_default(),
        ..ClaimLine::default()
    }
}

/// The scheduled, non-terminated pods, by the PVCs that they mount.
fn users(view: &View) -> BTreeMap<Key, Vec<String>> {
    let mut users: BTreeMap<Key, Vec<String>> = BTreeMap::new();
    for (object, pod) in view.list::<Pod>(None) {
        let Some(spec) = pod.spec.as_ref().filter(|spec| spec.node_name.is_some()) else {
            continue;
        };
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
        if matches!(phase, Some("Succeeded" | "Failed")) {
            continue;
        }
        let key = object.key();
        for volume in spec.volumes.iter().flatten() {
            let name = match (&volume.persistent_volume_claim, &volume.ephemeral) {
                (Some(claim), _) => claim.claim_name.clone(),
                (None, Some(_)) => format!("{}-{}", key.name, volume.name),
                (None, None) => continue,
            };
            let claim = Key::of::<PersistentVolumeClaim>(&key.namespace, &name);
            users.entry(claim).or_default().push(key.name.to_string());
        }
    }
    users
}
