//! The routes to the stable version and the canary of a Service.

use std::{net::SocketAddr, sync::Arc};

use kinds::canary::{Split, Version};

use crate::Route;

/// The canary of a Service port.
#[derive(Debug)]
pub(crate) struct CanaryEndpoints {
    pub(crate) split: Split,
    pub(crate) counter: Arc<str>,
    pub(crate) endpoints: Vec<SocketAddr>,
}

/// A route for each version of a Service.
#[derive(Debug, PartialEq, Eq)]
pub struct Versions {
    pub(crate) routes: [Arc<Route>; 2],
    pub(crate) weight: u8,
    pub(crate) tester_value: String,
}

impl Versions {
    /// `None` unless both versions have endpoints. At 0%, testers need only those of the canary.
    pub(crate) fn of(route: &Route, canary: CanaryEndpoints) -> Option<Self> {
        let CanaryEndpoints { split: Split { weight, tester_value, .. }, counter, endpoints } =
            canary;
        let stable = route
            .endpoints
            .iter()
            .copied()
            .filter(|at| endpoints.binary_search(at).is_err())
            .collect();
        let routes = [(Version::Stable, stable), (Version::Canary, endpoints)].map(
            |(version, endpoints)| {
                Arc::new(Route {
                    endpoints,
                    version: Some((counter.clone(), version)),
                    ..route.clone()
                })
            },
        );
        let [has_stable, has_canary] = routes.each_ref().map(|route| !route.endpoints.is_empty());
        (has_canary && (has_stable || weight == 0)).then_some(Self { routes, weight, tester_value })
    }
}
