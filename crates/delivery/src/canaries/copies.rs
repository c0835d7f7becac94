//! The stable version's copies of its ConfigMaps and Secrets.

use std::collections::BTreeSet;

use canary::Member;
use controller_core::references::used_by;
use k8s_openapi::api::core::v1::{PodSpec, PodTemplateSpec};
use model::{Key, Object, Seal};
use serde_json::json;
use state::{DesiredObject, Origin};

use crate::template::changes_data;

/// The ConfigMaps and Secrets that are part of a version. Pull secrets are not.
pub(super) fn configuration(template: &PodTemplateSpec, namespace: &str) -> BTreeSet<Key> {
    used_by(
        &PodSpec { image_pull_secrets: None, ..template.spec.clone().unwrap_or_default() },
        namespace,
    )
}

/// Whether pods see a difference between two objects; a missing one is like an empty one.
pub(super) fn differ(one: Option<&Object>, other: Option<&Object>) -> bool {
    match (one, other) {
        (Some(one), Some(other)) => changes_data(one, other),
        _ => one.or(other).is_some_and(|only| {
            ["data", "binaryData"].iter().any(|field| only.value().get(field).is_some())
        }),
    }
}

/// A member's copy of the object `key`, with the data of `from`. Sealed values stay sealed.
pub(super) fn copy(member: &Member, key: &Key, from: Option<&Object>) -> Option<Object> {
    let mut value = json!({
        "apiVersion": "v1", "kind": key.kind.kind,
        "metadata": { "name": member.copy_of(key).name, "namespace": key.namespace },
    });
    let original = from.map(Object::value).unwrap_or_default();
    for (field, data) in
        ["data", "binaryData"].into_iter().filter_map(|field| Some((field, original.get(field)?)))
    {
        value[field] = data.clone();
    }
    if key.kind.kind == "Secret" {
        value["type"] = "Opaque".into();
    }
    if let Some(seal) = from.and_then(Seal::of) {
        value["metadata"]["annotations"][Seal::NAME] =
            json!(Seal { name: Some(key.name.to_string()), ..seal }).to_string().into();
    }
    Object::from_value(&value).ok()
}

/// An object that is stored with a commit, on behalf of the manifest at `origin`.
pub(super) fn attached(object: Object, origin: &Origin) -> DesiredObject {
    DesiredObject {
        object,
        origin: Origin { open: false, ended: None, ..origin.clone() },
        base: None,
    }
}
