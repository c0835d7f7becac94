//! Decides how the requests of one rule of a route are handled.

use std::{fmt, sync::Arc, time::Duration};

use k8s_openapi::api::networking::v1::{IngressServiceBackend, ServiceBackendPort};
use kinds::{
    BackendProtocol, Cors, IngressSettings,
    networking::gateway::{
        Gateways, HttpMatch, Reference, RequestRedirect, Route as ApiRoute, RouteFilter,
        RouteTimeouts, duration,
    },
};
use model::Key;

use super::{
    changes::{self, Changes, Mirror},
    request_match::RequestMatch,
};
use crate::{
    Answer, Decision, Forward, Request, Route,
    backends::{Backends, Destination},
    cors, version_choice,
};

/// The idle timeout for a pod if a route sets no response timeout, in seconds: one day.
const IDLE_TIMEOUT_SECONDS: u64 = 86_400;

/// One rule of a route.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Rule {
    /// The route to which the proxy's own responses are attributed.
    own: Arc<Route>,
    backends: Vec<Backend>,
    responders: Responders,
    /// Whether the route has a setting that cannot be applied and that may restrict access.
    is_closed: bool,
}

#[derive(Clone, Debug, PartialEq)]
struct Backend {
    weight: u32,
    /// `None` if the route must not or cannot use the Service.
    route: Option<Arc<Route>>,
    changes: Arc<Changes>,
    responders: Responders,
}

/// The filters by which the proxy may answer a request itself.
#[derive(Clone, Debug, PartialEq)]
struct Responders {
    redirect: Option<RequestRedirect>,
    cors: Option<Cors>,
}

impl Responders {
    /// The first filter of each type applies.
    fn of<'a>(filters: &(impl Iterator<Item = &'a RouteFilter> + Clone)) -> Self {
        let filter = |name: &str| filters.clone().find(|filter| filter.type_ == name);
        Self {
            redirect: filter("RequestRedirect").map(|filter| filter.request_redirect.clone()),
            cors: filter("CORS").map(|filter| changes::cors(&filter.cors)),
        }
    }
}

/// The Services to which a route sends requests.
pub(super) fn services(route: &ApiRoute, gateways: &Gateways<'_>) -> Vec<Key> {
    let rules = route.spec.rules.iter();
    let backends = rules.clone().flat_map(|rule| &rule.backend_refs);
    let filters = rules.flat_map(|rule| &rule.filters);
    let filters = filters.chain(backends.clone().flat_map(|backend| &backend.filters));
    let mirrors = filters.map(|filter| &filter.request_mirror.backend_ref);
    let all = backends.map(|backend| &backend.reference).chain(mirrors);
    all.filter_map(|reference| Some(gateways.backend(route, reference).ok()?.0)).collect()
}

/// The rules of a route, each with its conditions.
pub(super) fn rules(
    route: &ApiRoute,
    gateways: &Gateways<'_>,
    backends: &Backends<'_>,
) -> Vec<(RequestMatch, Arc<Rule>)> {
    let (mut all, is_closed) = (Vec::new(), route.fault().is_some());
    for api in &route.spec.rules {
        let settings = Arc::new(settings(&api.timeouts));
        let endpoints = |reference: &Reference| {
            let (service, port) = gateways.backend(route, reference).ok()?;
            let port = ServiceBackendPort { number: Some(port), name: None };
            let backend =
                IngressServiceBackend { name: service.name.to_string(), port: Some(port) };
            let mut destination = backends.find(&service.namespace, &backend);
            if route.is_grpc {
                destination.protocol = with_http2(destination.protocol);
            }
            Some(Arc::new(Route::new(&route.key, &service.name, &settings, destination)))
        };
        let mirror = |filter: &RouteFilter| {
            let mirror = &filter.request_mirror;
            let part = mirror.fraction.as_ref().map(|part| (part.numerator, part.denominator));
            let (numerator, denominator) = part.unwrap_or((mirror.percent.unwrap_or(100), 100));
            Some(Mirror { route: endpoints(&mirror.backend_ref)?, numerator, denominator })
        };
        let backend = |backend: &kinds::networking::gateway::BackendReference| {
            let mut changes =
                Changes { duration_max: time_max(&api.timeouts), ..Changes::default() };
            let filters = api.filters.iter().chain(&backend.filters);
            filters.for_each(|filter| changes.add(filter, mirror));
            Backend {
                weight: backend.weight,
                route: endpoints(&backend.reference),
                changes: Arc::new(changes),
                responders: Responders::of(&backend.filters.iter().chain(&api.filters)),
            }
        };
        let rule = Arc::new(Rule {
            own: Arc::new(Route::new(&route.key, "", &settings, Destination::default())),
            backends: api.backend_refs.iter().map(backend).collect(),
            responders: Responders::of(&api.filters.iter()),
            is_closed,
        });
        let every = [HttpMatch::default()];
        let matches = if api.matches.is_empty() { &every[..] } else { &api.matches };
        let matches = matches.iter().map(RequestMatch::of);
        all.extend(matches.map(|matched| (matched, rule.clone())));
    }
    all
}

