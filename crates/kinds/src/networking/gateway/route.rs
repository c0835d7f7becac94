//! HTTPRoutes and GRPCRoutes in one form: a call of gRPC is an HTTP request with a path of two
//! elements.

use std::time::Duration;

use k8s_openapi::jiff;
use model::{Key, Object};
use regex::bytes::Regex;

use super::{
    Fault, GrpcMatch, GrpcRoute, HttpMatch, HttpRoute, ParentReference, PathMatch, RouteRule,
    RouteSpec, ValueMatch,
};
use crate::networking::ingress::paths::{ExpressionError, compile};

/// The supported filters.
const FILTERS: [&str; 6] = [
    "CORS",
    "RequestHeaderModifier",
    "RequestMirror",
    "RequestRedirect",
    "ResponseHeaderModifier",
    "URLRewrite",
];

/// A route of either kind.
#[derive(Clone, Debug)]
pub struct Route {
    /// Its kind, namespace and name.
    pub key: Key,
    /// The time of creation: if two routes want the same requests, the older one gets them.
    pub created: Option<jiff::Timestamp>,
    /// The parents, hosts and rules.
    pub spec: RouteSpec<HttpMatch>,
    /// Whether the route is a GRPCRoute, whose pods use HTTP/2.
    pub is_grpc: bool,
}

impl Route {
    /// Reads an HTTPRoute or GRPCRoute; `None` for another object.
    pub fn of(object: &Object) -> Option<Self> {
        let (spec, is_grpc) = match object.view::<HttpRoute>() {
            Some(route) => (route.spec.clone(), false),
            None => (http_spec(&object.view::<GrpcRoute>()?.spec), true),
        };
        let created = object.meta().creation_timestamp.as_ref().map(|time| time.0);
        Some(Self { key: object.key().clone(), created, spec, is_grpc })
    }

    /// The first unsupported setting in the rules; the route is then not accepted, and its requests
    /// are denied.
    pub fn fault(&self) -> Option<Fault> {
        self.spec.rules.iter().enumerate().find_map(|(i, rule)| {
            let message = rule_problem(rule)?;
            Some(Fault::new("UnsupportedValue", format!("spec.rules[{i}].{message}")))
        })
    }

    /// The Gateway that a parent names; `None` for a parent of another kind.
    pub fn gateway_of(&self, parent: &ParentReference) -> Option<Key> {
        let is = |value: &Option<String>, usual: &str| value.as_deref().is_none_or(|v| v == usual);
        let is_gateway = is(&parent.group, super::GATEWAY_GROUP) && is(&parent.kind, "Gateway");
        let namespace = parent.namespace.as_deref().unwrap_or(&self.key.namespace);
        is_gateway.then(|| Key::of::<super::Gateway>(namespace, &parent.name))
    }
}

fn rule_problem(rule: &RouteRule<HttpMatch>) -> Option<String> {
    let backends = rule.backend_refs.iter().enumerate();
    let own = rule.filters.iter().enumerate().map(|(i, filter)| (format!("filters[{i}]"), filter));
    let theirs = backends.flat_map(|(b, backend)| {
        let filters = backend.filters.iter().enumerate();
        filters.map(move |(i, filter)| (format!("backendRefs[{b}].filters[{i}]"), filter))
    });
    let unknown = own.chain(theirs).find(|(_, filter)| !FILTERS.contains(&filter.type_.as_str()));
    if let Some((field, filter)) = unknown {
        let known = FILTERS.join(", ");
        return Some(format!(
            "{field}: {} is not supported; supported filters: {known}",
            filter.type_
        ));
    }
    rule.matches.iter().enumerate().find_map(|(i, matched)| {
        let path = (matched.path.type_.as_deref() == Some(EXPRESSION))
            .then(|| ("path".to_owned(), matched.path.value.as_deref().unwrap_or_default()));
        let values = |name: &'static str, values: &'_ [ValueMatch]| {
            let found = values.iter().enumerate().filter(|(_, value)| value.is_expression());
            found.map(|(at, value)| (format!("{name}[{at}]"), value.value.clone())).collect()
        };
        let mut texts: Vec<(String, String)> = values("headers", &matched.headers);
        texts.extend(values("queryParams", &matched.query_params));
        texts.extend(path.map(|(field, text)| (field, text.to_owned())));
        texts.into_iter().find_map(|(field, text)| {
            let why = whole_expression(&text).err()?;
            Some(format!("matches[{i}].{field}.value: invalid regular expression: {why}"))
        })
    })
}

