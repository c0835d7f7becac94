//! Builds the request to an authentication service, and interprets its response.

use hyper::{
    HeaderMap, StatusCode,
    header::{CONTENT_LENGTH, HeaderName, HeaderValue, LOCATION, SET_COOKIE, WWW_AUTHENTICATE},
};
use ingress_core::{AuthRequest, ExternalAuth};

/// Headers with which other proxies describe the original request to an authentication service. A
/// client must not set them itself.
const DESCRIPTIONS: [&str; 5] = [
    "x-forwarded-method",
    "x-forwarded-uri",
    "x-forwarded-url",
    "x-original-uri",
    "x-original-url",
];

/// The decision of a service.
pub(crate) enum Verdict {
    /// The request passes.
    Allow(Grant),
    /// The client gets this status and these headers.
    Deny(StatusCode, HeaderMap),
}

/// What a service adds to a request that it allows.
#[derive(Default)]
pub(crate) struct Grant {
    /// The headers for the pod.
    pub(crate) identity: HeaderMap,
    /// The cookies for the client.
    pub(crate) cookies: HeaderMap,
}

/// The headers for the service, from those for the pod. `None` if one cannot be written.
pub(crate) fn headers(for_pod: &HeaderMap, request: &AuthRequest) -> Option<HeaderMap> {
    let mut headers = for_pod.clone();
    headers.remove(CONTENT_LENGTH);
    crate::headers::remove(&mut headers, &DESCRIPTIONS);
    for (name, value) in &request.headers {
        let name = HeaderName::from_bytes(name.as_bytes()).ok()?;
        if value.is_empty() {
            headers.remove(name);
        } else {
            headers.insert(name, HeaderValue::from_str(value).ok()?);
        }
    }
    Some(headers)
}

/// The decision in a response, as nginx's `auth_request` reads it: 2xx allows, 401 and 403 deny,
/// and any other status is an error.
pub(crate) fn verdict(
    status: StatusCode,
    answer: &HeaderMap,
    request: &AuthRequest,
    settings: &ExternalAuth,
) -> Verdict {
    let only = |is_wanted: &dyn Fn(&HeaderName) -> bool| -> HeaderMap {
        let wanted = answer.iter().filter(|(name, _)| is_wanted(name));
        wanted.map(|(name, value)| (name.clone(), value.clone())).collect()
    };
    let mut cookies = only(&|name| name == SET_COOKIE);
    let sign_in = request.sign_in.as_ref().and_then(|page| HeaderValue::from_str(page).ok());
    match (status, sign_in) {
        _ if status.is_success() => {
            let identity =
                only(&|name| settings.response_headers.iter().any(|n| n == name.as_str()));
            Verdict::Allow(Grant { identity, cookies })
        }
        (StatusCode::UNAUTHORIZED, Some(page)) => {
            cookies.insert(LOCATION, page);
            Verdict::Deny(StatusCode::FOUND, cookies)
        }
        (StatusCode::UNAUTHORIZED, None) => {
            Verdict::Deny(status, only(&|name| name == WWW_AUTHENTICATE))
        }
        (StatusCode::FORBIDDEN, _) => Verdict::Deny(status, HeaderMap::new()),
        _ => Verdict::Deny(StatusCode::INTERNAL_SERVER_ERROR, HeaderMap::new()),
    }
}
