//! Who owns an object and each of its fields: Git, or a controller
//! (docs/adr/0087-runtime-state.md).
//!
//! [`schema`] and [`field_set`] define what a field is, as server-side apply does. [`split`]
//! divides a write into a commit and [`RuntimeFields`], which [`carry_over`] adds to each later
//! version from Git.

mod carry;
pub mod committing_accounts;
mod diff;
pub mod field_set;
mod path;
mod protected;
mod runtime_fields;
pub mod schema;
mod split_write;
#[cfg(test)]
mod tests;
mod written;

use model::{GroupKind, Object};
use serde_json::Value;

pub use carry::carry_over;
pub use path::FieldPath;
pub use runtime_fields::RuntimeFields;
pub use split_write::{Author, SplitWrite, split};
pub use written::WrittenFields;

/// The annotation with the controller that created an object; empty once Git has taken it over.
pub const CREATED_BY: &str = "local.mainstay.io/created-by";

/// The annotation with the [`RuntimeFields`] of an object from Git.
pub const RUNTIME_FIELDS: &str = "local.mainstay.io/runtime-fields";

/// The annotation of a Namespace or a ServiceAccount that says where its writes go.
pub const WRITES: &str = "mainstay.io/writes";

/// What the [`WRITES`] annotation of a ServiceAccount selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccountWrites {
    /// It writes as a person does.
    Commit,
    /// It writes as a controller does.
    Runtime,
}

impl AccountWrites {
    /// The choice of a ServiceAccount, or its invalid value; `None` without the annotation.
    pub fn of(account: &Object) -> Option<Result<Self, &str>> {
        Some(match account.annotation(WRITES)? {
            "commit" => Ok(Self::Commit),
            "runtime" => Ok(Self::Runtime),
            other => Err(other),
        })
    }
}

/// The controller that created an object.
pub fn creator(object: &Object) -> Option<&str> {
    object.annotation(CREATED_BY).filter(|user| !user.is_empty())
}

/// Whether a controller created an object, or a custom resource owns it.
pub fn is_generated(object: &Object) -> bool {
    let mut owners = object.owners().iter();
    creator(object).is_some()
        || owners.any(|owner| {
            crate::lookup(&GroupKind::from_api_version(&owner.api_version, &owner.kind)).is_none()
        })
}

/// Whether an object has one of the two annotations.
pub fn has_annotations(object: &Object) -> bool {
    [CREATED_BY, RUNTIME_FIELDS].iter().any(|name| object.annotation(name).is_some())
}

/// Gives a value from a client or a file the two annotations of the live object, if any. Only the
/// cluster writes them.
pub fn reset_annotations(value: &mut Value, live: Option<&Object>) {
    for name in [CREATED_BY, RUNTIME_FIELDS] {
        let path = FieldPath::of_fields(&["metadata", "annotations", name]);
        match live.and_then(|live| live.annotation(name)) {
            Some(text) => path
                .copy(&serde_json::json!({ "metadata": { "annotations": { name: text } } }), value),
            None if path.get(value).is_some() => path.remove(value),
            None => {}
        }
    }
}
