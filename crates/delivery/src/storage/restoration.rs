//! Decides which deleted volumes a commit restores.
//!
//! A PVC gets its data back when a new commit has the line `This reverts commit <id>` for a commit
//! that deleted the PVC, and the commit restores the PVC or the object that creates it. The
//! decision is stored in the `Commit` object; `scheduler::claim_data::restored` reads it there.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use controller_core::stateful_set;
use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{Namespace, PersistentVolumeClaim},
};
use kinds::RestoredVolume;
use model::{CommitId, CommitRange, Key, Object};
use scheduler::{claim_data, claim_data::DeletedData};
use state::View;

use crate::{
    candidate::{Candidate, differs},
    owners::owner,
    recovery::{self, Stage},
};

/// The prefix with which `git revert` identifies the reverted commit.
const REVERTS: &str = "This reverts commit ";
/// Minimum length of an abbreviated id (`git revert --reference`).
const DIGITS_MIN: usize = 7;
/// Maximum number of commits of one push whose messages are read.
const COMMITS_MAX: usize = 1000;
/// Maximum number of volumes that one commit restores: the list is in every Raft log entry of the
/// commit.
const VOLUMES_MAX: usize = 1000;

/// The commits of a repository.
pub trait History {
    /// The reason why a commit cannot be read.
    type Error;

    /// The parents of a commit and the text of its message.
    fn read(&self, commit: &CommitId) -> Result<(Vec<CommitId>, String), Self::Error>;

    /// Whether `later` is `earlier` or descends from it; false when either is unknown.
    fn contains(&self, later: &CommitId, earlier: &CommitId) -> bool;
}

/// Records in a candidate the volumes and the generated objects whose deletion it reverts.
pub fn note<H: History>(
    view: &View,
    candidate: &mut Candidate,
    history: &H,
) -> Result<(), H::Error> {
    note_volumes(view, candidate, history)?;
    candidate.recovered = reverted_records(view, candidate, history)?;
    recovery::add_runtime_fields(view, candidate);
    Ok(())
}

/// For each generated object, the record of the first deletion that a candidate reverts.
fn reverted_records<H: History>(
    view: &View,
    candidate: &Candidate,
    history: &H,
) -> Result<Vec<Key>, H::Error> {
    let mut records = Vec::from_iter(recovery::stored(view).filter_map(|(secret, record)| {
        let Stage::Deleted(range) = &record.stage else { return None };
        Some((secret.key(), record, CommitRange::parse(range)?))
    }));
    if records.is_empty() {
        return Ok(Vec::new());
    }
    let head = view.head_of(&candidate.spec.source).map(|head| &head.commit);
    let reverted = reverted(history, head, &candidate.commit)?;
    let changed = Vec::from_iter(candidate.wanted.iter().filter(|desired| differs(view, desired)));
    records.retain(|(_, record, range)| {
        let key = record.object.key();
        let is_near =
            |object: &Object| object.key().namespace == key.namespace || brings(object, key);
        reverted.iter().any(|id| is_in(history, id, range))
            && history.contains(&candidate.commit, &range.tip)
            && changed.iter().any(|one| is_near(&one.object))
            // The nodes of a rebuilt cluster have not reported their volumes yet.
            && (head.is_none() || recovery::has_data(view, record))
    });
    let due = recovery::stored(view).filter(|(_, record)| record.stage == Stage::Due);
    let due = BTreeSet::from_iter(due.map(|(_, record)| record.object.key()));
    let mut oldest = BTreeMap::<&Key, (&Key, CommitRange)>::new();
    for (secret, record, range) in records {
        let key = record.object.key();
        if !due.contains(key)
            && oldest.get(key).is_none_or(|(_, other)| history.contains(&other.base, &range.tip))
        {
            oldest.insert(key, (secret, range));
        }
    }
    Ok(oldest.into_values().map(|(secret, _)| secret.clone()).collect())
}

fn note_volumes<H: History>(
    view: &View,
    candidate: &mut Candidate,
    history: &H,
) -> Result<(), H::Error> {
    let head = view.head_of(&candidate.spec.source).map(|head| &head.commit);
    if head == Some(&candidate.commit) {
        // The applied commit is read again; its PVCs may still wait for their volumes.
        let known = view.commit(&candidate.name()).map(|known| &known.spec.restored_volumes);
        candidate.spec.restored_volumes = known.cloned().unwrap_or_default();
        return Ok(());
    }
    let mut deleted: Vec<DeletedData> = claim_data::deleted(view).collect();
    deleted.retain(|data| is_vacant(view, &data.claim));
    if deleted.is_empty() {
        return Ok(());
    }
    let reverted = reverted(history, head, &candidate.commit)?;
    if reverted.is_empty() {
        return Ok(());
    }
    let mut ranges: BTreeSet<CommitRange> = deleted.iter().map(|d| d.deleted_by.clone()).collect();
    ranges.retain(|range| {
        history.contains(&candidate.commit, &range.tip)
            && reverted.iter().any(|id| is_in(history, id, range))
    });
    let changed = candidate.wanted.iter().filter(|desired| differs(view, desired));
    let changed: Vec<&Object> = changed.map(|desired| &desired.object).collect();
    deleted.retain(|data| {
        ranges.contains(&data.deleted_by) && changed.iter().any(|one| brings(one, &data.claim))
    });
    candidate.spec.restored_volumes = oldest(history, deleted);
    Ok(())
}

