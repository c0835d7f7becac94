//! Field errors, in Kubernetes' wording.

use std::fmt;

/// The reason why a field is rejected. The names are those of Kubernetes'
/// `details.causes[].reason`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// The field is absent or empty, but required.
    Required,
    /// The value is not valid for the field.
    Invalid,
    /// The value is not one of the supported values.
    NotSupported,
    /// The field must not be set here.
    Forbidden,
    /// The value occurs twice.
    Duplicate,
    /// The text or the data is too long.
    TooLong,
    /// The list has too many items.
    TooMany,
    /// The JSON type is wrong (a string where an integer belongs).
    TypeInvalid,
    /// The schema of a custom kind does not allow the type, but the object can still be read.
    TypeUnfit,
    /// The field refers to an object or a name that does not exist.
    NotFound,
    /// The kind has no such field.
    Unknown,
}

impl Reason {
    /// The cause reason in a Kubernetes Status: `FieldValueRequired`.
    pub fn as_cause(self) -> &'static str {
        match self {
            Self::Required => "FieldValueRequired",
            Self::Invalid => "FieldValueInvalid",
            Self::NotSupported => "FieldValueNotSupported",
            Self::Forbidden => "FieldValueForbidden",
            Self::Duplicate => "FieldValueDuplicate",
            Self::TooLong => "FieldValueTooLong",
            Self::TooMany => "FieldValueTooMany",
            Self::TypeInvalid | Self::TypeUnfit => "FieldValueTypeInvalid",
            Self::NotFound => "FieldValueNotFound",
            Self::Unknown => "UnknownField",
        }
    }

    /// Whether Kubernetes responds with 400, because the object cannot be decoded, rather than with
    /// 422.
    pub fn is_decoding(self) -> bool {
        matches!(self, Self::TypeInvalid | Self::Unknown)
    }
}

/// An error or a warning about one field.
///
/// `Display` gives `spec.replicas: Invalid value: -1: must be greater than or equal to 0`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FieldError {
    /// The path from the root of the object: `spec.template.spec.containers[0].image`.
    pub field: String,
    /// The reason for the error.
    pub reason: Reason,
    /// The whole message: `Invalid value: -1: must be greater than or equal to 0`.
    pub detail: String,
}

impl fmt::Display for FieldError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.field.is_empty() {
            return f.write_str(&self.detail);
        }
        write!(f, "{}: {}", self.field, self.detail)
    }
}

/// Collects the errors in one object, so that all are reported together.
#[derive(Default)]
pub(crate) struct Check {
    pub(crate) errors: Vec<FieldError>,
    pub(crate) warnings: Vec<FieldError>,
    /// Fields of [`crate::Kind::NEEDED`] that are missing from the input; the typed object does not
    /// show that.
    pub(crate) absent: Vec<&'static str>,
}

impl Check {
    pub(crate) fn error(&mut self, field: impl Into<String>, reason: Reason, detail: String) {
        self.errors.push(FieldError { field: field.into(), reason, detail });
    }

    /// `Required value` or `Required value: detail`.
    pub(crate) fn required(&mut self, field: impl Into<String>, detail: &str) {
        let colon = if detail.is_empty() { "" } else { ": " };
        self.error(field, Reason::Required, format!("Required value{colon}{detail}"));
    }

    /// `Invalid value: VALUE: detail`.
    pub(crate) fn invalid(
        &mut self,
        field: impl Into<String>,
        value: impl serde::Serialize,
        detail: impl fmt::Display,
    ) {
        let value = shown(&value);
        self.error(field, Reason::Invalid, format!("Invalid value: {value}: {detail}"));
    }

    /// `Unsupported value: VALUE: supported values: "A", "B"`.
    pub(crate) fn not_supported(
        &mut self,
        field: impl Into<String>,
        value: impl serde::Serialize,
        supported: &[&str],
    ) {
        let list: Vec<String> = supported.iter().map(|v| format!("{v:?}")).collect();
        let detail =
            format!("Unsupported value: {}: supported values: {}", shown(&value), list.join(", "));
        self.error(field, Reason::NotSupported, detail);
    }

    /// `Forbidden: detail`.
    pub(crate) fn forbidden(&mut self, field: impl Into<String>, detail: &str) {
        self.error(field, Reason::Forbidden, format!("Forbidden: {detail}"));
    }

    /// `Duplicate value: VALUE`.
    pub(crate) fn duplicate(&mut self, field: impl Into<String>, value: impl serde::Serialize) {
        self.error(field, Reason::Duplicate, format!("Duplicate value: {}", shown(&value)));
    }

    /// `Not found: VALUE`.
    pub(crate) fn not_found(&mut self, field: impl Into<String>, value: impl serde::Serialize) {
        self.error(field, Reason::NotFound, format!("Not found: {}", shown(&value)));
    }

    /// Requires one of the supported values, or adds `Unsupported value`.
    pub(crate) fn one_of(&mut self, field: impl Into<String>, value: &str, supported: &[&str]) {
        if !supported.contains(&value) {
            self.not_supported(field, value, supported);
        }
    }

    /// Requires a number of zero or more.
    pub(crate) fn not_negative(&mut self, field: impl Into<String>, value: Option<i64>) {
        if let Some(value) = value.filter(|v| *v < 0) {
            self.invalid(field, value, "must be greater than or equal to 0");
        }
    }

    /// Adds an error for each message about one text.
    pub(crate) fn text(&mut self, field: &str, value: &str, messages: Vec<String>) {
        for message in messages {
            self.invalid(field, value, message);
        }
    }

    /// Requires that a field did not change, or adds `field is immutable`.
    pub(crate) fn immutable<T: PartialEq + serde::Serialize>(
        &mut self,
        field: &str,
        old: &T,
        new: &T,
    ) {
        if old != new {
            self.invalid(field, new, "field is immutable");
        }
    }

    pub(crate) fn warn(&mut self, field: impl Into<String>, detail: impl Into<String>) {
        let (field, detail) = (field.into(), detail.into());
        self.warnings.push(FieldError { field, reason: Reason::Invalid, detail });
    }
}

/// A value as messages show it: JSON.
fn shown(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}

/// `parent.key`, or `key` at the root.
pub(crate) fn join(parent: &str, key: &str) -> String {
    if parent.is_empty() { key.to_owned() } else { format!("{parent}.{key}") }
}
