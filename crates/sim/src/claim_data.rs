//! Tracks what happened to the data that pods wrote to PVCs.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use model::{CommitRange, Key, NodeName, VolumeDir};
use state::View;

use super::{
    storage::{Rows, Storage},
    world::World,
};

/// The rows that pods have written to one directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ClaimData {
    /// The PVC that they were written for.
    pub(super) claim: Key,
    pub(super) node: NodeName,
    pub(super) rows: Rows,
    pub(super) fate: Fate,
}

/// Where the written data is now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// The PVC has it.
    Bound,
    /// It is on its node, but the PVC was deleted or has no volume.
    Unclaimed,
    /// It is on its node, but the PVC has a different volume.
    Replaced,
    /// It is in the trash; includes the commits that deleted the PVC, if any.
    Trashed(Option<CommitRange>),
    /// Some or all rows exist nowhere.
    Lost,
}

impl World {
    /// All data ever written to PVCs, by node and PVC.
    pub(super) fn claim_data(&self, view: &View) -> Vec<ClaimData> {
        let mut all = Vec::new();
        for (name, node) in &self.nodes {
            let storage = &node.machine.storage;
            for (folder, rows) in &storage.written {
                let claim = Key::of::<PersistentVolumeClaim>(&folder.namespace, &folder.claim);
                let fate = fate(view, storage, folder, rows);
                all.push(ClaimData { claim, node: name.clone(), rows: rows.clone(), fate });
            }
        }
        all
    }

    /// One line for each directory that has had data.
    pub(super) fn describe_claim_data(&self, view: &View) -> String {
        let names = &self.story.names;
        let line = |ClaimData { claim, node, rows, fate }: ClaimData| {
            let fate = match fate {
                Fate::Bound => "bound".to_owned(),
                Fate::Unclaimed => "unclaimed".to_owned(),
                Fate::Replaced => "replaced".to_owned(),
                Fate::Trashed(None) => "in the trash".to_owned(),
                Fate::Trashed(Some(by)) => format!("in the trash by {}", names.of(by.tip.as_str())),
                Fate::Lost => "lost".to_owned(),
            };
            let rows: Vec<String> = rows.iter().map(|pod| names.of(pod)).collect();
            format!("{} on {node}, {fate}: rows of {}\n", claim.name, rows.join(" "))
        };
        let mut lines: Vec<String> = self.claim_data(view).into_iter().map(line).collect();
        lines.sort();
        lines.concat()
    }
}

fn fate(view: &View, storage: &Storage, folder: &VolumeDir, rows: &Rows) -> Fate {
    if storage.folders.get(folder) != Some(rows) {
        let found = storage.trash.iter().find(|(one, kept)| one.folder == *folder && *kept == rows);
        return found.map_or(Fate::Lost, |(one, _)| Fate::Trashed(one.deleted_by.clone()));
    }
    let claim = view.get::<PersistentVolumeClaim>(&folder.namespace, &folder.claim);
    match claim.and_then(|claim| claim.spec.as_ref()?.volume_name.as_deref()) {
        None => Fate::Unclaimed,
        Some(volume) if volume.strip_prefix("pvc-") == Some(&folder.id) => Fate::Bound,
        Some(_) => Fate::Replaced,
    }
}
