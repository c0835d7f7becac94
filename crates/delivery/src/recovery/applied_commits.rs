//! The commit that each source other than `main` has applied, as a part of the recovery record.
//!
//! In a rebuilt cluster, an operator's webhook may not answer before its pod is replaced, which
//! waits for the first commit of every source. A commit that the previous cluster applied has been
//! reviewed already, so it need not wait. Any other commit must.

use std::collections::BTreeMap;

use k8s_openapi::{
    ByteString,
    api::{
        admissionregistration::v1::{MutatingWebhookConfiguration, ValidatingWebhookConfiguration},
        core::v1::Secret,
    },
};
use kinds::{GitSource, ownership::CREATED_BY};
use model::{CommitName, Key, Object};
use serde_json::json;
use state::{MAIN_SOURCE, View};

use super::record::{CONTROLLER_NAME, NAMESPACE, Record, Stage};

/// The Secret that the record restores, with a key for each source.
const NAME: &str = "mainstay-applied-commits";

pub(super) fn key() -> Key {
    Key::of::<Secret>(NAMESPACE, NAME)
}

/// The record; `None` for a cluster without webhooks or further sources.
pub(super) fn record(view: &View) -> Option<Record> {
    let has_webhooks = view.list::<MutatingWebhookConfiguration>(None).next().is_some()
        || view.list::<ValidatingWebhookConfiguration>(None).next().is_some();
    let heads = view.heads().filter(|(source, _)| has_webhooks && *source != MAIN_SOURCE);
    let heads =
        heads.map(|(source, head)| (source.to_owned(), head.commit.as_str().as_bytes().to_vec()));
    // The sources that still wait stay in the record, for a rebuild during the rebuild.
    let restored =
        view.get::<Secret>(NAMESPACE, NAME).into_iter().flat_map(|one| one.data.iter().flatten());
    let waiting = restored.filter(|(source, _)| view.get::<GitSource>("", source).is_some());
    let all = waiting.map(|(source, commit)| (source.clone(), commit.0.clone())).chain(heads);
    let data = BTreeMap::from_iter(all.map(|(source, id)| (source, ByteString(id))));
    let metadata = json!({ "name": NAME, "namespace": NAMESPACE, "annotations": { CREATED_BY: CONTROLLER_NAME } });
    let secret = json!({ "apiVersion": "v1", "kind": "Secret", "type": "Opaque", "metadata": metadata, "data": data });
    Record::of(view, &Object::from_value(&secret).ok().filter(|_| !data.is_empty())?, Stage::Due)
}

/// Whether this is the first commit of a source, and the previous cluster ended with it.
pub(crate) fn was_applied_before_the_rebuild(view: &View, commit: &CommitName) -> bool {
    let restored = view.get::<Secret>(NAMESPACE, NAME).and_then(|secret| secret.data.as_ref());
    let recorded = restored.and_then(|data| data.get(commit.source.as_str()));
    view.head_of(&commit.source).is_none()
        && recorded.is_some_and(|id| id.0 == commit.id.as_str().as_bytes())
}
