//! Helm releases on the status branch and in `why`.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Secret;
use kinds::{
    GitSource,
    helm::{self, INDEX_KEY, RECORD_NAMESPACE, ROTATE_VALUE, ReleaseIndex, SEALED_KEY},
};
use model::{GroupKind, Object, Problem, Timestamp};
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
    let source = record_owner(view, source);
    let mut indexes = records(view).filter_map(ReleaseIndex::of);
    let index = indexes.find(|index| index.source == source && index.release == release)?;
    Some((release.to_owned(), format!("chart {}", index.revisions.first()?.chart)))
}

/// How long before a generated certificate expires `status` warns about it.
const EXPIRY_WARNING_SECONDS: i64 = 30 * 86_400;

/// A certificate that a chart has generated, and that keeps its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptCertificate {
    /// `namespace/name`
    pub(crate) release: String,
    /// `SECRET/KEY`
    pub(crate) key: String,
    pub(crate) expires: Timestamp,
}

impl KeptCertificate {
    /// The warning, if the certificate expires soon.
    pub(crate) fn warning(&self, now: Timestamp) -> Option<Problem> {
        let Self { release, key, expires } = self;
        let verb = if *expires > now { "expires" } else { "expired" };
        let message = format!(
            "the generated certificate {key} of release {release} {verb} at {expires}: renew it with a new token in the release's values, such as `{ROTATE_VALUE}: {{{key}: 2}}`"
        );
        let is_due = *expires < now.plus_seconds(EXPIRY_WARNING_SECONDS);
        is_due.then(|| Problem { message, ..Problem::default() })
    }
}

/// The generated certificates of the deployed releases that have a wanted Secret.
pub(crate) fn certificates(
    view: &View,
    is_wanted: impl Fn(&Object) -> bool,
) -> Vec<KeptCertificate> {
    let secrets = view.origins_of(&GroupKind::of::<Secret>()).filter_map(|(key, origin)| {
        let release = helm::release_of(view.object(key).filter(|secret| is_wanted(secret))?)?;
        Some((record_owner(view, &origin.source), release))
    });
    let deployed = BTreeSet::from_iter(secrets);
    let indexes = records(view).filter_map(ReleaseIndex::of);
    let indexes = indexes.filter(|index| deployed.contains(&(&index.source, &index.release)));
    let of_index = |index: ReleaseIndex| {
        index.certificates.into_iter().flatten().map(move |(key, seconds)| KeptCertificate {
            release: index.release.clone(),
            key,
            expires: Timestamp(0).plus_seconds(seconds),
        })
    };
    indexes.flat_map(of_index).collect()
}

fn record_owner<'a>(view: &'a View, source: &'a str) -> &'a str {
    view.get::<GitSource>("", source).and_then(GitSource::parent).unwrap_or(source)
}
