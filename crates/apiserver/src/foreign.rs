//! Rejects cross-site requests made on a user's behalf.
//!
//! A browser presents its user's certificate regardless of which page sends the request. The other
//! site cannot read the response, but a write would still happen, and an open stream would cost
//! server memory. Browsers report where a request comes from, and a page cannot change that. Other
//! clients do not send these headers, except that some WebSocket libraries always send `Origin`.

use axum::{
    extract::Request,
    http::{HeaderMap, HeaderName, HeaderValue, Method, header},
};

use super::{Failure, RequestInfo, fairness::Class};

/// Where a request comes from (w3.org/TR/fetch-metadata).
const SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// The error for a cross-site write, event stream or WebSocket.
pub(super) fn refusal(request: &Request) -> Option<Failure> {
    let headers = request.headers();
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
    let host = host.or_else(|| request.uri().authority().map(|authority| authority.as_str()));
    if !is_foreign(headers, host) || !is_risky(request) || is_program_socket(headers) {
        return None;
    }
    let origin = headers.get(header::ORIGIN).and_then(|origin| origin.to_str().ok());
    let text = format!(
        "cross-origin request from {} denied: other sites cannot modify the cluster or open streams; use the \
         cluster's web UI at /ui/",
        origin.unwrap_or("another site")
    );
    Some(Failure::forbidden(text))
}

/// Whether the browser reports a request to `host` as cross-site.
pub fn is_foreign(headers: &HeaderMap, host: Option<&str>) -> bool {
    match (headers.get(SITE), headers.get(header::ORIGIN)) {
        // `none`: the user typed the address.
        (Some(site), _) => site != "same-origin" && site != "none",
        // Older browsers.
        (None, Some(origin)) => {
            let origin = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
            origin.is_none_or(|(_, from)| Some(from) != host)
        }
        (None, None) => false,
    }
}

/// Whether a request opens a WebSocket and has none of the headers that browsers add to one. A page
/// can neither remove these from a WebSocket nor set `Upgrade` on another request. `Authorization`
/// proves nothing: `kubectl proxy` adds it to the requests of a browser.
fn is_program_socket(headers: &HeaderMap) -> bool {
    let is_browser = |agent: &HeaderValue| agent.as_bytes().starts_with(b"Mozilla/");
    headers.contains_key(header::UPGRADE)
        && !headers.contains_key(SITE)
        && !headers.contains_key(header::ACCEPT_LANGUAGE)
        && !headers.get(header::USER_AGENT).is_some_and(is_browser)
}

/// Whether a request has an effect even if its response is not read.
fn is_risky(request: &Request) -> bool {
    !matches!(*request.method(), Method::GET | Method::HEAD | Method::OPTIONS)
        || request.headers().contains_key(header::UPGRADE)
        || Class::of(&RequestInfo::read(request)).is_long()
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    fn is_refused(method: &str, path: &str, headers: &[(&str, &str)]) -> bool {
        let mut request = Request::builder().method(method).uri(path).header("host", "m1:6443");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        refusal(&request.body(Body::empty()).unwrap()).is_some()
    }

    #[test]
    fn cross_site_requests_cannot_write_or_open_streams() {
        let risky = [
            ("POST", "/mainstay/v1/rollback"),
            ("DELETE", "/api/v1/namespaces/shop"),
            ("GET", "/mainstay/v1/changes"),
            ("GET", "/api/v1/pods?watch=true"),
            ("GET", "/api/v1/namespaces/shop/pods/web/exec?command=sh"),
        ];
        for (method, path) in risky {
            let refused = |headers: &[(&str, &str)]| is_refused(method, path, headers);
            assert!(refused(&[("sec-fetch-site", "cross-site")]), "{path}");
            assert!(refused(&[("sec-fetch-site", "same-site"), ("origin", "https://m1")]));
            assert!(refused(&[("origin", "https://evil.example")]), "{path}");
            assert!(refused(&[("origin", "null")]), "{path}: from a sandbox");
            assert!(!refused(&[]), "{path}: a program");
            assert!(!refused(&[("origin", "https://m1:6443")]), "{path}: the cluster's page");
            // `kubectl proxy` passes on the headers of its own page.
            let proxied = [("sec-fetch-site", "same-origin"), ("origin", "http://127.0.0.1:8001")];
            assert!(!refused(&proxied), "{path}");
        }
        let cross = [("sec-fetch-site", "cross-site"), ("upgrade", "websocket")];
        assert!(is_refused("GET", "/mainstay/v1/status", &cross));
        assert!(!is_refused("GET", "/mainstay/v1/status", &cross[..1]), "a link from a chat");
    }

    #[test]
    fn non_browser_websockets_may_send_an_origin_header() {
        let refused = |name: &str, value: &str| {
            let headers = [("origin", "http://localhost"), ("upgrade", "websocket"), (name, value)];
            is_refused("GET", "/api/v1/namespaces/shop/pods/web/log", &headers)
        };
        assert!(!refused("sec-websocket-protocol", "binary.k8s.io"));
        assert!(!refused("user-agent", "e2e.test/v1.37.1"));
        assert!(refused("user-agent", "Mozilla/5.0 (X11; Linux x86_64)"));
        assert!(refused("accept-language", "en"), "a browser with another user agent");
        assert!(refused("sec-fetch-site", "cross-site"));
    }
}
