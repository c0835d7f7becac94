//! Restores the records that had to wait, returns restored objects to their owners, and deletes
//! the records that no data needs.

use std::collections::BTreeSet;

use controller_core::{Controller, Inputs, ReconcileResult};
use k8s_openapi::{
    api::{
        coordination::v1::Lease,
        core::v1::{Event, PersistentVolume, PersistentVolumeClaim, Pod},
    },
    apimachinery::pkg::apis::meta::v1::OwnerReference,
};
use model::{GroupKind, Key, Object, Timestamp};
use scheduler::{claim_data, volumes::claims};
use state::{Change, Command, Op, View};

use super::{
    record::{CONTROLLER_NAME, Record, Stage, stored},
    restore::{delete, has_namespace, replace, restore},
};
use crate::owners::is_going;

/// Seconds for which a record is kept even without a volume: a CA's key has none.
const KEPT_SECONDS: i64 = 7 * 24 * 3600;

/// Seconds after which an object that is still there has survived a deletion.
const SURVIVED_SECONDS: i64 = 3600;

/// Handles every stored record.
pub const CONTROLLER: Controller = Controller { name: CONTROLLER_NAME, affected, all, reconcile };

fn all(view: &View) -> BTreeSet<Key> {
    stored(view).map(|(secret, _)| secret.key().clone()).collect()
}

fn affected(Change { key, .. }: &Change, view: &View) -> BTreeSet<Key> {
    if key.is::<Event>() || key.is::<Lease>() {
        return BTreeSet::new();
    }
    let near = stored(view).filter(|(secret, record)| {
        key.namespace.is_empty()
            || key.namespace == record.object.key().namespace
            || key == secret.key()
    });
    near.map(|(secret, _)| secret.key().clone()).collect()
}

fn reconcile(view: &View, key: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    // The first commit of a rebuilt cluster comes with its own records.
    let secret = view.object(key).filter(|_| view.head().is_some());
    let Some((secret, record)) = secret.zip(secret.and_then(Record::read)) else {
        return ReconcileResult::default();
    };
    let created_at = secret.meta().creation_timestamp.as_ref().map_or(inputs.now, Timestamp::from);
    let [survived_at, expires_at] =
        [SURVIVED_SECONDS, KEPT_SECONDS].map(|seconds| inputs.after_leader(created_at, seconds));
    let live = view.object(record.object.key());
    let has_survived = |live: &Object| {
        live.meta().creation_timestamp <= secret.meta().creation_timestamp && !is_going(view, live)
    };
    let ops = match record.stage {
        Stage::Due if has_namespace(view, record.object.key()) => restore(view, secret, record),
        Stage::Restored => match live.filter(|live| live.owners().is_empty()) {
            Some(live) => with_owners(view, live, record).map(|put| vec![put, delete(secret)]),
            None => Some(vec![delete(secret)]),
        },
        Stage::Deleted(_) if survived_at <= inputs.now && live.is_some_and(has_survived) => {
            Some(vec![delete(secret)])
        }
        _ => None,
    };
    let has_expired = || expires_at <= inputs.now && !is_needed(view, record);
    let ops = ops.or_else(|| has_expired().then(|| vec![delete(secret)]));
    ReconcileResult {
        commands: Vec::from_iter(ops.map(Command::Write)),
        wake_at: [survived_at, expires_at].into_iter().find(|at| *at > inputs.now),
        ..ReconcileResult::default()
    }
}

/// Gives a restored object its owners again, once they all exist. A PVC waits for its first pod,
/// because operators look for restored data among the PVCs without an owner.
fn with_owners(view: &View, live: &Object, record: &Record) -> Option<Op> {
    let key = live.key();
    if key.is::<PersistentVolumeClaim>() && !is_used(view, key) {
        return None;
    }
    let successor = |old: &OwnerReference| {
        let kind = GroupKind::from_api_version(&old.api_version, &old.kind);
        let find = |namespace: &str| view.object(&Key::new(kind.clone(), namespace, &old.name));
        let owner = find(&key.namespace).or_else(|| find("")).filter(|one| !is_going(view, one))?;
        Some(OwnerReference { uid: owner.uid().to_owned(), ..old.clone() })
    };
    let owners: Vec<OwnerReference> = record.owners.iter().map(successor).collect::<Option<_>>()?;
    let mut value = live.value();
    value["metadata"]["ownerReferences"] = serde_json::json!(owners);
    replace(live, &value)
}

fn is_used(view: &View, claim: &Key) -> bool {
    view.list::<Pod>(Some(&claim.namespace)).any(|(object, pod)| {
        pod.spec.iter().flat_map(|spec| claims(object.key(), spec)).any(|one| one.key == *claim)
            && !is_going(view, object)
    })
}

/// Whether there is data that may be of no use without a record.
fn is_needed(view: &View, record: &Record) -> bool {
    let is_deleted = matches!(record.stage, Stage::Deleted(_));
    record.volumes.iter().any(|name| is_abandoned(view, name))
        || !is_deleted && claim_data::has_unclaimed(view, &record.object.key().namespace)
}

/// Whether a volume exists, or is in the trash, and no pod uses it.
fn is_abandoned(view: &View, name: &str) -> bool {
    let claim = view.get::<PersistentVolume>("", name).and_then(claim_data::claim_of);
    let is_bound =
        |claim: &Key| view.object(claim).and_then(super::record::volume_name) == Some(name);
    claim_data::exists(view, name)
        && !claim.is_some_and(|claim| is_bound(&claim) && is_used(view, &claim))
}