fn with_http2(protocol: BackendProtocol) -> BackendProtocol {
    if protocol.is_tls() { BackendProtocol::Http2Tls } else { BackendProtocol::Http2 }
}

/// The timeout for the start of a response; `None` if there is no limit.
fn time_max(timeouts: &RouteTimeouts) -> Option<Duration> {
    let all = [&timeouts.request, &timeouts.backend_request];
    all.into_iter().filter_map(|text| duration(text.as_deref()?)).min()
}

/// Sets the idle timeouts for pods to the response timeout.
fn settings(timeouts: &RouteTimeouts) -> IngressSettings {
    let usual = IngressSettings::default();
    let is_stated = timeouts.request.is_some() || timeouts.backend_request.is_some();
    let silence = match time_max(timeouts) {
        Some(max) => max.as_secs() + 1,
        None if is_stated => IDLE_TIMEOUT_SECONDS,
        None => 0,
    };
    let seconds = usual.read_seconds.max(silence);
    IngressSettings { read_seconds: seconds, send_seconds: seconds, ..usual }
}

impl Rule {
    /// The namespace of the route.
    pub(super) fn namespace(&self) -> &str {
        &self.own.ingress.namespace
    }

    pub(super) fn decide(&self, matched: &RequestMatch, request: &Request<'_>) -> Decision {
        let answer = |status, words, headers| {
            Decision::Answer(Answer { status, words, headers, route: Some(self.own.clone()) })
        };
        if self.is_closed {
            return answer(
                500,
                "the route configuration cannot be applied; see the route status for details",
                Vec::new(),
            );
        }
        let backend = self.backend(request.random);
        let responders = backend.map_or(&self.responders, |backend| &backend.responders);
        let headers = match &responders.cors {
            Some(cors) => cors::of_route(cors, request),
            None => Vec::new(),
        };
        let is_preflight = request.method == "OPTIONS"
            && (request.header)("access-control-request-method").is_some();
        if responders.cors.is_some() && is_preflight {
            return answer(204, "", headers);
        }
        if let Some(redirect) = &responders.redirect {
            let location = changes::location(redirect, &matched.path, request);
            let status = redirect.status_code.unwrap_or(302);
            return answer(status, "redirected", vec![("location", location)]);
        }
        let Some(Backend { route: Some(route), changes, .. }) = backend else {
            let words = "the route has no valid backend Service; see the route status for details";
            return answer(500, words, headers);
        };
        let (route, is_sample) = version_choice::choose(route, None, request);
        Decision::Forward(Forward {
            is_sample,
            target: changes.target(&matched.path, request),
            headers,
            changes: Some(changes.clone()),
            ..Forward::to(route.clone())
        })
    }

    /// The Service that a random number selects.
    fn backend(&self, random: u32) -> Option<&Backend> {
        let total: u64 = self.backends.iter().map(|backend| u64::from(backend.weight)).sum();
        let mut left = u64::from(random).checked_rem(total)?;
        self.backends.iter().find(|backend| {
            let weight = u64::from(backend.weight);
            let is_it = left < weight;
            left = left.saturating_sub(weight);
            is_it
        })
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_closed {
            return f.write_str("closed");
        }
        if let Some(redirect) = &self.responders.redirect {
            return write!(f, "redirect {}", redirect.status_code.unwrap_or(302));
        }
        if self.backends.is_empty() {
            return f.write_str("nobody");
        }
        for (at, backend) in self.backends.iter().enumerate() {
            let comma = if at == 0 { "" } else { ", " };
            match &backend.route {
                Some(route) => write!(f, "{comma}{}× {route}", backend.weight)?,
                None => write!(f, "{comma}{}× nobody", backend.weight)?,
            }
        }
        Ok(())
    }
}
