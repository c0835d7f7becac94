//! The manifest of an object in Git, with the line and the commit of each field.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Secret;
use model::{Object, Seal};
use serde::Serialize;
use serde_json::Value;

/// What the applied commit says about an object.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ManifestReport {
    /// The name of the GitSource.
    pub source: String,
    /// The full ID of the applied commit.
    pub commit: String,
    /// The object's file.
    pub file: String,
    /// Its first line there.
    pub line: u32,
    /// The rendered manifest, without defaults.
    pub desired: Value,
    /// Both states in the same form.
    pub comparable: Comparable,
    /// The origins of the scalars of `desired`, by JSON pointer.
    pub fields: BTreeMap<String, FieldOrigin>,
    /// The commits of these fields, by ID.
    pub commits: BTreeMap<String, CommitSummary>,
    /// Whether the user may request `files`.
    pub can_read_files: bool,
    /// The text of the files of these fields, by path.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub files: BTreeMap<String, String>,
}

/// Two manifests with defaults, which are equal unless the object has drifted.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Comparable {
    /// The object as a sync would leave it.
    pub desired: Value,
    /// The object as it is.
    pub live: Value,
}

/// The line that sets a field.
#[derive(Clone, Debug, Serialize)]
pub struct FieldOrigin {
    /// The path in the repository.
    pub file: String,
    /// The line, from 1.
    pub line: u32,
    /// The full ID of the commit that last changed the value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// The line on the Git host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
}

/// A commit that changed a field.
#[derive(Clone, Debug, Serialize)]
pub struct CommitSummary {
    /// The author's name.
    pub author: String,
    /// The author date (RFC 3339).
    pub time: String,
    /// The first line of the message.
    pub subject: String,
    /// The commit on the Git host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
}

/// A manifest of `object` without confidential values and without its seal.
pub fn redacted(object: &Object, manifest: Value) -> Value {
    let mut manifest = kinds::as_manifest(manifest);
    if !object.key().is::<Secret>() && object.annotation(Seal::NAME).is_none() {
        return manifest;
    }
    for field in ["data", "stringData", "binaryData"] {
        let values = manifest.get_mut(field).and_then(Value::as_object_mut);
        values.into_iter().flatten().for_each(|(_, value)| *value = "(hidden)".into());
    }
    if let Some(Value::Object(annotations)) = manifest.pointer_mut("/metadata/annotations") {
        annotations.remove(Seal::NAME);
    }
    kinds::as_manifest(manifest)
}
