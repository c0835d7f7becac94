//! The parts of authorization that other layers use: the public paths and the decision.

/// The path for sign-ins to the web UI.
pub(crate) const LOGIN_PATH: &str = "/mainstay/v1/login";

/// Paths that need no user: health, version, and hooks, whose signature the server checks.
const OPEN: [&str; 6] = ["/healthz", "/livez", "/readyz", "/version", "/hooks/git", LOGIN_PATH];

/// Whether a path allows unauthenticated requests.
pub(crate) fn is_open(path: &str) -> bool {
    let below = |open: &&str| {
        path.strip_prefix(*open).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    OPEN.iter().any(below)
}

/// The authorization decision and its reason. Stored in the response extensions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Decision {
    pub(crate) allowed: bool,
    /// The binding and the role that allow the action; empty when there is none.
    pub(crate) reason: String,
}
