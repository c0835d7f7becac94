//! Records on each volume which commits delete its PVC, so that a revert can find the data again.
//!
//! The record is written before the commit is accepted, because a PVC may be deleted much later:
//! after its pod, its owner or its namespace. The agent copies it into the trash.

use std::collections::BTreeSet;

use controller_core::{batch::Batch, stateful_set};
use k8s_openapi::{
    api::{
        apps::v1::StatefulSet,
        core::v1::{Namespace, PersistentVolume, PersistentVolumeClaim},
    },
    apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
};
use model::{CommitId, CommitRange, GroupKind, Key, Object, VOLUME_DELETED_BY};
use scheduler::claim_data::claim_of;
use state::{Command, View};

use crate::{candidate::Candidate, owners::owner, recovery};

/// Maximum number of volumes in one command; a volume has about 1 KiB.
const VOLUMES_MAX: usize = 100;

/// The commands that mark the volumes whose PVCs a commit deletes.
pub(crate) fn of_commit(view: &View, candidate: &Candidate) -> Vec<Command> {
    let scaled_away = candidate.wanted.iter().filter(|desired| !desired.origin.open);
    let scaled_away = scaled_away.filter(|desired| desired.object.key().is::<StatefulSet>());
    let scaled_away = scaled_away.filter_map(|desired| {
        let (live, next) = (view.object(desired.object.key())?, desired.object.view()?);
        Some(stateful_set::claims_scaled_away(view, live, next))
    });
    let deletes = scaled_away.flatten().chain(candidate.deletes.iter().cloned());
    marks(view, &candidate.spec.source, &candidate.commit, deletes.collect())
}

/// The commands that mark the volumes whose PVCs are deleted with `deletes`, when a source moves to
/// `tip`, and that record what operators have generated.
pub(crate) fn marks(view: &View, source: &str, tip: &CommitId, deletes: Vec<Key>) -> Vec<Command> {
    let Some(head) = view.head_of(source).filter(|_| !deletes.is_empty()) else {
        return Vec::new();
    };
    let range = CommitRange { base: head.commit.clone(), tip: tip.clone() }.to_string();
    let cascade = Cascade::of(view, deletes);
    let goes = |(object, volume): &(&Object, &PersistentVolume)| {
        let claim = claim_of(volume).and_then(|claim| view.object(&claim));
        let is_bound = |claim: &Object| {
            let spec = claim.view::<PersistentVolumeClaim>().and_then(|c| c.spec.as_ref());
            spec.and_then(|spec| spec.volume_name.as_deref()) == Some(&*object.key().name)
        };
        object.annotation(VOLUME_DELETED_BY) != Some(&range)
            && claim.is_some_and(|claim| is_bound(claim) && cascade.reaches(claim))
    };
    let volumes: Vec<_> = view.list::<PersistentVolume>(None).filter(goes).collect();
    let commands = volumes.chunks(VOLUMES_MAX).flat_map(|volumes| {
        let mut batch = Batch::default();
        for (object, volume) in volumes {
            let mut next = (*volume).clone();
            let annotations = next.metadata.annotations.get_or_insert_default();
            annotations.insert(VOLUME_DELETED_BY.to_owned(), range.clone());
            batch.update(object, &next);
        }
        batch.into_commands()
    });
    let records =
        recovery::record_deletion(view, &range, &cascade.deletes, |one| cascade.reaches(one));
    commands.chain(records).collect()
}

/// The objects that a commit deletes, and the custom kinds whose definitions are among them.
struct Cascade<'a> {
    view: &'a View,
    deletes: BTreeSet<Key>,
    kinds: BTreeSet<GroupKind>,
}

impl<'a> Cascade<'a> {
    fn of(view: &'a View, deletes: Vec<Key>) -> Self {
        let definitions = deletes.iter().filter(|key| key.is::<CustomResourceDefinition>());
        let kinds = definitions.filter_map(|key| {
            let spec = &view.get::<CustomResourceDefinition>("", &key.name)?.spec;
            Some(GroupKind::new(&spec.group, &spec.names.kind))
        });
        Self { view, kinds: kinds.collect(), deletes: deletes.into_iter().collect() }
    }

    /// Whether the PVC, its namespace, or one of its direct or indirect owners is deleted.
    fn reaches(&self, claim: &'a Object) -> bool {
        if self.deletes.contains(&Key::of::<Namespace>("", &claim.key().namespace)) {
            return true;
        }
        let (mut waiting, mut seen) = (vec![claim], BTreeSet::new());
        while let Some(object) = waiting.pop() {
            if self.deletes.contains(object.key()) || self.kinds.contains(&object.key().kind) {
                return true;
            }
            let owners = object.owners().iter().filter_map(|one| owner(self.view, object, one));
            waiting.extend(owners.filter(|owner| seen.insert(owner.uid())));
        }
        false
    }
}
