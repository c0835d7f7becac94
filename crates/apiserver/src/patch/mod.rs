//! Patches: applies a patch to a live value. Pure.
//!
//! In: values, the [`Schema`] of their kind, and the writer. Out: values with their managedFields,
//! or a [`PatchError`] that the handlers turn into a Status. [`Patch::parse`] reads a body;
//! [`apply`] handles JSON patches, merge patches and strategic merge patches; [`serverside::apply`]
//! handles server-side apply, with or without a live object; [`managed::update`] records the owners
//! of fields for every other write. Called by [`resources`](super::resources). Not here:
//! defaults, validation, versions, clocks.

mod json;
pub(super) mod managed;
mod merge;
pub(super) mod serverside;
mod strategic;
mod walk;

use std::fmt;

use kinds::{
    PatchForm,
    ownership::{field_set as fields, schema},
};
use serde_json::Value;

use super::codec;
pub(super) use schema::Schema;

/// The format of a patch, by its content type.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Patch {
    /// RFC 6902.
    Json(Vec<Value>),
    /// RFC 7386.
    Merge(Value),
    /// kubectl's default: merges lists of objects by their merge keys.
    Strategic(Value),
    /// Server-side apply: all fields that one manager sets.
    Apply(Value),
}

/// Why a patch is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum PatchError {
    /// Returns 415.
    #[error("415: Unsupported Media Type")]
    UnknownType,
    /// Returns 415: a strategic merge patch for a custom kind.
    #[error(
        "the body of the request was in an unknown format - accepted media types include: \
         application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml"
    )]
    NotStrategic,
    /// Returns 400.
    #[error("{0}")]
    Malformed(String),
    /// Returns 413: the patch exceeds a limit.
    #[error("{0}")]
    TooLarge(String),
    /// Returns 422 without causes: an operation cannot be applied.
    #[error("the server rejected our request due to an error in our request")]
    Rejected,
    /// Returns 422 with a cause on `patch`.
    #[error("patch: Invalid value: {value:?}: {why}")]
    Invalid {
        /// The patch, for the message.
        value: String,
        /// The reason why the patch cannot be applied.
        why: String,
    },
    /// Returns 500 without a reason, as Kubernetes does for patches that do not match the schema.
    #[error("{0}")]
    Unfit(String),
    /// Returns 409, with one cause per field.
    #[error("{}", serverside::conflict_message(.0))]
    Conflicts(Vec<Conflict>),
}

/// A field that another manager owns.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Conflict {
    /// The manager, in Kubernetes' words: `"kubectl" using v1`.
    pub(super) manager: String,
    /// `.spec.containers[name="web"].image`
    pub(super) field: String,
}

impl Patch {
    /// Reads a patch. Also returns the problems that strict reading finds in the text.
    pub(super) fn parse(bytes: &[u8], media: &str) -> Result<(Self, Vec<String>), PatchError> {
        let media = media.split(';').next().unwrap_or_default().trim();
        let is = |form: &PatchForm| form.media() == media;
        let forms = [PatchForm::Json, PatchForm::Merge, PatchForm::Strategic, PatchForm::Apply];
        let form = forms.into_iter().find(is).ok_or(PatchError::UnknownType)?;
        let make = match form {
            PatchForm::Json => return json::parse(bytes),
            PatchForm::Merge => Self::Merge,
            PatchForm::Strategic => Self::Strategic,
            PatchForm::Apply => Self::Apply,
        };
        let is_apply = form == PatchForm::Apply;
        let decoded = if is_apply { codec::yaml(bytes) } else { codec::json(bytes) };
        let decoded = decoded.map_err(|error| match is_apply {
            true => PatchError::Malformed(format!("error decoding YAML: {error}")),
            false => PatchError::Malformed("invalid JSON patch".to_owned()),
        })?;
        match decoded.value.is_object() {
            true => Ok((make(decoded.value), decoded.problems)),
            false => Err(PatchError::Malformed("invalid JSON patch".to_owned())),
        }
    }
}

impl fmt::Display for Patch {
    /// Writes a patch in the form of Kubernetes' error messages.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Json(operations) => write!(formatter, "{}", Value::from(operations.as_slice())),
            Self::Strategic(Value::Object(map)) => formatter.write_str(&strategic::go(map)),
            Self::Merge(value) | Self::Strategic(value) | Self::Apply(value) => {
                write!(formatter, "{value}")
            }
        }
    }
}

/// Applies a patch that is not server-side apply. Custom kinds reject strategic merge patches.
pub(super) fn apply(live: &Value, patch: &Patch, schema: Schema<'_>) -> Result<Value, PatchError> {
    match patch {
        Patch::Json(operations) => json::apply(live, operations),
        Patch::Merge(patch) => Ok(merge::apply(live, patch)),
        Patch::Strategic(patch) if schema.is_built_in() => strategic::apply(live, patch, schema),
        Patch::Strategic(_) => Err(PatchError::NotStrategic),
        Patch::Apply(_) => Err(PatchError::UnknownType),
    }
}

/// Merges an `ApplyConfiguration` computed by a policy into a live object. It has no field
/// managers, so it cannot replace atomic lists and maps.
pub(super) fn configured(
    live: &Value,
    wanted: &Value,
    schema: Schema<'_>,
) -> Result<Value, String> {
    if !wanted.is_object() {
        return Err("it must evaluate to Object".to_owned());
    }
    let whole = walk::atomic_parts(wanted, schema, "");
    match whole.is_empty() {
        true => Ok(walk::merge(live, wanted, schema)),
        false => Err(format!(
            "invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: {}",
            whole.join(", ")
        )),
    }
}

#[cfg(test)]
mod tests;
