//! A release is its namespace and name, so it keeps its values when another source declares it.

use k8s_openapi::api::core::v1::Secret;
use kinds::{GitSource, helm::release_of};
use model::Key;
use state::View;

use crate::{
    Cluster,
    record::{Ledger, Record, RecordNames},
};

/// What a release gets from the source that has deployed it last.
#[derive(Default)]
pub(super) struct Inheritance {
    /// The record of that source, and its ledger.
    pub(super) donor: Option<(Key, Ledger)>,
    /// The same record, if its source no longer has the release.
    pub(super) predecessor: Option<Key>,
    /// Why the release gets nothing.
    pub(super) warning: Option<String>,
}

impl Inheritance {
    pub(super) fn of(
        cluster: Cluster<'_>,
        record: &Record<'_>,
        names: &RecordNames,
    ) -> Result<Self, String> {
        let Some((other, is_in_use)) = latest_other(cluster.view, record, names) else {
            return Ok(Self::default());
        };
        let release = &record.index.release;
        let may_read = |namespace: &str| (cluster.may)("get", &Key::of::<Secret>(namespace, ""));
        let denied = |namespace: &str| {
            let warning = format!(
                "release {release} does not get the generated values that it had in another source: this source is not allowed to read the Secrets in namespace {namespace}"
            );
            Self {
                warning: (other.index.has_generated_values && !is_in_use).then_some(warning),
                ..Self::default()
            }
        };
        let namespace = release.split('/').next().unwrap_or_default();
        if !may_read(namespace) {
            return Ok(denied(namespace));
        }
        let ledger = other.ledger()?;
        if let Some(namespace) = ledger.values.namespaces(namespace).find(|one| !may_read(one)) {
            return Ok(denied(namespace));
        }
        if record.exists() && record.ledger()?.values.includes(&ledger.values) {
            return Ok(Self::default());
        }
        let predecessor = (!is_in_use).then(|| other.key.clone());
        Ok(Self { donor: Some((other.key, ledger)), predecessor, warning: None })
    }

    pub(super) fn donor_key(&self) -> Option<&Key> {
        self.donor.as_ref().map(|(key, _)| key)
    }
}

/// The record of another source that is more recent than this one, and whether it is in use.
fn latest_other<'a>(
    view: &View,
    record: &Record<'a>,
    names: &RecordNames,
) -> Option<(Record<'a>, bool)> {
    let others = record.of_other_sources(names);
    if others.is_empty() || record.exists() && has_objects(view, record) {
        return None;
    }
    let rank = |one: &Record<'_>| (has_objects(view, one), one.rendered_at());
    let other = others.into_iter().max_by_key(rank)?;
    let is_in_use = is_in_use(view, &other);
    (!record.exists() || rank(&other) > rank(record)).then_some((other, is_in_use))
}

/// Whether the source of a record has the release, or has yet to apply its first commit in a
/// rebuilt cluster.
fn is_in_use(view: &View, record: &Record<'_>) -> bool {
    let name = record.index.source.as_str();
    let is_new = |source: &GitSource| {
        view.head_of(name).is_none() && source.status.admitted_commit.is_none()
    };
    view.get::<GitSource>("", name).is_some_and(is_new) || has_objects(view, record)
}

fn has_objects(view: &View, record: &Record<'_>) -> bool {
    let (name, release) = (record.index.source.as_str(), record.index.release.as_str());
    let is_own = |owner: &str| {
        owner == name || view.get::<GitSource>("", owner).and_then(GitSource::parent) == Some(name)
    };
    view.origins().any(|(key, origin)| {
        view.object(key).and_then(release_of) == Some(release) && is_own(&origin.source)
    })
}
