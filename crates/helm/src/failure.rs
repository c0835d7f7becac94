//! Why a step failed, before it is known which line of the commit to blame.

use model::ProblemReason;
use render::helm::{Release, ReleaseFailure};

/// See [`ReleaseFailure`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    Invalid(String),
    Unavailable(String),
    /// The repository needs credentials or a CA, which may be committed later.
    Denied(String),
    Unchecked(String),
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self::Invalid(message)
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self::Unavailable(format!("cannot prepare the chart on this host: {error}"))
    }
}

impl Failure {
    /// The failure of work whose result nobody waits for.
    pub(crate) fn cancelled() -> Self {
        Self::Unavailable("the rendering was canceled".to_owned())
    }

    /// The failure at the declaration of a release.
    pub(crate) fn of(self, release: &Release) -> ReleaseFailure {
        match self {
            Self::Invalid(why) => ReleaseFailure::Invalid(vec![release.problem(why)]),
            Self::Unavailable(why) => ReleaseFailure::Unavailable(
                release.problem(why).with_reason(ProblemReason::ChartUnavailable),
            ),
            Self::Denied(why) => ReleaseFailure::Unavailable(
                release.problem(why).with_reason(ProblemReason::CredentialMissing),
            ),
            Self::Unchecked(why) => ReleaseFailure::Unchecked(
                release.problem(format!("release {} was not checked: {why}", release.id)),
            ),
        }
    }
}