/// The type of a match by a regular expression.
const EXPRESSION: &str = "RegularExpression";

impl PathMatch {
    /// Whether the value is a regular expression.
    pub fn is_expression(&self) -> bool {
        self.type_.as_deref() == Some(EXPRESSION)
    }
}

impl ValueMatch {
    /// Whether the value is a regular expression.
    pub fn is_expression(&self) -> bool {
        self.type_.as_deref() == Some(EXPRESSION)
    }
}

/// Compiles the regular expression of a route, which must match the whole value.
pub fn whole_expression(text: &str) -> Result<Regex, ExpressionError> {
    compile(&format!("^(?:{text})$"))
}

/// Reads a duration of the Gateway API (`1h30m`, `500ms`); `None` if it is invalid, or if it is
/// zero, which means that there is no limit.
pub fn duration(text: &str) -> Option<Duration> {
    let mut rest = text;
    let mut sum = Duration::ZERO;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit())?;
        let (number, after) = rest.split_at(digits);
        let unit = after.find(|c: char| c.is_ascii_digit()).unwrap_or(after.len());
        let (unit, next) = after.split_at(unit);
        let milliseconds = match unit {
            "h" => 3_600_000,
            "m" => 60_000,
            "s" => 1000,
            "ms" => 1,
            _ => return None,
        };
        sum += Duration::from_millis(number.parse::<u64>().ok()?.checked_mul(milliseconds)?);
        rest = next;
    }
    (!sum.is_zero()).then_some(sum)
}

fn http_spec(spec: &RouteSpec<GrpcMatch>) -> RouteSpec<HttpMatch> {
    let rules = spec.rules.iter().map(|rule| RouteRule {
        matches: rule.matches.iter().map(http_match).collect(),
        filters: rule.filters.clone(),
        backend_refs: rule.backend_refs.clone(),
        timeouts: rule.timeouts.clone(),
    });
    RouteSpec {
        parent_refs: spec.parent_refs.clone(),
        hostnames: spec.hostnames.clone(),
        rules: rules.collect(),
    }
}

/// A gRPC call is an HTTP request for `/SERVICE/METHOD`.
fn http_match(matched: &GrpcMatch) -> HttpMatch {
    let method = matched.method.clone().unwrap_or_default();
    let is_expression = method.type_.as_deref() == Some(EXPRESSION);
    let (type_, value) = match (method.service, method.method) {
        (None, None) => ("PathPrefix", "/".to_owned()),
        (service, method) if is_expression => {
            let any = || "[^/]+".to_owned();
            let (service, method) = (service.unwrap_or_else(any), method.unwrap_or_else(any));
            (EXPRESSION, format!("/(?:{service})/(?:{method})"))
        }
        (Some(service), Some(method)) => ("Exact", format!("/{service}/{method}")),
        (Some(service), None) => ("PathPrefix", format!("/{service}")),
        (None, Some(method)) => (EXPRESSION, format!("/[^/]+/{}", regex::escape(&method))),
    };
    HttpMatch {
        path: PathMatch { type_: Some(type_.to_owned()), value: Some(value) },
        headers: matched.headers.clone(),
        ..HttpMatch::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gateway_api_durations_are_parsed() {
        let read = |text: &str| duration(text).map(|duration| duration.as_millis());
        assert_eq!(read("1h30m"), Some(5_400_000));
        assert_eq!(read("2s500ms"), Some(2500));
        for none in ["0s", "", "5", "1d", "s"] {
            assert_eq!(read(none), None, "{none}");
        }
    }
}