/// The PVCs whose data a candidate brings back.
pub fn claims(view: &View, candidate: &Candidate) -> BTreeSet<Key> {
    let volumes: BTreeSet<&String> =
        candidate.spec.restored_volumes.iter().map(|volume| &volume.name).collect();
    let restored = claim_data::deleted(view).filter(|data| volumes.contains(&data.volume));
    restored.map(|data| data.claim).collect()
}

/// For each PVC, the volume that was deleted first: a revert of several deletions returns to the
/// time before all of them.
fn oldest(history: &impl History, deleted: Vec<DeletedData>) -> Vec<RestoredVolume> {
    let mut by_claim: BTreeMap<Key, DeletedData> = BTreeMap::new();
    for data in deleted {
        let is_later =
            |other: &DeletedData| history.contains(&other.deleted_by.base, &data.deleted_by.tip);
        if by_claim.get(&data.claim).is_none_or(is_later) {
            by_claim.insert(data.claim.clone(), data);
        }
    }
    let restored = by_claim.into_values().map(|data| RestoredVolume {
        name: data.volume,
        deleted_by: data.deleted_by.tip.as_str().to_owned(),
    });
    restored.take(VOLUMES_MAX).collect()
}

/// The ids that the commits after `head` name as reverted, those of merged branches included.
fn reverted<H: History>(
    history: &H,
    head: Option<&CommitId>,
    tip: &CommitId,
) -> Result<BTreeSet<String>, H::Error> {
    let (mut waiting, mut seen) = (VecDeque::from([tip.clone()]), BTreeSet::new());
    let mut ids = BTreeSet::new();
    while let Some(commit) = waiting.pop_front().filter(|_| seen.len() < COMMITS_MAX) {
        let is_new = head.is_none_or(|head| !history.contains(head, &commit));
        if is_new && seen.insert(commit.clone()) {
            let (parents, message) = history.read(&commit)?;
            ids.extend(reverted_in(&message).map(str::to_owned));
            waiting.extend(parents);
        }
    }
    Ok(ids)
}

/// The ids that a commit message names as reverted.
pub(crate) fn reverted_in(message: &str) -> impl Iterator<Item = &str> {
    let ids = message.split(REVERTS).skip(1);
    let ids = ids.filter_map(|rest| rest.split(|c: char| !c.is_ascii_hexdigit()).next());
    ids.filter(|id| id.len() >= DIGITS_MIN)
}

/// Whether an id names a commit of the range; an abbreviated id can name only its tip.
fn is_in(history: &impl History, id: &str, range: &CommitRange) -> bool {
    let is_inside =
        |id: CommitId| history.contains(&range.tip, &id) && !history.contains(&range.base, &id);
    range.tip.as_str().starts_with(id) || CommitId::parse(id).is_some_and(is_inside)
}

/// Whether a PVC has no volume, or is about to be deleted. The data of any other PVC is never
/// replaced.
fn is_vacant(view: &View, key: &Key) -> bool {
    let Some(claim) = view.object(key) else { return true };
    let spec = claim.view::<PersistentVolumeClaim>().and_then(|claim| claim.spec.as_ref());
    let namespace = view.object(&Key::of::<Namespace>("", &key.namespace));
    let mut owners = claim.owners().iter().map(|reference| owner(view, claim, reference));
    spec.is_none_or(|spec| spec.volume_name.is_none())
        || claim.is_terminating()
        || namespace.is_some_and(Object::is_terminating)
        || !claim.owners().is_empty()
            && owners.all(|owner| owner.is_none_or(Object::is_terminating))
}

/// Whether an object of a commit is the PVC, or may cause its creation: its StatefulSet, its
/// namespace, or a custom resource that an operator creates PVCs for.
fn brings(object: &Object, claim: &Key) -> bool {
    let key = object.key();
    if key.is::<Namespace>() {
        return key.name == claim.namespace;
    }
    if key.is::<StatefulSet>() {
        let makes = |set: &StatefulSet| stateful_set::may_claim(set, &claim.name);
        return key.namespace == claim.namespace && object.view().is_some_and(makes);
    }
    let is_near = key.namespace.is_empty() || key.namespace == claim.namespace;
    key == claim || is_near && kinds::lookup(&key.kind).is_none()
}
