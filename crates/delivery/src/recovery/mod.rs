//! Brings back what operators have generated, after a rebuild or a reverted deletion
//! (docs/adr/0088-recovery-record.md).
//!
//! An operator recognizes its data by the labels of a PVC, and opens it with a password in a
//! Secret. Git has neither. A commit that deletes them stores a [`Record`] of each first, and
//! [`export`] lists those of the whole cluster for its successor. They are restored before the
//! commit that creates their custom resource.

mod applied_commits;
mod controller;
mod record;
mod restore;

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::{
    api::{
        admissionregistration::v1::{MutatingWebhookConfiguration, ValidatingWebhookConfiguration},
        core::v1::{ConfigMap, Namespace, PersistentVolume, PersistentVolumeClaim, Secret},
    },
    apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
    kube_aggregator::pkg::apis::apiregistration::v1::APIService,
};
use kinds::{Commit, ownership::has_annotations};
use model::{CommitId, GroupKind, Key, Object};
use serde_json::json;
use state::{Command, Expect, Op, Part, View};

pub(crate) use applied_commits::was_applied_before_the_rebuild;
pub use controller::CONTROLLER;
pub use record::Record;
pub(crate) use record::{Stage, stored};
pub use restore::restore_before;
pub(crate) use restore::{add_runtime_fields, has_data};

/// The name of the ConfigMap for [`imported_from`].
const IMPORTED: &str = "mainstay-recovery";

/// Whether a change of an object can change the result of [`export`].
pub fn affects_export(object: &Object) -> bool {
    let key = object.key();
    record::holds_data(key)
        || key.is::<Namespace>()
        || key.is::<Commit>()
        || (kinds::is_workload(key) || with_ca_bundle().contains(&key.kind))
            && has_annotations(object)
}

/// The kinds into which operators inject the CA of their servers. Without it, no webhook would
/// answer in a rebuilt cluster before new pods run, and those wait for the commits of all sources.
fn with_ca_bundle() -> [GroupKind; 4] {
    [
        GroupKind::of::<MutatingWebhookConfiguration>(),
        GroupKind::of::<ValidatingWebhookConfiguration>(),
        GroupKind::of::<CustomResourceDefinition>(),
        GroupKind::of::<APIService>(),
    ]
}

/// The objects that may have a record. Without its restart markers, a workload would have another
/// pod template, and a rebuilt cluster would not adopt its pods.
fn recorded_kinds(view: &View) -> impl Iterator<Item = &Object> {
    let kinds = [
        GroupKind::of::<Secret>(),
        GroupKind::of::<PersistentVolumeClaim>(),
        GroupKind::of::<PersistentVolume>(),
    ];
    let injected = with_ca_bundle().into_iter().flat_map(|kind| view.origins_of(&kind));
    let from_git = crate::health::workloads(view).chain(injected.map(|(key, _)| key));
    kinds
        .into_iter()
        .flat_map(|kind| view.of_kind(&kind, None))
        .chain(from_git.filter_map(|key| view.object(key)))
}

/// The records that a rebuilt cluster needs: those of the live objects, and the stored ones.
pub fn export(view: &View) -> Vec<Record> {
    let kept =
        stored(view).map(|(_, record)| record.clone()).filter(|one| one.stage != Stage::Restored);
    let live = recorded_kinds(view)
        .filter(|one| !one.is_terminating() && *one.key() != applied_commits::key());
    let all = kept
        .chain(live.filter_map(|object| Record::of(view, object, Stage::Due)))
        .chain(applied_commits::record(view));
    let by_key = BTreeMap::from_iter(all.filter(|one| !one.is_local).map(|one| (one.key(), one)));
    by_key.into_values().collect()
}

/// The commands that store the records of a previous cluster, from a commit of its branch.
pub fn import(view: &View, records: &[Record], commit: &CommitId) -> Vec<Command> {
    let metadata = json!({ "name": IMPORTED, "namespace": record::NAMESPACE });
    let mark = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": { "commit": commit } });
    let put =
        |object| Command::Write(vec![Op::Put { object, expect: Expect::Any, part: Part::Main }]);
    store(view, records).into_iter().chain(Object::from_value(&mark).map(put)).collect()
}

/// The commit that was imported last. Importing it again would bring back what was deleted since.
pub fn imported_from(view: &View) -> Option<&str> {
    view.get::<ConfigMap>(record::NAMESPACE, IMPORTED)?
        .data
        .as_ref()?
        .get("commit")
        .map(String::as_str)
}

fn store(view: &View, records: &[Record]) -> Vec<Command> {
    let new = records.iter().filter(|record| view.object(&record.key()).is_none());
    new.map(|record| Command::Write(vec![record.put()])).collect()
}

/// The commands that record what the commits of `range` delete. `is_deleted` follows owners and
/// namespaces; an operator with data may also delete objects without an owner by itself.
pub(crate) fn record_deletion<'a>(
    view: &'a View,
    range: &str,
    deletes: &BTreeSet<Key>,
    is_deleted: impl Fn(&'a Object) -> bool,
) -> Vec<Command> {
    let custom = deletes.iter().filter(|key| health::is_custom(&key.kind));
    let namespaces = BTreeSet::from_iter(custom.map(|key| &key.namespace));
    let records = recorded_kinds(view).filter_map(|object| {
        let is_deleted = is_deleted(object);
        let may_follow = namespaces.contains(&object.key().namespace) && object.owners().is_empty();
        let mut record = (is_deleted || may_follow)
            .then(|| Record::of(view, object, Stage::Deleted(range.to_owned())))??;
        let claims =
            view.of_kind(&GroupKind::of::<PersistentVolumeClaim>(), Some(&object.key().namespace));
        record.volumes = claims.filter_map(record::volume_name).map(str::to_owned).collect();
        (is_deleted || !record.is_partial && !record.volumes.is_empty()).then_some(record)
    });
    store(view, &Vec::from_iter(records))
}
