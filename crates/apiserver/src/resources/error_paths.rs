//! The field paths that Kubernetes uses in errors, where they differ from the manifest's.
//!
//! Kubernetes validates a CustomResourceDefinition in an internal form, in which fields that are
//! equal in all versions belong to the spec. Problems in commits keep the manifest's paths.

use kinds::{FieldError, KindInfo};
use serde_json::Value;

/// Fields of a version, and their names when all versions share them.
const SHARED: [(&str, &str); 4] = [
    ("schema", "validation"),
    ("subresources", "subresources"),
    ("additionalPrinterColumns", "additionalPrinterColumns"),
    ("selectableFields", "selectableFields"),
];

/// Renames the fields in the errors about one object.
pub(super) enum ErrorPaths {
    /// A built-in kind whose paths are those of the manifest.
    Unchanged,
    /// A custom object: the path of the whole object is `<nil>`.
    Custom,
    /// A definition, with the entries of [`SHARED`] that apply to it.
    Definition(Vec<(&'static str, &'static str)>),
}

impl ErrorPaths {
    pub(super) fn of(info: &KindInfo, value: &Value) -> Self {
        if info.is_custom() {
            return Self::Custom;
        }
        if info.kind != "CustomResourceDefinition" {
            return Self::Unchanged;
        }
        let versions = &value["spec"]["versions"];
        let is_shared = |field: &str| {
            let first = &versions[0][field];
            let mut all = versions.as_array().into_iter().flatten();
            !first.is_null() && all.all(|version| version[field] == *first)
        };
        Self::Definition(SHARED.into_iter().filter(|entry| is_shared(entry.0)).collect())
    }

    /// The errors with Kubernetes' paths; an error in a shared field is reported once.
    pub(super) fn rename(&self, mut errors: Vec<FieldError>) -> Vec<FieldError> {
        for error in errors.iter_mut().filter(|error| !error.reason.is_decoding()) {
            match self {
                Self::Custom if error.field.is_empty() => error.field = "<nil>".to_owned(),
                Self::Definition(shared) => error.field = internal_path(&error.field, shared),
                _ => {}
            }
        }
        if matches!(self, Self::Definition(_)) {
            let mut seen = std::collections::BTreeSet::new();
            errors.retain(|error| seen.insert(error.clone()));
        }
        errors
    }
}

fn internal_path(path: &str, shared: &[(&str, &str)]) -> String {
    if let Some(rest) = path.strip_prefix("spec.conversion.webhook.") {
        return format!(
            "spec.conversion.{}",
            rest.replacen("clientConfig", "webhookClientConfig", 1)
        );
    }
    let in_version = path.strip_prefix("spec.versions[").and_then(|rest| rest.split_once("]."));
    let Some((index, rest)) = in_version else { return path.to_owned() };
    let rest = match rest.strip_suffix(".jsonPath") {
        Some(column) if column.starts_with("additionalPrinterColumns") => {
            format!("{column}.JSONPath")
        }
        _ => rest.to_owned(),
    };
    for (field, name) in shared {
        if let Some(below) = rest.strip_prefix(field) {
            return format!("spec.{name}{below}");
        }
    }
    format!("spec.versions[{index}].{rest}")
}
