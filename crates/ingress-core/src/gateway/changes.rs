//! The changes that filters make to requests and responses.

use std::{sync::Arc, time::Duration};

use kinds::{
    Cors,
    networking::gateway::{
        CorsFilter, HeaderChanges, PathChange, RequestRedirect, RouteFilter, UrlRewrite,
    },
};

use crate::{
    Request, Route,
    paths::PathRule,
    request::{Part, escape},
};

/// The changes to the requests to one Service, and to its responses.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Changes {
    /// The changes of headers for the pod, in this order.
    pub request_headers: Vec<HeaderChanges>,
    /// The changes of headers for the client, in this order.
    pub response_headers: Vec<HeaderChanges>,
    /// The host that the pod sees, if it differs from the client's.
    pub host: Option<String>,
    /// The Services that get copies.
    pub mirrors: Vec<Mirror>,
    /// The timeout for the start of the response.
    pub duration_max: Option<Duration>,
    pub(super) rewrite: Option<UrlRewrite>,
}

/// A Service that gets copies of requests, and whose responses are ignored.
#[derive(Clone, Debug, PartialEq)]
pub struct Mirror {
    /// The Service.
    pub route: Arc<Route>,
    /// The number of copied requests in every `denominator` requests.
    pub numerator: u32,
    /// See `numerator`.
    pub denominator: u32,
}

impl Mirror {
    /// Whether a request with this random number is copied.
    pub fn takes(&self, random: u32) -> bool {
        // Uses other bits than the choice of the Service.
        random.rotate_left(16) % self.denominator.max(1) < self.numerator
    }
}

impl Changes {
    /// Adds the changes of a filter; `mirror` finds the Service that gets copies.
    pub(super) fn add(
        &mut self,
        filter: &RouteFilter,
        mirror: impl FnOnce(&RouteFilter) -> Option<Mirror>,
    ) {
        match filter.type_.as_str() {
            "RequestHeaderModifier" => {
                self.request_headers.push(filter.request_header_modifier.clone());
            }
            "ResponseHeaderModifier" => {
                self.response_headers.push(filter.response_header_modifier.clone());
            }
            "URLRewrite" => {
                self.host.clone_from(&filter.url_rewrite.hostname);
                self.rewrite = Some(filter.url_rewrite.clone());
            }
            "RequestMirror" => self.mirrors.extend(mirror(filter)),
            // `Rule` handles RequestRedirect and CORS.
            _ => {}
        }
    }

    /// The path and query for the pod, if they differ from the client's.
    pub(super) fn target(&self, path: &PathRule, request: &Request<'_>) -> Option<String> {
        let change = self.rewrite.as_ref()?.path.as_ref()?;
        Some(changed_target(change, path, request))
    }
}

/// The path and query after a change of the path.
fn changed_target(change: &PathChange, path: &PathRule, request: &Request<'_>) -> String {
    let query = request.target.split_once('?').map(|(_, query)| format!("?{query}"));
    let path = match (&change.replace_full_path, &change.replace_prefix_match, path) {
        (Some(whole), ..) => whole.clone(),
        (None, Some(start), PathRule::Prefix(prefix)) => {
            let rest = request.path.strip_prefix(prefix.as_str()).unwrap_or_default();
            format!("{}{rest}", start.trim_end_matches('/'))
        }
        _ => request.path.to_owned(),
    };
    let slash = if path.starts_with('/') { "" } else { "/" };
    format!("{slash}{}{}", escape(path.as_bytes(), Part::Path), query.unwrap_or_default())
}

/// The address to which a client is redirected. A new scheme also sets the port, unless the
/// redirect has a port.
pub(super) fn location(to: &RequestRedirect, path: &PathRule, request: &Request<'_>) -> String {
    let own = if request.is_tls { "https" } else { "http" };
    let scheme = to.scheme.as_deref().unwrap_or(own);
    let host = to.hostname.as_deref().unwrap_or(request.host);
    let port = to.port.unwrap_or(match to.scheme.as_deref() {
        Some("https") => request.https_port,
        Some(_) => 80,
        None => request.port,
    });
    let port = match (scheme, port) {
        ("http", 80) | ("https", 443) => String::new(),
        (_, port) => format!(":{port}"),
    };
    let target = match &to.path {
        Some(change) => changed_target(change, path, request),
        None => request.target.to_owned(),
    };
    format!("{scheme}://{host}{port}{target}")
}

/// Converts the CORS rules of a filter to the form that Ingresses use.
pub(super) fn cors(filter: &CorsFilter) -> Cors {
    let list = |names: &[String]| names.join(", ");
    Cors {
        origins: filter.allow_origins.clone(),
        methods: list(&filter.allow_methods),
        headers: list(&filter.allow_headers),
        exposed: Some(list(&filter.expose_headers)).filter(|names| !names.is_empty()),
        credentials: filter.allow_credentials,
        max_age_seconds: filter.max_age.unwrap_or(5),
    }
}
