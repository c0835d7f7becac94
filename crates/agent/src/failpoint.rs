//! Points at which a test may kill the agent. They have no effect in a release build.

use std::sync::OnceLock;

/// Aborts the process, as by SIGKILL, when `MAINSTAY_FAILPOINT` names this point. There is a point
/// after every side effect of starting and stopping a pod, so that a test can check that no side
/// effect leaves anything behind.
pub(crate) fn reached(point: &str) {
    static WANTED: OnceLock<Option<String>> = OnceLock::new();
    let wanted = WANTED.get_or_init(|| std::env::var("MAINSTAY_FAILPOINT").ok());
    if cfg!(debug_assertions) && wanted.as_deref() == Some(point) {
        std::process::abort();
    }
}
