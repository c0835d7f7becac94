//! Tells the values that an author wrote from the defaults that were added to them.

use std::sync::Arc;

use model::{fnv1a, fnv1a_from};
use serde_json::Value;

use super::path::FieldPath;

/// Large fields that count as written as a whole; controllers do not change their defaults.
const WHOLE: [&str; 3] = ["template", "jobTemplate", "openAPIV3Schema"];

/// The fields of a manifest before defaulting. One is kept for each object in Git, so it holds only
/// hashes, and does not tell the items of a list apart. In doubt, a field counts as written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrittenFields(Option<Arc<[u32]>>);

impl WrittenFields {
    /// For a manifest that is not known.
    pub const ALL: Self = Self(None);

    /// The fields of a manifest.
    pub fn of(manifest: &Value) -> Self {
        // Its fields are stored under other names.
        if manifest["apiVersion"] == "autoscaling/v1" {
            return Self::ALL;
        }
        let mut hashes = Vec::new();
        let fields = manifest.as_object().into_iter().flatten();
        for (name, value) in fields.filter(|(name, _)| may_have_defaults(name)) {
            collect(0, name, value, &mut hashes);
        }
        hashes.sort_unstable();
        hashes.dedup();
        Self(Some(hashes.into()))
    }

    /// Whether a value at this path is the author's, and not a default.
    pub(super) fn contains(&self, path: &FieldPath) -> bool {
        let (Some(hashes), names) = (&self.0, path.names()) else { return true };
        let outer = names.split_inclusive(|name| WHOLE.contains(name)).next().unwrap_or_default();
        names.first().is_none_or(|name| !may_have_defaults(name))
            || hashes.contains(&outer.iter().fold(0, |parent, name| hash(parent, name)))
    }
}

fn may_have_defaults(top_field: &str) -> bool {
    !matches!(top_field, "apiVersion" | "kind" | "metadata" | "data" | "stringData" | "binaryData")
}

fn hash(parent: u32, name: &str) -> u32 {
    fnv1a_from(fnv1a(&parent.to_le_bytes()), name.as_bytes()) as u32
}

fn collect(parent: u32, name: &str, value: &Value, hashes: &mut Vec<u32>) {
    let own = hash(parent, name);
    hashes.extend((!value.is_null()).then_some(own));
    match value {
        _ if WHOLE.contains(&name) => {}
        Value::Object(fields) => fields.iter().for_each(|(name, v)| collect(own, name, v, hashes)),
        Value::Array(items) => items.iter().for_each(|item| collect(parent, name, item, hashes)),
        _ => {}
    }
}
