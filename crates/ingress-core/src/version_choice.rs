//! Chooses between the stable version and the canary of a Service.

use std::sync::Arc;

use kinds::Affinity;

use crate::{
    Request, Route, Versions,
    cookies::{cookie, endpoint_mark},
};

/// The header and the cookie with which testers choose a version.
const SELECTOR: &str = "mainstay-canary";

/// The end of an affinity cookie for a canary pod, which outlives that pod.
pub(crate) const CANARY_MARK: &str = "-canary";

/// The route for a request, and whether the request counts for the analysis. Those of testers do
/// not: they are no random sample.
pub(crate) fn choose<'a>(
    route: &'a Arc<Route>,
    affinity: Option<&Affinity>,
    request: &Request<'_>,
) -> (&'a Arc<Route>, bool) {
    let Some(Versions { routes: [stable, canary], weight, tester_value }) =
        route.versions.as_deref()
    else {
        return (route, false);
    };
    match (request.header)(SELECTOR).or_else(|| cookie(request, SELECTOR)) {
        Some(value) if value == tester_value => return (canary, false),
        value if value == Some("never") || *weight == 0 => return (stable, false),
        _ => {}
    }
    let is_canary = match affinity.and_then(|affinity| cookie(request, &affinity.cookie)) {
        // The canary of an earlier release is now the stable version.
        Some(mark) => mark
            .strip_suffix(CANARY_MARK)
            .is_some_and(|mark| stable.endpoints.iter().all(|at| endpoint_mark(at) != mark)),
        // The other choices use the remainders of this number.
        None => (u64::from(request.random) * 100) >> 32 < u64::from(*weight),
    };
    (if is_canary { canary } else { stable }, true)
}
