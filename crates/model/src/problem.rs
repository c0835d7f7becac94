//! An error in a commit, with an explanation for the commit's author.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An error or warning in the files of a commit.
///
/// Displayed as `apps/web.yaml:14: spec.replicas: must be greater than or equal to 0`.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "camelCase")]
pub struct Problem {
    /// The path of the file in the repository. Empty if the problem is not specific to a file.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub file: String,
    /// The line number in the file, starting at 1. 0 if the problem is not specific to a line.
    #[serde(default)]
    pub line: u32,
    /// The field path, such as `spec.template.spec.containers[0].image`. Empty if the problem is
    /// not specific to a field.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub field: String,
    /// A description of the problem and how to fix it.
    pub message: String,
    /// A machine-readable reason, for the problems that programs act on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<ProblemReason>,
}

/// A machine-readable reason for a problem. Later releases may add reasons.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub enum ProblemReason {
    /// A deletion needs approval.
    UnapprovedDeletion,
    /// The namespace of an object does not exist.
    NamespaceNotFound,
    /// An update of a stored object lacks a required field.
    FieldValueRequired,
    /// An update sets a field that it must not set.
    FieldValueForbidden,
    /// An update repeats a value that must be unique.
    FieldValueDuplicate,
    /// An update has a value that is not one of the supported ones.
    FieldValueNotSupported,
    /// An update has an invalid value, or changes an immutable field.
    FieldValueInvalid,
    /// Another source or unit manages the object.
    ManagedByOtherSource,
    /// No CustomResourceDefinition defines the kind of an object.
    DefinitionNotFound,
    /// A chart is not published, or cannot be downloaded or rendered now.
    ChartUnavailable,
    /// A chart repository needs credentials that the source does not have.
    CredentialMissing,
    /// The repository of a remote base cannot be reached.
    RepositoryUnavailable,
    /// An admission webhook does not respond.
    WebhookUnavailable,
    /// Another unit has to sync the same commit first.
    UnitPending,
    /// A unit in `dependsOn` is not healthy at its latest commit.
    DependencyNotReady,
    /// Any other reason.
    #[serde(other)]
    Other,
}

impl Problem {
    /// The same problem with this reason.
    #[must_use]
    pub fn with_reason(self, reason: ProblemReason) -> Self {
        Self { reason: Some(reason), ..self }
    }

    /// The reason. Problems that earlier releases stored or sent have only their text, so these
    /// strings must not follow later changes of the wording.
    pub fn reason(&self) -> ProblemReason {
        self.reason.unwrap_or_else(|| match self.message.split(':').next() {
            Some("Required value") => ProblemReason::FieldValueRequired,
            Some("Forbidden") => ProblemReason::FieldValueForbidden,
            Some("Duplicate value") => ProblemReason::FieldValueDuplicate,
            Some("Unsupported value") => ProblemReason::FieldValueNotSupported,
            _ if self.message.contains("Prune-Approved: yes") => ProblemReason::UnapprovedDeletion,
            _ => ProblemReason::Other,
        })
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.file.is_empty() {
            f.write_str(&self.file)?;
            if self.line > 0 {
                write!(f, ":{}", self.line)?;
            }
            f.write_str(": ")?;
        }
        if !self.field.is_empty() {
            write!(f, "{}: ", self.field)?;
        }
        f.write_str(&self.message)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn reason_is_read_from_the_text_only_if_none_is_stored() {
        let reason = |value| serde_json::from_value::<Problem>(value).unwrap().reason();
        let stored =
            "the commit deletes all: add the trailer \"Prune-Approved: yes\" if it is meant";
        assert_eq!(reason(json!({"message": stored})), ProblemReason::UnapprovedDeletion);
        assert_eq!(reason(json!({"message": "Forbidden: x"})), ProblemReason::FieldValueForbidden);
        assert_eq!(
            reason(json!({"message": "any", "reason": "UnapprovedDeletion"})),
            ProblemReason::UnapprovedDeletion
        );
        assert_eq!(
            reason(json!({"message": stored, "reason": "OfALaterRelease"})),
            ProblemReason::Other
        );
    }
}
