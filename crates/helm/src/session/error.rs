//! Why a release has no new revision.

use model::Problem;
use render::helm::{Release, ReleaseFailure};

use crate::{failure::Failure, run::errors};

/// The step of a rendering that failed.
#[derive(Debug)]
pub(super) enum RenderError {
    /// The values are malformed, or cannot be decrypted.
    Values(Problem),
    /// The chart cannot be loaded, or Helm cannot run within its limits.
    Environment(Failure),
    /// Helm has rejected the chart or its values, or has printed something that is not an object.
    Template {
        /// Helm's message, without confidential values.
        message: String,
        /// Whether the chart got placeholders, which may be the cause.
        has_placeholders: bool,
    },
    /// The output would expose a confidential value, or cannot be sealed.
    Output(Vec<Problem>),
}

impl From<Failure> for RenderError {
    fn from(failure: Failure) -> Self {
        Self::Environment(failure)
    }
}

impl RenderError {
    /// The error at the lines of the commit that caused it.
    pub(super) fn into_failure(self, release: &Release) -> ReleaseFailure {
        match self {
            Self::Values(problem) => ReleaseFailure::Invalid(vec![problem]),
            Self::Environment(failure) => failure.of(release),
            Self::Template { message, has_placeholders } => {
                rejection(release, &message, has_placeholders)
            }
            Self::Output(problems) => ReleaseFailure::Invalid(problems),
        }
    }
}

/// A placeholder may be the cause of Helm's error, unless the template is malformed or the error is
/// at an unencrypted value.
fn rejection(release: &Release, error: &str, has_placeholders: bool) -> ReleaseFailure {
    let problems = errors::problems(release, error);
    let is_at_plain_value = |problem: &Problem| {
        let mut plain = release.values.iter().filter(|layer| !layer.is_encrypted());
        problem.field != release.at.field && plain.any(|layer| layer.path == problem.file)
    };
    let is_certain = error.contains("parse error at") || problems.iter().any(is_at_plain_value);
    match problems.first() {
        Some(first) if has_placeholders && !is_certain => {
            let why =
                format!("rendering failed with placeholders for its confidential values: {first}");
            Failure::Unchecked(why).of(release)
        }
        _ => ReleaseFailure::Invalid(problems),
    }
}
