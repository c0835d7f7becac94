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
