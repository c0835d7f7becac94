//! A release is its namespace and name, so it keeps its record when another source declares it.

use k8s_openapi::api::core::v1::Secret;
use kinds::{GitSource, helm::release_of};
use model::Key;
use state::View;

use crate::{
    Cluster,
    record::{Ledger, Record},
};

/// What a release starts a new revision from.
pub(super) struct Inheritance {
    pub(super) ledger: Ledger,
    /// The record of another source that has the ledger.
    pub(super) predecessor: Option<Key>,
    /// Why the record of another source is not taken over.
    pub(super) warning: Option<String>,
}

/// The release's own ledger, or else that of a source that no longer has the release.
pub(super) fn inheritance(
    cluster: Cluster<'_>,
    record: &Record<'_>,
) -> Result<Inheritance, String> {
    let own = Inheritance { ledger: record.ledger()?, predecessor: None, warning: None };
    let may_read = |namespace: &str| (cluster.may)("get", &Key::of::<Secret>(namespace, ""));
    let others = if record.exists() { Vec::new() } else { record.of_other_sources() };
    let Some(unused) = others.iter().find(|other| !is_in_use(cluster.view, other)) else {
        return Ok(own);
    };
    let release = &record.index.release;
    let namespace = release.split('/').next().unwrap_or_default();
    let denied = |namespace: &str| {
        format!(
            "release {release} starts anew, without the generated values that it had in another source: this source is not allowed to read the Secrets in namespace {namespace}"
        )
    };
    if !may_read(namespace) {
        let warning = unused.index.has_generated_values.then(|| denied(namespace));
        return Ok(Inheritance { warning, ..own });
    }
    let ledger = unused.ledger()?;
    let warning = ledger.values.namespaces(namespace).find(|one| !may_read(one)).map(denied);
    Ok(match warning {
        Some(_) => Inheritance { warning, ..own },
        None => Inheritance { ledger, predecessor: Some(unused.key.clone()), warning },
    })
}

/// Whether the source of a record has objects of its release, or has yet to apply its first commit.
fn is_in_use(view: &View, record: &Record<'_>) -> bool {
    let (name, release) = (record.index.source.as_str(), record.index.release.as_str());
    let Some(source) = view.get::<GitSource>("", name) else { return false };
    let is_own = |owner: &str| {
        owner == name || view.get::<GitSource>("", owner).and_then(GitSource::parent) == Some(name)
    };
    view.head_of(name).is_none() && source.status.admitted_commit.is_none()
        || view.origins().any(|(key, origin)| {
            view.object(key).and_then(release_of) == Some(release) && is_own(&origin.source)
        })
}
