//! Helm releases on the status branch and in `why`.

use k8s_openapi::api::core::v1::Secret;
use kinds::{
    GitSource,
    helm::{self, INDEX_KEY, RECORD_NAMESPACE, ReleaseIndex, SEALED_KEY},
};
use model::{GroupKind, Object};
use serde_json::json;
use state::View;

/// The directory of the status branch with the records of releases.
pub const RELEASES: &str = "releases";

/// The Secrets that record releases.
pub fn records(view: &View) -> impl Iterator<Item = &Object> {
    view.of_kind(&GroupKind::of::<Secret>(), Some(RECORD_NAMESPACE)).filter(|o| helm::is_record(o))
}

/// A record as a file. A cluster without an age key cannot encrypt the output of Helm, and exports
/// only the first Secret of each record, which then has no Secret values.
pub(crate) fn record_file(record: &Object) -> Option<Vec<u8>> {
    helm::record_data(record, SEALED_KEY).or(helm::record_data(record, INDEX_KEY))?;
    let mut value = record.value();
    let (key, labels) = (record.key(), &record.meta().labels);
    value["metadata"] = json!({ "name": key.name, "namespace": key.namespace, "labels": labels });
    serde_json::to_vec_pretty(&value).ok()
}

/// The record in a file of the status branch.
pub fn read_record(bytes: &[u8]) -> Option<Object> {
    let file = record_file(&Object::from_slice(bytes).ok()?)?;
    let record = Object::from_slice(&file).ok()?;
    helm::record_problem(&record).is_none().then_some(())?;
    // An unencrypted revision is never exported, and nothing would show who wrote it.
    let is_revision = record.key().name.contains('.');
    let keys = record.view::<Secret>()?.data.as_ref()?.keys();
    let is_sealed = keys.eq([SEALED_KEY]);
    (record.key().name.starts_with("helm-release-") && (is_sealed || !is_revision))
        .then_some(record)
}

/// The release of an object, and a description of its chart.
pub(crate) fn why(view: &View, object: &Object) -> Option<(String, String)> {
    let (release, source) = (helm::release_of(object)?, &view.origin(object.key())?.source);
    let source = view.get::<GitSource>("", source).and_then(GitSource::parent).unwrap_or(source);
    let mut indexes = records(view).filter_map(ReleaseIndex::of);
    let index = indexes.find(|index| index.source == source && index.release == release)?;
    Some((release.to_owned(), format!("chart {}", index.revisions.first()?.chart)))
}
